"""What a replay can tell of nodes whose event files are lost, or end without a word.

A leader whose files are lost has led for as long as its followers name it. A leader steps down without a quorum, so
enough nodes have followed it, even if their files are lost. And a leader that loses power records no end, so the replay
learns that from what the nodes have recorded later.
"""

from bisect import insort_left
from collections.abc import Collection, Mapping, Sequence
from itertools import zip_longest

import msgspec

from zraft.client.observe.leader_periods import judged_periods
from zraft.monitor.feed_events import OWN_KIND_OF, GoneEvent
from zraft.raft.types import NodeId, Role, Term
from zraft.wire.endings import Ending
from zraft.wire.event_reading import decoded
from zraft.wire.event_types import RoleEvent
from zraft.wire.events import Event
from zraft.wire.requests import Status
from zraft.wire.run_record import RunRecord
from zraft.wire.script_lease import RunState, ScriptRun
from zraft.wire.voters import voters_of

_SILENT_ENDINGS = (Ending.HOST_LOST, Ending.NODE_DIED, Ending.UNKNOWN)


class Unrecorded:
    """Makes statuses for the nodes that must have been up, although they have no events of that time."""

    def __init__(self) -> None:
        self._terms: dict[NodeId, Term] = {}
        """The newest term that each node has recorded."""
        self._named_at: dict[Term, float] = {}
        """When a node first named the leader of each term."""
        self._runs: dict[NodeId, tuple[float, ScriptRun]] = {}
        """The last run of the job on each node as the others have heard of it, and when its state began."""

    def heard(self, run: RunRecord, now_ms: float) -> None:
        """Take in what any node has written of a run."""
        if run.ending:
            state = RunState.FAILED if run.ending in (Ending.CRASH, Ending.CANNOT_START) else RunState.ENDED
        else:
            state = RunState.DONE if run.has_succeeded else RunState.RUNS
        script = ScriptRun(state, run.term, 0, run.detail, seq=run.seq)
        if script != self._runs.get(run.node, (0, None))[1]:
            self._runs[run.node] = now_ms, script

    def add(self, node: NodeId, change: RoleEvent, now_ms: float) -> None:
        """Take in a node's change of role."""
        self._terms[node] = change.term
        if change.leader is not None:
            self._named_at.setdefault(change.term, now_ms)

    def statuses(
        self,
        recorded: Mapping[NodeId, Status | None],
        now_ms: float,
        *,
        members: Sequence[NodeId],
        ended: Collection[NodeId],
        gone: Collection[NodeId],
    ) -> dict[NodeId, Status]:
        """Return the statuses that `recorded` lacks.

        `ended` are the nodes whose process is known not to run, and `gone` the leaders that were lost.
        """
        led = [each for each in recorded.values() if each is not None and each.leader is not None]
        newest = max(led, key=lambda each: each.term, default=None)
        if newest is None or (leader := newest.leader) is None or leader in ended or leader in gone:
            return {}
        role_s = (now_ms - self._named_at.get(newest.term, now_ms)) / 1_000
        follower = msgspec.structs.replace(
            blank_status(""), role=Role.FOLLOWER, term=newest.term, leader=leader, role_s=role_s
        )
        up = {each.node for each in led if each.term == newest.term}
        found = {}
        if self._terms.get(leader, 0) < newest.term:
            found[leader] = msgspec.structs.replace(follower, node=leader, role=Role.LEADER)
            if leader in self._runs:
                since_ms, script = self._runs[leader]
                script = msgspec.structs.replace(script, ago_ms=int(now_ms - since_ms))
                found[leader] = msgspec.structs.replace(found[leader], script=script)
        elif leader not in up:
            return {}
        voters = voters_of(recorded, members)
        for name in voters.names:
            is_needed = not voters.has_majority({*up, *found})
            if is_needed and name not in self._terms and name not in ended and name != leader:
                found[name] = msgspec.structs.replace(follower, node=name)
        return found


def blank_status(name: NodeId) -> Status:
    """Return the status of a node that has told nothing yet."""
    return Status(name, "", None, 0, None, None, 1, 0, 0, 0, 0, True, 0.0, 0)


def with_lost_leaders(events: Sequence[Event]) -> list[Event]:
    """Return the recorded events, oldest first, with a `GoneEvent` wherever a leader has fallen silent."""
    completed = list(events)
    periods = judged_periods([], decoded(events))
    for (period, ending, _), following in zip_longest(periods, periods[1:]):
        was_replaced_at_once = following is not None and following.period.from_ms == period.to_ms
        if period.to_ms is not None and ending in _SILENT_ENDINGS and not was_replaced_at_once:
            # Just after the end, which may be the time of the leader's last event.
            at_ms = period.to_ms + 1
            gone = Event(1, events[0].cluster, period.node, "", 0, at_ms, period.term, None, OWN_KIND_OF[GoneEvent], {})
            insort_left(completed, gone, key=lambda event: event.wall_ms)
    return completed
