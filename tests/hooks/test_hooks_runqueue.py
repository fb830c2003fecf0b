"""`RunQueue` with fake keepers: when they start, and what happens if they cannot."""

import errno
import os
import select
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.hooks.hooks_rig import lease, run_order
from zraft import linux
from zraft.hooks.guard import runqueue as module
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.guard.runqueue import CLEANUP_RETRY_MS, KEEPER_DELAY_MS, RunQueue

HAPPENED: list[str] = []
"""What became of keepers and runs, in order."""


class FakeKeeper:
    refused = False

    def __init__(self, lock: int) -> None:
        if FakeKeeper.refused:
            raise OSError(errno.EAGAIN, "Resource temporarily unavailable")
        HAPPENED.append("keeper")
        self.pid = -1

    def stop_keeper(self) -> None:
        HAPPENED.append("stopped")


class FakeRun:
    """A run that is what the test makes it."""

    def __init__(self, order: dict[str, Any], *rest: object) -> None:
        HAPPENED.append(f"run {order['seq']}")
        self.order, self.seq, self.event = order, order["seq"], order["event"]
        self.lacked_process: str | None = None
        self.was_interrupted = False
        self.started = self.is_over = self.failed = self.has_escaped = False
        self.is_done, self.exit_code = True, 0

    def due_ms(self) -> None:
        return None

    def act(self, now_ms: float, spared: list[int]) -> None:
        self.now_ms = now_ms

    def over(self, spared: list[int]) -> bool:
        return self.is_over

    def end(self, reason: str, grace_ms_max: int | None = None, late_ms: int = 0) -> None:
        HAPPENED.append(reason)

    def set_deadline(self, deadline_ms: int | None) -> None:
        self.deadline_ms = deadline_ms

    def finish(self) -> None:
        HAPPENED.append(f"end {self.seq}")


class Ear:
    def __init__(self) -> None:
        self.heard: list[dict[str, Any]] = []

    def begin(self, order: dict[str, Any]) -> None:
        """Take note of nothing: keeper and run tell of themselves."""

    def put(self, report: dict[str, Any]) -> None:
        self.heard.append(report)

    def cleaned(self) -> None:
        self.heard.append({"kind": "cleaned"})


@pytest.fixture
def ear() -> Ear:
    return Ear()


@pytest.fixture
def turns(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, ear: Ear) -> Iterator[Any]:
    monkeypatch.setattr(module, "KeeperProcess", FakeKeeper)
    monkeypatch.setattr(module, "ActiveRun", FakeRun)
    monkeypatch.setattr(module.family, "ended_children", lambda: iter(()))
    monkeypatch.setattr(FakeKeeper, "refused", False)
    HAPPENED.clear()
    lock = HookLock(str(tmp_path / "lock"))
    yield RunQueue(lock, ear, select.poll())
    os.close(lock.fd)


def turn(turns: Any, *, later: bool = False) -> list[str]:
    """Let a turn of the guard pass, now or so late that a keeper is due; return what happened in it."""
    before, now_ms = len(HAPPENED), linux.boot_ms() + KEEPER_DELAY_MS * later
    turns.act(now_ms)
    turns.next(now_ms)
    turns.prepare_keeper(now_ms)
    return HAPPENED[before:]


def test_keeper_starts_after_run_and_not_between_runs(turns: Any) -> None:
    assert turn(turns) == ["keeper"]
    turns.take(run_order(1, "leader", "/x"))
    assert turn(turns, later=True) == []
    turns._run.started = True
    assert turn(turns) == []
    assert turns.due_ms() <= linux.boot_ms() + KEEPER_DELAY_MS
    assert turn(turns, later=True) == ["keeper"]
    turns.take(run_order(2, "follower", "/x"))
    turns._run.is_over = True
    assert turn(turns) == ["end 1", "run 2"]
    assert turn(turns) == []
    turns._run.started = True
    assert turn(turns, later=True) == ["keeper"]
    turns.stop()
    turns._run.is_over = True
    assert turn(turns) == ["end 2"]
    turns.leave()
    assert HAPPENED[-1] == "stopped"


