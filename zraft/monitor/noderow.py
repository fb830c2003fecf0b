"""What the screen of ``zraft monitor`` says about one node."""

from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from zraft.client.observe.roles import role_word
from zraft.client.observe.runs import run_doubt
from zraft.client.observe.service import conditions_of, priorities_differ, troubles_of
from zraft.client.observe.verdict import ProcessState, brief
from zraft.client.observe.votercount import OTHER_GENERATION, STAYS_OUT, VoterCount
from zraft.client.transport.sides import main_side, split_brain
from zraft.discovery.hostnames import hosts_of, with_hosts
from zraft.raft.types import NodeId, Role
from zraft.text import spoken
from zraft.wire.requests import Status
from zraft.wire.splitbrain import SPLIT_BRAIN

_FAILED_FOR_MS = 300_000
"""How long a failure of the leader script is shown beside a node that no longer leads."""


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


def node_row(name: NodeId, seen: Seen, cluster: Cluster) -> NodeRow:
    """Return what to say about a node."""
    status = cluster.statuses[name]
    if status is None:
        state, about = _down(seen, cluster.processes.get(name))
        mark = "!" if state in ("DOWN", "FAILED") else " "
    else:
        mark, state, about = _among_sides(status, cluster) or _up(status, cluster)
        mark, about = _with_fitness(name, mark, about, cluster)
        here = " ".join(each.address for each in status.floating_ips or () if each.is_here)
        about = "; ".join(filter(None, (here and f"has {here}", about)))
    behind = None if state == "LEADER" else seen.behind
    hosts = hosts_of([seen.status, *cluster.statuses.values()])
    about = with_hosts(about, hosts)
    host = hosts.get(name, "")
    own = conditions_of(cluster.statuses.values()).get(name)
    is_unfit = troubles_of(cluster.statuses.values()).get(name)
    fitness = "" if own is None else "drained" if own.is_drained else "unfit" if is_unfit else ""
    known = status or seen.status
    return NodeRow(name, mark, state, behind, seen.age_s, known, about, host, status is not None, fitness)


def _with_fitness(name: NodeId, mark: str, about: str, cluster: Cluster) -> tuple[str, str]:
    """Return mark and explanation with the node's drain, its priority, and its fault unless it has a worse one."""
    conditions = conditions_of(cluster.statuses.values())
    if (own := conditions.get(name)) is None:
        return mark, about
    if mark != "!" and (fault := troubles_of(cluster.statuses.values()).get(name)):
        mark, about = "!", f"unfit: {fault.removeprefix('its ')}"
    priority = f"priority {own.priority}" if priorities_differ(conditions) else ""
    return mark, "; ".join(filter(None, ("drained" if own.is_drained else priority, about)))


def _down(seen: Seen, process: ProcessState | None) -> tuple[str, str]:
    """Return the state of a node that does not answer, and why it does not."""
    if process is not None and process.state != "running":
        state = {"backoff": "DOWN", "failed": "FAILED"}.get(process.state, process.state)
        return state, brief(process.reason)
    if seen.reached:
        return "DOWN", f"its address leads to {seen.reached}"
    if seen.has_stopped:
        return "stopped", "has exited"
    if process is not None:
        return ("DOWN", f"{process.reason}; restarting") if process.reason else ("starting", "")
    return "DOWN", "no contact yet" if seen.age_s is None else "no contact"


def _among_sides(status: Status, cluster: Cluster) -> tuple[str, str, str] | None:
    """Return mark, state and explanation of a node that a recovery has set apart from others; else None."""
    state = "LEADER" if status.role == Role.LEADER else role_word(status.role)
    if status.stays_out:
        return "!", STAYS_OUT, "serves nothing; see zraft status"
    if split_brain(cluster.statuses):
        return "!", state, f"{SPLIT_BRAIN}{f': side of {status.leader}' if status.leader else ''}"
    is_apart = status.last_index and status not in main_side(cluster.statuses.values())
    return ("!", state, OTHER_GENERATION) if is_apart else None


def _up(status: Status, cluster: Cluster) -> tuple[str, str, str]:
    """Return mark, state and explanation of a node that answers."""
    group = next((group for group in cluster.groups if status.node in group), ())
    leads = [node for node, each in cluster.statuses.items() if each is not None and each.role == Role.LEADER]
    voters = cluster.voter_count.voters
    if cluster.members and status.node not in cluster.members and status.last_index > 0:
        return " ", "removed", "no longer a member; it can be stopped"
    if group and (not voters.has_majority(group) or (leads and leads[0] not in group)):
        others = " ".join(node for node in group if node != status.node)
        return "!", "CUT OFF", f"serves nothing; reaches {others or 'no other node'}"
    if status.differences and status.role not in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        state = "LEADER" if status.role == Role.LEADER else str(status.role)
        return "!", state, f"DIVERGED in {', '.join(each.machine for each in status.differences)}"
    if status.role == Role.LEADER:
        return _leader(status)
    if status.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        up = [node for node in group or cluster.voter_count.answering if node in cluster.voter_count.answering]
        can = "" if voters.has_majority(up) else f", can get {len(up)}"
        return "?", role_word(status.role), f"needs {voters.majority} votes{can}"
    why = str(cluster.voter_count.stalled.get(status.node, ""))
    return " " if status.healthy and not why else "!", str(status.role or "-"), why or _about(status)


def _leader(status: Status) -> tuple[str, str, str]:
    """Return mark, state and explanation of the leader: what its script does."""
    run, lease = status.script, status.office
    if run is not None and run.state == "failed" and (run.term == status.term or run.retry_ms is not None):
        again = "" if run.retry_ms is None else f", try in {spoken(run.retry_ms / 1_000)}"
        return "!", "LEADER", f"script failed{again}"
    if lease is not None and lease.paused:
        return "!", "LEADER", "scripts are paused"
    if lease is not None and lease.waits_for:
        return "*", "LEADER", f"waits for {lease.waits_for}"
    if run is None or run.term != status.term or run.is_bundled:
        return "*", "LEADER", _about(status)
    said = {"runs": "leader script runs", "done": "leader script done"}
    doubt, is_bad = run_doubt(status)
    about = f"leader script {doubt}" if doubt else said.get(run.state, f"leader script: {run.ending}")
    return "!" if is_bad else "*", "LEADER", about


def _about(status: Status) -> str:
    run = status.script
    if run is not None and run.state == "failed" and run.ago_ms < _FAILED_FOR_MS:
        return f"script failed: {run.ending}"
    if status.role == Role.LEARNER:
        return "gets the log, has no vote"
    return next(iter(status.warnings), "")
