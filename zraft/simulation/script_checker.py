"""Checks the hooks of one process (I32 to I34, and I38).

It knows the plan, the committed log and how hooks have ended. It uses neither `wire.fitness` nor `GuardLeases`, so
that it does not share their mistakes. `invariants.LeaderScripts` compares the hooks of different processes.

The invariants, which `checked` counts by these numbers:

* I32: no node starts the leader hook with priority 0, while drained, or before its required check has passed.
* I33: no hook is told that a node of priority 0 leads.
* I34: a script lease is released only after the leader hook has ended, and after a *cleanup* that is due has succeeded
  or used up its retries. The cleanup is the run of the follower hook that undoes the leader hook's effects. If that
  hook blocks, it is due after each run, and only its success counts. No other hook starts beside a parked daemon.
* I38: a node changes its job only while no leader hook runs, and leaves a failed stop only to a repaired hook.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from math import inf

from zraft.hooks.guard.protocol import RunOrder
from zraft.raft.types import Entry, EntryKind, Index, NodeId, Term, decode_membership
from zraft.simulation.context import Context
from zraft.simulation.violation import Violation
from zraft.wire.script_lease import Drain, read_entry


class ScriptChecker:
    """Follows the hooks of one process. `applied` returns its applied index. Times are by the host's clock."""

    def __init__(self, context: Context, node: NodeId, applied: Callable[[], Index]) -> None:
        self._context = context
        self._node = node
        self._applied = applied
        self.plan = context.plan
        """Describes the job of this process."""
        self.serving_term: Term = 0
        """The term of the leader hook that runs, or has succeeded and is not undone; 0 if there is none."""
        self.has_failed_to_follow = False
        """Whether the last `leader_changed` hook has failed, and the leader hook has not started since."""
        self.starts: Counter[str] = Counter()
        """How often the hook of each event has started."""
        self.on_end: Callable[[str], None] = lambda event: None
        """Called with the event of each hook that ends."""
        self._has_passed = False
        self._leader_runs = False
        self._has_daemon = False
        """Whether the daemon of a parked run is alive."""
        self._needs_success = False
        """Whether a follower hook that blocks has not succeeded since the last leader hook."""
        self._release_from = -inf
        """When a lease may be released; infinite while it must wait for a cleanup."""

    def check_passed(self) -> None:
        """Record that a run of the health check has passed."""
        self._has_passed = True

    def leader_ordered(self) -> None:
        """Check that the node may start the leader hook. A drain counts once the node has applied it."""
        context = self._context
        node = self._node
        context.checker.checked["I32"] += 1
        if not context.priority_of(node):
            raise Violation("I32", f"{node} has priority 0")
        if node in drained_by(context.committed[: self._applied()]):
            raise Violation("I32", f"{node} is drained at index {self._applied()}")
        if context.plan.has_check and context.plan.is_check_required and not self._has_passed:
            raise Violation("I32", f"the check of {node} has not passed since its start")

    def started(self, order: RunOrder) -> None:
        """Record the start of a hook, and check that the leader in its environment may lead (I33)."""
        if leader := order["env"].get("ZRAFT_LEADER"):
            self._context.checker.checked["I33"] += 1
            if not self._context.priority_of(leader):
                raise Violation("I33", f"the {order['event']} script of {self._node} names {leader}")
        if self._has_daemon and order["event"] != "follower":
            raise Violation("I34", f"the {order['event']} script of {self._node} starts beside a parked daemon")
        self.starts[order["event"]] += 1
        self._leader_runs = order["event"] == "leader"
        if self._leader_runs:
            self.serving_term = int(order["env"]["ZRAFT_TERM"])
            self.has_failed_to_follow = False
            self._needs_success = bool(order.get("afterwards")) and self.plan.follower_blocks
            # "afterwards" is the order for the cleanup. It is not required in a plan with clones, because a clone
            # reports under the name of the lease holder, and knows nothing of that node's cleanup.
            needs_cleanup = bool(order.get("afterwards")) and "clone" not in self._context.plan.faults
            self._context.stops.leader_started(self._node, needs_cleanup=needs_cleanup)
        elif order["event"] == "follower":
            self.serving_term = 0

    def parked(self) -> None:
        """Record that only the daemon of the leader hook is left, and waits for the cleanup."""
        self._has_daemon = True

    def daemon_ended(self) -> None:
        """Record that the parked daemon is gone."""
        self._has_daemon = False

    def ended(self, event: str, exit_code: int | None, now_ms: float) -> None:
        """Record the end of a hook; `exit_code` is None if it was killed."""
        plan = self.plan
        self._leader_runs = False
        self.on_end(event)
        if event == "leader":
            if exit_code != 0 or plan.leader_mode == "service":
                self.serving_term = 0
            if plan.leader_mode != "service":
                self._release_from = inf  # The hook may have left effects, so a cleanup is due.
        elif event == "leader_changed":
            self.has_failed_to_follow = exit_code != 0
        elif event == "follower" and exit_code is not None:
            if exit_code:  # A failed cleanup is retried for `grace_ms` after its first failure.
                self._release_from = min(self._release_from, now_ms + plan.grace_ms)
            else:
                self._release_from = -inf
            if exit_code == 0:
                self._needs_success = False
                self._context.stops.uncleaned.discard(self._node)

    def job_changes(self, *, is_repair: bool, opts_out: bool) -> None:
        """Check that the node may take a new job. If that `opts_out` of blocking, the old one counts as down."""
        self._context.checker.checked["I38"] += 1
        if self._leader_runs or self._has_daemon or (self._needs_success and not is_repair):
            raise Violation("I38", f"{self._node} changes its job while the old one is up")
        self._context.hits["stops_repaired"] += self._needs_success
        if opts_out or not self._needs_success:
            self._needs_success = False
            self._release_from = -inf
        if opts_out:
            self._context.stops.uncleaned.discard(self._node)

    def released(self, term: Term, now_ms: float) -> None:
        """Check that the guard may let the next leader start before the lease has expired."""
        self._context.checker.checked["I34"] += 1
        if self._leader_runs or self._has_daemon or self._needs_success or now_ms < self._release_from:
            raise Violation("I34", f"{self._node} releases the lease of term {term}")


def drained_by(entries: Iterable[Entry]) -> set[NodeId]:
    """Return the members that are drained after these entries, which begin at index 1."""
    drained: set[NodeId] = set()
    for entry in entries:
        if entry.kind == EntryKind.MEMBERSHIP:
            drained &= {*decode_membership(entry.data).members}
        elif entry.kind == EntryKind.SCRIPT_LEASE and isinstance(change := read_entry(entry.data), Drain):
            if change.is_drained:
                drained = drained | {change.node}
            else:
                drained = drained - {change.node}
    return drained
