"""Summarizes a cluster's health in one or two sentences: who leads, how many nodes may still fail, and what to do.

Every display of the cluster's health calls `judge`. That is a pure function of the nodes' statuses, and of the
supervisor's view of their processes.
"""

import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from zraft.client.observe import addresses
from zraft.client.observe.causes import about_links, about_slow_nodes, connected_spare, witnesses
from zraft.client.observe.service import held_back, service_doubt, service_failure, unfit_nodes
from zraft.client.observe.votercount import ARRIVING, CUT_OFF, VoterCount, voter_count
from zraft.client.transport.sides import split_brain
from zraft.client.transport.status import differences, elected, is_removed
from zraft.client.transport.voters import Voters
from zraft.discovery.hostnames import hosts_of, telling, with_hosts
from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire import splitbrain
from zraft.wire.readiness import Readiness
from zraft.wire.requests import LAST_RESORT, LAST_RESORT_OF_REPLICAS, StallReason, Status
from zraft.wire.scriptlease import ScriptRun

_DIRECTORIES = re.compile(r"(?<![\w/])/(?:[^\s/:;]+/)+")


class Level(StrEnum):
    """The overall health level of a cluster."""

    OK = "OK"
    """All voters are up, and the leader script has a ready run, or is within an ordinary start."""
    DEGRADED = "DEGRADED"
    """The cluster serves, but needs attention.

    A voter is not up, not healthy or unfit, nodes differ, addresses conflict, scripts are paused, a node stays out, two
    clusters share an id, a link is broken, or the leader script is not ready.
    """
    FAILING = "FAILING"
    """The cluster serves, but the user's service does not: see `service_failure`."""
    NO_LEADER = "NO LEADER"
    """The cluster has no leader with a quorum, so nothing can be written."""
    SPLIT_BRAIN = splitbrain.SPLIT_BRAIN
    """Two generations of the cluster serve, so two leader scripts run, and the data diverges."""


class ProcessState(NamedTuple):
    """What the supervisor says of the process of a node."""

    state: str
    """The process's state: running, paused, stopped, backoff or failed; in the monitor also restarting."""
    reason: str = ""
    """Why the node's process is not running."""


Processes = Mapping[NodeId, ProcessState]


class Verdict(NamedTuple):
    """The summary of a cluster's health: a level, a description and advice."""

    level: Level
    text: str
    """Who leads, and how many nodes are up."""
    advice: str = ""
    """What to do, or what happens by itself; empty if there is nothing to say."""

    @property
    def serves(self) -> bool:
        """Whether there is one leader, with a majority of voters that are up."""
        return self.level not in (Level.NO_LEADER, Level.SPLIT_BRAIN)

    def lines(self) -> list[str]:
        """Format the verdict for display: a line with level and text, and a second line if there is advice."""
        return [f"{self.level}  {self.text}", *([f"    {self.advice}"] if self.advice else [])]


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
    leader = elected(nodes.known, len(nodes.voters.names))
    if leader is None or nodes.spare < 0:
        verdict = _with_unseen_nodes(nodes, processes) or _without_leader(nodes, processes, leaderless_s)
        verdict = _with_conflicts(_with_addresses(verdict, nodes), nodes)
    else:
        verdict = _with_leader(nodes, processes, nodes.known[leader.leader], before)
    verdict = _with_strangers(_with_nodes_out(verdict, nodes), statuses.values())
    verdict = verdict._replace(advice=_joined(verdict.advice, about_slow_nodes(nodes)))
    hosts = hosts_of(statuses.values())
    return Verdict(verdict.level, with_hosts(verdict.text, hosts), with_hosts(verdict.advice, hosts))


def _with_leader(nodes: VoterCount, processes: Processes, told: Status, before: NodeId | None) -> Verdict:
    who = f"{told.node} leads{_for(told.role_s)}{f' ({before} before)' if before else ''}."
    if failure := service_failure(nodes, told):
        is_named = all(f"{name} does not answer" in failure.advice for name in nodes.down)
        down = "" if is_named else f"  {_about_down(nodes, processes)}."
        verdict = Verdict(Level.FAILING, failure.text + failure.details + down, failure.advice)
    else:
        verdict = _paused(told, who) or _with_addresses(_serving(nodes, processes, told, who), nodes)
    return _with_differences(_with_conflicts(verdict, nodes), nodes)


