"""How a cluster is, in one or two sentences: who leads, how many nodes may still fail, and what to do now.

Every place that says so calls `judge`. It knows only its arguments: what the nodes say of themselves, and what the supervisor says of their
processes.
"""

import math
import re
from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from zraft.client.status import differences, elected, newest
from zraft.raft.types import NodeId, Role
from zraft.text import spoken
from zraft.wire.requests import Status
from zraft.wire.scriptlease import ScriptRun

CUT_OFF_S = 1.0
"""A node that has asked for votes for so long does not hear the leader."""


_DIRECTORIES = re.compile(r"(?<![\w/])/(?:[^\s/:;]+/)+")
_TERM = re.compile(r" \(term \d+\) to end")
_CANNOT_RUN = ("cannot be run", "exit code 126", "exit code 127")
"""How the run of a script has ended that its node does not try again."""


class Level(StrEnum):
    """How good the state of a cluster is."""

    OK = "OK"
    """All nodes are up, and the leader script does its work."""
    DEGRADED = "DEGRADED"
    """The cluster serves, but a node is missing, cut off, without its data or not healthy, or nodes differ."""
    FAILING = "FAILING"
    """The cluster serves, but its leader script fails."""
    NO_LEADER = "NO LEADER"
    """Nothing can be written."""


class Process(NamedTuple):
    """What the supervisor says of the process of a node."""

    state: str
    """running, paused, stopped, backoff or failed."""
    reason: str = ""
    """Why it does not run."""


class Verdict(NamedTuple):
    """How a cluster is."""

    level: Level
    text: str
    """Who leads, and how many nodes are up."""
    advice: str = ""
    """What to do, or what happens by itself; empty if there is nothing to say."""

    @property
    def serves(self) -> bool:
        """Whether there is a leader that a majority follows."""
        return self.level is not Level.NO_LEADER

    def lines(self) -> list[str]:
        """Return one line, or two."""
        return [f"{self.level}  {self.text}", *([f"    {self.advice}"] if self.advice else [])]


class _Nodes(NamedTuple):
    """The voters of a cluster, and what they say."""

    voters: list[NodeId]
    known: Mapping[NodeId, Status]
    """The nodes that answer."""
    processes: Mapping[NodeId, Process]

    @property
    def up(self) -> list[NodeId]:
        return [name for name in self.voters if name in self.known]

    @property
    def down(self) -> list[NodeId]:
        return [name for name in self.voters if name not in self.known]

    @property
    def majority(self) -> int:
        return len(self.voters) // 2 + 1


def judge(
    statuses: Mapping[NodeId, Status | None],
    processes: Mapping[NodeId, Process] | None = None,
    *,
    members: Iterable[NodeId] = (),
    before: NodeId | None = None,
    leaderless_s: float | None = None,
) -> Verdict:
    """Return how a cluster is.

    Parameters
    ----------
    statuses
        What each node says; None for a node that does not answer.
    processes
        What the supervisor says of the processes of the nodes, if there is one.
    members
        The members of the cluster, if they are known from elsewhere; else those that the most advanced node reports.
    before
        The leader before the present one, if that is news.
    leaderless_s
        For how long there has been no leader, if that is known.
    """
    known = {name: status for name, status in statuses.items() if status is not None}
    voters = voters_of(statuses, members)
    is_supervised = any(name in (processes or ()) for name in voters if name not in known)  # Else they run elsewhere.
    nodes = _Nodes(voters, known, processes if processes and is_supervised else {})
    leader = elected(known, len(voters))
    if leader is None or len({*voters} - {*known[leader.leader].cut_off_from}) < nodes.majority:
        return _with_addresses(_without_leader(nodes, leaderless_s), nodes)
    told = known[leader.leader]
    who = f"{leader.leader} leads{_for(told.role_s)}{f' ({before} before)' if before else ''}."
    verdict = _paused(told, who) or _failing(nodes, told) or _with_addresses(_serving(nodes, told, who), nodes)
    return _with_differences(verdict, nodes)


