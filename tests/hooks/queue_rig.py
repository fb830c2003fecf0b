"""Drives a `RunQueue` in virtual time."""

from typing import Any

from tests.hooks.hooks_rig import lease, run_order
from zraft.hooks.guard.run_queue import End, Release, RunEnd, RunQueue, Start

SUCCESS, FAILURE, KILLED = RunEnd(0, is_done=True), RunEnd(1, is_done=True), RunEnd()
UNSTARTED = RunEnd(127, has_failed=True)


class Guard:
    """Drives a queue as the guard does, and keeps its actions."""

    def __init__(self) -> None:
        self.queue = RunQueue()
        self.now_ms = 0.0
        self.actions: list[Any] = []

    def turn(self, after_ms: float = 0) -> None:
        self.now_ms += after_ms
        self.queue.expire(self.now_ms)
        self.queue.tick(self.now_ms)
        self.queue.release()
        self.queue.start_next(self.now_ms)
        self.actions += self.queue.take_actions()

    def order(self, seq: int, event: str, **fields: Any) -> None:
        self.queue.take(run_order(seq, event, "/x") | fields, self.now_ms)
        self.turn()

    def lead(self, seq: int, deadline_ms: int = 600_000) -> None:
        """Order a `leader` run whose effects last, in the term `seq`, and what is to follow it."""
        after = run_order(seq + 1, "follower", "/f", follows=seq)
        self.order(seq, "leader", script_lease=lease(seq, lasting=True), deadline_ms=deadline_ms, afterwards=after)

    def finish(self, end: RunEnd = SUCCESS) -> None:
        self.queue.ended(end, self.now_ms)
        self.turn()

    def renew(self, seq: int, deadline_ms: int | None) -> None:
        self.queue.renew(seq, deadline_ms)
        self.turn()

    @property
    def started(self) -> list[int]:
        return [each.order["seq"] for each in self.actions if isinstance(each, Start)]

    @property
    def ends(self) -> list[str]:
        return [each.reason for each in self.actions if isinstance(each, End)]

    @property
    def released(self) -> list[int]:
        return [each.claim["term"] for each in self.actions if isinstance(each, Release)]
