"""The script lease of one node: acquires it when the node becomes leader, renews it, and releases it.

Every hook starts here, also that of a follower. `placement` passes a role change to `role_changed`, and calls `advance`
later in the turn, which sends the guard the orders for the hooks that are due.

The script lease of a term permits the lease holder to run the job. `zraft.hooks.deciding.guarantee` proves that
the job never runs on two nodes at once, and the comments here name the steps of that proof.
`zraft.wire.script_lease` defines what the log says of a lease. `placement` decides whether a node *should* run the job.

The next leader normally waits until the old lease has expired. To spare it that wait, the lease holder draws two
secrets, and the log gets their hashes. A *claim* is a term with its two secrets. The guard later reveals one secret in
a *notice*: `released` proves that the job has ended, and `died` that the node's process has too.

While hooks are paused, the lease has no deadline, so that the job keeps running. Such a lease is *unbounded*.

In the code, `held` is the last lease in the log, whichever node holds it. `notices.shown` is the term of the newest
lease whose end a notice has proved. The scheduler decides which hooks are due, and its `life.lease_term` is the term of
the lease under which this node runs the job, or 0. A *cleanup* is a run of the follower hook that stops the service.
"""

from collections.abc import Callable
from math import ceil, inf
from typing import NamedTuple

from zraft.hooks.deciding.guarantee import free_from, with_drift
from zraft.hooks.deciding.lifecycle import NodeRole
from zraft.hooks.deciding.previous_runs import NO_RUNS, PreviousRuns
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.guard.protocol import RunOrder, ScriptOrder
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.running.guard_reports import Ended, GuardReport, Released, RunReport, Skipped
from zraft.raft.types import EntryKind, NodeId, Role, Term
from zraft.replica.environment import Clock, Guard
from zraft.replica.job.consensus import AppliedLog, Consensus
from zraft.replica.job.last_holder import LastHolder
from zraft.replica.job.lease_notices import LeaseNotices
from zraft.replica.job.power_off import PowerOff
from zraft.replica.job.stop_memory import StopMemory
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.power_off import HolderState, PowerOffView
from zraft.wire.run_record import RunRecord
from zraft.wire.script_exit import ExitReason
from zraft.wire.script_lease import SECRET_BYTES, Claim, Finishing, Notice, StopCause

RENEWALS_PER_HEARTBEAT = 2
"""Upper limit of renewals sent to the guard per heartbeat interval; reads confirm far more rounds."""


class _Since(NamedTuple):
    """A term, and a time by this node's clock."""

    term: Term
    at: float


_NEVER = _Since(0, inf)


