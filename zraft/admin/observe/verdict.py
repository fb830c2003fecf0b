"""Summarizes a cluster's health in one or two sentences: who leads, how many failures it tolerates, and what to do.

Every display of the cluster's health calls `judge`. That is a pure function of the nodes' statuses, and of the
supervisor's view of their processes. The summary is called a `Verdict`. Each rule here checks one aspect of the cluster
and yields a `Finding` for it, and the table in `findings` says which comes first.

These terms recur:

* `nodes` sorts the voters: `down` ones do not answer, `stalled` ones answer but do not help to commit, and the rest are
  `up`. `known` has the statuses, and `spare` is how many more voters may fail, or negative without a majority.
* `job.facts` is what the nodes have reported about the job, and `run.told` is one run as its node has reported it.
  `explain` words a fault of the job, and returns nothing if there is none.
* A *generation* is one life of the cluster, and a restore begins a new one. In a split brain two of them serve, the
  *sides*.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from zraft.admin.observe.causes import about_links, about_slow_nodes, connected_spare, witnesses
from zraft.admin.observe.findings import Finding, Kind, Level, Verdict, verdict_of
from zraft.admin.observe.process_changes import Change, excused, is_starting
from zraft.client.transport.status import differences, elected, is_removed
from zraft.discovery.hostnames import hosts_of, telling, with_hosts
from zraft.job.state import addresses, holder_words
from zraft.job.state.finishing import finishing_text
from zraft.job.state.job_state import Cause, JobState, Phase, Severity, job_among
from zraft.job.state.job_words import explain, handover
from zraft.job.state.sentences import LAST_OUTPUT, are, capitalized, first_sentence, listed, sentence
from zraft.job.state.standbys import held_back, unfit_nodes
from zraft.raft.types import NodeId
from zraft.releases import is_old_release
from zraft.text import spoken
from zraft.wire import split_brain
from zraft.wire.fitness import obstacle_text
from zraft.wire.requests import LAST_RESORT, LAST_RESORT_OF_REPLICAS, StallReason, Status
from zraft.wire.script_lease import RunState
from zraft.wire.sides import leading, rival_sides, side_of, unrelated_leaders
from zraft.wire.voter_count import ARRIVING, BLANK, CUT_OFF, IN_MINORITY, VoterCount, groups_of, voter_count
from zraft.wire.voters import Voters

_DIRECTORIES = re.compile(r"(?<![\w/])/(?:[^\s/:;]+/)+")
_JOB_LEVELS = {None: Level.OK, Severity.DEGRADED: Level.DEGRADED, Severity.FAILING: Level.FAILING}
_UPGRADE = "Stop it, upgrade it, and start it."
BY_INJECTION = "by fault injection. Run: zraft cluster heal"


class ProcessState(NamedTuple):
    """What the supervisor says of the process of a node."""

    state: str
    """The process's state: running, paused, stopped, backoff or failed; in the monitor also restarting."""
    reason: str = ""
    """Why the node's process is not running."""
    change: str = ""
    """A `Change`; empty if the process is not between two states."""


Processes = Mapping[NodeId, ProcessState]


def changing(processes: Processes) -> set[NodeId]:
    """Return the nodes whose process is between two states."""
    return {name for name, each in processes.items() if each.change}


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
    if sides := rival_sides(statuses):
        text = split_brain.summary(sides)
        return Verdict(Level.SPLIT_BRAIN, text, _split_brain_steps(split_brain.advice(sides)), first_sentence(text))
    nodes = voter_count(excused(statuses, changing(processes or {})), members)
    # Ignore the supervisor if it knows none of the nodes that are down, since those then run on other hosts.
    is_supervised = any(name in (processes or ()) for name in nodes.down)
    processes = processes if processes and is_supervised else {}
    job = job_among(nodes)
    leader = elected(nodes.known, len(nodes.voters.names))
    if leader is None or not nodes.can_commit:
        findings = [_unseen_nodes(nodes, processes) or _without_leader(nodes, processes, leaderless_s)]
        findings += _job_fault(job)
    else:
        findings = [*_with_leader(job, processes, nodes.known[leader.leader], before), *_differences(nodes)]
    findings += _wrong_addresses(nodes, has_problem=any(each.level is not Level.OK for each in findings))
    findings += _nodes_out(nodes)
    findings += _strangers(nodes)
    findings += _unrecorded(nodes)
    findings.append(Finding(Kind.SLOW, Level.OK, advice=(about_slow_nodes(nodes),)))
    verdict = verdict_of(findings)
    hosts = hosts_of(statuses.values())
    # Add host names to the names of nodes, except in a quoted line of the job's output.
    advice = tuple(each if each.startswith(LAST_OUTPUT) else with_hosts(each, hosts) for each in verdict.statements)
    return Verdict(verdict.level, with_hosts(verdict.text, hosts), advice, verdict.cause)


