"""Decides when ``zraft status --watch`` reports a change. No I/O.

The command polls the cluster, and each poll gives a `Sight`. That is compared with the last sight that was reported,
here called `told`. So the report of a change can be delayed, but a lasting change is never lost.
"""

from collections.abc import Mapping
from enum import Enum, auto
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from zraft.admin.observe.findings import Level, Verdict
from zraft.admin.observe.verdict import Processes, ProcessState, judge
from zraft.discovery.hostnames import Hosts, hosts_of
from zraft.job.state.job_state import Cause, JobState, Phase, job_state
from zraft.job.state.job_words import explain
from zraft.job.state.standbys import troubles_of
from zraft.raft.types import NodeId, Term
from zraft.wire.fitness import obstacle_text
from zraft.wire.hook_output import status_without_output
from zraft.wire.requests import Status

SETTLE_MS = 2_000
"""How long a new state must last before it is reported."""
RESTLESS_MS = 15_000
"""How long the last message may stay outdated while the state is flapping, so that none lasts for `SETTLE_MS`."""
HANDOVER_MS = 120_000
"""How long the intermediate steps of a handover go unreported."""
BURST = 12
"""How many messages may follow each other without a rate limit."""
SPACING_MS = 60_000
"""After `BURST` messages in quick succession, the time between two."""
_HANDOVER_CAUSES = (None, Cause.FINISHING, Cause.SLOW_HANDOVER, Cause.SLOW_START, Cause.CHECK_NOT_RECOVERED)


class Stage(Enum):
    """Where the cluster is in the course of a failover."""

    WORKS = auto()
    HANDOVER = auto()
    """An election, the wait for the old run, or the start of the new one."""
    DOWN = auto()
    CRASH_LOOP = auto()
    STOPPED = auto()
    GONE = auto()
    """No node answers."""


class Faulty(NamedTuple):
    """The nodes that need attention."""

    down: frozenset[NodeId] = frozenset()
    """The voters that do not answer, or do not count for a majority."""
    unfit: frozenset[NodeId] = frozenset()
    unrecorded: frozenset[NodeId] = frozenset()
    """The nodes that cannot write their text log or their event file."""

    @property
    def nodes(self) -> frozenset[NodeId]:
        """The nodes of all three groups."""
        return self.down | self.unfit | self.unrecorded


class Sight(NamedTuple):
    """What one look at the cluster has shown. Nothing in it has output of a hook or check."""

    verdict: Verdict
    stage: Stage
    node: NodeId | None = None
    """The job's node; None in a crash loop, in which it changes all the time."""
    run: tuple[Term, int] | None = None
    """The term and the number of the job's run."""
    faulty: Faulty = Faulty()
    hosts: Hosts = frozendict()
    leader: NodeId | None = None
    phase: Phase = Phase.NONE
    problem: str = ""
    """What is wrong with the job, as a clause; empty if nothing is, or if it only waits for its next run."""

    @property
    def state(self) -> tuple[Level, NodeId | None, bool, frozenset[NodeId]]:
        """The part whose change is worth a message."""
        return self.verdict.level, self.node, self.stage is Stage.GONE, self.faulty.nodes

    def is_news_after(self, earlier: Sight) -> bool:
        """Return whether the state has changed, or a node that was only unfit has gone down.

        The reverse is no news, since a node that comes back is unfit until its check has passed.
        """
        return self.state != earlier.state or bool(self.faulty.down - earlier.faulty.down)


def sight_of(statuses: Mapping[NodeId, Status | None], processes: Processes) -> Sight:
    """Judge the cluster. The fields that can have output are emptied first, so that no sentence can quote them."""
    statuses = {name: None if each is None else _without_output(each) for name, each in statuses.items()}
    verdict = judge(statuses, {name: _without_reason(each) for name, each in processes.items()})
    job = job_state(statuses)
    stage = _stage(verdict, job)
    sight = Sight(verdict, stage, faulty=_faulty(verdict, job, stage), hosts=hosts_of(statuses.values()))
    leader = None if job.facts.leader is None else job.facts.leader.node
    sight = sight._replace(leader=leader, phase=job.phase, problem=_problem(job))
    if job.run is None or stage is Stage.CRASH_LOOP:
        return sight
    reported = job.run.told  # The run as its node has reported it.
    return sight._replace(node=job.node, run=(reported.term, reported.seq))


def _problem(job: JobState) -> str:
    if (words := explain(job)) is not None and job.cause not in (Cause.NO_LEADER, Cause.SLOW_HANDOVER):
        return f"{words.text} ({job.stop.reason})" if job.stop and job.stop.reason else words.text
    leader = job.facts.leader
    if leader is not None and leader.condition is not None and leader.condition.cleanup_obstacle:
        return obstacle_text(leader.node, leader.condition.cleanup_obstacle)
    return ""


def _faulty(verdict: Verdict, job: JobState, stage: Stage) -> Faulty:
    if stage is Stage.GONE:
        return Faulty()
    nodes = job.facts.nodes
    up = nodes.up if verdict.serves else nodes.answering
    troubles = troubles_of(nodes.known[name] for name in nodes.answering)
    # A job that fails or is stopped makes nodes unfit by itself, through their checks and backoffs.
    counts_unfit = stage in (Stage.WORKS, Stage.HANDOVER) and verdict.level is Level.DEGRADED
    return Faulty(
        down=frozenset(nodes.voters.names).difference(up),
        unfit=frozenset(name for name, trouble in troubles.items() if trouble and counts_unfit),
        unrecorded=frozenset(name for name, status in nodes.known.items() if status.unrecorded),
    )


