"""Summarizes a cluster's health in one or two sentences: who leads, how many nodes may still fail, and what to do.

Every display of the cluster's health calls `judge`. That is a pure function of the nodes' statuses, and of the
supervisor's view of their processes. The rules here yield findings, and the table in `findings` says which comes first.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from zraft.client.observe.causes import about_links, about_slow_nodes, connected_spare, witnesses
from zraft.client.observe.findings import Finding, Kind, Level, Verdict, verdict_of
from zraft.client.transport.status import differences, elected, is_removed
from zraft.discovery.hostnames import hosts_of, telling, with_hosts
from zraft.job.state import addresses
from zraft.job.state.jobstate import JobState, Phase, Severity, job_among
from zraft.job.state.jobwords import explain, joined
from zraft.job.state.standbys import held_back, unfit_nodes
from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire import splitbrain
from zraft.wire.requests import LAST_RESORT, LAST_RESORT_OF_REPLICAS, StallReason, Status
from zraft.wire.scriptlease import RunState
from zraft.wire.sides import side_of, split_brain
from zraft.wire.votercount import ARRIVING, CUT_OFF, VoterCount, voter_count
from zraft.wire.voters import Voters

_DIRECTORIES = re.compile(r"(?<![\w/])/(?:[^\s/:;]+/)+")


class ProcessState(NamedTuple):
    """What the supervisor says of the process of a node."""

    state: str
    """The process's state: running, paused, stopped, backoff or failed; in the monitor also restarting."""
    reason: str = ""
    """Why the node's process is not running."""


Processes = Mapping[NodeId, ProcessState]


def judge(
    statuses: Mapping[NodeId, Status | None],
    processes: Processes | None = None,
    *,
    members: Iterable[NodeId] = (),
    before: NodeId | None = None,
    leaderless_s: float | None = None,
) -> Verdict:
    """Summarize the health of a cluster from its nodes' statuses, which are None for nodes that do not answer.

    `processes` is the supervisor's view, if there is a supervisor. `members` defaults to those that the most advanced
    node reports. `before` is the previous leader, if the change is worth showing. `leaderless_s` is how long there has
    been no leader, if that is known.
    """
    if sides := split_brain(statuses):
        return Verdict(Level.SPLIT_BRAIN, splitbrain.summary(sides), splitbrain.advice(sides))
    nodes = voter_count(statuses, members)
    is_supervised = any(name in (processes or ()) for name in nodes.down)  # Else they run elsewhere.
    processes = processes if processes and is_supervised else {}
    job = job_among(nodes)
    leader = elected(nodes.known, len(nodes.voters.names))
    if leader is None or nodes.spare < 0:
        findings = [_unseen_nodes(nodes, processes) or _without_leader(nodes, processes, leaderless_s)]
        findings += _job_fault(job)
    else:
        findings = [*_with_leader(job, processes, nodes.known[leader.leader], before), *_differences(nodes)]
    findings += _wrong_addresses(nodes, has_problem=any(each.level is not Level.OK for each in findings))
    findings += _nodes_out(nodes)
    findings += _strangers(nodes)
    findings += _unrecorded(nodes)
    findings.append(Finding(Kind.SLOW, Level.OK, advice=about_slow_nodes(nodes)))
    verdict = verdict_of(findings)
    hosts = hosts_of(statuses.values())
    return Verdict(verdict.level, with_hosts(verdict.text, hosts), with_hosts(verdict.advice, hosts))


def _with_leader(job: JobState, processes: Processes, leader: Status, before: NodeId | None) -> Iterator[Finding]:
    nodes = job.facts.nodes
    who = f"{leader.node} leads{_for(leader.role_s)}{f' ({before} before)' if before else ''}."
    if job.severity is Severity.FAILING and (words := explain(job)):
        yield Finding(Kind.JOB_FAILS, Level.FAILING, words.text + words.details, words.advice)
        if nodes.down and not words.names_silent_nodes:
            yield Finding(Kind.DOWN, Level.DEGRADED, f"{_about_down(nodes, processes)}.")
    elif job.is_paused:
        text = f"{who}  Scripts are paused: there is no failover."
        yield Finding(Kind.PAUSED, Level.DEGRADED, text, "to let them follow the leader: zraft hooks resume")
    else:
        yield from _serving(nodes, processes, leader, who)
        if job.phase is not Phase.STOPPED:  # Many checks fail without the job. The warnings of the nodes name them.
            yield from _degraded_by(Kind.UNFIT, unfit_nodes(nodes, leader))
        yield from _job_fault(job)
        yield Finding(Kind.NOTE, Level.OK, advice=_notes(job, leader))