def voters_of(statuses: Mapping[NodeId, Status | None], members: Iterable[NodeId] = ()) -> list[NodeId]:
    """Return the members, without those that say that they have no vote; see `judge` for the parameters."""
    known = {name: status for name, status in statuses.items() if status is not None}
    reported: Iterable[NodeId] = next(iter(newest(known.values())), statuses)
    counted = list(members) or list(reported)
    return [name for name in counted if name not in known or known[name].role != Role.LEARNER]


def _serving(nodes: _Nodes, leader: Status, who: str) -> Verdict:
    """Return the verdict on a cluster that serves, and whose leader script does not fail."""
    blank = [name for name in nodes.up if name in leader.lost_data]
    cut = [name for name in nodes.up if name not in blank and _is_cut_off(nodes.known[name], leader)]
    spare = len(nodes.up) - len(blank) - len(cut) - nodes.majority
    if cut:
        rest = [name for name in nodes.up if name not in cut]
        undo = "; zraft cluster heal" if any(nodes.known[name].cut_off_from for name in nodes.up) else ""
        about = f"{_are(cut)} cut off from {leader.node}: {_may_fail(spare)}{undo}"
        return Verdict(Level.DEGRADED, f"{who}  Network cut: {' '.join(cut)} | {' '.join(rest)}", about)
    text = f"{who}  {len(nodes.up)} of {_count(nodes.voters)} up: {_may_fail(spare)}."
    if nodes.down:
        return Verdict(Level.DEGRADED, text, _about_down(nodes))
    if blank:
        return Verdict(Level.DEGRADED, text, f"{blank[0]} has lost its data: zraft member replace {blank[0]}")
    if ill := [name for name in nodes.up if not nodes.known[name].healthy]:
        return Verdict(Level.DEGRADED, text, f"{_are(ill)} not healthy: zraft status {ill[0]}")
    waits = leader.office.waits_for if leader.office is not None else ""
    about = f"the leader script waits for {without_term(waits)}" if waits else _script(leader)
    return Verdict(Level.OK, text, _failed_before(nodes, leader) or about)


def _with_differences(verdict: Verdict, nodes: _Nodes) -> Verdict:
    """Return the verdict with the oldest difference between the nodes, if there is one."""
    found = differences(nodes.known.values())
    if not found:
        return verdict
    more = f" ({len(found) - 1} more: zraft status)" if len(found) > 1 else ""
    text = f"{verdict.text}  {found[0].text}{more}."
    if verdict.level is Level.OK:
        return Verdict(Level.DEGRADED, text, found[0].advice)
    return Verdict(verdict.level, text, "; ".join(filter(None, (verdict.advice, found[0].advice))))


def _with_addresses(verdict: Verdict, nodes: _Nodes) -> Verdict:
    """Return the verdict with other advice if something is wrong, and nodes get each other's messages: that is the cause."""
    mistakes = [f"{other} leads to {name}" for name, status in nodes.known.items() for other in status.mistaken_for]
    if not mistakes or verdict.level is Level.OK:
        return verdict
    return verdict._replace(advice=f"the address of {', that of '.join(sorted(mistakes))}: correct the addresses")


def _failed_before(nodes: _Nodes, leader: Status) -> str:
    """Return on which other nodes the leader script has failed when they led last; empty if on none."""
    runs = {name: nodes.known[name].script for name in nodes.up if name != leader.node}
    failed = [name for name, run in runs.items() if run is not None and run.state == "failed"]
    broken = [name for name in failed if (run := runs[name]) is not None and _is_broken(run)]
    if broken:
        return f"the leader script cannot be run on {_to_repair(broken)}"
    if not failed:
        return ""
    own = leader.script.state if leader.script is not None and leader.script.term >= leader.term else ""
    now = {"runs": f", and runs on {leader.node}", "done": f", and has ended well on {leader.node}"}.get(own, "")
    return f"the leader script has failed on {' '.join(failed)}{now}: zraft hooks history"