def _serving(nodes: VoterCount, processes: Processes, leader: Status, who: str) -> Verdict:
    """Return the verdict on a cluster that serves, and whose leader script does not fail."""
    if cut := [name for name in nodes.answering if nodes.stalled.get(name) == CUT_OFF]:
        rest = [name for name in nodes.answering if name not in cut]
        undo = "; zraft cluster heal" if any(nodes.known[name].cut_off_from for name in nodes.answering) else ""
        about = f"{_are(cut)} cut off from {leader.node}: {_may_fail(connected_spare(nodes))}{undo}"
        return Verdict(
            Level.DEGRADED,
            f"{who}  Network cut: {' '.join(cut)} | {' '.join(rest)}",
            _joined(about, about_links(nodes)),
        )
    text = f"{who}  {_how_many(nodes)}: {_may_fail(connected_spare(nodes))}."
    down = _about_down(nodes, processes) if nodes.down else ""
    doubt = service_doubt(nodes, leader)
    service = _joined(unfit_nodes(nodes, leader), f"{doubt.text}: {doubt.advice}" if doubt else "")
    if missing := _joined(down, _about_stalled(nodes, nodes.answering), about_links(nodes), service):
        return Verdict(Level.DEGRADED, text, missing)
    if ill := [name for name in nodes.up if not nodes.known[name].healthy]:
        return Verdict(Level.DEGRADED, text, f"{_are(ill)} not healthy: zraft status {ill[0]}")
    waits = leader.office.waits_for if leader.office is not None else ""
    about = f"the leader script waits for {waits}" if waits else _about_learners(nodes) or _script(leader)
    drained = f"{_are([*leader.drained])} drained: zraft member undrain {leader.drained[0]}" if leader.drained else ""
    differ = addresses.difference(addresses.configured(nodes.known[name] for name in nodes.answering))
    advice = _joined(differ, _failed_before(nodes, leader) or about, drained, held_back(nodes, leader))
    return Verdict(Level.OK, text, _joined(advice, _without_standby(nodes, leader)))


def _without_standby(nodes: VoterCount, leader: Status) -> str:
    """Return a warning if only the leader has the script: the store survives its loss, but the service does not."""
    others = {nodes.known[name].has_script for name in nodes.answering if name != leader.node}
    return "no other node has the leader script" if leader.has_script and others == {False} else ""


def _with_unseen_nodes(nodes: VoterCount, processes: Processes) -> Verdict | None:
    """Return the verdict if a leader serves, although it or its majority does not answer here."""
    found = witnesses(nodes)
    if not found or (leader := found[0].leader) is None:
        return None
    unseen = [leader] if leader in nodes.down else [name for name in nodes.down if name not in found[0].hindered]
    if any(name in processes and processes[name].state != "running" for name in unseen):
        return None
    if leader not in nodes.down:
        text = f"{leader} leads, and reaches a majority.  No answer here from {' '.join(nodes.down)}."
        return Verdict(Level.DEGRADED, text, "check their client endpoints and firewalls, or raise --timeout of status")
    text = f"{leader} leads, according to {' '.join(each.node for each in found)}, but does not answer here."
    lost = [name for name in nodes.answering if leader in nodes.known[name].unconnected]
    link = f"the link is broken between {leader} and {' '.join(lost)}" if lost else ""
    at = found[0].members.get(leader)
    advice = f"check the load of {leader}, and the way to {at.client if at and at.client else 'its client endpoint'}"
    return Verdict(Level.DEGRADED, text, _joined(link, advice, about_links(nodes)))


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


def _with_conflicts(verdict: Verdict, nodes: VoterCount) -> Verdict:
    """Return the verdict with the first address conflict, if any, as its advice: a conflict is the root cause."""
    known = nodes.known.values()
    first = next((each.conflicts[0] for each in known if each.conflicts and not is_removed(each, known)), None)
    if first is None:
        return verdict
    level = Level.DEGRADED if verdict.level is Level.OK else verdict.level
    return Verdict(level, verdict.text, _joined(first, _about_addresses(nodes)))


def _with_nodes_out(verdict: Verdict, nodes: VoterCount) -> Verdict:
    """Add the nodes that refuse to take part (`Status.stays_out`) to the verdict.

    The first such node's advice replaces the verdict's, unless there is another problem and none of them is a voter.
    """
    out = [each for each in nodes.known.values() if each.stays_out]
    if not out:
        return verdict
    text = f"{verdict.text}  {' '.join(each.node for each in out)} {'stays' if len(out) == 1 else 'stay'} out."
    is_cause = verdict.level is Level.OK or any(each.node in nodes.voters.names for each in out)
    level = Level.DEGRADED if verdict.level is Level.OK else verdict.level
    return Verdict(level, text, out[0].stays_out if is_cause else verdict.advice)


def _with_strangers(verdict: Verdict, statuses: Iterable[Status | None]) -> Verdict:
    """Add a warning to the verdict if unrelated clusters with one id have leaders, as after a second bootstrap."""
    leaders = {each.generation: each.node for each in statuses if each is not None and each.leader == each.node}
    if len(leaders) <= 1:
        return verdict
    advice = (
        f"{' and '.join(leaders.values())} lead different clusters with one id, and each runs the leader script; "
        "stop the nodes of the wrong one, and join them again: see zraft help backup"
    )
    return Verdict(Level.DEGRADED if verdict.level is Level.OK else verdict.level, verdict.text, advice)


