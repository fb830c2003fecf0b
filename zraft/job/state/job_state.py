"""The state of the job, for any mode of the leader hook. No I/O, and no sentences.

`job_state` is a pure function of the nodes' statuses. The cluster's status, the live page, the monitor, the metrics,
``zraft job`` and the commands that wait all start from its result, and only put it into words. So they cannot disagree.

The state has a `Phase`, which says what the job does, and at most one `Fault`: the first that one of the rules at the
end of this file finds. The *holder* is the node that has the script lease. A *pause* is ``zraft hooks pause``, during
which the job stays on its node whichever node leads.

A `Run` is the newest run of the job on one node, and its `told` is the node's own report of that run. A `Condition` is
what a node reports of its fitness; the priority 0 makes it a *tie-breaker*, which never runs the job. A job is
*finishing* while it completes its work for a planned stop.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum, StrEnum, auto
from typing import NamedTuple

from msgspec.structs import replace

from zraft.job.state import addresses
from zraft.job.state.runs import Run, has_job, is_overdue, is_service_down, newest_summary, run_of
from zraft.job.state.standbys import conditions_of, lacks_job_of
from zraft.raft.policy import Rank
from zraft.raft.types import NodeId
from zraft.wire.fitness import Condition, rank_of
from zraft.wire.job_stop import StopView
from zraft.wire.power_off import HolderState
from zraft.wire.readiness import START_WITHIN_MS, Crashes, Readiness
from zraft.wire.requests import Status
from zraft.wire.script_lease import LeaseView, RunState
from zraft.wire.sides import leading
from zraft.wire.voter_count import VoterCount, voter_count


class Phase(StrEnum):
    """What the job does. The values are those of ``zraft job status --json``."""

    NONE = auto()
    """No node has a job."""
    UNKNOWN = auto()
    """No node that answers runs the job, but one of the others may."""
    WAITING = auto()
    """The job waits for a leader, or for the end of its last run, which may be finishing."""
    STARTING = auto()
    RUNNING = auto()
    """The job has a ready run."""
    DEGRADED = auto()
    """The job has come up, but a part of it is missing."""
    FAILING = auto()
    STOPPED = auto()
    """An operator has stopped the job."""


class Cause(StrEnum):
    """What is wrong with the job. The values are those of ``zraft job status --json``."""

    STOPPED = auto()
    RUN_FAILED = auto()
    ADDRESS_CONTESTED = auto()
    LINK_DOWN = auto()
    ADDRESS_MISSING = auto()
    CHECK_FAILS = auto()
    CHECK_NOT_RECOVERED = auto()
    """The check has failed under the last run, and has not passed under the new one yet."""
    SILENT_IN_PAUSE = auto()
    FAILED_IN_PAUSE = auto()
    ENDED_IN_PAUSE = auto()
    NO_FIT_NODE = auto()
    CRASH_LOOP = auto()
    CLEANUP_STUCK = auto()
    FINISHING = auto()
    """The job has got its stop signal for a planned stop, and has not exited yet."""
    NO_LEADER = auto()
    LEADER_LACKS_JOB = auto()
    LEADER_LACKS_ADDRESS = auto()
    DAEMON_LOOP = auto()
    """Runs keep exiting with 0 and leaving processes, which zraft ends before each automatic restart."""
    SLOW_START = auto()
    UNBOUNDED_LEASE = auto()
    SLOW_HANDOVER = auto()
    LOST_PROCESSES = auto()
    UNWATCHED_DAEMON = auto()
    NO_STANDBY = auto()
    TAKEOVER_BLOCKED = auto()
    """The job's last node has failed to stop the job, so no node starts it."""
    POWER_OFF_FAILED = auto()
    """The job waits for the power-off of its last host, and that hook has failed."""


class Severity(Enum):
    """What a cause means for the status of the cluster."""

    DEGRADED = auto()
    FAILING = auto()


class _Effect(NamedTuple):
    """What a cause means for the severity and for the phase."""

    severity: Severity
    phase: Phase | None = None
    """None if the cause leaves the phase to the current run."""