def _paused(leader: Status, who: str) -> Verdict | None:
    """Return the verdict if scripts are paused, so that none follows the leader."""
    if leader.office is None or not leader.office.paused:
        return None
    return Verdict(
        Level.DEGRADED,
        f"{who}  Scripts are paused: none starts or ends.",
        "to let them follow the leader: zraft hooks resume",
    )


def _failing(nodes: _Nodes, leader: Status) -> Verdict | None:
    """Return the verdict if the newest run of the leader script has failed, on any node."""
    runs = {name: run for name in nodes.up if (run := nodes.known[name].script) is not None}
    newest = max(runs.values(), key=lambda run: run.term, default=None)
    if newest is None or newest.state != "failed":
        return None
    own = leader.script
    must_wait = own is not None and own.state == "failed" and (own.retry_ms is not None or _is_broken(own))
    if not must_wait and leader.office is not None and leader.office.term > newest.term:
        return None  # It has run since, on a node that does not answer.
    worked = max((run.term for run in runs.values() if run.state != "failed"), default=0)
    failed = [name for name, run in runs.items() if run.state == "failed" and run.term > worked]
    where = "every node" if len(failed) == len(nodes.voters) > 1 else " ".join(failed)
    waits = [run.retry_ms for run in runs.values() if run.retry_ms is not None]
    again = f"  Next try in {spoken(math.ceil(min(waits) / 1_000))}." if waits and leader.script is not None else ""
    down = f"  {_about_down(nodes)}." if nodes.down else ""
    broken = [name for name in failed if _is_broken(runs[name])]
    advice = f"it cannot be run on {_to_repair(broken)}" if broken else newest.output
    return Verdict(Level.FAILING, f"the leader script fails on {where}: {newest.ending}.{again}{down}", advice)


def _is_broken(run: ScriptRun) -> bool:
    """Whether the node of this run does not try again until it is restarted."""
    return run.state == "failed" and run.ending.startswith(_CANNOT_RUN)


def _to_repair(names: list[NodeId]) -> str:
    return f"{' '.join(names)}: repair it, then restart {'the node' if len(names) == 1 else 'the nodes'}"


# -- no leader ---------------------------------------------------------------------------------------------------------


def _without_leader(nodes: _Nodes, leaderless_s: float | None) -> Verdict:
    since = f"for {spoken(leaderless_s)}.  " if leaderless_s and leaderless_s >= 1 else ""
    groups = groups_of({name: frozenset({*nodes.up} & {*nodes.known[name].cut_off_from}) for name in nodes.up})
    if not nodes.up:
        text, advice = "No node answers.", _to_start(nodes)
    elif len(groups) > 1 and max(map(len, groups)) < nodes.majority <= len(nodes.up):
        text = f"Network cut: {' | '.join(map(' '.join, groups))}.  No side has {nodes.majority} nodes."
        advice = "the network is cut for a test: zraft cluster heal"
    else:
        text = f"{len(nodes.up)} of {_count(nodes.voters)} up, {_are_needed(nodes.majority)}."
        advice = "an election takes about a second; if this lasts: zraft events"
        if len(nodes.up) < nodes.majority:
            advice = _to_start(nodes)
        elif not nodes.processes and (unseen := _unseen_leader(nodes)):
            advice = f"the others follow {unseen}, which does not answer here; if this lasts, check its client endpoint and firewall"
    return Verdict(Level.NO_LEADER, f"{since}Nothing can be written.  {text}", advice)


def _unseen_leader(nodes: _Nodes) -> NodeId | None:
    """Return the node that all others follow, if it does not answer."""
    return next((name for name in nodes.down if all(nodes.known[each].leader == name for each in nodes.up)), None)


