"""What the screen of ``zraft monitor`` says about one node.

A row has a *mark* (one character; see `NodeRow.mark`), a *state* (one word) and an explanation, `about`.

A *recovery* forces a cluster that has lost its quorum to go on with fewer nodes, as a new *generation*. The nodes of
one generation are a *side*. A node that a recovery has left behind *stays out*: it takes no part until it is replaced.

Of the job, a `JobState` is the assessment, and its `facts` are the reports on which that rests. A `Run` is one run of
the job, and its `told` is what the node has reported of that run.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from zraft.admin.observe.process_changes import Change, is_starting
from zraft.admin.observe.roles import role_word
from zraft.admin.observe.verdict import ProcessState, brief
from zraft.discovery.hostnames import hosts_of, with_hosts
from zraft.job.state.cause_words import reason_of
from zraft.job.state.finishing import progress_text
from zraft.job.state.job_state import Cause, JobState, Phase, Severity, job_among
from zraft.job.state.runs import Run, run_of
from zraft.job.state.standbys import conditions_of, priorities_differ, troubles_of
from zraft.raft.types import NodeId, Role
from zraft.text import spoken
from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState
from zraft.wire.sides import main_side, rival_sides
from zraft.wire.split_brain import SPLIT_BRAIN
from zraft.wire.voter_count import OTHER_GENERATION, STAYS_OUT, VoterCount

_FAILED_FOR_MS = 300_000
"""How long a failure of the job is shown beside a node that no longer leads."""
_INJECTED = "fault: "
"""Begins the warning of a node about a link that fault injection has cut."""


class NodeRow(NamedTuple):
    """One node on the screen."""

    name: NodeId
    mark: str
    """``*`` for the leader, ``?`` for a node that stands for election, ``!`` if something is wrong; else a space."""
    state: str
    behind: int | None
    """How many log entries it lacks; None if that is unknown, and for the leader."""
    seen_s: float | None
    """How old the newest event is."""
    status: Status | None
    """Its newest status, also from before it went down."""
    about: str
    """What a person should know of it."""
    host: str = ""
    """The container or pod of a replica; empty for a listed node."""
    is_up: bool = True
    """Whether it answers. If not, `status` describes the past."""
    fitness: str = ""
    """``drained`` or ``unfit``; empty otherwise."""
    is_local: bool = False
    """Whether the supervisor on this host has told of its process."""


class Cluster(NamedTuple):
    """What must be known of the whole cluster to say something about one node."""

    statuses: Mapping[NodeId, Status | None]
    """What each node says; None if it is down."""
    processes: Mapping[NodeId, ProcessState]
    groups: Sequence[Sequence[NodeId]]
    """The nodes that reach each other, if a test has cut the network; else empty."""
    members: Collection[NodeId]
    """Empty if they are not known."""
    voter_count: VoterCount
    """The voters, and which of them are up."""


class Seen(NamedTuple):
    """What was last heard of a node."""

    behind: int | None
    age_s: float | None
    status: Status | None
    has_stopped: bool
    """Whether it has said that it stops."""
    reached: NodeId = ""
    """The node that answers at its address; empty if none does."""
    is_local: bool = False
    """Whether the supervisor on this host has told of its process."""


class _Summary(NamedTuple):
    """The three fields of `NodeRow` that sum up a node that answers."""

    mark: str
    state: str
    about: str


def node_row(name: NodeId, seen: Seen, cluster: Cluster) -> NodeRow:
    """Return what to say about a node."""
    status = cluster.statuses[name]
    if status is None:
        state, about = _down(seen, cluster.processes.get(name))
        mark = "!" if state in ("DOWN", "FAILED") else " "
    else:
        mark, state, about = _after_recovery(status, cluster) or _up(status, cluster)
        mark, about = _with_fitness(name, mark, about, cluster)
        floating_ips = " ".join(each.address for each in status.floating_ips or () if each.is_here)
        if floating_ips:
            about = _prefixed(f"has {floating_ips}", about)
    behind = None if state == "LEADER" else seen.behind
    hosts = hosts_of([seen.status, *cluster.statuses.values()])
    about = with_hosts(about, hosts)
    host = hosts.get(name, "")
    condition = conditions_of(cluster.statuses.values()).get(name)
    why_unfit = troubles_of(cluster.statuses.values()).get(name)
    if condition is None:
        fitness = ""
    elif condition.is_drained:
        fitness = "drained"
    else:
        fitness = "unfit" if why_unfit else ""
    last_status = status or seen.status
    is_up = status is not None
    return NodeRow(name, mark, state, behind, seen.age_s, last_status, about, host, is_up, fitness, seen.is_local)


def _with_fitness(name: NodeId, mark: str, about: str, cluster: Cluster) -> tuple[str, str]:
    """Return `mark` and `about`, extended by what decides whether the node may run the job.

    The reason why the node is unfit replaces the explanation, unless the row is already marked as bad. The node's drain
    or its priority comes before the explanation.
    """
    conditions = conditions_of(cluster.statuses.values())
    if (own := conditions.get(name)) is None:
        return mark, about
    if mark != "!" and (fault := troubles_of(cluster.statuses.values(), is_terse=True).get(name)):
        mark = "!"
        about = f"not ready: {fault}"
    priority = f"priority {own.priority}" if priorities_differ(conditions) else ""
    prefix = "drained" if own.is_drained else priority
    return mark, _prefixed(prefix, about)


def _prefixed(prefix: str, about: str) -> str:
    """Join two texts with a semicolon. Either may be empty."""
    return "; ".join(text for text in (prefix, about) if text)


def _down(seen: Seen, process: ProcessState | None) -> tuple[str, str]:
    """Return the state of a node that does not answer, and why it does not."""
    if process is not None and process.change in (Change.STARTING, Change.RESUMING) and not seen.reached:
        return str(process.change), brief(process.reason)
    if process is not None and process.state != "running":
        state = {"backoff": "DOWN", "failed": "FAILED"}.get(process.state, process.state)
        return state, brief(process.reason)
    if seen.reached:
        return "DOWN", f"its address leads to {seen.reached}"
    if seen.has_stopped:
        return "stopped", "exited"
    about = "no contact yet" if seen.age_s is None else "no contact"
    return "DOWN", about


def _after_recovery(status: Status, cluster: Cluster) -> _Summary | None:
    """Return the summary of a node that a recovery has set apart from others; None for any other node."""
    state = "LEADER" if status.role == Role.LEADER else role_word(status.role)
    if status.stays_out:
        return _Summary("!", STAYS_OUT, "not serving; see zraft status")
    if rival_sides(cluster.statuses):
        side = f": side of {status.leader}" if status.leader else ""
        return _Summary("!", state, f"{SPLIT_BRAIN}{side}")
    has_log = status.last_index != 0
    if has_log and status not in main_side(cluster.statuses.values()):
        return _Summary("!", state, OTHER_GENERATION)
    return None


def _up(status: Status, cluster: Cluster) -> _Summary:
    """Return the summary of a node that answers. The first case that applies wins."""
    # The nodes that this one reaches in a partition, including itself; empty if there is no partition.
    group = next((group for group in cluster.groups if status.node in group), ())
    voters = cluster.voter_count.voters
    if cluster.members and status.node not in cluster.members and status.last_index > 0:
        return _Summary(" ", "removed", "no longer a member; it can be stopped")
    if group and not voters.has_majority(group):
        others = " ".join(node for node in group if node != status.node)
        reached = f"only {others}" if others else "no other node"
        return _Summary("!", "ISOLATED", f"not serving; reaches {reached}")
    if status.differences and status.role not in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        state = "LEADER" if status.role == Role.LEADER else str(status.role)
        machines = ", ".join(each.machine for each in status.differences)
        return _Summary("!", state, f"DIVERGED in {machines}")
    if status.role == Role.LEADER:
        is_bad, about = _leader(status, cluster)
        mark = "!" if is_bad else "*"
        return _Summary(mark, "LEADER", about)
    if status.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        answering = cluster.voter_count.answering
        reachable = group or answering
        possible_votes = [node for node in reachable if node in answering]
        shortfall = "" if voters.has_majority(possible_votes) else f", can get {len(possible_votes)}"
        return _Summary("?", role_word(status.role), f"needs {voters.majority} votes{shortfall}")
    why_stalled = str(cluster.voter_count.stalled.get(status.node, ""))
    mark = " " if (status.healthy or is_starting(status)) and not why_stalled else "!"
    return _Summary(mark, str(status.role or "-"), why_stalled or _about(status, cluster))


def _leader(status: Status, cluster: Cluster) -> tuple[bool, str]:  # noqa: PLR0911 - a return for each state
    """Return whether to mark the leader's row as bad, and what the job does."""
    job = job_among(cluster.voter_count)
    if job.facts.leader is not status:  # Another node leads by now, and this one does not know that yet.
        return False, _about(status, cluster)
    if status.script and status.script.finishing and job.severity is not Severity.FAILING:
        return job.is_paused, _about(status, cluster)
    # To wait for the end of another node's script lease is normal after a failover, so it is not marked as bad.
    awaits_lease = job.cause is Cause.SLOW_HANDOVER and job.facts.lease.node not in (None, "", status.node)
    if (job.fault is not None and not job.has_just_started) or job.is_paused:
        is_bad = job.is_paused or not awaits_lease
        return is_bad, _fault_text(job, job.facts.runs.get(status.node))
    if job.facts.lease.waits_for:
        return False, f"waiting for {job.facts.lease.waits_for}"
    if job.run is None:
        return False, _about(status, cluster)
    if job.phase is Phase.STARTING:
        return False, "job is starting"
    texts = {RunState.RUNS: "job is running", RunState.DONE: "leader hook succeeded"}
    return False, texts.get(job.run.state, f"job ended: {job.run.told.ending}")


