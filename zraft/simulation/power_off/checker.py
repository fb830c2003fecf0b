"""Checks what the power-off hook promises (I36, I37).

It knows the committed log, the messages that a node has handled and how hooks have ended. It uses neither `LastHolder`
nor `PowerOff`, so that it does not share their mistakes.

I36 and I37 are the numbers of the two invariants, by which `checked` counts them. The *target* of the hook is the host
that it turns off. The *lease wait* is how long a new leader waits for an old lease to expire.
"""

from math import inf

from zraft.raft.messages import Heartbeat, HeartbeatResponse
from zraft.raft.types import EntryKind, Index, NodeId, Term, decode_membership
from zraft.simulation.context import Context
from zraft.simulation.power_off.setup import Setup
from zraft.simulation.violation import Violation
from zraft.wire.script_lease import PeerMessage, ScriptLease, read_entry

ROUNDING_MS = 1.0
"""The settings of a node are whole milliseconds."""


class CopyChecker:
    """Checks that the service is up on one host at most (I36).

    A service is up from the start of its leader hook, until a follower hook has succeeded or the host has lost power.
    So it outlasts a frozen host, a killed guard and a failed stop.
    """

    def __init__(self, context: Context, setup: Setup) -> None:
        self._context = context
        self._setup = setup
        self._up: dict[NodeId, Term] = {}
        """The hosts whose service is up, each with the term of its lease."""
        self._given_up: set[NodeId] = set()
        """The hosts whose service a leader may ignore, because of ``on_power_off_failure: wait``."""

    def started(self, node: NodeId, term: Term) -> None:
        """Check that a leader hook may start."""
        self._context.checker.checked["I36"] += 1
        for other, other_term in self._up.items():
            if other != node and not self._is_waited_out(other, other_term):
                raise Violation("I36", f"{node} starts it in term {term}; it is up on {other} since term {other_term}")
        self._up[node] = term
        self._given_up.discard(node)

    def stopped(self, node: NodeId) -> None:
        """Record that the service of a host is down."""
        self._up.pop(node, None)

    def power_off_failed(self, target: NodeId) -> None:
        """Record that a run of the hook has failed, or has not succeeded within a lease wait."""
        if not self._setup.blocks:
            self._given_up.add(target)

    def _is_waited_out(self, node: NodeId, term: Term) -> bool:
        """Return whether a leader may start after the lease wait alone, although the service may be up on `node`.

        That is so if a host lacks the hook, if the hook has failed with ``wait``, or if the node was removed. Then only
        I23 applies.
        """
        if self._setup.without_hook is not None or node in self._given_up:
            return True
        changes = (each for each in self._context.committed if each.kind == EntryKind.MEMBERSHIP and each.term >= term)
        return any(node not in decode_membership(each.data).members for each in changes)


class TargetChecker:
    """Checks each run of the power-off hook that one process orders (I37). Times are by the host's clock."""

    def __init__(self, context: Context, setup: Setup, node: NodeId) -> None:
        self._context = context
        self._setup = setup
        self._node = node
        self._heard_at: dict[NodeId, float] = {}
        self._without_hook: set[NodeId] = set()
        """The nodes that lack the hook, and have sent this process a report."""
        self._won_term: Term = 0
        """The last term that this process has won."""
        self._elected_at = inf
        """When it has won that term."""
        self._ordered_at = -inf
        """When this process has last ordered the hook."""

    def heard(self, source: NodeId, message: PeerMessage, now_ms: float) -> None:
        """Record a message of a node, or of its guard."""
        self._heard_at[source] = now_ms
        has_report = isinstance(message, Heartbeat | HeartbeatResponse) and bool(message.report)
        if has_report and source == self._setup.without_hook:
            self._without_hook.add(source)

    def leads(self, term: Term, now_ms: float) -> None:
        """Record that the process leads at the end of a turn."""
        if term != self._won_term:
            self._won_term = term
            self._elected_at = now_ms

    def ordered(self, target: NodeId, term: Term, applied: Index, now_ms: float) -> None:
        """Check that the process may run the hook against `target`."""
        self._context.checker.checked["I37"] += 1
        if objection := self._objection(target, term, applied, now_ms):
            raise Violation("I37", f"{self._node} runs it against {target} in term {term}, but {objection}")
        self._ordered_at = now_ms

    def _objection(self, target: NodeId, term: Term, applied: Index, now_ms: float) -> str:
        """Return why the hook must not run against `target` now; empty if it may."""
        if term != self._won_term:
            return "has not won that term"
        holder = self._last_holder(applied)
        if target != holder or target == self._node:
            return f"the last holder is {holder}"
        if target in self._without_hook:
            return "that node has reported that it lacks the hook"
        due_at = self._due_at(target) - ROUNDING_MS
        if now_ms < due_at:
            return f"it is due only in {due_at - now_ms:.0f} ms"
        return ""

    def _last_holder(self, applied: Index) -> NodeId | None:
        """Return the last lease holder in the log, up to the index `applied`."""
        for entry in reversed(self._context.committed[:applied]):
            if entry.kind == EntryKind.SCRIPT_LEASE and isinstance(lease := read_entry(entry.data), ScriptLease):
                return lease.node
        return None

    def _due_at(self, target: NodeId) -> float:
        """Return the earliest time at which `target` has been silent for long enough.

        If the target has been silent since before the election, the wait begins at the election, and is as long as that
        silence, but between `short_ms` and `long_ms`. Otherwise it begins at the target's last message. It is then the
        short one only if that message may have come before an earlier run of the hook turned the target off.
        """
        plan = self._context.plan
        short_ms = plan.election_upper_ms * max(1, plan.yield_timeouts)
        long_ms = max(short_ms, self._setup.lease_wait_ms(plan))
        elected_at = self._elected_at
        heard_at = self._heard_at.get(target, -inf)
        if heard_at < elected_at:
            return elected_at + min(max(short_ms, elected_at - heard_at), long_ms)
        may_be_off = heard_at < self._ordered_at + self._setup.timeout_ms
        return heard_at + (short_ms if may_be_off else long_ms)