def test_no_keeper_starts_after_stop(turns: Any) -> None:
    turns.orphan()
    assert turn(turns) == []


def test_failed_keeper_start_is_retried_or_fails_run(turns: Any, ear: Ear) -> None:
    FakeKeeper.refused = True
    assert turn(turns) == []
    assert turns.due_ms() > linux.boot_ms(), "it does not try all the time"
    turns.take(run_order(1, "leader", "/x", office=lease()))
    (failed,) = ear.heard
    reason = "/x: cannot start a keeper process: Resource temporarily unavailable"
    assert failed == {"kind": "failed", "seq": 1, "exit_code": None, "reason": reason}
    assert turns.idle
    assert turns.over(0.0) == []
    turns.end_leader("end")
    assert [lease.seq for lease in turns.over(0.0)] == [1]
    FakeKeeper.refused = False
    assert turn(turns, later=True) == ["keeper"]


def test_notification_script_ends_with_its_node(turns: Any) -> None:
    for event, ends in (("candidate", True), ("follower", False), ("stop", False), ("leader", True)):
        HAPPENED.clear()
        turns.take(run_order(1, event, "/x"))
        turns.closed = False
        turns.orphan()
        assert ("node_died" in HAPPENED) is ends
        turns._run, turns.closed = None, False


def lead(turns: Any, seq: int, deadline_in_ms: int = 60_000) -> None:
    """Order a `leader` run whose effects last, and what is to follow it."""
    deadline_ms = int(linux.boot_ms()) + deadline_in_ms
    after = run_order(seq + 1, "follower", "/f", follows=seq)
    held = lease(7, lasting=True)
    turns.take(run_order(seq, "leader", "/l", office=held, deadline_ms=deadline_ms, afterwards=after))


def test_notification_does_not_end_lease(turns: Any) -> None:
    lead(turns, 2, deadline_in_ms=1_000)
    finish(turns)
    turns.take(run_order(4, "leader_changed", "/n"))
    finish(turns)
    assert turns.over(linux.boot_ms()) == []
    turns.expire(linux.boot_ms() + 2_000)
    turns.next(linux.boot_ms())
    assert HAPPENED[-1] == "run 3", "nobody cleans up"


def test_role_change_does_not_wait_for_notification(turns: Any) -> None:
    turns.take(run_order(1, "candidate", "/n"))
    lead(turns, 2)
    assert HAPPENED[-1] == "run 1", "it may soon be over"
    turns.act(turns.due_ms())
    assert HAPPENED[-1] == "replaced"
    finish(turns)
    assert HAPPENED[-1] == "run 2"
    finish(turns)
    turns.take(run_order(4, "leader_changed", "/n"))
    turns.expire(linux.boot_ms() + 61_000)
    assert HAPPENED[-1] == "deadline", "what cleans up would come too late"


def test_cleanup_replaces_notification_at_once(turns: Any) -> None:
    lead(turns, 2)
    finish(turns)
    turns.take(run_order(4, "leader_changed", "/n"))
    turns.take(run_order(5, "follower", "/f", follows=2))
    turns.act(linux.boot_ms())
    assert HAPPENED[-1] == "replaced"


def test_stop_does_not_wait_for_notification(turns: Any) -> None:
    turns.take(run_order(1, "leader_changed", "/n"))
    turns.stop()
    assert HAPPENED[-1] == "run 1", "it may soon be over"
    turns.act(turns.due_ms())
    assert HAPPENED[-1] == "replaced"


def test_cleanup_follows_when_retry_cannot_start(turns: Any) -> None:
    lead(turns, 2)
    finish(turns)
    lead(turns, 4)
    finish(turns, failed=True)
    turns.orphan()
    turns.next(linux.boot_ms())
    assert HAPPENED[-1] == "run 5"


