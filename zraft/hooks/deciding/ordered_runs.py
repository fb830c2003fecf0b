"""Numbers the runs of hooks, and remembers each until the guard has reported its end. No I/O.

The node sends the guard an *order* for each run, and the guard's reports carry the run's number, `seq`. A *cleanup* is
the run of the follower hook, or of the stop hook, that undoes a run of the leader hook.
"""

from typing import NamedTuple

from msgspec.structs import replace

from zraft.hooks.cleanup_settings import link_variables
from zraft.hooks.guard.protocol import RunOrder, ScriptOrder
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.programs import HookSettings, RunContext, run_order
from zraft.raft.types import NodeId, Term


class OrderedRun(NamedTuple):
    """What a run was ordered for."""

    event: str
    term: Term
    leader: NodeId | None
    target: NodeId = ""
    """For `power_off`: the node whose host it turns off."""


class OrderedRuns:
    """The runs that the guard may still report on.

    The three dictionaries are by run number. `automatic_cleanup` and `failed_cleanup` have one item at most.
    """

    def __init__(self, next_seq: int = 1) -> None:
        self.next_seq = next_seq
        """The number that the next run gets."""
        self.leader_run: int | None = None
        """The number of the newest `leader` run, until its cleanup is ordered."""
        self.active: dict[int, OrderedRun] = {}
        """The run that the guard is running, and those that wait."""
        self.automatic_cleanup: dict[int, OrderedRun] = {}
        """The cleanup that the guard may start by itself after the newest `leader` run."""
        self.failed_cleanup: dict[int, OrderedRun] = {}
        """The newest failed `follower` run. The guard of a stopping node repeats it under the same number."""
        self.stuck = 0
        """The number of the newest run of which a process has survived SIGKILL."""

    def has_any(self, *events: str) -> bool:
        """Return whether the hook of one of these events runs here, or waits to run."""
        return any(run.event in events for run in self.active.values())

    @property
    def is_cleaning(self) -> bool:
        """Whether a cleanup hook runs here, or waits to run."""
        return self.has_any(*CLEANUP_EVENTS)

    def order(
        self, settings: HookSettings, event: str, context: RunContext, owed_links: str, follows: int | None = None
    ) -> RunOrder:
        """Return the order for a new run, and remember the run.

        For a cleanup, `follows` is the number of the run that it undoes, and `owed_links` is that run's snapshot of
        symbolic links (`zraft.system.links`).
        """
        if event in CLEANUP_EVENTS and context.leader == settings.node:  # It no longer leads when this hook runs.
            context = replace(context, leader=None, leader_before=context.leader)
        seq = self.next_seq
        self.next_seq += 1
        self.active[seq] = OrderedRun(event, context.term, context.leader, context.target)
        order = run_order(settings, event, seq, context, follows=follows)
        order["env"] |= link_variables(settings, event, owed_links)
        return order

    def order_afterwards(self, settings: HookSettings, context: RunContext, owed_links: str) -> RunOrder:
        """Return the cleanup that the guard starts by itself if this node dies or loses its quorum as leader."""
        order = self.order(settings, "follower", context, owed_links, self.leader_run)
        del order["env"]["ZRAFT_REASON"]  # The guard adds the reason.
        # This run may never start, so it becomes active only with its first report.
        self.automatic_cleanup = {order["seq"]: self.active.pop(order["seq"])}
        return order

    def kill(self, *events: str, grace_ms: int = 0) -> list[ScriptOrder]:
        """Return the orders that kill the hooks of these events, by default without a grace period."""
        numbers = [seq for seq, run in self.active.items() if run.event in events]
        return [{"kind": "finish", "seq": seq, "grace_ms": grace_ms} for seq in numbers]

    def reported(self, seq: int, *, is_last_report: bool) -> OrderedRun | None:
        """Return the run that a report is about; None if it is over."""
        if seq in self.automatic_cleanup:
            self.active[seq] = self.automatic_cleanup.pop(seq)
        if is_last_report:
            run = self.active.pop(seq, None)
        else:
            run = self.active.get(seq)
        return run or self.failed_cleanup.get(seq)