def _with_differences(verdict: Verdict, nodes: VoterCount) -> Verdict:
    """Return the verdict with the oldest difference between the nodes, if there is one."""
    found = differences(nodes.known.values())
    if not found:
        return verdict
    more = f" ({len(found) - 1} more: zraft status)" if len(found) > 1 else ""
    text = f"{verdict.text}  {found[0].text}{more}."
    if verdict.level is Level.OK:
        return Verdict(Level.DEGRADED, text, found[0].advice)
    return Verdict(verdict.level, text, _joined(verdict.advice, found[0].advice))


def _with_addresses(verdict: Verdict, nodes: VoterCount) -> Verdict:
    """Replace the advice of a bad verdict if nodes get each other's messages: wrong addresses are the root cause."""
    advice = _about_addresses(nodes)
    return verdict._replace(advice=advice) if advice and verdict.level is not Level.OK else verdict


def _about_addresses(nodes: VoterCount) -> str:
    mistakes = [f"{other} leads to {name}" for name, status in nodes.known.items() for other in status.mistaken_for]
    return f"the address of {', that of '.join(sorted(mistakes))}: correct the addresses" if mistakes else ""


def _failed_before(nodes: VoterCount, leader: Status) -> str:
    """Return on which other nodes the leader script has failed when they led last; empty if on none."""
    runs = {name: nodes.known[name].script for name in nodes.answering if name != leader.node}
    failed = [name for name, run in runs.items() if run is not None and run.state == "failed"]
    if not failed:
        return ""
    own = leader.script.state if leader.script is not None and leader.script.term >= leader.term else ""
    now = {"runs": f", and runs on {leader.node}", "done": f", and succeeded on {leader.node}"}.get(own, "")
    return f"the leader script has failed on {' '.join(failed)}{now}: zraft hooks history"


def _paused(leader: Status, who: str) -> Verdict | None:
    """Return the verdict if scripts are paused, so that none follows the leader."""
    if leader.office is None or not leader.office.paused:
        return None
    return Verdict(
        Level.DEGRADED,
        f"{who}  Scripts are paused: there is no failover.",
        "to let them follow the leader: zraft hooks resume",
    )


# -- no leader ---------------------------------------------------------------------------------------------------------


def _without_leader(nodes: VoterCount, processes: Processes, leaderless_s: float | None) -> Verdict:
    since = f"for {spoken(leaderless_s)}.  " if leaderless_s and leaderless_s >= 1 else ""
    voters, answering = nodes.voters, nodes.answering
    groups = groups_of({name: frozenset({*answering} & {*nodes.known[name].cut_off_from}) for name in answering})
    if not answering:
        text, advice = "No node answers." if not nodes.known else "No voter answers.", _to_start(nodes, processes)
    elif voters.has_majority(answering) and not any(map(voters.has_majority, groups)):
        text = f"Network cut: {' | '.join(map(' '.join, groups))}.  No side has {voters.majority} nodes."
        advice = "the network is cut for a test: zraft cluster heal"
    else:
        text = f"{_how_many(nodes)}, {_are_needed(voters)}."
        takes = "longer on slow hosts" if about_slow_nodes(nodes) else "about a second"
        advice = about_links(nodes) or f"an election takes {takes}; if this lasts: zraft events"
        if nodes.spare < 0 and not _is_deposed_soon(nodes):
            advice = _joined(_about_stalled(nodes, answering), _to_start(nodes, processes))
    return Verdict(Level.NO_LEADER, f"{since}Nothing can be written.  {text}", advice)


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


def _script(leader: Status) -> str:
    """Describe the leader script's run in the current term; empty if there is none, or the script is bundled."""
    run: ScriptRun | None = leader.script
    if run is None or run.term != leader.term or run.is_bundled:
        return ""
    if run.readiness == Readiness.STARTING:
        return f"leader script on {leader.node}: starting"
    ago = spoken(run.ago_ms / 1_000)
    said = {"runs": f"has run for {ago}", "done": f"succeeded {ago} ago"}
    return f"leader script on {leader.node}: {said.get(run.state, f'{run.ending}, {ago} ago')}"


def _may_fail(spare: int) -> str:
    return f"{spare} more may fail" if spare > 0 else "none may fail"


def _are_needed(voters: Voters) -> str:
    if voters.outgoing:
        return f"majorities of {' '.join(voters.outgoing)} and of {' '.join(voters.incoming)} are needed"
    return f"{voters.majority} {'is' if voters.majority == 1 else 'are'} needed"


def _how_many(nodes: VoterCount) -> str:
    count = len(nodes.voters.names)
    return f"{len(nodes.up)} of {count} node{'' if count == 1 else 's'} up"


def _joined(*parts: str) -> str:
    return "; ".join(filter(None, parts))


def _for(seconds: float) -> str:
    return f", for {spoken(seconds)}" if seconds >= 1 else ""


def _are(names: list[NodeId]) -> str:
    return f"{' '.join(names)} {'is' if len(names) == 1 else 'are'}"


def _or(names: Iterable[NodeId]) -> str:
    listed = ", ".join(names)
    return f"   (or {listed})" if listed else ""