def test_cleanup_follows_when_retry_has_expired(turns: Any) -> None:
    lead(turns, 2)
    finish(turns)
    turns.take(run_order(9, "leader_changed", "/n"))
    lead(turns, 4, deadline_in_ms=1_000)
    turns.expire(linux.boot_ms() + 2_000)
    finish(turns)
    assert HAPPENED[-1] == "run 5"


def test_killed_cleanup_does_not_release_lease(turns: Any) -> None:
    lead(turns, 2)
    finish(turns)
    kill_cleaner(turns)
    assert turns.over(linux.boot_ms()) == []
    turns.take(run_order(5, "follower", "/f"))
    finish(turns)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


@pytest.mark.parametrize("paused", ["before", "after"])
def test_killed_cleanup_of_unbounded_lease_releases_it(turns: Any, paused: str) -> None:
    lead(turns, 2)
    if paused == "before":
        turns.leases.renew(2, None)
    finish(turns)
    kill_cleaner(turns)
    if paused == "after":
        turns.leases.renew(2, None)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


def test_killed_cleanup_says_nothing_about_later_lease(turns: Any) -> None:
    lead(turns, 2)
    finish(turns)
    kill_cleaner(turns)
    lead(turns, 5)
    for deadline_ms in (None, int(linux.boot_ms()) + 60_000):  # Scripts are paused, and no more.
        turns.leases.renew(5, deadline_ms)
    finish(turns)
    turns.take(run_order(7, "follower", "/f", follows=5))
    assert turns.over(linux.boot_ms()) == [], "it has only begun to clean up"
    finish(turns)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [5]


@pytest.mark.parametrize("lacks", ["script", "process"])
def test_node_may_repeat_cleanup_that_guard_failed_to_start(turns: Any, lacks: str) -> None:
    lead(turns, 2, deadline_in_ms=1_000)
    finish(turns)
    turns.expire(linux.boot_ms() + 2_000)
    FakeKeeper.refused = lacks == "process"
    turns.next(linux.boot_ms())
    FakeKeeper.refused = False
    if lacks == "script":
        assert HAPPENED[-1] == "run 3"
        finish(turns, failed=True)
    turns.take(run_order(4, "follower", "/f", follows=2))
    assert HAPPENED[-1] == "run 4"
    turns.leases.renew(2, None)  # Scripts are paused.
    assert turns.over(linux.boot_ms()) == [], "it has only begun to clean up"


@pytest.mark.parametrize("lacks", ["keeper", "script"])
def test_cleanup_without_a_free_process_is_tried_again(turns: Any, lacks: str, ear: Ear) -> None:
    """What a leader script has done must be undone; the limit of processes may be reached for a moment only."""
    lead(turns, 2, deadline_in_ms=1_000)
    finish(turns)
    turns.orphan()
    FakeKeeper.refused = lacks == "keeper"
    turns.next(linux.boot_ms())
    if lacks == "script":
        turns._run.lacked_process = "no process"
        finish(turns, failed=True)
    assert not turns.idle, "the guard must not exit"
    assert ear.heard[-1]["kind"] == "waiting"
    before = len(HAPPENED)
    turns.next(linux.boot_ms())
    assert len(HAPPENED) == before, "not at once"
    FakeKeeper.refused = False
    assert turns.due_ms() <= linux.boot_ms() + CLEANUP_RETRY_MS
    turns.next(linux.boot_ms() + CLEANUP_RETRY_MS + 1)
    assert HAPPENED[-1] == "run 3"
    finish(turns)
    assert turns.idle
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


