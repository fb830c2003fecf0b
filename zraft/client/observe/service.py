"""Judges the user's service for verdict, monitor, page and metrics, by `zraft.wire.readiness` and `fitness`.

The service is well only if `service_failure`, `service_doubt` and `troubles_of` find nothing.
"""

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from zraft.client.observe import addresses
from zraft.client.observe.runs import is_broken, is_service_down, newest_summary, overdue_start
from zraft.client.observe.votercount import VoterCount
from zraft.floatingip.commandline import CANNOT_RUN
from zraft.raft.policy import Rank
from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire.fitness import Condition, rank_of, trouble_of, why_no_failback, why_not_fit
from zraft.wire.readiness import START_WITHIN_MS, Readiness
from zraft.wire.requests import Status

_START_PERIOD = "if the service needs more time to start, raise --start-period (check.start_period_ms)"


class ServiceFailure(NamedTuple):
    """Why the service is down or unsafe, and what to do."""

    text: str
    """Has no times or counts, since metrics use it as a label."""
    advice: str
    details: str = ""
    """What the verdict adds to the text."""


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


def held_back(nodes: VoterCount, leader: Status) -> str:
    """Return which preferred node gets no failback, since it is on probation; empty if there is none."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    own = voters.get(leader.node)
    for name, each in voters.items() if leader.fails_back else ():
        if own is not None and each.priority > own.priority and not each.is_drained and (why := why_no_failback(each)):
            return f"{name} gets no failback: {why}; after a repair: zraft leader --transfer {name}"
    return ""


def service_failure(nodes: VoterCount, leader: Status) -> ServiceFailure | None:
    """Return what makes the verdict FAILING; None if nothing does."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    is_paused = leader.office is not None and leader.office.paused
    if not is_paused and (found := _failed_run(nodes, leader)):
        return found
    return (
        _failed_holder(nodes, voters, leader, is_paused=is_paused)
        or (_stopped_in_pause(nodes, leader) if is_paused else _nobody_may_run(nodes, voters))
        or _crash_loop(nodes)
        or _stuck_cleanup(nodes)
    )


def service_doubt(nodes: VoterCount, leader: Status) -> ServiceFailure | None:
    """Return why nothing shows that the whole service runs, which makes the verdict DEGRADED; else None."""
    if leader.office is not None and leader.office.paused:
        return None
    voters = [nodes.known[name] for name in nodes.answering]
    if others := [each.node for each in voters if _has_more_script(each, leader)]:
        lacks = f"the leader script of {' '.join(others)} runs nowhere, since {leader.node} has none"
        return ServiceFailure(lacks, "see zraft help leader-scripts")
    if missing := addresses.not_configured(leader, voters):
        differ = addresses.difference(addresses.configured(voters)) or "see zraft help floating-ip"
        return ServiceFailure(f"the leader {leader.node} lacks the floating IP {missing}", differ)
    if overdue := overdue_start(leader, voters):
        is_starting = leader.condition is not None and leader.condition.is_starting
        return ServiceFailure(overdue[0], overdue[1] + "; failures do not count within --start-period" * is_starting)
    return _doubt_about_daemon(leader)


def _doubt_about_daemon(leader: Status) -> ServiceFailure | None:
    """Return what is wrong with processes that the leader script has left behind; else None."""
    if leader.script is not None and leader.script.term == leader.term and leader.script.has_lost_processes:
        text = f"zraft has killed what the leader script left on {leader.node}, at the script's timeout"
        return ServiceFailure(
            text, "run a daemon in the foreground with --leader-mode service, or by a service manager"
        )
    if leader.script is not None and leader.script.is_unwatched_daemon:
        text = f"the leader script has put itself into the background on {leader.node}, so zraft cannot watch it"
        return ServiceFailure(text, "run the program in the foreground, or add a health check")
    return None


def _has_more_script(node: Status, leader: Status) -> bool:
    """Return whether a node has a leader script, and the leader none, or only floating IPs."""
    lacks_service = node.has_service and bool(leader.floating_ips) and not leader.has_service
    return lacks_service or (leader.has_script is False and bool(node.has_script))