_DOWN = _Effect(Severity.FAILING, Phase.FAILING)
_EFFECTS = {
    Cause.STOPPED: _Effect(Severity.DEGRADED, Phase.STOPPED),
    Cause.RUN_FAILED: _DOWN,
    Cause.ADDRESS_CONTESTED: _DOWN,
    Cause.LINK_DOWN: _DOWN,
    Cause.ADDRESS_MISSING: _DOWN,
    Cause.CHECK_FAILS: _DOWN,
    Cause.CHECK_NOT_RECOVERED: _DOWN,
    Cause.SILENT_IN_PAUSE: _Effect(Severity.FAILING, Phase.UNKNOWN),
    Cause.FAILED_IN_PAUSE: _DOWN,
    Cause.ENDED_IN_PAUSE: _DOWN,
    Cause.NO_FIT_NODE: _DOWN,
    Cause.CRASH_LOOP: _DOWN,
    Cause.CLEANUP_STUCK: _Effect(Severity.FAILING),
    Cause.FINISHING: _Effect(Severity.DEGRADED, Phase.WAITING),
    Cause.NO_LEADER: _Effect(Severity.DEGRADED),
    Cause.LEADER_LACKS_JOB: _Effect(Severity.DEGRADED, Phase.WAITING),
    Cause.LEADER_LACKS_ADDRESS: _Effect(Severity.DEGRADED, Phase.DEGRADED),
    Cause.DAEMON_LOOP: _Effect(Severity.DEGRADED, Phase.DEGRADED),
    Cause.SLOW_START: _Effect(Severity.DEGRADED),
    Cause.UNBOUNDED_LEASE: _Effect(Severity.DEGRADED, Phase.UNKNOWN),
    Cause.SLOW_HANDOVER: _Effect(Severity.DEGRADED),
    Cause.LOST_PROCESSES: _Effect(Severity.DEGRADED, Phase.DEGRADED),
    Cause.UNWATCHED_DAEMON: _Effect(Severity.DEGRADED),
    Cause.NO_STANDBY: _Effect(Severity.DEGRADED),
    Cause.TAKEOVER_BLOCKED: _DOWN,
    Cause.POWER_OFF_FAILED: _DOWN,
}
_PHASES = {Readiness.STARTING: Phase.STARTING, Readiness.READY: Phase.RUNNING, Readiness.FAILED: Phase.FAILING}


class Fault(NamedTuple):
    """A cause, and what it is about."""

    cause: Cause
    node: NodeId = ""
    others: tuple[NodeId, ...] = ()
    """Further nodes that are concerned, such as all on which the job has failed."""
    address: str = ""


class Facts(NamedTuple):
    """What the nodes have reported, in the form that the rules and the words need."""

    nodes: VoterCount
    leader: Status | None
    """None if no node that answers leads."""
    lease: LeaseView
    """The script lease as the leader sees it, or else as the node does that has applied the most entries."""
    conditions: Mapping[NodeId, Condition]
    """What each voter that answers reports of its fitness."""
    runs: Mapping[NodeId, Run]
    """The newest run on each node that answers."""
    crashes: Crashes
    last_node: NodeId
    """Where the job has run last, also if that node does not answer; empty if no node remembers a run."""
    has_job: bool

    @property
    def voters(self) -> list[Status]:
        """The statuses of the voters that answer."""
        return [self.nodes.known[name] for name in self.nodes.answering]

    @property
    def runs_of_voters(self) -> list[Run]:
        """The newest run on each voter that answers."""
        return [self.runs[name] for name in self.nodes.answering if name in self.runs]

    @property
    def finishing_run(self) -> Run | None:
        """The run that is finishing for a planned stop. In a pause, its node need not lead."""
        for run in self.runs.values():
            if run.told.finishing and run.told.term >= self.lease.term:
                return run
        return None


class JobState(NamedTuple):
    """What the job does, where, and what is wrong with it."""

    phase: Phase
    run: Run | None
    """The run that the phase is about: the current one, or the one that has just failed."""
    fault: Fault | None
    """The worst fault. A health check can have one without a job."""
    since_ms: int | None
    """How long the run has been in its state, or else how long the job has lacked a ready run; None if unknown."""
    facts: Facts

    @property
    def node(self) -> NodeId | None:
        """The node of `run`."""
        return None if self.run is None else self.run.node

    @property
    def cause(self) -> Cause | None:
        """The cause of `fault`."""
        return None if self.fault is None else self.fault.cause

    @property
    def severity(self) -> Severity | None:
        """How bad `fault` is. A job that finishes within the time of an ordinary handover is no problem."""
        if self.run and self.cause is Cause.FINISHING:
            finishing = self.run.told.finishing
            if finishing is not None and finishing.elapsed_ms < START_WITHIN_MS:
                return None
        return None if self.fault is None else _EFFECTS[self.fault.cause].severity

    @property
    def has_just_started(self) -> bool:
        """Whether the start is only late because of the wait before it, and the run itself is still in time."""
        return self.cause is Cause.SLOW_START and self.run is not None and self.run.told.ago_ms < START_WITHIN_MS

    @property
    def is_blocked(self) -> bool:
        """Whether the job waits for its last node after a failure."""
        return self.cause in (Cause.TAKEOVER_BLOCKED, Cause.POWER_OFF_FAILED)

    @property
    def is_paused(self) -> bool:
        """Whether hooks are paused, so that the job does not follow the leader."""
        return self.facts.lease.paused

    @property
    def stop(self) -> StopView | None:
        """The operator's stop that is in effect; None if there is none."""
        return self.facts.lease.stop


