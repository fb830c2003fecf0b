"""The script lease of one node: acquires it when the node becomes leader, renews it, and releases it.

The script lease of a term permits its holder to run the `leader` script. `zraft.hooks.scheduler` has the rules and
explains why two `leader` scripts never run at once. `zraft.wire.scriptlease` defines what the log says of a lease. This
module applies both to the core, the log and the guard.
"""

from collections.abc import Callable
from math import inf
from random import Random
from typing import Any

import msgspec

from zraft.hooks.guard.protocol import RunOrder, ScriptOrder
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.hooks.healthcheck import CheckResult
from zraft.hooks.previousruns import OVER, PreviousRuns
from zraft.hooks.scheduler import HookScheduler, NodeRole, free_from
from zraft.hooks.startstop import StartStopWatch
from zraft.machines.state import Machines
from zraft.raft.core import Raft
from zraft.raft.fitness import Rank, rank_of, why_not_fit
from zraft.raft.leader import Leader
from zraft.raft.ready import Note
from zraft.raft.state import EndedLeader
from zraft.raft.types import EntryKind, NodeId, Term
from zraft.replica.environment import Clock, Guard, Network
from zraft.wire.scriptlease import (
    SECRET_BYTES,
    Claim,
    LeaseView,
    Notice,
    ScriptRun,
    decode_notice,
    encode_notice,
    shows,
)

REASONS = {"disk_stalled": "check_failed", "membership": "election"}
"""Maps reasons of the core to values of ZRAFT_REASON, where they differ."""
ASK_AGAIN_MS = 1_000.0
"""How often a leader that should not lead tries to transfer leadership."""
RENEWALS_PER_HEARTBEAT = 2
"""Upper limit of renewals sent to the guard per heartbeat interval; reads confirm far more rounds."""
CAMPAIGN_EVERY_MS = 50.0
"""Delay between the elections that two successors start, one after the other, after the leader's process has ended."""