def _failed_run(nodes: VoterCount, leader: Status) -> ServiceFailure | None:
    """Return the failure of the newest run of the leader script, on any node."""
    runs = {name: run for name in nodes.answering if (run := nodes.known[name].script) is not None}
    newest = max(runs.values(), key=lambda run: run.term, default=None)
    if newest is None or newest.state != "failed":
        return None
    own = leader.script
    must_wait = own is not None and own.state == "failed" and (own.retry_ms is not None or is_broken(own))
    if not must_wait and leader.office is not None and leader.office.term > newest.term:
        return None  # It has run since, on a node that does not answer.
    worked = max((run.term for run in runs.values() if run.state != "failed"), default=0)
    failed = [name for name, run in runs.items() if run.state == "failed" and run.term > worked]
    where = "every node" if len(failed) == len(nodes.voters.names) > 1 else " ".join(failed)
    waits = [run.retry_ms for run in runs.values() if run.retry_ms is not None]
    again = f"  Next try in {spoken(math.ceil(min(waits) / 1_000))}." if waits and own is not None else ""
    advice = [
        newest.output,
        newest.advice,
        *(f"{name} is drained: zraft member undrain {name}" for name in leader.drained[:1]),
    ]
    if broken := [name for name in failed if is_broken(runs[name])]:
        advice[0] = f"it cannot be run on {' '.join(broken)}: repair it, then restart the node{'s' * (len(broken) > 1)}"
    return ServiceFailure(
        f"the leader script fails on {where}: {newest.ending}.", "; ".join(filter(None, advice)), again
    )


def _crash_loop(nodes: VoterCount) -> ServiceFailure | None:
    voters = [nodes.known[name] for name in nodes.answering]
    if not (crashes := newest_summary(voters).crashes).is_loop or not any(each.has_script for each in voters):
        return None
    failed = [each.script for each in voters if each.script and each.script.readiness == Readiness.FAILED]
    last = max(failed, key=lambda run: run.term, default=None)
    why = "" if last is None else ": ".join(filter(None, (last.why_not_ready, last.output))) + "; "
    why += f"{last.advice}; " if last is not None and last.advice else ""
    ends = f"the loop ends when a run succeeds, or lasts {math.ceil(crashes.outlasted_ms / 1_000)} s"
    count = f"  {crashes.count} runs in a row have failed."
    return ServiceFailure("the leader script is in a crash loop.", f"{why}{ends}: zraft hooks history", count)


def _failed_holder(
    nodes: VoterCount, voters: Mapping[NodeId, Condition], leader: Status, *, is_paused: bool
) -> ServiceFailure | None:
    """Return how the addresses or the check fail on the node that has the leader script."""
    for name, each in voters.items():
        if text := addresses.failure(nodes.known[name]):
            return ServiceFailure(text, _reasons(nodes, voters, but=name) or "see zraft help floating-ip")
        if is_service_down(nodes.known[name]):
            text = f"the health check fails on the leader {name}: {each.check_failure}."
            others = _reasons(nodes, voters, but=name)
            advice = "scripts are paused: zraft hooks resume" if is_paused else f"repair the service on {name}"
            why_unproven = _why_never_passed(each.check_failure) if each.is_unproven else ""
            return ServiceFailure(text, "; ".join(filter(None, (advice, why_unproven, others))))
        failed = [other for other, its in voters.items() if its.check_failed_term == leader.term - 1 > 0]
        run = nodes.known[name].script
        has_taken_over = run is not None and run.term == leader.term and run.has_been_ready
        if each.is_holder and each.is_unproven and failed and not has_taken_over:
            text = f"the health check has failed on {failed[0]}, and has not passed on the new leader {name} yet."
            return ServiceFailure(text, f"see zraft cluster logs; {_why_never_passed(voters[failed[0]].check_failure)}")
    return None


def _why_never_passed(check_failure: str) -> str:
    """Return the likely cause for a health check that fails in this way, and has not passed beside the job."""
    if check_failure in (f"exit code {code}" for code in CANNOT_RUN):
        return "that exit code means that the check cannot start one of its programs"
    return _START_PERIOD


