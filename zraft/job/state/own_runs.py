"""Describes the runs of the job on one node, from that node's `hook` events. No I/O.

A run lasts as long as the leader hook. If that hook starts a service and exits, the run lasts until the cleanup begins.
"""

from collections.abc import Callable, Iterable
from math import inf

from msgspec.structs import replace

from zraft.raft.types import NodeId
from zraft.wire.endings import Ending
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.run_record import REFRESH_MS, RunRecord
from zraft.wire.script_exit import ExitReason, Result, ScriptExit
from zraft.wire.script_lease import StopCause

_BY_REASON: dict[str | None, Ending] = {
    ExitReason.NODE_DIED: Ending.NODE_DIED,
    ExitReason.GUARD_DIED: Ending.GUARD_DIED,
    ExitReason.KEEPER_DIED: Ending.GUARD_DIED,
    ExitReason.STOP: Ending.SHUTDOWN,
    ExitReason.DEADLINE: Ending.CUT_OFF,
    ExitReason.FAULT: Ending.UNFIT,
}
_BY_PLAN: dict[str, Ending] = {
    StopCause.RESTART: Ending.RESTART,
    StopCause.STOP: Ending.STOPPED,
    StopCause.TRANSFER: Ending.TRANSFER,
    StopCause.DRAIN: Ending.DRAIN,
    StopCause.FAILBACK: Ending.FAILBACK,
    StopCause.SHUTDOWN: Ending.SHUTDOWN,
    StopCause.CHANGE: Ending.CHANGED,
}
Why = Callable[[Ending | None], tuple[Ending, str]]
"""Returns why the node ends its run now, with a detail. It gets the ending of the planned stop, if there is one."""


class OwnRuns:
    """Keeps the records of a node's newest runs. `earlier` has those that its earlier processes have written."""

    unseen_ms_max = inf
    """An end that comes later than this after the run was last seen is not believed: its whole host was frozen."""
    is_up = True
    """Whether the job of the open run works. If it does not, the run has ended when it was last seen."""
    _exited_ms: int | None = None
    """When the service has exited with 0, if it is to start again."""

    def __init__(self, node: NodeId, why: Why, earlier: Iterable[RunRecord] = ()) -> None:
        self._node = node
        self._why = why
        self.newest = tuple({run.key: run for run in earlier}.values())[-2:]
        """The last two runs, since one may end and the next begin between two heartbeats."""

    @property
    def open(self) -> RunRecord | None:
        """The run that has not ended."""
        return self.newest[-1] if self.newest and not self.newest[-1].ending else None

    def change(self, **fields: object) -> None:
        """Change the newest record."""
        self.newest = (*self.newest[:-1], replace(self.newest[-1], **fields))

    def seen(self, at_ms: int, *, is_up: bool) -> None:
        """Note whether the job of the open run works at this time."""
        is_up = is_up and self._exited_ms is None
        if (run := self.open) and (is_up or self.is_up):
            self.change(until_ms=max(run.until_ms, at_ms))
        self.is_up = is_up

    def observe(self, event: HookEvent, at_ms: int) -> None:
        """Handle an event that has happened at this time."""
        # The guard of an earlier process may report the end of a run that this process has given up for lost.
        is_open = bool(self.newest and not self.newest[-1].is_over if event.by_guard else self.open)
        if event.event in ("follower", "stop") and event.state == HookState.STARTED and is_open:
            self.give_up(at_ms, event)
        elif event.event != "leader" or event.is_bundled:
            return
        elif event.state == HookState.FAILED and is_open and event.seq == self.newest[-1].seq:
            self.end(Ending.CANNOT_START, at_ms)
        elif event.state in (HookState.STARTED, HookState.FAILED):
            self._started(event, at_ms, is_open=is_open)
        elif is_open and (end := ScriptExit.of_event(event)):
            self._exited(event, end, at_ms)
        elif event.needed_sigkill and self.newest and self.newest[-1].key[:2] == (event.term, event.seq):
            self.change(needed_sigkill=True)  # A daemon is ended only after the cleanup has begun.

    def _started(self, event: HookEvent, at_ms: int, *, is_open: bool) -> None:
        exited_ms = self._exited_ms
        if is_open and exited_ms is not None and at_ms - exited_ms < REFRESH_MS and self._goes_on_with(event):
            self.change(restarts=self.newest[-1].restarts + 1, until_ms=at_ms)
            self._exited_ms = None
            self.is_up = True
            return
        if is_open:
            self.end(Ending.RESTART if exited_ms is None else Ending.RECYCLED, at_ms)
        self.begin(event.term, event.seq, at_ms, event.release)
        if event.state == HookState.FAILED:
            self.end(Ending.CANNOT_START, at_ms)

    def _goes_on_with(self, event: HookEvent) -> bool:
        run = self.newest[-1]
        return (event.state, event.term, event.release) == (HookState.STARTED, run.term, run.release)

    def begin(self, term: int, seq: int, at_ms: int, release: str) -> None:
        """Open a new run."""
        run = RunRecord(node=self._node, term=term, seq=seq, started_ms=at_ms, until_ms=at_ms, release=release)
        self.newest = (*self.newest[-1:], run)
        self._exited_ms = None
        self.is_up = True

    def _exited(self, event: HookEvent, end: ScriptExit, at_ms: int) -> None:
        self.change(cut_short=event.cut_short, grace_expired=event.grace_expired, needed_sigkill=event.needed_sigkill)
        if event.reason in _BY_REASON:
            self.end(_BY_REASON[event.reason], at_ms, by_guard=event.by_guard)
        elif end.result is Result.FAILED:
            self.end(Ending.CRASH, at_ms, end.describe(), by_guard=event.by_guard)
        elif event.called_off:
            self.change(lapsed_plan=event.planned_stop)
            self.end(Ending.RESTART, at_ms)
        elif end.result is not Result.SUCCEEDED or event.planned_stop:
            self.give_up(at_ms, event)
        elif event.starts_again:
            self._exited_ms = at_ms
            self.seen(at_ms, is_up=False)
        else:
            self.change(has_succeeded=True, until_ms=at_ms)

    def give_up(self, at_ms: int, event: HookEvent | None = None) -> None:
        """End a run that has not failed by itself. `event` has ended it, or has begun its cleanup."""
        if event is not None and event.by_guard:
            self.end(Ending.NODE_DIED, at_ms, by_guard=True)
            return
        ending, detail = self._why(None if event is None or event.cut_short else _BY_PLAN.get(event.planned_stop))
        if event is not None and event.check_failure and ending in (Ending.CHECK_FAILED, Ending.UNKNOWN):
            ending = Ending.CHECK_FAILED
            detail = event.check_failure
        self.end(ending, at_ms, detail)

    def end(self, ending: Ending, at_ms: int, detail: str = "", *, by_guard: bool = False) -> None:
        """End the newest run at this time, or when its job last worked."""
        run = self.newest[-1]
        end_ms = at_ms if self.is_up else min(at_ms, run.until_ms)
        self.change(ending=ending.value, detail=detail)
        if by_guard or end_ms - run.until_ms <= self.unseen_ms_max:
            self.change(until_ms=max(run.started_ms, end_ms), is_over=True)