def _job_fault(job: JobState) -> Iterator[Finding]:
    if words := explain(job):
        level = Level.FAILING if job.severity is Severity.FAILING else Level.DEGRADED
        yield Finding(Kind.JOB_FAULT, level, advice=words.line)


def _serving(nodes: VoterCount, processes: Processes, leader: Status, who: str) -> Iterator[Finding]:
    """Yield the findings on the nodes of a cluster that serves."""
    may_fail = _may_fail(connected_spare(nodes))
    if cut := [name for name in nodes.answering if nodes.stalled.get(name) == CUT_OFF]:
        rest = [name for name in nodes.answering if name not in cut]
        undo = "zraft cluster heal" if any(nodes.known[name].cut_off_from for name in nodes.answering) else ""
        text = f"{who}  Network cut: {' '.join(cut)} | {' '.join(rest)}"
        advice = joined(f"{_are(cut)} cut off from {leader.node}: {may_fail}", undo, about_links(nodes))
        yield Finding(Kind.NETWORK_CUT, Level.DEGRADED, text, advice)
        return
    yield Finding(Kind.SERVES, Level.OK, f"{who}  {_how_many(nodes)}: {may_fail}.")
    if nodes.down:
        yield Finding(Kind.DOWN, Level.DEGRADED, advice=_about_down(nodes, processes))
    yield from _degraded_by(Kind.STALLED, _about_stalled(nodes, nodes.answering))
    yield from _degraded_by(Kind.BROKEN_LINKS, about_links(nodes))
    if ill := [name for name in nodes.up if not nodes.known[name].healthy]:
        yield Finding(Kind.UNHEALTHY, Level.DEGRADED, advice=f"{_are(ill)} not healthy: zraft status {ill[0]}")


def _degraded_by(kind: Kind, advice: str) -> list[Finding]:
    return [Finding(kind, Level.DEGRADED, advice=advice)] if advice else []


def _notes(job: JobState, leader: Status) -> str:
    """Return what is worth knowing of a cluster that is well."""
    nodes = job.facts.nodes
    waits = job.facts.lease.waits_for
    about = f"the leader script waits for {waits}" if waits else _about_learners(nodes) or _script(job)
    return joined(
        addresses.difference(addresses.configured(job.facts.voters)),
        _failed_before(job, leader) or about,
        f"{_are([*leader.drained])} drained: zraft member undrain {leader.drained[0]}" if leader.drained else "",
        held_back(nodes, leader),
        _without_standby(nodes, leader),
    )


def _without_standby(nodes: VoterCount, leader: Status) -> str:
    """Return a warning if only the leader has the script: the store survives its loss, but the service does not."""
    others = {nodes.known[name].has_script for name in nodes.answering if name != leader.node}
    return "no other node has the leader script" if leader.has_script and others == {False} else ""


def _unseen_nodes(nodes: VoterCount, processes: Processes) -> Finding | None:
    """Find that a leader serves, although it or its majority does not answer here."""
    found = witnesses(nodes)
    if not found or (leader := found[0].leader) is None:
        return None
    unseen = [leader] if leader in nodes.down else [name for name in nodes.down if name not in found[0].hindered]
    if any(name in processes and processes[name].state != "running" for name in unseen):
        return None
    if leader not in nodes.down:
        text = f"{leader} leads, and reaches a majority.  No answer here from {' '.join(nodes.down)}."
        advice = "check their client endpoints and firewalls, or raise --timeout of status"
        return Finding(Kind.UNSEEN_NODES, Level.DEGRADED, text, advice)
    text = f"{leader} leads, according to {' '.join(each.node for each in found)}, but does not answer here."
    lost = [name for name in nodes.answering if leader in nodes.known[name].unconnected]
    link = f"the link is broken between {leader} and {' '.join(lost)}" if lost else ""
    at = found[0].members.get(leader)
    advice = f"check the load of {leader}, and the way to {at.client if at and at.client else 'its client endpoint'}"
    return Finding(Kind.UNSEEN_NODES, Level.DEGRADED, text, joined(link, advice, about_links(nodes)))