class LeaseHolder:
    """Acquires, renews and releases the script lease, which lets one node run the `leader` script.

    `secrets` generates the secrets of a lease, and must be unpredictable. `check` returns what the health check has
    found. `publish_status` is called when a leader with a script of the user gets a step closer to the lease.
    """

    _reason = "startup"
    """Reason for the current role and term."""
    _lease_seen = 0, 0.0
    """The term of the newest lease, and when this node first saw it."""
    _published = 0, False
    """The term in which `publish_status` was last called, and whether this node held the lease then."""

    def __init__(
        self,
        raft: Raft,
        machines: Machines,
        scheduler: HookScheduler,
        *,
        clock: Clock,
        network: Network,
        guard: Guard,
        secrets: Random,
        check: Callable[[], CheckResult],
        log: Callable[[str, str], None],
        publish_status: Callable[[], None],
    ) -> None:
        self._raft = raft
        self._machines = machines
        self._scheduler = scheduler
        self._clock = clock
        self._network = network
        self._guard = guard
        self._secrets = secrets
        self._check = check
        self._log = log
        self._publish_status = publish_status
        self.start_stop = StartStopWatch(scheduler.settings)
        self._handover: tuple[Term, str] = (0, "")
        """The term that the newest transfer from this node begins, and the reason that its scripts get for that."""
        self._may_start = False
        """Whether this node leads, and may start the `leader` script by its fitness."""
        self._elected: tuple[Term, float] = (0, inf)
        """The newest term that this node won, and a time by its clock that is not before the election."""
        self._claim: Claim | None = None
        """The newest requested lease; None once the guard has its secrets, or they were published."""
        self._guard_claim = Claim(0, b"", b"")
        """The claim whose secrets the guard has. The `leader` script may run again under it."""
        self._leader_run = 0
        """Number of the newest run of the `leader` script."""
        self._guard_deadline = -inf
        """Deadline of the lease as last sent to the guard."""
        self.notices = LeaseNotices(raft, machines, clock, network, log)
        self._unbounded: Notice | None = None
        """Proof that an unbounded lease of an earlier process has ended; valid once this process has cleaned up."""
        self._cleanup_since = inf
        """Start of a cleanup script at this node; infinite if none runs."""
        self._cleanup_slow_from = inf
        """From this time on another node should lead, because the cleanup takes long.
        Nodes that clean up as well are not preferred."""
        self._guard_unbounded = False
        """Whether the guard was told that the lease has no deadline, because scripts are paused."""
        self._bounded_at = -1
        """`LeaseState.changes` when this node proposed an entry that gives the lease a deadline again."""
        self.is_stale = True
        """Whether the next `turn` must re-evaluate the lease, after a role change, a report or a health change."""
        self._last_seen: tuple[object, ...] = ()
        """State of core and log at the last update."""
        self._removed_holder: tuple[Term, float] = (0, inf)
        """Term of a lease whose holder is no longer a member, and when this node noticed it."""
        self._core_called = False
        """Whether the core was called in this turn, so that it may have a new `Ready`."""
        self.deadline = inf
        """When to call `turn` next, if nothing happens before."""
        raft.is_interim = True
        self._report_health()

    # -- input ---------------------------------------------------------------------------------------------------------

    def role_changed(self, reason: str) -> None:
        """Handle a new role or term."""
        raft = self._raft
        self._reason, self.is_stale = reason, True
        if reason == "higher_term" and raft.term == self._handover[0]:
            self._reason = self._handover[1]
        raft.is_interim = True  # Until `turn` has judged the new role.
        if raft.leader is not None and raft.leader != raft.id:
            self.notices.pass_on(raft.leader)
        if isinstance(raft.role, Leader) and self._elected[0] != raft.term:
            # Read the clock again: the turn began before the votes arrived, and the process may have been suspended
            # since.
            self._elected = (raft.term, self._clock.now_ms())

    def noted(self, note: Note) -> None:
        """Handle a note of the core: a transfer explains the higher term that follows."""
        next_term = self._elected[0] + 1
        if note.kind == "disk_stalled":
            self._handover = next_term, note.kind
        elif note.kind == "transfer" and not note.data["done"]:
            self._handover = 0, ""
        elif note.kind == "transfer" and self._handover[0] != next_term:
            health = self._raft.health
            self._handover = next_term, "check_failed" if health.check_failure and not health.is_drained else "transfer"

    def fitness_changed(self) -> None:
        """Handle a change in the health check, which no report or message announces."""
        self._scheduler.check_changed(self._check())
        self.is_stale = True

    def reported(self, report: dict[str, Any]) -> dict[str, Any] | None:
        """Handle a report of the guard; return the data of the event that it describes, if any."""
        self.is_stale = True
        if self._is_end_of_lease(report) and self._scheduler.lease_term == self._raft.term:
            # A leader without the lease steps down, so that the next leader can have both. It never gets the lease of
            # this term back.
            self._raft.step_down("quorum_lost", self._clock.now_ms())
        if report["kind"] == "released":
            self.notices.spread(Notice(report["term"], bytes.fromhex(report["secret"])))
            return None
        event = self._scheduler.reported(report, self._clock.now_ms())
        if event and (line := self.start_stop.observe(event, self._clock.now_ms(), leads=self.holds_lease)):
            self._log("WARNING", line)
        if self._unbounded is not None and event and event["event"] in CLEANERS and event["state"] in OVER:
            # The cleanup script started when nothing was left of the scripts of earlier guards.
            self.notices.prove(self._unbounded, is_clean=event["state"] == "ended")
            self._unbounded = None
        return event

    def take_over_leases(self, past: PreviousRuns) -> None:
        """Take over what earlier processes of this node have left of their leases."""
        self._unbounded = past.unbounded
        if past.released is not None:
            self.notices.take(self._raft.id, past.released)

    def _is_end_of_lease(self, report: dict[str, Any]) -> bool:
        if report["kind"] == "released":
            return bool(report["term"] == self._raft.term)
        by_deadline = report["kind"] in ("ended", "skipped") and report["reason"] == "deadline"
        seq = report.get("seq", 0)
        return (by_deadline and seq == self._leader_run) or self._scheduler.is_automatic_cleanup(seq)

    def expect_stop(self) -> None:
        """Note that the node stops once it no longer leads."""
        self._scheduler.is_stopping = self.is_stale = True

    def stop(self) -> None:
        """Order the scripts of a clean stop."""
        for order in self._scheduler.stop(self._node_role()._replace(reason="shutdown")):
            self._send_order(order)
        self._release_unused_claim()

    # -- one turn ------------------------------------------------------------------------------------------------------

    def turn(self, now: float) -> bool:
        """Acquire, renew or release the lease as needed, late in a turn; return whether the core was called."""
        raft = self._raft
        changes = (self._machines.lease_state.changes, raft.memberships.changed_at)
        seen = (raft.is_established, *changes, raft.is_removed, self._machines.lease_state.drained)
        if self.is_stale or self.notices.has_news or seen != self._last_seen or now >= self.deadline:
            self.is_stale, self._last_seen, self._core_called = False, seen, False
            self._update(now)
            return self._core_called
        if self._guard_claim.term == raft.term and isinstance(raft.role, Leader) and not self._guard_unbounded:
            self._renew_if_due(raft.role)
        return False

    def _update(self, now: float) -> None:
        raft = self._raft
        self.notices.look()
        self._core_called, self.notices.has_news = self._core_called or self.notices.has_news, False
        self._release_unused_claim()
        self._cleanup_since = min(self._cleanup_since, now) if self._scheduler.is_cleaning else inf
        since = max(self._cleanup_since, self._elected[1]) if isinstance(raft.role, Leader) else self._cleanup_since
        self._cleanup_slow_from = since + raft.settings.election_timeout_upper_ms
        raft.is_busy = now >= self._cleanup_slow_from
        raft.reluctant = self._scheduler.is_reluctant(now) or self._scheduler.is_stopping
        self.deadline = inf if now >= self._cleanup_slow_from else self._cleanup_slow_from
        self._report_health()
        self._judge_fitness(now)
        if isinstance(raft.role, Leader):
            self._lead(raft.role, now)
        for order in self._scheduler.observe(self._node_role(), now):
            self._send_order(order)
        self._report_health()
        self._follow_pause()
        self._restore_deadline(now)
        self.deadline = min(self.deadline, self._scheduler.deadline)
        if isinstance(raft.role, Leader) and self._guard_has_lease:
            self.deadline = min(self.deadline, self._guard_deadline)
        self._publish_progress()

    def _publish_progress(self) -> None:
        """Publish the status when the leader's wait changes. Otherwise monitors show the old one for up to a second."""
        progress = self._raft.term, self.holds_lease
        if self._raft.is_established and self.has_script and progress != self._published:
            self._published = progress
            self._publish_status()

    def _report_health(self) -> None:
        """Tell the core the drains, and the results of this node's check and scripts."""
        raft = self._raft
        raft.drained = self._machines.lease_state.drained or ()
        is_drained = raft.id in raft.drained
        raft.set_health(self._scheduler.condition(self._check(), raft.settings.priority, is_drained=is_drained))

    def _judge_fitness(self, now: float) -> None:
        """Decide whether this node may start the `leader` script, and whether scripts may name it as the leader."""
        raft, role = self._raft, self._raft.role
        self._may_start, raft.is_interim = False, True
        if not isinstance(role, Leader) or not raft.is_established:  # Until then it may not know of its own drain.
            return
        rank = rank_of(raft.condition)
        if rank > Rank.BARRED and not self._scheduler.is_cleaning:  # The cleanup may still fail.
            self._may_start = rank is Rank.FIT or role.transfer.is_last_resort()
        if Rank.BARRED < rank < Rank.FIT:  # The answers to each heartbeat may change the decision.
            self.deadline = min(self.deadline, now + raft.settings.heartbeat_interval_ms)
        raft.is_interim = not self._may_start and self._scheduler.lease_term != raft.term

    def _lead(self, role: Leader, now: float) -> None:
        if self._scheduler.take_transfer_request() and (better := role.transfer.better_successors()):
            self._transfer_leadership(now, f"leader script failed ({self._scheduler.failure})", better[0])
        if self._scheduler.wants_lease(self._node_role(), now):
            self._request_lease(now)
        elif self._raft.is_established and now >= self._cleanup_slow_from:
            self._transfer_leadership(now, "cleanup script takes long")
            self.deadline = min(self.deadline, now + ASK_AGAIN_MS)
        if not self._guard_has_lease:
            return
        if now >= self._script_deadline(role) and not self._machines.lease_state.paused:
            self._raft.step_down("quorum_lost", now)
            self._core_called = True
        elif self._script_deadline(role) > self._guard_deadline:
            self._renew(self._script_deadline(role))

    def _transfer_leadership(self, now: float, why: str, target: NodeId | None = None) -> None:
        self._core_called = self._raft.transfer(target, now, why) is not None or self._core_called

    def _node_role(self) -> NodeRole:
        raft, lease_state, term = self._raft, self._machines.lease_state, self._scheduler.lease_term
        is_ousted = raft.is_removed and term > 0  # A removed node never learns that the pause has ended.
        # The lease ended before the pause.
        is_over = term == self._guard_claim.term > 0 and not lease_state.keeps_script_running(term)
        return NodeRole(
            role=raft.role.name,
            term=raft.term,
            leader=raft.confirmed_leader,
            established=raft.is_established,
            commit_index=raft.log.commit_index,
            reason="removed" if is_ousted else REASONS.get(self._reason, self._reason),
            holds_lease=raft.is_established and self.holds_lease,
            paused=lease_state.paused and not (is_ousted or is_over),
            may_start=self._may_start,
        )

    @property
    def _guard_has_lease(self) -> bool:
        """Whether the guard holds a lease of the current term for this node."""
        return self._scheduler.lease_term == self._guard_claim.term == self._raft.term

    @property
    def holds_lease(self) -> bool:
        """Whether this node holds the script lease of the current term, according to the log."""
        return self._machines.lease_state.is_held_by(self._raft.id, self._raft.term)

    # -- acquiring the lease -------------------------------------------------------------------------------------------

    def _lease_free_from(self) -> float:
        held, since = self._machines.lease_state.held, self._elected[1]
        shown = held is not None and held.lease.term == self.notices.shown
        others = self._raft.peers
        if held is not None and held.unbounded and held.lease.node not in (*others, self._raft.id):
            # The removed node ends its script when it learns of its removal.
            if self._removed_holder[0] != held.lease.term:
                self._removed_holder = held.lease.term, self._clock.now_ms()
            since = max(since, self._removed_holder[1])
        else:
            self._removed_holder = 0, inf
        return free_from(held, since, shown, others, self._scheduler.settings.clock_drift_max)

    def _request_lease(self, now: float) -> None:
        free_from = self._lease_free_from()
        if self._claim is not None:
            return
        if now < free_from:
            self.deadline = min(self.deadline, free_from)
            return
        term, node = self._raft.term, self._raft.id
        claim = Claim(term, self._secrets.randbytes(SECRET_BYTES), self._secrets.randbytes(SECRET_BYTES))
        entry = claim.entry(node, self._scheduler.settings.handover_ms)
        if self._raft.propose(EntryKind.SCRIPT_LEASE, entry, now) is None:
            # The core takes no proposals at the moment.
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)
            return
        self._claim, self._core_called = claim, True

    def _release_unused_claim(self) -> None:
        """Publish the secret of a requested lease that this node can no longer use: no script has run under it."""
        claim = self._claim
        if claim is None or self._raft.term == claim.term and isinstance(self._raft.role, Leader):
            return
        self._claim = None
        self.notices.spread(Notice(claim.term, claim.released))

    # -- the guard -----------------------------------------------------------------------------------------------------

    def _script_deadline(self, role: Leader) -> float:
        return role.rounds.confirmed_sent_at + self._scheduler.settings.yield_after_ms

    def _send_order(self, order: ScriptOrder) -> None:
        if order["kind"] == "run" and order["event"] == "leader":
            self._add_lease(order)
        self._guard.tell(order)

    def _add_lease(self, order: RunOrder) -> None:
        """Add the secrets of the lease and its deadline to the order of a `leader` run.

        From now on only the guard has the secrets.
        """
        role, claim = self._raft.role, self._claim
        assert isinstance(role, Leader), "leader script ordered on a node that does not lead"
        if claim is not None:
            self._guard_claim, self._claim = claim, None
        current = self._guard_claim
        assert current.term == self._raft.term, f"secrets of term {current.term} for a lease of term {self._raft.term}"
        self._leader_run = order["seq"]
        self._guard_deadline = self._script_deadline(role)
        order["deadline_ms"] = int(self._guard_deadline)
        order["office"] = {
            "term": current.term,
            "released": current.released.hex(),
            "died": current.died.hex(),
            "lasting": self._scheduler.settings.lasting,
        }

    def _renew_if_due(self, role: Leader) -> None:
        until = self._script_deadline(role)
        if until >= self._guard_deadline + self._raft.settings.heartbeat_interval_ms / RENEWALS_PER_HEARTBEAT:
            self._renew(until)

    def _renew(self, until: float | None) -> None:
        self._guard_deadline = inf if until is None else until
        deadline_ms = None if until is None else int(until)
        self._guard.renew(self._leader_run, deadline_ms, self._raft.election_order(), self._clock.now_ms())

    def _follow_pause(self) -> None:
        """Remove the deadline of the lease while scripts are paused, and set it again afterwards."""
        paused = self._machines.lease_state.keeps_script_running(self._guard_claim.term)
        if paused == self._guard_unbounded or not self._guard_claim.term:
            return
        self._guard_unbounded = paused
        role = self._raft.role
        if paused:
            self._renew(None)
        elif isinstance(role, Leader) and self._guard_claim.term == self._raft.term:
            self._renew(self._script_deadline(role))

    def _restore_deadline(self, now: float) -> None:
        """Propose an entry that gives an unbounded lease a deadline again, once scripts are no longer paused."""
        lease_state, claim = self._machines.lease_state, self._guard_claim
        held = lease_state.held
        if held is None or not held.unbounded or lease_state.paused or self._bounded_at == lease_state.changes:
            return
        if not (self._guard_has_lease and self.holds_lease and isinstance(self._raft.role, Leader)):
            return
        entry = claim.entry(self._raft.id, held.lease.handover_ms)
        if self._raft.propose(EntryKind.SCRIPT_LEASE, entry, now) is None:
            self.deadline = min(self.deadline, now + self._raft.settings.heartbeat_interval_ms)
            return
        self._bounded_at, self._core_called = lease_state.changes, True

    # -- status --------------------------------------------------------------------------------------------------------

    def view(self) -> LeaseView | None:
        """Return the lease holder, and what this node waits for if it leads without the lease; None without either."""
        now = self._clock.now_ms()
        left_ms = self._lease_free_from() - now
        unfit = "" if self._may_start else why_not_fit(self._raft.health)
        view = lease_view(self._raft, self._machines, self._scheduler, now, left_ms=left_ms, unfit=unfit)
        if view is None or isinstance(self._raft.role, Leader):
            return view
        # Cluster time stands still while nothing is committed, as without a leader.
        if view.term != self._lease_seen[0]:
            is_first = self._lease_seen[0] == 0
            self._lease_seen = view.term, now - view.since_ms if is_first else now
        return msgspec.structs.replace(view, since_ms=max(0, int(now - self._lease_seen[1])))

    @property
    def has_script(self) -> bool:
        """Whether this node has a `leader` script other than the bundled one."""
        return self._scheduler.has_script

    @property
    def is_cleaning(self) -> bool:
        """Whether a cleanup script runs here, or waits to run."""
        return self._scheduler.is_cleaning

    def last_run(self) -> ScriptRun | None:
        """Return the newest run of the `leader` script at this node; None if there was none."""
        return self._scheduler.last_run(self._clock.now_ms())

    def warnings(self) -> list[str]:
        """Return the warnings about this node's scripts, such as a failed cleanup."""
        health = self._raft.health
        failures = {"follower": self._scheduler.cleanup_failure, "leader_changed": health.leader_changed_failure}
        found = [
            f"the {event} script has failed ({how}): zraft hooks history" for event, how in failures.items() if how
        ]
        found += [f"its health check fails: {health.check_failure}"] if health.check_failure else []
        return [each for each in (*found, self.start_stop.warning(self._clock.now_ms())) if each]