def _to_start(nodes: _Nodes) -> str:
    """Return what to do with the nodes that are down, so that there is a majority again."""
    down, processes = nodes.down, nodes.processes
    if not processes:
        return (
            f"start {down[0]}{_or(down[1:])} on its machine"
            if nodes.up
            else "do: zraft cluster up, or start the nodes on their machines"
        )
    paused = [name for name in down if name in processes and processes[name].state == "paused"]
    if all(_starts_by_itself(processes.get(name)) for name in down):
        return _about_down(nodes)
    if paused:
        return f"do: zraft cluster resume {paused[0]}{_or(paused[1:])}"
    failed = [name for name in down if name in processes and processes[name].state == "failed"]
    if failed and len(nodes.voters) - len(failed) < nodes.majority:
        return f"{' '.join(failed)} cannot start: {brief(processes[failed[0]].reason)}; see zraft cluster status"
    down = [name for name in down if name in processes and name not in failed] or down
    return f"do: zraft cluster start {down[0]}{_or(down[1:])}"


def _about_down(nodes: _Nodes) -> str:
    """Return what is known of the nodes that do not answer, and what to do."""
    down = nodes.down
    first = nodes.processes.get(down[0])
    if all(_starts_by_itself(nodes.processes.get(name)) for name in down):
        them = ("it is", "itself") if len(down) == 1 else ("they are", "themselves")
        reasons = [brief(process.reason) for name in down if (process := nodes.processes[name]).state == "backoff"]
        why = f" ({reasons[0]})" if any(reasons) else ""
        return f"{_are(down)} down{why}; {them[0]} started again by {them[1]}"
    if first is not None and first.state == "stopped":
        return f"{down[0]} was stopped: zraft cluster start {down[0]}"
    if first is not None and first.state == "paused":
        return f"{down[0]} is paused: zraft cluster resume {down[0]}"
    if first is not None and first.state == "failed":
        return f"{down[0]} has failed: {brief(first.reason)}; see zraft cluster status"
    does = f"{', '.join(down)} {'does' if len(down) == 1 else 'do'} not answer"
    return f"{does}: zraft cluster status" if nodes.processes else f"{does}; check its machine"


def _starts_by_itself(process: Process | None) -> bool:
    return process is not None and process.state in ("backoff", "running")


# -- words -------------------------------------------------------------------------------------------------------------


def groups_of(lost: Mapping[NodeId, frozenset[NodeId]]) -> list[list[NodeId]]:
    """Return the nodes in groups that reach each other.

    Parameters
    ----------
    lost
        For each node, the nodes that it does not reach.
    """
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


def without_term(waits_for: str) -> str:
    """Return what a leader waits for, in fewer words."""
    return _TERM.sub("", waits_for)


def _script(leader: Status) -> str:
    """Return what the leader script does."""
    run: ScriptRun | None = leader.script
    if run is None or run.term != leader.term:
        return ""
    ago = spoken(run.ago_ms / 1_000)
    said = {"runs": f"has run for {ago}", "done": f"ended well, {ago} ago ({run.ending})"}
    return f"leader script on {leader.node}: {said.get(run.state, f'{run.ending}, {ago} ago')}"


def _is_cut_off(status: Status, leader: Status) -> bool:
    """Whether a node that answers clients does not hear the leader."""
    return leader.node in status.cut_off_from or (status.role == Role.PRE_CANDIDATE and status.role_s >= CUT_OFF_S)


def _may_fail(spare: int) -> str:
    return f"{spare} more may fail" if spare > 0 else "none may fail"


def _are_needed(majority: int) -> str:
    return f"{majority} {'is' if majority == 1 else 'are'} needed"


def _count(voters: list[NodeId]) -> str:
    return f"{len(voters)} node{'' if len(voters) == 1 else 's'}"


def _for(seconds: float) -> str:
    return f", for {spoken(seconds)}" if seconds >= 1 else ""


def _are(names: list[NodeId]) -> str:
    return f"{' '.join(names)} {'is' if len(names) == 1 else 'are'}"


def _or(names: Iterable[NodeId]) -> str:
    listed = ", ".join(names)
    return f"   (or {listed})" if listed else ""