def _about_stalled(nodes: VoterCount, names: Iterable[NodeId]) -> str:
    """Return the stall reason of the first stalled node among `names`, with advice; empty if none is stalled."""
    name = next((name for name in names if name in nodes.stalled), None)
    if name is None:
        return ""
    why = nodes.stalled[name]
    if why == ARRIVING:
        return f"{name} {why}"
    if why == StallReason.LOST_DATA:
        return f"{name} {why}: zraft member replace {name}"
    is_test = any(status.cut_off_from for status in nodes.known.values())
    return f"{name} {why}: {'zraft cluster heal' if is_test else f'zraft status {name}'}"


def _about_learners(nodes: VoterCount) -> str:
    """Return what is wrong with a learner; empty if nothing is. The cluster does not depend on it."""
    if silent := [name for name in nodes.voters.learners if name not in nodes.known]:
        return f"the learner {silent[0]} does not answer: start it, or zraft member remove {silent[0]}"
    about = _about_stalled(nodes, nodes.voters.learners)
    return about and f"the learner {about}"


def _wrong_addresses(nodes: VoterCount, *, has_problem: bool) -> Iterator[Finding]:
    """Yield the first address conflict. Nodes that get each other's messages count only if that does harm."""
    known = nodes.known.values()
    conflict = next((each.conflicts[0] for each in known if each.conflicts and not is_removed(each, known)), None)
    mistakes = [f"{other} leads to {name}" for name, status in nodes.known.items() for other in status.mistaken_for]
    advice = f"the address of {', that of '.join(sorted(mistakes))}: correct the addresses" if mistakes else ""
    if conflict is not None:
        yield Finding(Kind.CONFLICT, Level.DEGRADED, advice=joined(conflict, advice))
    if mistakes and has_problem:
        yield Finding(Kind.WRONG_ADDRESSES, Level.DEGRADED, advice=advice)