class LeaseNotices:
    """Collects, verifies and forwards the notices that prove that the last script lease has ended.

    A notice for a lease that this node has not applied yet is kept until then; one for an older lease is ignored. A
    forged notice proves nothing, since it lacks the secret of the lease.
    """

    def __init__(
        self, raft: Raft, machines: Machines, clock: Clock, network: Network, log: Callable[[str, str], None]
    ) -> None:
        self._raft = raft
        self._machines = machines
        self._clock = clock
        self._network = network
        self._log = log
        self._pending: dict[NodeId, Notice] = {}
        """By sender: the newest notice whose lease is not applied yet."""
        self._proof: Notice | None = None
        """The newest notice that has proved the end of a lease."""
        self._withheld: Notice | None = None
        """Proof for a lease of this node whose cleanup was killed.
        It is published only if a leader would otherwise wait for ever."""
        self.has_news = False
        """A notice has arrived or proved something since the caller last reset this flag."""

    @property
    def shown(self) -> Term:
        """Term of the newest lease that is proved to have ended; 0 if there is none."""
        return 0 if self._proof is None else self._proof.term

    def take(self, source: NodeId, notice: Notice) -> None:
        """Store a notice from `source` that a script lease has ended, and verify it against the log."""
        self._pending[source] = notice
        self.look()
        self.has_news = True

    def handle_attached(self, source: NodeId, data: bytes) -> None:
        """Handle a notice attached to a vote request. Must come before the request itself."""
        notice = decode_notice(data)
        if notice is None:
            self._log("WARNING", f"dropped invalid notice attached to a vote request from {source}")
        else:
            self.take(source, notice)

    def spread(self, notice: Notice) -> None:
        """Send a notice to all peers, and handle it here."""
        for peer in self._raft.peers:
            self._network.send(peer, notice)
        self.take(self._raft.id, notice)

    def prove(self, notice: Notice, *, is_clean: bool) -> None:
        """Publish the proof for a lease of an earlier process, or withhold it if the cleanup was killed."""
        if is_clean:
            self.spread(notice)
        else:
            self._withheld = notice
            self.look()

    def pass_on(self, leader: NodeId) -> None:
        """Send the proof that the last lease has ended to a new leader, which may have been down and missed it."""
        held = self._machines.lease_state.held
        if self._proof is not None and held is not None and self._proof.term == held.lease.term:
            self._network.send(leader, self._proof)

    def remind(self) -> None:
        """Send the proof that the last lease has ended to the leader again.

        It may have been lost, and a leader may wait for it without a time limit.
        """
        if self._raft.leader not in (None, self._raft.id):
            self.pass_on(self._raft.leader)

    def look(self) -> None:
        """Check all kept notices against the last lease in the log."""
        held = self._machines.lease_state.held
        if held is None:
            return
        withheld = self._withheld
        if withheld is not None and held.unbounded and withheld.term == held.lease.term:
            self._withheld = None
            self.spread(withheld)
        for source, notice in list(self._pending.items()):
            if notice.term > held.lease.term:
                continue
            del self._pending[source]
            what = shows(notice, held.lease)
            if what and notice.term > self.shown:
                self._proof = notice
                self.remind()
            if what == "died":
                self._leader_died(notice)

    def _leader_died(self, notice: Notice) -> None:
        raft = self._raft
        if raft.gone.term == notice.term and not notice.order:
            return
        place = notice.order.index(raft.id) if raft.id in notice.order else None
        wait_ms = None if place is None else place * CAMPAIGN_EVERY_MS
        gone = EndedLeader(notice.term, encode_notice(Notice(notice.term, notice.secret)))
        raft.leader_ended(gone, wait_ms, self._clock.now_ms())
        self.has_news = True


