"""A host of the explorer whose follower hook blocks, and whose leader hook may leave a daemon.

Its *service* is up from the start of the leader hook until a follower hook has succeeded, or the host is off. The job
is *in effect* while the service is up, or a process of the leader hook is left. "Script" in a name means a hook.

The host checks steps 10 to 12 and 15 of the proof against its own record of what has happened, and not against what the node
says of itself. An *objection* names the rule that was broken.
"""

from math import inf
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from tests.explorer.host import Host, Log, Script, Situation
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.guard.protocol import FINISH, LeaseClaim, RunOrder
from zraft.hooks.guard.run_queue import Action, EndParked, FinishParked, Park, RunEnd, RunQueue, TellFailure
from zraft.hooks.programs import HookSettings
from zraft.hooks.restart_policy import RESTART_AFTER_MS
from zraft.hooks.running.guard_reports import Ended, Exited
from zraft.raft.types import NodeId, Term
from zraft.wire.fitness import Condition
from zraft.wire.job_stop import Cleanup
from zraft.wire.last_stop import LastStop
from zraft.wire.script_lease import NO_SECRET, Notice, ScriptLease


class Heartbeat(NamedTuple):
    """What a heartbeat, or the answer to one, says about the follower hook of its sender."""

    term: Term
    cleanup: str
    is_cleaning: bool
    failure: str
    excused_term: Term
    down_term: Term
    """Not sent: the newest term whose job is down by step 10, according to the record of the sender's host."""


class Doubt(NamedTuple):
    """What a node has heard against the end of the other host's job."""

    term: Term = 0
    up_at: float = -inf
    has_failure: bool = False
    """This outlasts the process."""