def _with_leader(job: JobState, processes: Processes, leader: Status, before: NodeId | None) -> Iterator[Finding]:
    """Yield the findings for a cluster that has a leader and a quorum, depending on the state of the job."""
    nodes = job.facts.nodes
    who = _who_leads(leader, before)
    tolerance = Finding(Kind.TOLERANCE, Level.OK, advice=(f"Quorum is intact; {_tolerance(nodes)}.",))
    if job.severity is Severity.FAILING and (words := explain(job)):
        yield Finding(Kind.JOB_FAILS, Level.FAILING, sentence(words.text) + words.details, words.advice)
        yield tolerance
        if not words.names_silent_nodes:
            yield from _degraded_by(Kind.DOWN, *_about_down(nodes, processes))
    elif job.is_paused:
        text = f"{who} Hooks are paused, so there is no failover."
        # The end of a pause would end the lease of a follower, and so cut its stop short.
        wait = "" if job.facts.finishing_run is None else "Resume them only after the job has finished."
        yield Finding(Kind.PAUSED, Level.DEGRADED, text, (wait or "Run: zraft hooks resume",))
        yield Finding(Kind.JOB_STATE, Level.OK, advice=(_script(job),))
        yield from _degraded_by(Kind.DOWN, *_about_down(nodes, processes))
    else:
        yield from _serving(nodes, processes, leader, who)
        if job.phase is not Phase.STOPPED:  # Many checks fail without the job. The warnings of the nodes name them.
            yield from _degraded_by(Kind.UNFIT, *unfit_nodes(nodes, leader))
        yield from _degraded_by(Kind.UNFIT, *_about_obstacle(leader))
        yield from _job_fault(job)
        if job.fault is None:
            yield Finding(Kind.JOB_STATE, Level.OK, advice=_about_job(job))
        if power_off := holder_words.outcome(job.facts.lease.power_off):
            yield Finding(Kind.JOB_STATE, Level.OK, advice=power_off)
        yield Finding(Kind.NOTE, Level.OK, advice=_notes(job, leader))


def _about_obstacle(leader: Status) -> tuple[str, ...]:
    """Return why the job could not be stopped on its node; empty if it could."""
    if leader.condition is None or not leader.condition.cleanup_obstacle:
        return ()
    return (
        sentence(obstacle_text(leader.node, leader.condition.cleanup_obstacle)),
        "The job cannot move or restart until you repair that hook, or put its file back.",
    )


def _job_fault(job: JobState) -> Iterator[Finding]:
    if words := explain(job):
        level = _JOB_LEVELS[job.severity]
        yield Finding(Kind.JOB_FAULT, level, advice=words.statements)


def _serving(nodes: VoterCount, processes: Processes, leader: Status, who: str) -> Iterator[Finding]:
    """Yield the findings on the nodes of a cluster that serves."""
    yield from _degraded_by(Kind.DOWN, *_about_down(nodes, processes))
    if cut := [name for name in nodes.answering if nodes.stalled.get(name) == CUT_OFF]:
        is_injected = any(nodes.known[name].cut_off_from for name in nodes.answering)
        how = BY_INJECTION if is_injected else f"from {leader.node}. Check the network."
        text = f"{who} {_how_many(nodes, 'connected')}; {_tolerance(nodes)}."
        advice = (f"{are(cut)} partitioned {how}", about_links(nodes))
        yield Finding(Kind.NETWORK_CUT, Level.DEGRADED, text, advice)
        return
    yield Finding(Kind.SERVES, Level.OK, f"{who} {_how_many(nodes)}; {_tolerance(nodes)}.")
    yield from _degraded_by(Kind.STALLED, _about_stalled(nodes, nodes.answering))
    if is_old_release(leader.version):  # A request for a vote names no version, so it can win before it is shut out.
        too_old = f"{leader.node} {StallReason.TOO_OLD}, but leads. {_UPGRADE}"
        yield Finding(Kind.STALLED, Level.DEGRADED, advice=(too_old,))
    yield from _degraded_by(Kind.BROKEN_LINKS, about_links(nodes))
    if ill := [name for name in nodes.up if not nodes.known[name].healthy]:
        settled = [name for name in ill if not is_starting(nodes.known[name])]
        text = f"{are(settled)} not healthy. Run: zraft status {settled[0]}" if settled else f"{are(ill)} starting."
        yield Finding(Kind.UNHEALTHY, Level.DEGRADED, advice=(text,))