def lease_view(
    raft: Raft, machines: Machines, scheduler: HookScheduler, now: float, *, left_ms: float, unfit: str
) -> LeaseView | None:
    """Return the lease holder for `zraft status`, and what a leader without the lease waits for; None without either.

    `left_ms` is the time until this node may acquire the lease. `unfit` is why it should not lead; empty if it may.
    A wait is reported only for a script of the user: the bundled one just prints a line.
    """
    lease_state, role = machines.lease_state, raft.role
    waits_for = ""
    if isinstance(role, Leader) and scheduler.has_script:
        waits_for = _waits_for(raft, machines, scheduler, now, left_ms=left_ms, unfit=unfit)
    held, paused = lease_state.held, lease_state.paused
    if held is None:
        return LeaseView(None, 0, 0, False, waits_for, paused) if waits_for or paused else None
    now_ms = role.time_ms if isinstance(role, Leader) else machines.time_ms
    holds = role.leader is not None and lease_state.is_held_by(role.leader, raft.term)
    since_ms = max(0, now_ms - held.since_ms)
    return LeaseView(held.lease.node, held.lease.term, since_ms, holds, waits_for, paused)


def _waits_for(
    raft: Raft, machines: Machines, scheduler: HookScheduler, now: float, *, left_ms: float, unfit: str
) -> str:
    lease_state, trouble = machines.lease_state, scheduler.retry_text(now)
    held = lease_state.held
    if lease_state.is_held_by(raft.id, raft.term):
        return trouble
    if unfit:
        return f"another node that can lead: {unfit}"
    if lease_state.paused:
        return "scripts are paused: zraft hooks resume"
    if not raft.is_established or scheduler.is_cleaning or held is None or left_ms <= 0:
        own = "its own cleanup script to end" if scheduler.is_cleaning else "its log entry to be committed"
        return trouble or own
    node = held.lease.node
    whose = f"the script of {node} (term {held.lease.term})"
    if left_ms == inf:
        return (
            f"proof that {whose} has ended; it has no deadline because scripts were paused."
            f" Run zraft leader --transfer {node}, which does not wait for itself;"
            f" or zraft member remove {node}, if its host is off for good"
        )
    return f"{whose} to end, {left_ms / 1_000:.1f} s at most"