def _fault_text(job: JobState, own: Run | None) -> str:
    """Return the fault of the job for the leader's row. `own` is the job's last run on the leader."""
    if job.fault is None:
        return "hooks are paused"
    if job.cause is Cause.RUN_FAILED and own is not None and own.node in job.fault.others:  # It failed here too.
        retry_ms = own.told.retry_ms
        return "job failed" if retry_ms is None else f"job failed; retry in {spoken(retry_ms / 1_000)}"
    if job.cause in (Cause.UNBOUNDED_LEASE, Cause.SLOW_HANDOVER):
        return f"waiting for {job.facts.lease.waits_for or 'the job to start'}"
    if job.cause is Cause.SLOW_START and job.run is not None:
        return f"{reason_of(job)}: {job.run.why_not_ready}"
    return reason_of(job).removeprefix("the leader ")  # The row names the leader already.


def _about(status: Status, cluster: Cluster) -> str:
    """Return the explanation for a node in no special state: its job's recent end, its role, or its first warning."""
    run = run_of(status)
    if run is not None and run.told.finishing is not None:
        return f"finishing: {progress_text(run.told.finishing)}"
    if run is not None and run.state is RunState.FAILED and run.told.ago_ms < _FAILED_FOR_MS:
        return f"job failed: {run.told.ending}"
    if status.role == Role.LEARNER:
        return "replicates the log, does not vote"
    # In a partition, the nodes on both sides warn of the cut links. Only the rows of the isolated ones show it.
    warnings = (each for each in status.warnings if not (cluster.groups and each.startswith(_INJECTED)))
    return next(warnings, "")