def _degraded_by(kind: Kind, *advice: str) -> list[Finding]:
    """Return a DEGRADED finding with this advice; none if all of the advice is empty."""
    return [Finding(kind, Level.DEGRADED, advice=advice)] if any(advice) else []


def _notes(job: JobState, leader: Status) -> tuple[str, ...]:
    """Return what is worth knowing of a cluster that is well."""
    nodes = job.facts.nodes
    is_explained = job.fault is not None and job.cause is Cause.NO_STANDBY and job.fault.others[0] in leader.drained
    drained = () if is_explained else leader.drained
    return (
        capitalized(addresses.difference(addresses.configured(job.facts.voters))),
        _failed_before(job, leader),
        _about_learners(nodes),
        f"{are(drained)} drained. Run: zraft member undrain {drained[0]}" if drained else "",
        held_back(nodes, leader),
        _without_standby(nodes, leader),
    )


def _without_standby(nodes: VoterCount, leader: Status) -> str:
    """Return a warning if only the leader has the job: the store survives its loss, but the service does not."""
    others = {nodes.known[name].has_job for name in nodes.answering if name != leader.node}
    return "No other node has the job." if leader.has_job and others == {False} else ""


def _unseen_nodes(nodes: VoterCount, processes: Processes) -> Finding | None:
    """Find that a leader serves, although it or its majority does not answer here."""
    found = witnesses(nodes)  # The statuses which show that a leader serves.
    if not found or (leader := found[0].leader) is None:
        return None
    unseen = [leader] if leader in nodes.down else [name for name in nodes.down if name not in found[0].hindered]
    if any(
        name in changing(processes) or (name in processes and processes[name].state != "running") for name in unseen
    ):
        return None
    if leader not in nodes.down:
        text = f"Leader: {leader}. It has quorum, but {are(nodes.down)} unreachable from here."
        advice = "Check their client endpoints and firewalls, or raise --timeout of status."
        return Finding(Kind.UNSEEN_NODES, Level.DEGRADED, text, (advice,))
    text = f"Leader: {leader}, according to {listed(each.node for each in found)}. It is unreachable from here."
    lost = [name for name in nodes.answering if leader in nodes.known[name].unconnected]
    link = f"The link is broken between {leader} and {', '.join(lost)}." if lost else ""
    endpoints = found[0].members.get(leader)
    address = endpoints.client if endpoints and endpoints.client else "its client endpoint"
    advice = f"Check the load of {leader}, and the route to {address}."
    return Finding(Kind.UNSEEN_NODES, Level.DEGRADED, text, (link, advice, about_links(nodes)))


def _about_stalled(nodes: VoterCount, names: Iterable[NodeId]) -> str:
    """Return the stall reason of the first stalled node among `names`, with advice; empty if none is stalled."""
    name = next((name for name in names if name in nodes.stalled), None)
    if name is None:
        return ""
    why = nodes.stalled[name]
    if why == ARRIVING:
        return f"{name} {why}."
    if why == StallReason.LOST_DATA:
        return f"{name} {why}. Run: zraft member replace {name}"
    if why == StallReason.TOO_OLD:
        return f"{name} {why}. {_UPGRADE}"
    is_test = any(status.cut_off_from for status in nodes.known.values())  # Only fault injection sets this field.
    command = "zraft cluster heal" if is_test else f"zraft status {name}"
    return f"{name} {why}. Run: {command}"


def _about_learners(nodes: VoterCount) -> str:
    """Return what is wrong with a learner; empty if nothing is. The cluster does not depend on it."""
    if silent := [name for name in nodes.voters.learners if name not in nodes.known]:
        return f"The learner {silent[0]} is unreachable. Start it, or remove it. Run: zraft member remove {silent[0]}"
    about = _about_stalled(nodes, nodes.voters.learners)
    return f"The learner {about}" if about else ""