def job_state(statuses: Mapping[NodeId, Status | None], members: Iterable[NodeId] = ()) -> JobState:
    """Return the state of the job from the statuses, which are None for nodes that do not answer."""
    return job_among(voter_count(statuses, members))


def job_among(nodes: VoterCount) -> JobState:
    """Do the same as `job_state`, for a caller that has counted the voters already."""
    facts = _facts(nodes)
    if facts.lease.stop is not None:  # What fails now is no outage, but a service that stays up is a fault.
        worst = _stuck_cleanup(facts, facts.leader) or Fault(Cause.STOPPED)
        return JobState(Phase.STOPPED, None, worst, facts.lease.stop.ago_ms, facts)
    run = facts.finishing_run or _current_run(facts)
    fault = _worst_fault(facts, run)
    phase = _phase(facts, run, fault)
    if fault is not None and fault.cause in (Cause.RUN_FAILED, Cause.FAILED_IN_PAUSE):
        run = facts.runs[fault.node]
    if phase in (Phase.NONE, Phase.UNKNOWN):
        return JobState(phase, None, fault, None, facts)
    if run is not None and (phase is not Phase.WAITING or run.told.finishing):
        return JobState(phase, run, fault, run.told.ago_ms, facts)
    # No run is to be shown, so the time is that of the longest outage that a voter has seen.
    outages_ms = [each.outage.lasted_ms for each in facts.voters if each.outage and facts.leader]
    return JobState(phase, None, fault, max(outages_ms, default=None), facts)


def _facts(nodes: VoterCount) -> Facts:
    known = nodes.known.values()
    voters = [nodes.known[name] for name in nodes.answering]
    leader = leading(nodes.known)
    best_informed = leader or max(known, key=lambda each: each.last_applied, default=None)
    lease = None if best_informed is None else best_informed.script_lease
    last_node = newest_summary(known).node
    return Facts(
        nodes=nodes,
        leader=leader,
        lease=lease or LeaseView(node=None, term=0, since_ms=0, held=False),
        conditions=conditions_of(voters),
        runs={name: run for name, each in nodes.known.items() if (run := run_of(each)) is not None},
        crashes=newest_summary(voters).crashes,
        last_node=last_node,
        # A node that is down cannot tell that it has a job, but the others remember its last run.
        has_job=any(map(has_job, voters)) or last_node in nodes.down,
    )


def _current_run(facts: Facts) -> Run | None:
    """Return the run that is in effect. Only in a pause can that be one of an earlier leader."""
    runs = [run for run in facts.runs.values() if run.readiness is not None and not run.told.is_bundled]
    if facts.leader is None or facts.lease.paused:
        return max((run for run in runs if run.is_current), key=lambda run: run.told.term, default=None)
    return next((run for run in runs if run.node == facts.leader.node and run.told.term >= facts.leader.term), None)


def _phase(facts: Facts, run: Run | None, fault: Fault | None) -> Phase:
    """Return the phase that the fault implies, or else the one that the readiness of the run implies."""
    if not facts.has_job:
        sees_only_tie_breakers = all(each.condition and not each.condition.priority for each in facts.voters)
        return Phase.UNKNOWN if sees_only_tie_breakers and facts.leader is None else Phase.NONE
    if fault is not None and (phase := _EFFECTS[fault.cause].phase) is not None:
        return phase
    if run is not None and run.readiness is not None:
        return _PHASES[run.readiness]
    return Phase.UNKNOWN if facts.leader is None and facts.nodes.down else Phase.WAITING


# -- the rules, the worst first ----------------------------------------------------------------------------------------

Rule = Callable[[Facts, Status], Fault | None]
"""Looks for one kind of fault, in a cluster with this leader."""


