"""Judges the user's service for the verdict: health checks, role scripts and drains, by `zraft.wire.fitness`."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from zraft.client.observe import addresses
from zraft.client.observe.votercount import VoterCount
from zraft.raft.policy import Rank
from zraft.raft.types import NodeId
from zraft.wire.fitness import Condition, rank_of, trouble_of, why_no_failback, why_not_fit
from zraft.wire.requests import Status

START_WITHIN_S = 3
"""How long a new leader may take to start its script before the verdict is no longer OK."""


class ServiceFailure(NamedTuple):
    """Why the service is down or unsafe, and what to do."""

    text: str
    advice: str


def conditions_of(statuses: Iterable[Status | None]) -> dict[NodeId, Condition]:
    """Return the condition of each node that reports one, with the drains as the most advanced node knows them."""
    known = [each for each in statuses if each is not None and each.condition is not None]
    drained = max(known, key=lambda each: each.last_applied).drained if known else ()
    return {
        each.node: msgspec.structs.replace(each.condition, is_drained=each.node in drained)
        for each in known
        if each.condition is not None
    }


def priorities_differ(conditions: Mapping[NodeId, Condition]) -> bool:
    """Return whether the priorities of the nodes are worth showing."""
    return len({each.priority for each in conditions.values()}) > 1


def is_service_down(node: Condition) -> bool:
    """Return whether a node has the leader script, and its health check fails after the start period."""
    return node.is_holder and bool(node.check_failure) and not node.is_starting


def runs_nowhere(leader: Status) -> bool:
    """Return whether a leader with a script of the user has led for some seconds, and not started that script."""
    has_started = leader.script is not None and leader.script.term >= leader.term
    return bool(leader.has_script) and not has_started and leader.role_s >= START_WITHIN_S


def held_back(nodes: VoterCount, leader: Status) -> str:
    """Return which preferred node gets no failback, since it is on probation; empty if there is none."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    own = voters.get(leader.node)
    for name, each in voters.items() if leader.fails_back else ():
        if own is not None and each.priority > own.priority and not each.is_drained and (why := why_no_failback(each)):
            return f"{name} gets no failback: {why}; after a repair: zraft leader --transfer {name}"
    return ""


def service_failure(nodes: VoterCount, leader: Status) -> ServiceFailure | None:
    """Return what makes the verdict FAILING, other than a failed leader script; None if nothing does."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    is_paused = leader.office is not None and leader.office.paused
    for name, each in voters.items():
        if text := addresses.failure(nodes.known[name]):
            return ServiceFailure(text, _reasons(nodes, voters, but=name) or "see zraft help floating-ip")
        if is_service_down(each):
            text = f"the health check fails on the leader {name}: {each.check_failure}."
            others = _reasons(nodes, voters, but=name)
            advice = "scripts are paused: zraft hooks resume" if is_paused else f"repair the service on {name}"
            return ServiceFailure(text, f"{advice}; {others}" if others else advice)
        failed = [other for other, its in voters.items() if its.check_failed_term == leader.term - 1 > 0]
        if each.is_holder and each.is_unproven and failed:
            text = f"the health check has failed on {failed[0]}, and has not passed on the new leader {name} yet."
            return ServiceFailure(text, "if this lasts, the service does not come up: zraft cluster logs")
    if found := _stopped_in_pause(nodes, leader) if is_paused else _nobody_may_run(nodes, voters):
        return found
    for name, each in conditions_of(nodes.known.values()).items():
        if each.is_cleanup_stuck:
            text = f"the follower script keeps failing on the former leader {name}: {each.follower_failure}."
            advice = f"the service may still run on {name}; see its log, and zraft help troubleshooting"
            return ServiceFailure(text, advice)
    return None


def _nobody_may_run(nodes: VoterCount, voters: Mapping[NodeId, Condition]) -> ServiceFailure | None:
    for name in nodes.up:
        each = voters.get(name)
        if each is None or each.is_holder or rank_of(msgspec.structs.replace(each, is_unchecked=False)) > Rank.BARRED:
            return None
    if not nodes.down and not any(each.has_script for each in voters.values()):
        return None
    drained = [name for name, each in voters.items() if each.is_drained]
    advice = f"zraft member undrain {drained[0]}" if drained else "see zraft help troubleshooting"
    return ServiceFailure("no node may run the leader script.", f"{_reasons(nodes, voters)}; {advice}")


def _stopped_in_pause(nodes: VoterCount, leader: Status) -> ServiceFailure | None:
    name = None if leader.office is None else leader.office.node
    if name is None or not any(each.has_script for each in nodes.known.values()):
        return None
    holder = nodes.known.get(name)
    if holder is None:
        what = f"{name}, which had the leader script, does not answer"
    elif holder.script is not None and holder.script.state == "failed":
        what = f"the leader script has failed on {name}"
    elif holder.condition is not None and not holder.condition.is_holder:
        what = f"the leader script has stopped on {name}"
    else:
        return None
    return ServiceFailure(f"scripts are paused, and {what}.", "no node starts the script until: zraft hooks resume")


def _reasons(nodes: VoterCount, voters: Mapping[NodeId, Condition], but: NodeId = "") -> str:
    """Return why each voter cannot take over; fit voters are left out."""
    unfit = [f"{name}: {why}" for name, each in voters.items() if name != but and (why := why_not_fit(each))]
    stalled = [f"{name} {why}" for name, why in nodes.stalled.items()]
    return "; ".join([*unfit, *stalled, *(f"{name} does not answer" for name in nodes.down)])


def unfit_nodes(nodes: VoterCount, leader: Status) -> str:
    """Return which voters make the verdict DEGRADED, and why; empty if none does. A tie-breaker is no standby."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    names_by_fault: dict[str, list[NodeId]] = {}
    for name, each in voters.items():
        if fault := trouble_of(each):
            names_by_fault.setdefault(fault, []).append(name)
    found = [
        f"{names[0]} is unfit: {fault}" + (f" (also {' '.join(names[1:])})" if names[1:] else "")
        for fault, names in names_by_fault.items()
    ]
    own = voters.get(leader.node)
    if own is not None and rank_of(own) is Rank.NEVER and any(each.has_script for each in voters.values()):
        found.append(f"{leader.node} leads only until another node can: {why_not_fit(own)}")
    return "; ".join(found)


def failback_warning(statuses: Mapping[NodeId, Status | None], leader: NodeId) -> str:
    """Return a warning if a script or a priority will take leadership away from `leader` again; else an empty text."""
    status, conditions = statuses.get(leader), conditions_of(statuses.values())
    if status is None or leader not in conditions:
        return ""
    own = conditions[leader]
    if any(each.has_script > own.has_script and rank_of(each) > Rank.BARRED for each in conditions.values()):
        return f"{leader} has no leader script, so leadership returns to a node that has one"
    if not status.fails_back:
        return ""
    able = [
        name
        for name, each in conditions.items()
        if name in status.voters and each.has_script >= own.has_script and not (each.is_drained or each.probation)
    ]
    best = max(able, key=lambda name: conditions[name].priority, default=leader)
    if conditions[best].priority <= own.priority:
        return ""
    return (
        f"{best} has a higher priority, and takes leadership back when it is fit;"
        f" to keep the leader script off {best}: zraft member drain {best}"
    )