class BlockingHost(Host):
    """A `Host` with the events that concern the daemon, and the wait for a successful follower hook."""

    def __init__(self, settings: HookSettings) -> None:
        self.has_service = False
        self.parked: Script | None = None
        """The leader hook whose daemon waits for the end of the cleanup."""
        self.has_failed_stop = False
        """Whether a follower hook has failed or timed out since the service has started."""
        self.has_waited_out = False
        """Whether this host has requested a lease after time alone had ended the wait for the other."""
        self.clean_heartbeats: frozenset[Heartbeat] = frozenset()
        """The reports that end a wait, which this host has sent. They may arrive at any later time."""
        self.failure_notices: frozenset[Notice] = frozenset()
        """The failures that its guards have told. They may arrive at any later time."""
        self.objection = ""
        self._newest_term: Term = 0
        """The term on the disk."""
        self._rebooted_term: Term = 0
        self._has_cleanup_ended = False
        """Whether a follower hook has ended, or timed out, since the leader hook has started."""
        self._doubt = Doubt()
        self._stored_down_term: Term = 0
        """The newest lease whose job a process has known for a second to be down."""
        self._begin_records()
        super().__init__(settings)

    def _begin_records(self) -> None:
        """Forget what only a process of the node knows."""
        self._elected_at = inf
        """When this node last learned of a new term."""
        self._succeeded = (0, inf)
        """The term of the last lease, and when this process first learned of a later term."""
        self._doubt = self._doubt._replace(up_at=-inf)
        self._is_doubt_remembered = self._doubt.has_failure
        self._remembered_down_term = self._stored_down_term
        self._down_term = self._stored_down_term
        """The newest lease of the other host of which this process knows that its job is down."""
        self._word_term: Term = 0
        """The lease of this host for which this process has the operator's word."""
        self._last_cleanup: bool | None = None
        """Whether the last follower hook of this process has succeeded; None if none has ended since its last job."""

    # -- events --------------------------------------------------------------------------------------------------------

    def start(self) -> None:
        """Boot if the host is off, and start a process of the node, which has received no message yet."""
        self._settings = replace(self._settings, rebooted_term=self._rebooted_term)
        super().start()

    def crash(self) -> None:
        """End the node without notice."""
        self._begin_records()
        super().crash()

    def restart(self) -> None:
        """End the node without notice, and start it again."""
        self.crash()
        self.settle()
        self.start()

    def crash_guard(self) -> None:
        """End the guard. The keeper of a parked run kills the daemon at once."""
        if len(self._queues) == 1:
            self.parked = None
        super().crash_guard()

    def lose_power(self) -> None:
        """End the node, its guards, their hooks and the service."""
        self._begin_records()
        self.node = None
        self.script = None
        self.parked = None
        self.late_reports = None
        self._reports = []
        self._end_report = None
        self._queues = []
        self._rebooted_term = self._newest_term
        self.is_frozen = False
        self.stop_by_hand()

    def stop_by_hand(self) -> None:
        """Let the operator stop the service, without the node's knowledge."""
        self.has_service = False
        self.has_failed_stop = False

    def learn(self, term: Term, leader: NodeId, log: Log) -> None:
        """Let the node win or follow in `term`, and apply the committed entries."""
        assert self.node is not None, "the node is down"
        if term > self.node.raft.term:
            self._elected_at = self._now_ms
        self._newest_term = max(self._newest_term, term)
        super().learn(term, leader, log)
        if (lease := self._earlier_lease) is not None and lease.term != self._succeeded[0]:
            self._succeeded = lease.term, self._now_ms

    def hear(self, heartbeat: Heartbeat) -> None:
        """Deliver a report of the other node, as `Replica` does."""
        assert self.node is not None, "the node is down"
        other = self.node.raft.peers[0]
        condition = Condition(
            cleanup=heartbeat.cleanup,
            is_cleaning=heartbeat.is_cleaning,
            follower_failure=heartbeat.failure,
            excused_term=heartbeat.excused_term,
            needs_clean_stop=True,
            has_power_off=self._settings.has_power_off,
        )
        if self.node.lease.last_holder.follows(other):
            self.node.lease.last_holder.reported(other, heartbeat.term, msgspec.to_builtins(condition), self._now_ms)
        lease = self._earlier_lease
        if lease is None or heartbeat.term <= lease.term or self._down_term == lease.term:
            return
        if heartbeat.down_term >= lease.term:
            self._down_term = lease.term
            self.reached |= {Situation.EXCUSE} if heartbeat.failure else set()
        else:
            self._note_doubt(lease.term, heartbeat.failure)

    def hear_guard(self, sign: Notice) -> None:
        """Deliver a sign of life of the other host's guard, as `Replica` does."""
        assert self.node is not None, "the node is down"
        self.node.lease.last_holder.guard_says(self.node.raft.peers[0], sign, self._now_ms)
        held = self.node.raft.lease_state.held
        if held is not None and sign.term in (0, held.lease.term):
            self._note_doubt(held.lease.term, sign.failure)

    def hear_relayed(self, failure: Notice) -> None:
        """Deliver the report of a third node, which has heard the other host's guard tell a failure."""
        assert self.node is not None, "the node is down"
        lease = self._earlier_lease
        if lease is None or lease.term != failure.term:
            return
        self.node.lease.last_holder.relayed(LastStop(lease.term, lease.released_hash, failure.failure), self._now_ms)
        doubt = self._doubt if self._doubt.term == lease.term else Doubt(lease.term)
        self.reached |= set() if doubt.has_failure else {Situation.RELAYED_FAILURE}
        self._doubt = doubt._replace(has_failure=True)

    def hear_operator(self, node: NodeId, term: Term) -> None:
        """Deliver the operator's word that the job of a lease is down, as `Placement` does."""
        assert self.node is not None, "the node is down"
        self.node.lease.last_holder.assume_stopped(node, term, self._now_ms)
        lease = self._earlier_lease
        if node != self.node.raft.id and lease is not None and lease.term == term:
            self.reached |= {Situation.WORD} if self._doubt.has_failure else set()
            self._down_term = term
        elif node == self.node.raft.id:
            self.node.scheduler.assume_stopped(term)
            held = self.node.raft.lease_state.held
            has_had_job_since = self.node.scheduler.life.is_holder or (held is not None and held.lease.term > term)
            self._word_term = self._word_term if has_had_job_since else term

    def launch(self) -> None:
        """Let the leader hook exit with 0, and leave a daemon."""
        assert self.script is not None, "no script runs"
        self.script = self.script._replace(has_daemon=True)
        self._report(self._queues[0], Exited(seq=self.script.order["seq"], exit_code=0, duration_ms=0, left=[2]))
        self._queues[0].launched()

    def end_daemon(self) -> None:
        """Let the daemon of the parked run exit: by the follower hook, by a signal, or by a crash."""
        assert self.parked is not None, "no run is parked"
        queue = self._queues[0]
        parked = self.parked
        self.parked = None
        self._report(
            queue, Ended(seq=parked.order["seq"], exit_code=0, duration_ms=RESTART_AFTER_MS, reason=parked.reason)
        )
        queue.parked_ended(RunEnd(0), self._now_ms)

    def end_script(self, exit_code: int | None) -> None:
        """Let the hook end. Only a follower hook that exits with 0 by itself has stopped the service."""
        assert self.script is not None, "no script runs"
        is_withdrawn = self.script.reason == FINISH  # A reload has ended it, which is no failure of the hook.
        if self.script.order["event"] == "follower" and not is_withdrawn:
            self._cleanup_ended(has_succeeded=exit_code == 0 and not self.script.reason)
        super().end_script(exit_code)

    def tick(self) -> None:
        """Let a second pass, and kill a daemon that has outlasted its grace period."""
        super().tick()
        if self.node is not None and not self.is_frozen:
            self._stored_down_term = self._down_term
        if self.script is not None and self.script.order["event"] == "follower" and self.script.reason:
            self.has_failed_stop = self.has_service
        if self.parked is not None and self._now_ms >= self.parked.kill_at:
            self.reached |= {Situation.KILLED_DAEMON}
            self.end_daemon()

    def settle(self) -> None:
        """Let guards and node react, and check what the node reports and waits for."""
        super().settle()
        heartbeat = self.heartbeat
        if heartbeat is None:
            return
        is_clean = heartbeat.cleanup == Cleanup.DONE and not heartbeat.is_cleaning
        if heartbeat.term and (is_clean or heartbeat.excused_term):
            self.clean_heartbeats |= {heartbeat}
        if is_clean and self.has_processes:
            self.objection = "it reports a success while a process of the job is left"
        if self.late_reports is None:
            self.objection = self.objection or self._objection_to_rest() or self._objection_to_wait()

    # -- what the search can see ---------------------------------------------------------------------------------------

    @property
    def has_processes(self) -> bool:
        """Whether a process of a leader hook is left."""
        return self.parked is not None or (self.script is not None and self.script.order["event"] == "leader")

    @property
    def is_in_effect(self) -> bool:
        """Whether the service is up, or a process of a leader hook is left."""
        return self.has_service or self.has_processes

    @property
    def is_waiting(self) -> bool:
        """Whether the node leads, and has no evidence that the job of the last lease is down."""
        if self.node is None or not self.node.raft.is_established:
            return False
        return self.node.raft.proposal is None and self.node.lease.last_holder.doubted is not None

    @property
    def has_memory(self) -> bool:
        """Whether the node has stored that a stop on the other host has failed, or that the job is down."""
        return self._doubt.has_failure or self._stored_down_term > 0

    @property
    def heartbeat(self) -> Heartbeat | None:
        """What the node reports now; None if it is silent."""
        if self.node is None or self.is_frozen:
            return None
        term = self.node.raft.term
        said = self.node.scheduler.node_condition.condition(CheckResult(), 0, is_drained=False)
        return Heartbeat(term, said.cleanup, said.is_cleaning, said.follower_failure, said.excused_term, self._own_down)

    @property
    def signs_of_life(self) -> frozenset[Notice]:
        """What the guards say now, while they are still stopping the service."""
        terms = (queue.stopping_term for queue in self._queues)
        return frozenset(Notice(term, NO_SECRET) for term in terms if term is not None)

    # -- the record, and the rules -------------------------------------------------------------------------------------

    def _note_doubt(self, term: Term, failure: str) -> None:
        had_failure = self._doubt.term == term and self._doubt.has_failure
        assert self.node is not None, "the node is down"
        is_down = term in (self._down_term, self.node.lease.notices.shown)  # Then a failure is outdated.
        self._doubt = Doubt(term, self._now_ms, had_failure or (bool(failure) and not is_down))

    def _cleanup_ended(self, *, has_succeeded: bool) -> None:
        self._has_cleanup_ended = True
        if not self._queues[0].closed:
            self._last_cleanup = has_succeeded
        if has_succeeded and self.has_failed_stop:
            self.reached |= {Situation.REPAIRED_STOP}
        self.has_service = self.has_service and not has_succeeded
        self.has_failed_stop = self.has_service
        if self.has_failed_stop:
            self.reached |= {Situation.FAILED_STOP}

    @property
    def _earlier_lease(self) -> ScriptLease | None:
        """The last lease that the node knows, if that is of an earlier term."""
        assert self.node is not None, "the node is down"
        held = self.node.raft.lease_state.held
        return held.lease if held is not None and held.lease.term < self.node.raft.term else None

    @property
    def _own_down(self) -> Term:
        """The newest term whose job the node must report as down, once it has read the reports of its guard."""
        assert self.node is not None, "the node is down"
        if self.late_reports is not None or self._last_cleanup is None:
            return self._word_term
        if self._last_cleanup and self.script is None and not self.is_in_effect:
            return self.node.raft.term
        return max(self._word_term, self._rebooted_term)

    def _objection_to_rest(self) -> str:
        """Return an objection if the follower hook has failed, and no retry is planned."""
        assert self.node is not None, "the node is down"
        is_resting = self.script is None and self.parked is None and not self.node.raft.lease_state.paused
        if is_resting and self._last_cleanup is False and self.node.scheduler.deadline == inf:
            return "its failed follower hook is never tried again"
        return ""

    def _objection_to_wait(self) -> str:
        """Return an objection if this leader waits longer than steps 10 and 11 demand, or less than step 11 does."""
        assert self.node is not None, "the node is down"
        lease = self._earlier_lease
        if lease is None or not self.node.raft.is_established:
            return ""
        free_from = self.node.lease.free_from()
        is_own = lease.node == self.node.raft.id
        if (self._own_down if is_own else self._down_term) >= lease.term:
            is_remembered = self._remembered_down_term == lease.term
            self.reached |= {Situation.REMEMBERED_STOP} if is_remembered else set()
            return "it waits for a job that it knows to be down" if free_from > self._now_ms else ""
        if self.node.lease.last_holder.is_down:
            return ""  # If that is wrong, the search finds the overlap.
        if is_own:
            return "time ends the wait for its own job" if free_from < inf else ""
        return self._objection_to_time(lease, free_from)

    def _objection_to_time(self, lease: ScriptLease, free_from: float) -> str:
        """Return an objection to the end of the wait for the other host, without evidence that its job is down."""
        assert self.node is not None, "the node is down"
        doubt = self._doubt if self._doubt.term == lease.term else Doubt()
        if doubt.has_failure:
            self.reached |= {Situation.REMEMBERED_FAILURE if self._is_doubt_remembered else Situation.BLOCK}
            return "time ends its wait after a failure" if free_from < inf else ""
        settings = self.node.scheduler.settings
        report_ms = min(lease.handover_ms, settings.yield_after_ms + settings.grace_ms)
        expires_at = max(max(self._succeeded[1], doubt.up_at) + lease.handover_ms, self._elected_at + report_ms)
        if free_from < expires_at:
            return "its wait ends before the other host has been silent for the handover time"
        may_block = self._settings.has_power_off or self.node.lease.unbounded_holder is not None
        return "silence does not end its wait" if free_from > expires_at and not may_block else ""

    def job_changes(self) -> None:
        """Object if the node gives up a service that it has started, unless the new job only repairs its stop."""
        assert self.node is not None, "the node is down"
        super().job_changes()
        if self._word_term and self._last_cleanup is False:
            self.reached |= {Situation.RELOAD_BY_WORD}
        is_repair = self.node.scheduler.settings.programs["leader"] == self._settings.programs["leader"]
        if self.has_service and self.node.scheduler.life.term and not (is_repair and self.has_failed_stop):
            self.objection = "it changes its job while the old service is up"

    def wait_ended(self, term: Term, by: Situation) -> None:
        """Note what has ended the wait for the other host's lease of `term`."""
        super().wait_ended(term, by)
        self.has_waited_out |= by is Situation.WAIT
        if self._doubt.term == term and self._doubt.has_failure:
            self.reached |= {Situation.END_OF_BLOCK}
        if by is Situation.WAIT and self._doubt.term == term and self._doubt.up_at > self._elected_at:
            self.reached |= {Situation.LONGER_WAIT}
        if by is Situation.WAIT and self._succeeded[1] < self._elected_at:
            self.reached |= {Situation.SHORTER_WAIT}

    # -- the guards ----------------------------------------------------------------------------------------------------

    def _carry_out_one(self, queue: RunQueue, action: Action) -> None:
        match action:
            case Park(reason, _, until_ms):
                assert self.script is not None, "no script runs"
                self.reached |= {Situation(f"parked by {'order' if queue.waiting else reason}")}
                self.parked = self.script._replace(reason=reason, timeout_at=until_ms)
                self.script = None
            case EndParked(grace_ms) if self.parked is not None:
                if not self._has_cleanup_ended and self._now_ms < self.parked.timeout_at:
                    self.objection = "its daemon is signalled before the follower hook has ended"
                self.parked = self.parked._replace(kill_at=self._now_ms + grace_ms)
            case FinishParked() if self.parked is not None:
                self.objection = "the end of a parked run is reported while its daemon is alive"
            case TellFailure(term, failure):
                self.failure_notices |= {Notice(term, NO_SECRET, (), failure)}
            case _:
                super()._carry_out_one(queue, action)

    def _begin_script(self, order: RunOrder) -> None:
        super()._begin_script(order)
        if self.parked is not None and order["event"] != "follower":
            self.objection = "another hook than the cleanup starts beside the daemon"
        elif self.parked is not None and self.parked.kill_at < inf:
            self.objection = "the follower hook starts after the daemon was signalled"
        if order["event"] == "leader":
            self.has_service = True
            self.has_failed_stop = False
            self._has_cleanup_ended = False
            self._last_cleanup = None

    def _terminate(self, reason: str, grace_ms: int) -> None:
        """Signal the running hook. A daemon may get that signal only if the leader hook is to run again."""
        waiting = self._queues[0].waiting
        is_restart = waiting is not None and waiting["event"] == "leader"
        if self.script is not None and self.script.has_daemon and not (self.script.reason or is_restart):
            self.objection = "its daemon is signalled before the follower hook has run"
        super()._terminate(reason, grace_ms)

    def _kill_script(self) -> None:
        self.script = None

    def _release(self, queue: RunQueue, claim: LeaseClaim) -> None:
        if self.has_processes:
            self.objection = "its guard sends a notice while a process of the job is left"
        super()._release(queue, claim)