def _worst_fault(facts: Facts, run: Run | None) -> Fault | None:
    """Return the first fault that the rules for the current situation find."""
    finishing = Fault(Cause.FINISHING, run.node) if run is not None and run.told.finishing else None
    if facts.leader is None:
        if facts.has_job and run is None:
            return Fault(Cause.NO_LEADER)
        return finishing
    rules: list[Rule]
    if finishing is not None:
        rules = [_failed_holder, _crash_loop, _stuck_cleanup]
    elif facts.lease.paused:
        rules = [_failed_holder, _down_in_pause, _crash_loop, _stuck_cleanup, _daemon_loop]
    else:
        rules = [_blocked_takeover, _failed_run, _failed_holder, _no_fit_node, _crash_loop, _stuck_cleanup]
        rules += [_ill_equipped_leader, _daemon_loop, _overdue_start, _leftovers, _no_standby]
    for rule in rules:
        fault = rule(facts, facts.leader)
        if fault is not None:
            return fault
    return finishing


def _blocked_takeover(facts: Facts, leader: Status) -> Fault | None:
    """Find that the job waits for its last node, because a hook has failed to take the service down there."""
    holder = facts.lease.power_off
    if holder is None or not holder.is_awaited or not holder.failure:
        return None
    if holder.state == HolderState.POWER_OFF_FAILED:
        return Fault(Cause.POWER_OFF_FAILED, holder.node)
    return Fault(Cause.TAKEOVER_BLOCKED, holder.node)


def _failed_run(facts: Facts, leader: Status) -> Fault | None:
    """Find a failure of the newest run, on any node."""
    runs = facts.runs_of_voters
    newest = max(runs, key=lambda run: run.told.term, default=None)
    if newest is None or newest.state is not RunState.FAILED:
        return None
    leaders_run = facts.runs.get(leader.node)
    # The leader's own run has failed too, and it is in its backoff, or cannot try again.
    must_wait = (
        leaders_run is not None and leaders_run.state is RunState.FAILED and leaders_run.told.retry_ms is not None
    )
    if not must_wait and facts.lease.term > newest.told.term:
        return None  # It has run since, on a node that does not answer.
    last_good_term = max((run.told.term for run in runs if run.state is not RunState.FAILED), default=0)
    failed_nodes = tuple(run.node for run in runs if run.state is RunState.FAILED and run.told.term > last_good_term)
    return Fault(Cause.RUN_FAILED, newest.node, failed_nodes)


def _failed_holder(facts: Facts, leader: Status) -> Fault | None:
    """Find addresses or a check that fail on the node that has the job."""
    last_term = leader.term - 1
    # A `check_failed_term` of 0 means that the check has not failed.
    failed_in_last_term = tuple(
        name for name, each in facts.conditions.items() if last_term > 0 and each.check_failed_term == last_term
    )
    for name, each in facts.conditions.items():
        run = facts.runs.get(name)
        if fault := _failed_address(facts.nodes.known[name], each, run):
            return fault
        if is_service_down(facts.nodes.known[name]):
            return Fault(Cause.CHECK_FAILS, name)
        has_taken_over = run is not None and run.told.term == leader.term and run.told.has_been_ready
        # "Unproven" means that the check has not passed since the job has started here.
        if each.is_holder and each.is_unproven and failed_in_last_term and not has_taken_over:
            return Fault(Cause.CHECK_NOT_RECOVERED, name, failed_in_last_term)
    return None


def _failed_address(status: Status, own: Condition, run: Run | None) -> Fault | None:
    """Find a floating IP that another host answers for too, or that the job's node cannot hold."""
    floating_ips = status.floating_ips or ()
    if contested := [each.address for each in floating_ips if each.is_contested]:
        return Fault(Cause.ADDRESS_CONTESTED, status.node, address=contested[0])
    if not own.is_holder or run is None or run.state is not RunState.RUNS:
        return None
    if own.link_failure:
        return Fault(Cause.LINK_DOWN, status.node)
    missing = [each.address for each in floating_ips if not each.is_here]
    if missing and run.told.ago_ms >= addresses.ARRIVES_WITHIN_MS:
        return Fault(Cause.ADDRESS_MISSING, status.node, address=missing[0])
    return None


def _down_in_pause(facts: Facts, leader: Status) -> Fault | None:
    """Find that the job's node is unreachable or has lost the job, while a pause prevents a failover."""
    name = facts.lease.node
    if name is None or not facts.has_job:
        return None
    holder = facts.nodes.known.get(name)
    if holder is None:
        return Fault(Cause.SILENT_IN_PAUSE, name)
    if name in facts.runs and facts.runs[name].state is RunState.FAILED:
        return Fault(Cause.FAILED_IN_PAUSE, name)
    if holder.condition is not None and not holder.condition.is_holder:
        return Fault(Cause.ENDED_IN_PAUSE, name)
    return None