def _without_output(status: Status) -> Status:
    """Return a status without the texts that can quote a hook or the data of a state machine."""
    return replace(status_without_output(status), warnings=[])


def _without_reason(process: ProcessState) -> ProcessState:
    """Leave out why a node has ended, which can be a line of its log."""
    return process._replace(reason="its log says why" if process.state == "failed" else "")


def _stage(verdict: Verdict, job: JobState) -> Stage:  # noqa: PLR0911 - a return for each case
    nodes = job.facts.nodes
    if not nodes.known:
        return Stage.GONE
    if verdict.level is Level.SPLIT_BRAIN or not (verdict.serves or nodes.voters.has_majority(nodes.answering)):
        return Stage.DOWN
    if job.facts.leader is None or not verdict.serves:
        return Stage.HANDOVER
    if job.phase in (Phase.NONE, Phase.RUNNING, Phase.DEGRADED):
        return Stage.WORKS
    if job.phase is Phase.STOPPED:
        return Stage.STOPPED
    if job.facts.crashes.is_loop:
        return Stage.CRASH_LOOP
    return Stage.HANDOVER if job.cause in _HANDOVER_CAUSES and not job.is_paused else Stage.DOWN


class Notices:
    """Takes each sight of the cluster, and picks those to report.

    The first sight is always reported. Once the last message is outdated, the next one is due at the earliest of these
    times, and then waits for the rate limit:

    * when the new state has lasted for `SETTLE_MS`;
    * after `RESTLESS_MS`, if the state keeps changing;
    * after `HANDOVER_MS`. This is the only limit while the sights show mere steps of a handover.
    """

    def __init__(self) -> None:
        self._told: Sight | None = None
        """The last sight that was reported."""
        self._seen: Sight | None = None
        """The newest sight. `_seen_since_ms` is when its state and stage began."""
        self._seen_since_ms = 0.0
        self._outdated_since_ms = inf
        """Since when the last message has been wrong without a break."""
        self._restless_since_ms = inf
        """Like `_outdated_since_ms`, but the unreported steps of a handover do not count."""
        self._was_interrupted = False
        """Whether the job has been seen down since a message which said that it works."""
        self._spent_until_ms = -inf
        """The state of the rate limit, a token bucket: each message moves this time on by `SPACING_MS`."""

    def take(self, sight: Sight, now_ms: float) -> bool:
        """Return whether a message on this sight is due; it then counts as reported."""
        if self._seen is None or sight.is_news_after(self._seen) or sight.stage is not self._seen.stage:
            self._seen_since_ms = now_ms
        self._seen = sight
        if self._told is not None:
            self._note(self._told, sight, now_ms)
            if now_ms < self._due_ms(self._told, sight):
                return False
        self._told = sight
        self._outdated_since_ms = inf
        self._restless_since_ms = inf
        self._was_interrupted = False
        self._spent_until_ms = max(self._spent_until_ms, now_ms) + SPACING_MS
        return True

    def _note(self, told: Sight, sight: Sight, now_ms: float) -> None:
        """Update whether the job was interrupted, and since when the last message is outdated."""
        if told.stage is Stage.WORKS and sight.stage is not Stage.WORKS and sight.verdict.level != told.verdict.level:
            self._was_interrupted = True
        elif sight.stage is Stage.WORKS and sight.run == told.run:
            self._was_interrupted = False
        is_news = sight.is_news_after(told) or self._has_recovered(told, sight)
        is_restless = is_news and not _is_mere_step(told, sight)
        self._outdated_since_ms = min(self._outdated_since_ms, now_ms) if is_news else inf
        self._restless_since_ms = min(self._restless_since_ms, now_ms) if is_restless else inf

    def _has_recovered(self, told: Sight, sight: Sight) -> bool:
        """Return whether the job works again, which need not change the level or the node."""
        if sight.stage is not Stage.WORKS:
            return False
        if told.stage is Stage.WORKS:
            return self._was_interrupted and sight.run != told.run
        return told.verdict.level is not Level.OK

    def _due_ms(self, told: Sight, sight: Sight) -> float:
        """Return when the next message is due; infinite if the last one is still right."""
        due_ms = self._outdated_since_ms + HANDOVER_MS
        if not _is_mere_step(told, sight):
            settled_ms = max(self._seen_since_ms + SETTLE_MS, self._outdated_since_ms)
            due_ms = min(due_ms, settled_ms, self._restless_since_ms + RESTLESS_MS)
        return max(due_ms, self._spent_until_ms - (BURST - 1) * SPACING_MS)


def _is_mere_step(told: Sight, sight: Sight) -> bool:
    """Return whether a sight shows a handover that needs no message: one on time, or after a reported outage."""
    knows_of_outage = told.stage not in (Stage.WORKS, Stage.GONE) and told.verdict.level is not Level.OK
    return sight.stage is Stage.HANDOVER and (knows_of_outage or sight.verdict.level is Level.OK)