def test_each_cleanup_may_be_interrupted_as_often(turns: Any) -> None:
    for seq, event in enumerate(("candidate", "follower", "follower"), 1):
        turns.take(run_order(seq, event, "/x"))
        while not turns.idle:
            turns._run.was_interrupted = True
            finish(turns)
            turns.next(linux.boot_ms() + CLEANUP_RETRY_MS * module.INTERRUPTIONS_MAX)
    assert [HAPPENED.count(f"run {seq}") for seq in (1, 2, 3)] == [
        1,
        module.INTERRUPTIONS_MAX,
        module.INTERRUPTIONS_MAX,
    ]


def test_interrupted_run_at_startup_is_not_repeated(turns: Any) -> None:
    turns.take(run_order(1, "follower", "/x") | {"env": {"ZRAFT_REASON": "startup"}})
    turns._run.was_interrupted = True
    finish(turns)
    assert turns.idle


def kill_cleaner(turns: Any) -> None:
    """Let what cleans up after leader script 2 begin, and be killed."""
    turns.take(run_order(4, "follower", "/f", follows=2))
    turns._run.is_done = False
    finish(turns)


def finish(turns: Any, *, failed: bool = False) -> None:
    """Let what runs come to its end, and the next one begin."""
    turns._run.is_over, turns._run.failed = True, failed
    turns._run.is_done = turns._run.is_done and not failed
    now_ms = linux.boot_ms()
    turns.act(now_ms)
    turns.next(now_ms)


@pytest.mark.parametrize(("paused", "published"), [(False, []), (True, [2])])
def test_escaped_process_leaves_a_lease_without_proof(turns: Any, paused: bool, published: list[int]) -> None:
    """But the next leader would wait for ever for a lease without a deadline."""
    lead(turns, 2)
    turns._run.has_escaped = True
    if paused:
        turns.leases.renew(2, None)
    finish(turns)
    turns.take(run_order(4, "follower", "/f", follows=2))
    finish(turns)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == published
    assert not turns.leases.has_unpublished


def fail_cleanup(turns: Any, *, retries: bool = True) -> None:
    lead(turns, 2)
    finish(turns)
    turns.take(run_order(5, "follower", "/f") | {"retries": retries, "grace_ms": 60_000})
    turns._run.exit_code = 1
    finish(turns)


def test_lease_waits_for_the_retry_of_a_failed_cleanup(turns: Any) -> None:
    fail_cleanup(turns)
    assert turns.over(linux.boot_ms()) == []
    turns.take(run_order(6, "follower", "/f") | {"retries": True})
    finish(turns)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


def test_lease_waits_for_retries_no_longer_than_the_grace_period(turns: Any) -> None:
    fail_cleanup(turns)
    until_ms = linux.boot_ms() + 60_000
    turns.take(run_order(6, "follower", "/f") | {"retries": True, "grace_ms": 60_000})
    turns._run.exit_code = 1
    finish(turns)
    assert turns.over(linux.boot_ms()) == [] and turns.due_ms() <= until_ms
    turns.act(until_ms)
    assert [lease.seq for lease in turns.over(until_ms)] == [2]


def test_ignored_failure_of_a_cleanup_releases_the_lease(turns: Any) -> None:
    fail_cleanup(turns, retries=False)
    assert [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


@pytest.mark.parametrize("end", ["orphan", "stop"])
def test_guard_without_its_node_repeats_a_failed_cleanup(turns: Any, end: str) -> None:
    fail_cleanup(turns)
    turns.next(linux.boot_ms() + 1_000)
    assert HAPPENED.count("run 5") == 1, "a running node orders the retries"
    getattr(turns, end)()
    assert not turns.idle
    turns.next(turns.due_ms())
    assert HAPPENED.count("run 5") == 2
    finish(turns)
    assert turns.idle and [lease.seq for lease in turns.over(linux.boot_ms())] == [2]


def test_end_of_retries_does_not_release_a_later_lease(turns: Any) -> None:
    fail_cleanup(turns)
    lead(turns, 8)
    finish(turns)
    turns.take(run_order(12, "follower", "/f"))
    turns.act(linux.boot_ms() + 60_000)
    assert turns.over(linux.boot_ms()) == []