def has_fit_node(facts: Facts) -> bool:
    """Return whether any node may keep the job, or start it."""
    for name in facts.nodes.up:
        if (each := facts.conditions.get(name)) is None:  # It reports no condition, so nothing speaks against it.
            return True
        run = facts.runs.get(name)
        needs_new_run = run is not None and (run.has_finished or run.told.finishing is not None)
        keeps_job = each.is_holder and not needs_new_run
        # A node above BARRED leads if no better one does. A check that has not run yet is not held against it.
        is_able = keeps_job or rank_of(replace(each, is_unchecked=False)) > Rank.BARRED
        if is_able and (each.has_job or not facts.has_job):
            return True
    return False


def _no_fit_node(facts: Facts, leader: Status) -> Fault | None:
    """Find that no node may run the job. A node that is down may have one, even if the others do not."""
    if has_fit_node(facts):
        return None
    return Fault(Cause.NO_FIT_NODE) if facts.nodes.down or facts.has_job else None


def _crash_loop(facts: Facts, leader: Status) -> Fault | None:
    """Find that several short runs in a row have failed. The fault names the node of the newest failure."""
    if not facts.crashes.is_loop or not any(map(has_job, facts.voters)):
        return None
    failed = [run for run in facts.runs_of_voters if run.readiness is Readiness.FAILED]
    last = max(failed, key=lambda run: run.told.term, default=None)
    return Fault(Cause.CRASH_LOOP, "" if last is None else last.node)


def _stuck_cleanup(facts: Facts, leader: Status | None) -> Fault | None:
    """Find the nodes whose follower hook has not stopped their service, and is not about to."""
    stuck = [name for name, each in conditions_of(facts.nodes.known.values()).items() if each.is_cleanup_stuck]
    return Fault(Cause.CLEANUP_STUCK, stuck[0], tuple(stuck)) if stuck else None


def _ill_equipped_leader(facts: Facts, leader: Status) -> Fault | None:
    """Find that the leader lacks the job, or a floating IP, that other voters have."""
    if others := tuple(each.node for each in facts.voters if lacks_job_of(leader, each)):
        return Fault(Cause.LEADER_LACKS_JOB, leader.node, others)
    if missing := addresses.not_configured(leader, facts.voters):
        return Fault(Cause.LEADER_LACKS_ADDRESS, leader.node, address=missing)
    return None


def _daemon_loop(facts: Facts, leader: Status) -> Fault | None:
    """Find that the current run keeps exiting with 0 and leaving processes."""
    run = _current_run(facts)
    return Fault(Cause.DAEMON_LOOP, run.node) if run is not None and run.told.is_in_daemon_loop else None


def _overdue_start(facts: Facts, leader: Status) -> Fault | None:
    """Find that the job has lacked a ready run for longer than an ordinary start takes."""
    if not leader.has_job or not is_overdue(leader, facts.voters):
        return None
    if (run := _current_run(facts)) is not None:
        return None if run.readiness is Readiness.READY else Fault(Cause.SLOW_START, leader.node)
    if facts.lease.unbounded and facts.lease.node and facts.lease.node != leader.node:
        return Fault(Cause.UNBOUNDED_LEASE, facts.lease.node)
    return Fault(Cause.SLOW_HANDOVER, leader.node)


def _leftovers(facts: Facts, leader: Status) -> Fault | None:
    """Find what is wrong with processes that the job has left behind."""
    run = facts.runs.get(leader.node)
    if run is not None and run.told.term == leader.term and run.told.has_lost_processes:
        return Fault(Cause.LOST_PROCESSES, leader.node)
    if run is not None and run.told.is_unwatched_daemon:
        return Fault(Cause.UNWATCHED_DAEMON, leader.node)
    return None


def _no_standby(facts: Facts, leader: Status) -> Fault | None:
    """Find that each other voter lacks the job, or is drained. A voter that is down may have it."""
    # Tie-breakers and drained nodes never lead.
    never_lead = {name for name, each in facts.conditions.items() if rank_of(each) is Rank.NEVER}
    others = [each for each in facts.voters if each.node != leader.node and each.node not in never_lead]
    if facts.nodes.down or not all(lacks_job_of(each, leader) for each in others):
        return None
    drained = tuple(
        name
        for name, each in facts.conditions.items()
        if name != leader.node and each.is_drained and each.priority and each.has_job
    )
    concerned = drained or tuple(each.node for each in others)
    return Fault(Cause.NO_STANDBY, leader.node, concerned) if concerned else None