def _wrong_addresses(nodes: VoterCount, *, has_problem: bool) -> Iterator[Finding]:
    """Yield the first address conflict. Nodes that get each other's messages count only if that does harm."""
    known = nodes.known.values()
    conflict = next((each.conflicts[0] for each in known if each.conflicts and not is_removed(each, known)), None)
    mistakes = [f"{other} leads to {name}" for name, status in nodes.known.items() for other in status.mistaken_for]
    advice = f"The address of {', that of '.join(sorted(mistakes))}. Correct the addresses." if mistakes else ""
    if conflict is not None:
        yield Finding(Kind.CONFLICT, Level.DEGRADED, advice=(conflict, advice))
    if mistakes and has_problem:
        yield Finding(Kind.WRONG_ADDRESSES, Level.DEGRADED, advice=(advice,))


def _nodes_out(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the nodes that refuse to take part (`Status.stays_out`), with the advice of the first one."""
    if out := [each for each in nodes.known.values() if each.stays_out]:
        kind = Kind.VOTER_OUT if any(each.node in nodes.voters.names for each in out) else Kind.OTHER_NODE_OUT
        verb = "stays" if len(out) == 1 else "stay"
        text = f"{' '.join(each.node for each in out)} {verb} out."
        why, *steps = _split_brain_steps(out[0].stays_out)
        level = Level.FAILING if any(each.other_founding for each in out) else Level.DEGRADED
        yield Finding(kind, level, text, (why, *_about_foundings(nodes, out), *steps))


def _about_foundings(nodes: VoterCount, out: list[Status]) -> list[str]:
    """Return a statement on each side, if nodes stay out because of another founding."""
    leader = leading(nodes.known)
    if leader is None or any(each.generation != leader.generation for each in out):
        return []
    followers = [each.node for each in nodes.known.values() if each.leader == leader.node]
    best = max(out, key=lambda each: each.commit_index)
    return [
        split_brain.about_side((each.node for each in out), side_of(best)),
        split_brain.about_side(followers, side_of(leader)),
    ]


def _split_brain_steps(advice: str) -> tuple[str, ...]:
    """Return the statements of a text of `split_brain`, which nodes send and log whole. It quotes nothing of a user."""
    return tuple(advice.split(".  "))


def _strangers(nodes: VoterCount) -> Iterator[Finding]:
    """Yield a finding if unrelated clusters with the same id each have a leader."""
    if leaders := unrelated_leaders(nodes.known.values()):
        names = " and ".join(leaders)
        advice = (
            f"{names} lead different clusters with one id, and each runs the job. "
            "Stop the nodes of the wrong one, and join them again. Run: zraft help backup"
        )
        yield Finding(Kind.STRANGERS, Level.SPLIT_BRAIN, f"{len(leaders)} clusters serve.", (advice,))


def _unrecorded(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the nodes that cannot write their text log or event file, with the first cause."""
    known = nodes.known.values()
    if failing := [each for each in known if each.unrecorded and not is_removed(each, known)]:
        others = [each.node for each in failing[1:]]
        more = f"{are(others)} losing records too. Run: zraft status" if others else ""
        advice = (f"{failing[0].node} {failing[0].unrecorded[0]}", more)
        yield Finding(Kind.UNRECORDED, Level.DEGRADED, advice=advice)


def _differences(nodes: VoterCount) -> Iterator[Finding]:
    """Yield the oldest difference between the nodes."""
    if found := differences(nodes.known.values()):
        more = f" ({len(found) - 1} more: zraft status)" if len(found) > 1 else ""
        yield Finding(Kind.DIFFERENCE, Level.DEGRADED, f"{found[0].text}{more}.", (found[0].advice,))


def _failed_before(job: JobState, leader: Status) -> str:
    """Return on which other nodes the job has failed when they led last; empty if on none."""
    failed = [run.node for run in job.facts.runs_of_voters if run.state is RunState.FAILED and run.node != leader.node]
    return f"The job failed earlier on {listed(failed)}. Run: zraft job history" if failed else ""


# -- no leader ---------------------------------------------------------------------------------------------------------


def _without_leader(nodes: VoterCount, processes: Processes, leaderless_s: float | None) -> Finding:
    """Return the finding for a cluster that cannot serve: no voter answers, it has no quorum, or it is electing."""
    is_lasting = leaderless_s is not None and leaderless_s >= 1
    writes = f"have been unavailable for {spoken(leaderless_s or 0)}" if is_lasting else "are unavailable"
    voters = nodes.voters
    answering = nodes.answering
    # The sides of a partition that fault injection has made; a single group if there is none.
    groups = groups_of({name: frozenset({*answering} & {*nodes.known[name].cut_off_from}) for name in answering})
    if not answering:
        text = "No voter answers." if nodes.known else "No node answers."
        heard = _about_heard_leader(nodes)
        advice = (heard,) if heard else _to_start(nodes, processes)
    elif voters.has_majority(answering) and not any(map(voters.has_majority, groups)):
        text = f"No quorum: no side of the partition has {voters.majority} nodes."
        sides = " | ".join(map(" ".join, groups))
        advice = (*_about_down(nodes, processes), f"The nodes are split into {sides} {BY_INJECTION}")
    elif nodes.spare < 0 and StallReason.TOO_OLD in nodes.stalled.values() and (leader := leading(nodes.known)):
        text = f"{leader.node} was elected, but has no quorum: {_how_many(nodes)}, {_are_needed(voters)}."
        advice = (_about_stalled(nodes, answering), *_about_down(nodes, processes))
    elif nodes.spare < 0 and not _is_deposed_soon(nodes):
        text = f"No quorum: {_how_many(nodes)}, {_are_needed(voters)}."
        advice = _about_lost_majority(nodes) or (_about_stalled(nodes, answering), *_to_start(nodes, processes))
    else:
        text = f"Election pending: {_how_many(nodes)}, {_are_needed(voters)}."
        takes = "longer on slow hosts" if about_slow_nodes(nodes) else "about a second"
        election = f"An election takes {takes}. If this lasts, see why. Run: zraft events"
        cut = [name for name in answering if nodes.stalled.get(name) == IN_MINORITY]
        why = f"{are(cut)} partitioned {BY_INJECTION}" if cut else about_links(nodes) or election
        advice = (why, *_about_down(nodes, processes))
    return Finding(Kind.NO_LEADER, Level.NO_LEADER, f"{text} Writes {writes}.", advice)


def _about_lost_majority(nodes: VoterCount) -> tuple[str, ...]:
    """Return how to keep the data, if so many voters have lost theirs that starting the others would not help."""
    empty = [name for name in nodes.answering if nodes.stalled.get(name) == BLANK]
    survivors = [name for name in nodes.up if nodes.known[name].commit_index]
    is_replicas = bool(hosts_of(nodes.known.values()))  # They have no ``recover``.
    if is_replicas or not survivors or nodes.voters.has_majority({*nodes.voters.names} - {*empty}):
        return ()
    best = max(survivors, key=lambda name: nodes.known[name].commit_index)
    return (
        f"{are(empty)} without data, and cannot vote. The data is left on {listed(survivors)}.",
        f"To keep it: zraft snapshot save FILE --node {best} --stale; stop all nodes; on {best}, zraft cluster recover",
        "See zraft help backup",
    )


def _about_heard_leader(nodes: VoterCount) -> str:
    """Return where to ask if a node hears a leader. One that has lost its data cannot tell the voters' addresses."""
    for status in nodes.known.values():
        if leader := side_of(status).leader:
            return f"{status.node} hears a leader, so the cluster may serve. Try zraft status on the host of {leader}."
    return ""


def _is_deposed_soon(nodes: VoterCount) -> bool:
    """Return whether a majority answers and is at worst cut off from the leader, so that it will elect another."""
    able = [
        name for name in nodes.answering if nodes.stalled.get(name) in (None, ARRIVING, CUT_OFF, StallReason.UNHEARD)
    ]
    return nodes.voters.has_majority(able)


def _to_start(nodes: VoterCount, processes: Processes) -> tuple[str, ...]:
    """Return what to do with the nodes that are down, so that there is a majority again."""
    down = nodes.down
    hosts = hosts_of(nodes.known.values())
    resort = capitalized(LAST_RESORT_OF_REPLICAS if hosts else LAST_RESORT)
    if not down:
        return (resort,)
    if not processes and not nodes.known:
        return ("Start the nodes on their hosts, or start a local cluster. Run: zraft cluster up",)
    if not processes:
        count = len(_needed(nodes, down))
        if count == len(down):
            which = "it" if count == 1 else "them"
        else:
            which = f"{count} of them"
        if hosts:
            where = ""
        elif count == 1:
            where = " on its host"
        else:
            where = " on their hosts"
        return (f"{are(down)} unreachable. Start {which}{where}.", resort)
    failed = {name for name in down if name in processes and processes[name].state == "failed"}
    is_hopeless = bool(failed) and not nodes.voters.has_majority({*nodes.up, *down} - failed)
    return (*_about_down(nodes, processes), resort if is_hopeless else "")


def _needed(nodes: VoterCount, down: list[NodeId]) -> list[NodeId]:
    """Return as many of the `down` nodes as must start to restore a quorum; all, if they are too few."""
    enough = (down[:count] for count in range(1, len(down)) if nodes.voters.has_majority([*nodes.up, *down[:count]]))
    return next(enough, down)


def _about_down(nodes: VoterCount, processes: Processes) -> tuple[str, ...]:
    """Return what is known of each node that does not answer, and what to do; empty if all answer."""
    by_state: dict[str, list[NodeId]] = {}
    for name in nodes.down:
        process = processes.get(name, ProcessState(""))
        by_state.setdefault(process.change or process.state, []).append(name)
    return tuple(_about_state(state, names, nodes, processes) for state, names in by_state.items())


def _about_state(  # noqa: PLR0911 - a return for each state
    state: str, names: list[NodeId], nodes: VoterCount, processes: Processes
) -> str:
    """Return the statement on the nodes that are down, and whose processes are in one state."""
    match state:
        case Change.STARTING | Change.RESUMING | Change.STOPPING | Change.DOWN | "restarting":
            return f"{are(names)} {state}."
        case "running":
            return f"{are(names)} running, but not answering. Run: zraft cluster logs {names[0]}"
        case "backoff":
            reason = brief(processes[names[0]].reason)
            why = f" ({reason})" if reason else ""
            return f"{are(names)} down{why} and will be restarted."
        case "stopped":
            return f"{are(names)} stopped. Run: zraft cluster start {' '.join(names)}"
        case "paused":
            return f"{are(names)} paused. Run: zraft cluster resume {' '.join(names)}"
        case "failed":
            return f"{listed(names)} cannot start: {brief(processes[names[0]].reason)}. Run: zraft cluster status"
    place = "container" if telling(hosts_of(nodes.known.values())) else "host"
    places = f"their {place}s" if names[1:] else f"its {place}"
    return f"{are(names)} unreachable. Check {places}."


# -- words -------------------------------------------------------------------------------------------------------------


def brief(reason: str) -> str:
    """Return the first part of a reason, with names of files instead of whole paths."""
    return _DIRECTORIES.sub("", reason.partition("; ")[0])


def _about_job(job: JobState) -> tuple[str, ...]:
    """Describe a job without a fault; empty if there is none."""
    if job.facts.lease.waits_for:
        return handover(job.facts).statements
    return (_script(job),)


def _script(job: JobState) -> str:
    """Describe the job's current run; empty if there is none."""
    if job.run is None:
        return ""
    if finishing := finishing_text(job.run):
        return sentence(finishing)
    if job.phase is Phase.STARTING:
        return f"The job is starting on {job.node}."
    ago = spoken(job.run.told.ago_ms / 1_000)
    said = {
        RunState.RUNS: f"The job has been running on {job.node} for {ago}.",
        RunState.DONE: f"The job is active on {job.node} (its leader hook succeeded {ago} ago).",
    }
    return said.get(job.run.state, f"The job ended on {job.node} {ago} ago ({job.run.told.ending}).")


def _who_leads(leader: Status, before: NodeId | None) -> str:
    details = [spoken(leader.role_s)] if leader.role_s >= 1 else []
    if before:
        details.append(f"was {before}")
    return f"Leader: {leader.node} ({', '.join(details)})." if details else f"Leader: {leader.node}."


def _tolerance(nodes: VoterCount) -> str:
    spare = connected_spare(nodes)
    if spare > 0:
        failures = "failure" if spare == 1 else "failures"
        return f"tolerates {spare} {failures}"
    is_whole = len(nodes.up) == len(nodes.voters.names)
    return "one failure loses quorum" if is_whole else "one more failure loses quorum"


def _are_needed(voters: Voters) -> str:
    if voters.outgoing:  # During a change of membership, the old and the new voters each need a majority.
        return f"majorities of {' '.join(voters.outgoing)} and of {' '.join(voters.incoming)} needed"
    return f"{voters.majority} needed"


def _how_many(nodes: VoterCount, state: str = "up") -> str:
    count = len(nodes.voters.names)
    noun = "node" if count == 1 else "nodes"
    return f"{len(nodes.up)} of {count} {noun} {state}"