def _nodes_out(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the nodes that refuse to take part (`Status.stays_out`), with the advice of the first one."""
    if out := [each for each in nodes.known.values() if each.stays_out]:
        kind = Kind.VOTER_OUT if any(each.node in nodes.voters.names for each in out) else Kind.OTHER_NODE_OUT
        text = f"{' '.join(each.node for each in out)} {'stays' if len(out) == 1 else 'stay'} out."
        yield Finding(kind, Level.DEGRADED, text, out[0].stays_out)


def _strangers(nodes: VoterCount) -> Iterator[Finding]:
    leaders = {each.generation: each.node for each in nodes.known.values() if each.leader == each.node}
    if len(leaders) > 1:
        advice = (
            f"{' and '.join(leaders.values())} lead different clusters with one id, and each runs the leader script; "
            "stop the nodes of the wrong one, and join them again: see zraft help backup"
        )
        yield Finding(Kind.STRANGERS, Level.DEGRADED, advice=advice)


def _unrecorded(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the nodes that cannot write their text log or event file, with the first cause."""
    known = nodes.known.values()
    if failing := [each for each in known if each.unrecorded and not is_removed(each, known)]:
        others = [each.node for each in failing[1:]]
        more = f"{_are(others)} losing records too: zraft status" if others else ""
        advice = joined(f"{failing[0].node} {failing[0].unrecorded[0]}", more)
        yield Finding(Kind.UNRECORDED, Level.DEGRADED, advice=advice)


def _differences(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the oldest difference between the nodes."""
    if found := differences(nodes.known.values()):
        more = f" ({len(found) - 1} more: zraft status)" if len(found) > 1 else ""
        yield Finding(Kind.DIFFERENCE, Level.DEGRADED, f"{found[0].text}{more}.", found[0].advice)


def _failed_before(job: JobState, leader: Status) -> str:
    """Return on which other nodes the leader script has failed when they led last; empty if on none."""
    failed = [run.node for run in job.facts.runs_of_voters if run.state is RunState.FAILED and run.node != leader.node]
    if not failed:
        return ""
    said = {RunState.RUNS: f", and runs on {job.node}", RunState.DONE: f", and succeeded on {job.node}"}
    now = "" if job.run is None else said.get(job.run.state, "")
    return f"the leader script has failed on {' '.join(failed)}{now}: zraft job history"


# -- no leader ---------------------------------------------------------------------------------------------------------


def _without_leader(nodes: VoterCount, processes: Processes, leaderless_s: float | None) -> Finding:
    since = f"for {spoken(leaderless_s)}.  " if leaderless_s and leaderless_s >= 1 else ""
    voters, answering = nodes.voters, nodes.answering
    groups = groups_of({name: frozenset({*answering} & {*nodes.known[name].cut_off_from}) for name in answering})
    if not answering:
        text = "No voter answers." if nodes.known else "No node answers."
        advice = _about_heard_leader(nodes) or _to_start(nodes, processes)
    elif voters.has_majority(answering) and not any(map(voters.has_majority, groups)):
        text = f"Network cut: {' | '.join(map(' '.join, groups))}.  No side has {voters.majority} nodes."
        advice = "the network is cut for a test: zraft cluster heal"
    else:
        text = f"{_how_many(nodes)}, {_are_needed(voters)}."
        takes = "longer on slow hosts" if about_slow_nodes(nodes) else "about a second"
        advice = about_links(nodes) or f"an election takes {takes}; if this lasts: zraft events"
        if nodes.spare < 0 and not _is_deposed_soon(nodes):
            advice = joined(_about_stalled(nodes, answering), _to_start(nodes, processes))
    return Finding(Kind.NO_LEADER, Level.NO_LEADER, f"{since}Nothing can be written.  {text}", advice)


def _about_heard_leader(nodes: VoterCount) -> str:
    """Return where to ask if a node hears a leader. One that has lost its data cannot tell the voters' addresses."""
    for status in nodes.known.values():
        if leader := side_of(status).leader:
            return f"{status.node} hears a leader, so the cluster may serve: run zraft status on the host of {leader}"
    return ""


def _is_deposed_soon(nodes: VoterCount) -> bool:
    """Return whether a majority answers and is at worst cut off from the leader, so that it will elect another."""
    able = [
        name for name in nodes.answering if nodes.stalled.get(name) in (None, ARRIVING, CUT_OFF, StallReason.UNHEARD)
    ]
    return nodes.voters.has_majority(able)


def _to_start(nodes: VoterCount, processes: Processes) -> str:
    """Return what to do with the nodes that are down, so that there is a majority again."""
    down = nodes.down
    resort = LAST_RESORT_OF_REPLICAS if hosts_of(nodes.known.values()) else LAST_RESORT
    if not down:
        return resort
    if not processes:
        is_one = len(_needed(nodes, down)) == 1
        where = "" if hosts_of(nodes.known.values()) else " on its host" if is_one else " on their hosts"
        return (
            f"start {_enough(nodes, down, dict.fromkeys(down, ''))}{where}; {resort}"
            if nodes.known
            else "do: zraft cluster up, or start the nodes on their hosts"
        )
    paused = [name for name in down if name in processes and processes[name].state == "paused"]
    if all(_starts_by_itself(processes.get(name)) for name in down):
        return _about_down(nodes, processes)
    commands = {name: f"zraft cluster {'resume' if name in paused else 'start'} " for name in down}
    if paused and nodes.voters.has_majority([*nodes.up, *paused]):
        return f"do: {_enough(nodes, paused, commands)}"
    failed = [name for name in down if name in processes and processes[name].state == "failed"]
    if failed and not nodes.voters.has_majority({*nodes.up, *down} - {*failed}):
        why = brief(processes[failed[0]].reason)
        return f"{' '.join(failed)} cannot start: {why}; see zraft cluster status; {resort}"
    down = [name for name in down if name in processes and name not in failed] or down
    return f"do: {_enough(nodes, list(dict.fromkeys((*paused, *down))), commands)}"


def _needed(nodes: VoterCount, down: list[NodeId]) -> list[NodeId]:
    """Return as many of the `down` nodes as must start to restore a quorum; all, if they are too few."""
    enough = (down[:count] for count in range(1, len(down)) if nodes.voters.has_majority([*nodes.up, *down[:count]]))
    return next(enough, down)


def _enough(nodes: VoterCount, down: list[NodeId], commands: Mapping[NodeId, str]) -> str:
    """Format the commands that start enough `down` nodes for a quorum, with the other nodes as alternatives."""
    needed = _needed(nodes, down)
    return " and ".join(commands[name] + name for name in needed) + _or(down[len(needed) :])


def _about_down(nodes: VoterCount, processes: Processes) -> str:
    """Return what is known of the nodes that do not answer, and what to do."""
    down = nodes.down
    first = processes.get(down[0])
    if all(_starts_by_itself(processes.get(name)) for name in down):
        reasons = [brief(process.reason) for name in down if (process := processes[name]).state == "backoff"]
        why = f" ({reasons[0]})" if any(reasons) else ""
        return f"{_are(down)} down{why} and will be restarted"
    if first is not None and first.state == "stopped":
        return f"{down[0]} was stopped: zraft cluster start {down[0]}"
    if first is not None and first.state == "paused":
        return f"{down[0]} is paused: zraft cluster resume {down[0]}"
    if first is not None and first.state == "failed":
        return f"{down[0]} has failed: {brief(first.reason)}; see zraft cluster status"
    does = f"{', '.join(down)} {'does' if len(down) == 1 else 'do'} not answer"
    place = "container" if telling(hosts_of(nodes.known.values())) else "host"
    return f"{does}: zraft cluster status" if processes else f"{does}; check its {place}"


def _starts_by_itself(process: ProcessState | None) -> bool:
    return process is not None and process.state in ("backoff", "restarting", "running")


# -- words -------------------------------------------------------------------------------------------------------------


def groups_of(lost: Mapping[NodeId, frozenset[NodeId]]) -> list[list[NodeId]]:
    """Return the sides of a network partition; `lost` maps each node to the nodes that it cannot reach."""
    left = sorted({*lost, *(node for nodes in lost.values() for node in nodes)})
    groups = []
    while left:
        group = [left.pop(0)]
        for node in group:  # Grows while it is read.
            near = [each for each in left if each not in lost.get(node, ()) and node not in lost.get(each, ())]
            group += near
            left = [each for each in left if each not in near]
        groups.append(sorted(group))
    return groups


def brief(reason: str) -> str:
    """Return the first part of a reason, with names of files instead of whole paths."""
    return _DIRECTORIES.sub("", reason.partition("; ")[0])


def _script(job: JobState) -> str:
    """Describe the job's current run; empty if there is none."""
    if job.run is None:
        return ""
    if job.phase is Phase.STARTING:
        return f"leader script on {job.node}: starting"
    ago = spoken(job.run.told.ago_ms / 1_000)
    said = {RunState.RUNS: f"has run for {ago}", RunState.DONE: f"succeeded {ago} ago"}
    return f"leader script on {job.node}: {said.get(job.run.state, f'{job.run.told.ending}, {ago} ago')}"


def _may_fail(spare: int) -> str:
    return f"{spare} more may fail" if spare > 0 else "none may fail"


def _are_needed(voters: Voters) -> str:
    if voters.outgoing:
        return f"majorities of {' '.join(voters.outgoing)} and of {' '.join(voters.incoming)} are needed"
    return f"{voters.majority} {'is' if voters.majority == 1 else 'are'} needed"


def _how_many(nodes: VoterCount) -> str:
    count = len(nodes.voters.names)
    return f"{len(nodes.up)} of {count} node{'' if count == 1 else 's'} up"


def _for(seconds: float) -> str:
    return f", for {spoken(seconds)}" if seconds >= 1 else ""


def _are(names: list[NodeId]) -> str:
    return f"{' '.join(names)} {'is' if len(names) == 1 else 'are'}"


def _or(names: Iterable[NodeId]) -> str:
    listed = ", ".join(names)
    return f"   (or {listed})" if listed else ""