class LeaseHolder:
    """Acquires, renews and releases the script lease, which lets one node run the job.

    `draw_secret` returns the given number of unpredictable bytes. After any input, call `settle` and `advance`.

    A lease passes through these steps:

    1. `_request_lease` waits until the last lease is over, draws the secrets (`_claim`), and proposes the entry.
    2. Once that is applied, the scheduler orders the job. `_add_lease` hands the secrets to the guard (`_guard_claim`).
    3. `_renew` moves the guard's deadline forward as a quorum answers heartbeats.
    4. The guard ends the job, by order or at the deadline, and reports a secret. `reported` sends it to all peers.
    """

    def __init__(
        self,
        raft: Consensus,
        machines: AppliedLog,
        scheduler: HookScheduler,
        *,
        clock: Clock,
        send: Callable[[NodeId, Notice], object],
        guard: Guard,
        draw_secret: Callable[[int], bytes],
        log: Callable[[str, str], None],
        memory: StopMemory,
        past: PreviousRuns = NO_RUNS,
    ) -> None:
        self._raft = raft
        self._machines = machines
        self._scheduler = scheduler
        self._clock = clock
        self._guard = guard
        self._draw_secret = draw_secret
        self.notices = LeaseNotices(raft=raft, machines=machines, clock=clock, send=send, log=log, memory=memory)
        self.memory = memory
        self.last_holder = LastHolder(raft, machines, scheduler, self.notices, memory)
        self.power_off = PowerOff(raft, scheduler, self.last_holder, log)
        self._reason = "startup"
        """ZRAFT_REASON for the current role and term."""
        self.elected = _NEVER
        """The newest term that this node won, and a time by its clock that is not before the election."""
        self._succeeded = _NEVER
        """The first term after that of the last lease whose leader this process has known, and since when."""
        self._claim: Claim | None = None
        """The newest requested lease; None once the guard has its secrets, or they were published."""
        self._guard_claim = Claim(0, b"", b"")
        """The claim whose secrets the guard has. The job may run again under it."""
        self._leader_run = 0
        """Number of the newest run of the job."""
        self._guard_deadline = -inf
        """Deadline of the lease as last sent to the guard."""
        self._unbounded_proof = past.unbounded
        """Proof that an unbounded lease of an earlier process has ended; valid once this process has cleaned up."""
        self._guard_unbounded = False
        """Whether the guard was told that the lease has no deadline, because hooks are paused."""
        self._bounded_at = -1
        """`LeaseState.changes` when this node proposed an entry that gives the lease a deadline again."""
        self._removed_holder = _NEVER
        """Term of a lease whose holder is no longer a member, and when this node noticed it."""
        self.has_called_core = False
        """Whether the core may have a new `Ready` since `settle` began."""
        self.deadline = inf
        """When to call `advance` next, if nothing happens before."""
        if (stop := memory.current) is not None and stop.secret:
            self.notices.take("", Notice(stop.term, stop.secret))  # No peer has that name, so none replaces it.
        if past.released is not None:
            self.notices.take(raft.id, past.released)

    # -- input ---------------------------------------------------------------------------------------------------------

    def role_changed(self, reason: str) -> None:
        """Handle a new role or term; hooks get `reason` as ZRAFT_REASON."""
        raft = self._raft
        self._reason = reason
        if raft.leader is not None and raft.leader != raft.id:
            self.notices.pass_on(raft.leader)
        if self._leads and self.elected.term != raft.term:
            # Read the clock again: the turn began before the votes arrived, and the process may have been suspended
            # since.
            self.elected = _Since(raft.term, self._clock.now_ms())

    def reported(self, report: GuardReport, runs: tuple[RunRecord, ...] = ()) -> HookEvent | None:
        """Handle a report of the guard; return the event that it describes, if any. A notice carries the `runs`."""
        if self._is_end_of_lease(report) and self._scheduler.life.lease_term == self._raft.term:
            # A leader without the lease steps down, so that the next leader can have both. It never gets the lease of
            # this term back.
            self._raft.step_down("quorum_lost", self._clock.now_ms())
        if isinstance(report, Released):
            wall_ms = self._clock.wall_ms() if runs else 0
            self.notices.spread(Notice(report.term, bytes.fromhex(report.secret), runs=runs, wall_ms=wall_ms))
            return None
        event = self._scheduler.reported(report, self._clock.now_ms())
        if event and event.event == "power_off":
            self.power_off.reported(event, self._clock.now_ms())
        if self._scheduler.node_condition.needs_clean_stop and not self._scheduler.node_condition.is_clean:
            return event  # Only a cleanup that has succeeded proves anything (step 10).
        if self._unbounded_proof is not None and event and event.event in CLEANUP_EVENTS and event.is_over:
            # The cleanup started only after all processes of earlier guards' hooks had exited.
            self.notices.prove(self._unbounded_proof, is_clean=event.state == HookState.ENDED)
            self._unbounded_proof = None
        return event

    def _is_end_of_lease(self, report: GuardReport) -> bool:
        """Return whether a report shows that the guard has ended the lease: by release, deadline or its own cleanup."""
        match report:
            case Released():
                return report.term == self._raft.term
            case Ended() | Skipped() if report.reason == ExitReason.DEADLINE and report.seq == self._leader_run:
                return True
        return isinstance(report, RunReport) and report.seq in self._scheduler.runs.automatic_cleanup

    def restart(self) -> None:
        """Have the guard restart the job under the same lease, if the guard has the lease of this term."""
        for order in self._scheduler.restart(self._node_role(may_start=True)):
            self._send_order(order)

    def finish(self, cause: StopCause) -> None:
        """Have the guard send the job its stop signal, while this node keeps renewing the lease (step 9)."""
        for order in self._scheduler.finish(cause, self._clock.now_ms()):
            self._send_order(order)

    def cut_stop_short(self) -> None:
        """Leave a finishing job only the short grace period."""
        for order in self._scheduler.cut_stop_short(self._clock.now_ms()):
            self._send_order(order)

    @property
    def finishing(self) -> Finishing | None:
        """The progress of the planned stop; None if the job is not finishing."""
        return self._scheduler.stop_progress.finishing(self._clock.now_ms())

    def end_term(self, now: float) -> None:
        """Give up this term, and stand for the next. `advance` then ends the lease, as at any handover."""
        self._raft.begin_next_term(now)
        self._reason = "transfer"
        self.has_called_core = True

    def stop(self) -> None:
        """Order the hooks of a clean stop."""
        for order in self._scheduler.stop(self._node_role(may_start=False)._replace(reason="shutdown")):
            self._send_order(order)
        self._release_unused_claim()

    # -- one turn ------------------------------------------------------------------------------------------------------

    def settle(self) -> None:
        """Judge the notices that have arrived, and give up a requested lease that this node can no longer use."""
        self.notices.look()
        self.has_called_core = self.notices.has_news
        self.notices.has_news = False
        self._note_successor()
        self._release_unused_claim()

    def _note_successor(self) -> None:
        """Note when this node first knows that a leader has won a later term than that of the last lease (step 3)."""
        held = self._machines.lease_state.held
        if (
            self._raft.leader is not None
            and held is not None
            and self._succeeded.term <= held.lease.term < self._raft.term
        ):
            self._succeeded = _Since(self._raft.term, self._clock.now_ms())

    def advance(self, now: float, *, may_start: bool, may_restart: bool = True) -> None:
        """Acquire, renew or lose the lease, and order the hooks that are due.

        `may_start` is False on an unfit node. Without `may_restart`, a service that exits with 0 is not started again.
        `deadline` is then when to call this again, which is at the latest when the guard would end the job.
        """
        self.deadline = inf
        if self._machines.lease_state.is_stopped or self.is_retiring:
            may_start = False
            may_restart = False
        if self.must_end_term and not self._scheduler.life.is_finishing:
            self.end_term(now)
        if self._leads and self._guard_has_lease:
            self._keep_lease(now)
        role = self._node_role(may_start=may_start)._replace(may_restart=may_restart)
        for order in self._scheduler.observe(role, now):
            self._send_order(order)
        # The orders may have ended a lease, so the role is computed again.
        wants_lease = self._scheduler.wants_lease(self._node_role(may_start=may_start), now)
        self.last_holder.follow_stop(now)
        if wants_lease:
            self._request_lease(now)
        if self._scheduler.settings.has_power_off:
            self._advance_power_off(role, now, wants_lease=wants_lease and self._claim is None)
        self._follow_pause()
        self._restore_deadline(now)
        if now >= self.memory.due_at:
            self.memory.save()
        self.deadline = min(self.deadline, self._scheduler.deadline, self.memory.due_at)
        if self._leads and self._guard_has_lease:
            self.deadline = min(self.deadline, self._guard_deadline)

    def _advance_power_off(self, role: NodeRole, now: float, *, wants_lease: bool) -> None:
        """Start or kill the power-off hook (step 13)."""
        for order in self.power_off.advance(role, self.elected.at, now, wants_lease=wants_lease):
            self._send_order(order)
        if wants_lease and self.last_holder.awaited is not None:  # Each answer to a heartbeat may change the decision.
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)

    def _keep_lease(self, now: float) -> None:
        """Renew the lease, or step down if no quorum has answered before its deadline."""
        if now >= self._script_deadline() and not self._machines.lease_state.paused:
            self._raft.step_down("quorum_lost", now)
            self.has_called_core = True
        elif self._script_deadline() > self._guard_deadline:
            self._renew(self._script_deadline())

    def _node_role(self, *, may_start: bool) -> NodeRole:
        """Return the role of this node, as the scheduler of the hooks needs it."""
        raft = self._raft
        lease_state = self._machines.lease_state
        term = self._scheduler.life.lease_term
        is_removed_holder = raft.is_removed and term > 0  # A removed node never learns that the pause has ended.
        guard_has_claim = term > 0 and term == self._guard_claim.term
        ended_before_pause = guard_has_claim and not lease_state.keeps_script_running(term)
        is_finishing_late = self._scheduler.life.is_finishing and self.has_outlived_pause
        return NodeRole(
            role=raft.role_name,
            term=raft.term,
            leader=raft.confirmed_leader,
            established=raft.is_established,
            commit_index=raft.commit_index,
            reason="removed" if is_removed_holder else self._reason,
            holds_lease=raft.is_established and self.holds_lease,  # Step 4: only a committed lease counts.
            paused=is_finishing_late or (lease_state.paused and not (is_removed_holder or ended_before_pause)),
            may_start=may_start,
            is_leader_unproven=raft.is_leader_unproven,
        )

    @property
    def has_outlived_pause(self) -> bool:
        """Whether a pause has ended, and left this member an unbounded lease of an earlier term (step 9)."""
        lease_state = self._machines.lease_state
        held = lease_state.held
        if held is None or not held.unbounded or lease_state.paused or self._raft.is_removed:
            return False
        return held.lease.term == self._scheduler.life.lease_term < self._raft.term and self._guard_deadline == inf

    @property
    def _leads(self) -> bool:
        return self._raft.role_name is Role.LEADER

    @property
    def _guard_has_lease(self) -> bool:
        """Whether the guard holds a lease of the current term for this node."""
        return self._scheduler.life.lease_term == self._guard_claim.term == self._raft.term

    @property
    def holds_lease(self) -> bool:
        """Whether this node holds the script lease of the current term, according to the log."""
        return self._machines.lease_state.is_held_by(self._raft.id, self._raft.term)

    @property
    def unbounded_holder(self) -> NodeId | None:
        """The member whose job may still run without a deadline. Only an operator may remove it (step 7)."""
        held = self._machines.lease_state.held
        if (
            held is not None
            and held.unbounded
            and held.lease.term != self.notices.shown
            and not self.last_holder.is_down
        ):
            return held.lease.node
        return None

    # -- acquiring the lease -------------------------------------------------------------------------------------------

    def free_from(self) -> float:
        """Return the time from which this leader may acquire the lease (steps 3, 6, 10, 11 and 13 of the proof)."""
        holder = self.last_holder
        if holder.is_down:
            return self.elected.at
        if holder.failure or self.power_off.blocks(self._clock.now_ms()):
            return inf
        return self._expires_at(holder.up_at)

    def holder_view(self, now: float) -> PowerOffView | None:
        """Return what this node knows of the last holder, if it leads, and more than a short wait depends on that."""
        if not self._raft.is_established:
            return None
        holder = self.last_holder
        lease = holder.doubted
        free_from = self.free_from()
        is_notable = self._scheduler.settings.cleanup.blocks or holder.up_at > -inf or holder.failure
        if holder.awaited is not None or lease is None or now >= free_from or not is_notable:
            return self.power_off.view(self.elected.at, free_from, now)
        heard_at = max(holder.contact(lease.node).heard_at, holder.up_at)
        if now < heard_at + self._scheduler.settings.yield_after_ms:
            state = HolderState.STOP_FAILED if holder.failure else HolderState.STOPPING
            return PowerOffView(lease.node, state, holder.failure)
        starts_in_ms = None if free_from == inf else ceil(free_from - now)
        return PowerOffView(lease.node, HolderState.SILENT, holder.failure, starts_in_ms=starts_in_ms)

    def _expires_at(self, up_at: float = -inf) -> float:
        """Return the time from which the job of the last lease no longer runs, by its notice or by its expiry.

        `up_at` is when its holder last said that the job may be up.
        """
        held = self._machines.lease_state.held
        settings = self._scheduler.settings
        since = self.elected.at
        if held is not None and self._succeeded.term > held.lease.term:
            # Step 3: a living holder reports only to the leader, so it gets some time after this election too.
            report_ms = settings.yield_after_ms + settings.grace_ms + settings.kill_margin_ms
            saved_ms = with_drift(held.lease.handover_ms - report_ms, settings.clock_drift_max)
            since = min(since, max(self._succeeded.at, since - saved_ms))
        since = max(since, up_at)
        has_notice = held is not None and held.lease.term == self.notices.shown
        others = self._raft.peers
        if held is not None and held.unbounded and held.lease.node not in (*others, self._raft.id):
            # Step 7: the removed node has learned of its removal, or the operator has said that its host is off.
            if self._removed_holder.term != held.lease.term:
                self._removed_holder = _Since(held.lease.term, self._clock.now_ms())
            since = max(since, self._removed_holder.at)
        else:
            self._removed_holder = _NEVER
        return free_from(held=held, since_ms=since, shown=has_notice, others=others, drift=settings.clock_drift_max)

    def _request_lease(self, now: float) -> None:
        """Propose a lease with new secrets once the last one is over, unless one is already requested."""
        free_from = self.free_from()
        if self._claim is not None:
            return
        if now < free_from:
            self.deadline = min(self.deadline, free_from)
            return
        term = self._raft.term
        node = self._raft.id
        claim = Claim(term, self._draw_secret(SECRET_BYTES), self._draw_secret(SECRET_BYTES))
        entry = claim.entry(node, self._scheduler.settings.handover_ms)
        if self._raft.propose(EntryKind.SCRIPT_LEASE, entry, now) is None:
            # The core takes no proposals at the moment.
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)
            return
        self._claim = claim
        self.power_off.lease_requested(now)
        self.has_called_core = True

    def _release_unused_claim(self) -> None:
        """Publish the secret of a requested lease that this node can no longer use: no job has run under it."""
        claim = self._claim
        if claim is None or (self._raft.term == claim.term and self._leads):
            return
        self._claim = None
        self.notices.spread(Notice(claim.term, claim.released))

    # -- the stop of the job (step 8 of the proof) ---------------------------------------------------------------------

    @property
    def must_end_term(self) -> bool:
        """Whether the job is stopped or retires, and this leader has the lease of its term, or has requested it."""
        if self.is_retiring:  # A node without a leader hook has the leader's role without a lease.
            return self.has_claim or (self._leads and self._scheduler.life.lease_term == self._raft.term)
        return self._machines.lease_state.is_stopped and self.has_claim

    @property
    def has_claim(self) -> bool:
        """Whether this node leads, and has the lease of its term, or has requested it."""
        return self._leads and (self.holds_lease or self._claim is not None)

    def stopped_from(self) -> float:
        """Return the time from which the stopped job runs nowhere until a start; infinite if time cannot tell."""
        held = self._machines.lease_state.held
        if not self._machines.lease_state.is_stopped or not self._raft.is_established:
            return inf
        if held is not None and held.lease.term >= self._raft.term:
            return inf
        if self.last_holder.is_down:
            return self.elected.at
        if (held is not None and held.unbounded) or self.last_holder.failure:
            return inf
        return self._expires_at(self.last_holder.up_at)

    # -- the change of the job (step 14 of the proof) ------------------------------------------------------------------

    @property
    def is_retiring(self) -> bool:
        """Whether the job must end, because another one waits. Nothing changes during a pause."""
        return self._scheduler.retirement.successor is not None and not self._machines.lease_state.paused

    @property
    def may_change_job(self) -> bool:
        """Whether a new job waits, and the old one has left no lease, no run and no pending cleanup."""
        scheduler = self._scheduler
        return self.is_retiring and scheduler.retirement.is_over and not (self.has_claim or scheduler.is_stopping)

    def change_job(self) -> None:
        """Continue with the new job, which takes over the pending cleanups."""
        for order in self._scheduler.change_job(self._node_role(may_start=False), self._clock.now_ms()):
            self._send_order(order)

    # -- the guard -----------------------------------------------------------------------------------------------------

    def _script_deadline(self) -> float:
        """Return when the guard must end the job (steps 1 and 2 of the proof)."""
        return self._raft.confirmed_at + self._scheduler.settings.yield_after_ms

    def _send_order(self, order: ScriptOrder) -> None:
        if order["kind"] == "run" and order["event"] == "leader":
            self._add_lease(order)
        self._guard.tell(order)

    def _add_lease(self, order: RunOrder) -> None:
        """Add the secrets of the lease and its deadline to the order that starts the job.

        From now on only the guard has the secrets.
        """
        if self._claim is not None:
            self._guard_claim = self._claim
            self._claim = None
        current = self._guard_claim
        self._leader_run = order["seq"]
        held = self._machines.lease_state.held
        if held is not None and held.lease.term == current.term:
            assert held.lease.handover_ms == self._scheduler.settings.handover_ms, "the lease is that of another job"
        if self._machines.lease_state.keeps_script_running(current.term):
            # An automatic restart in a pause, when this node may no longer lead. The new run has the lease as the old
            # one had it. If that has ended meanwhile, the guard skips the run.
            order["deadline_ms"] = None if self._guard_deadline == inf else int(self._guard_deadline)
        else:
            assert self._leads, "leader script ordered on a node that does not lead"
            assert current.term == self._raft.term, f"secrets of term {current.term} in term {self._raft.term}"
            self._guard_deadline = self._script_deadline()
            order["deadline_ms"] = int(self._guard_deadline)
        order["script_lease"] = {
            "term": current.term,
            "released": current.released.hex(),
            "died": current.died.hex(),
            "lasting": self._scheduler.settings.cleanup.is_lasting,
        }

    def renew_if_due(self) -> None:
        """Pass on the lease's deadline to the guard, if heartbeats have moved it far enough. This is cheap."""
        if self._guard_claim.term != self._raft.term or self._guard_unbounded or not self._leads:
            return
        until = self._script_deadline()
        if until >= self._guard_deadline + self._raft.settings.heartbeat_interval_ms / RENEWALS_PER_HEARTBEAT:
            self._renew(until)

    def _renew(self, until: float | None) -> None:
        """Send the guard a new deadline for the lease; None for no deadline."""
        self._guard_deadline = inf if until is None else until
        deadline_ms = None if until is None else int(until)
        self._guard.renew(self._leader_run, deadline_ms, self._raft.election_order(), self._clock.now_ms())

    def _follow_pause(self) -> None:
        """Remove the deadline of the lease while hooks are paused, and set it again afterwards."""
        paused = self._machines.lease_state.keeps_script_running(self._guard_claim.term)
        if paused == self._guard_unbounded or not self._guard_claim.term:
            return
        self._guard_unbounded = paused
        if paused:
            self._renew(None)
        elif self._leads and self._guard_claim.term == self._raft.term:
            self._renew(self._script_deadline())

    def _restore_deadline(self, now: float) -> None:
        """Propose an entry that gives an unbounded lease a deadline again, once hooks are no longer paused."""
        lease_state = self._machines.lease_state
        claim = self._guard_claim
        held = lease_state.held
        if held is None or not held.unbounded or lease_state.paused or self._bounded_at == lease_state.changes:
            return
        if not (self._guard_has_lease and self.holds_lease and self._leads):
            return
        entry = claim.entry(self._raft.id, held.lease.handover_ms)
        if self._raft.propose(EntryKind.SCRIPT_LEASE, entry, now) is None:
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)
            return
        self._bounded_at = lease_state.changes
        self.has_called_core = True