def _stuck_cleanup(nodes: VoterCount) -> ServiceFailure | None:
    for name, each in conditions_of(nodes.known.values()).items():
        if each.is_cleanup_stuck:
            text = f"the follower script keeps failing on the former leader {name}: {each.follower_failure}."
            advice = f"the service may still run on {name}; see its log, and zraft help troubleshooting"
            return ServiceFailure(text, advice)
    return None


def _nobody_may_run(nodes: VoterCount, voters: Mapping[NodeId, Condition]) -> ServiceFailure | None:
    # A node that is down cannot tell that it has a script, but the others remember its last run.
    has_script = (
        any(each.has_script for each in voters.values()) or newest_summary(nodes.known.values()).node in nodes.down
    )
    for name in nodes.up:
        if (each := voters.get(name)) is None:
            return None
        is_able = each.is_holder or rank_of(msgspec.structs.replace(each, is_unchecked=False)) > Rank.BARRED
        if is_able and (each.has_script or not has_script):
            return None
    if not nodes.down and not has_script:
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


def troubles_of(statuses: Iterable[Status | None]) -> dict[NodeId, str]:
    """Return the fault that keeps each node from serving; empty for a node without one."""
    known = {each.node: each for each in statuses if each is not None}
    conditions, found = conditions_of(known.values()), {}
    for name, status in known.items():
        own, run = conditions.get(name, Condition()), status.script
        found[name] = trouble_of(own)
        if found[name] or run is None or own.is_holder or rank_of(own) is Rank.NEVER:
            continue
        if is_broken(run):
            found[name] = "its leader script cannot be run; repair it, then restart the node"
        elif (run.retry_ms or 0) > START_WITHIN_MS:
            found[name] = f"its leader script has failed ({run.ending}), and its backoff lasts"
    return found


def unfit_nodes(nodes: VoterCount, leader: Status) -> str:
    """Return which voters make the verdict DEGRADED, and why; empty if none does. A tie-breaker is no standby."""
    voters = conditions_of(nodes.known[name] for name in nodes.answering)
    names_by_fault: dict[str, list[NodeId]] = {}
    for name, fault in troubles_of(nodes.known[name] for name in nodes.answering).items():
        if fault:
            names_by_fault.setdefault(fault, []).append(name)
    found = [
        f"{names[0]} is unfit: {fault}" + (f" (also {' '.join(names[1:])})" if names[1:] else "")
        for fault, names in names_by_fault.items()
    ]
    own = voters.get(leader.node)
    if own is not None and _fails_only_on_standbys(own, voters.values()):
        found.append("if the check can pass only beside the job, give it with --leader-check")
    if own is not None and rank_of(own) is Rank.NEVER and any(each.has_script for each in voters.values()):
        found.append(f"{leader.node} leads only until another node can: {why_not_fit(own)}")
    return "; ".join(found)


def _fails_only_on_standbys(leader: Condition, voters: Iterable[Condition]) -> bool:
    """Return whether the health check passes beside the job, and fails on a standby. A `required` one is meant to."""
    standbys = [each for each in voters if not each.is_holder and rank_of(each) is not Rank.NEVER]
    passes = leader.is_holder and not (leader.check_failure or leader.is_unproven or leader.is_check_required)
    # A node that has just lost the job by its check has failed that beside the job.
    return passes and any(each.check_failure and not (each.is_check_only_one or each.probation) for each in standbys)


def failback_warning(statuses: Mapping[NodeId, Status | None], leader: NodeId) -> str:
    """Return a warning if a script or a priority will take leadership away from `leader` again; else an empty text."""
    status, conditions = statuses.get(leader), conditions_of(statuses.values())
    if status is None or leader not in conditions:
        return ""
    own = conditions[leader]
    if any(each.has_script > own.has_script and rank_of(each) > Rank.BARRED for each in conditions.values()):
        return f"{leader} has no leader script, so leadership returns to a node that has one"
    if own.has_addresses is False and any(
        each.has_addresses and rank_of(each) > Rank.BARRED for each in conditions.values()
    ):
        return f"{leader} has no floating IP, so leadership returns to a node that has one"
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
