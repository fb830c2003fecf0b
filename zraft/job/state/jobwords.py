"""Puts the fault of a `JobState` into words, with advice. Nothing is decided here."""

import math
from typing import NamedTuple, assert_never

from zraft.job.state import addresses
from zraft.job.state.jobstate import Cause, Facts, Fault, JobState
from zraft.job.state.runs import check_cannot_start
from zraft.job.state.standbys import conditions_of
from zraft.job.state.stopwords import awaited_text, since_text
from zraft.raft.types import NodeId
from zraft.text import spoken
from zraft.wire.fitness import why_not_fit


class Words(NamedTuple):
    """What is wrong with the job, and what to do."""

    text: str
    """Has no times or counts, since metrics use it as a label."""
    advice: str
    details: str = ""
    """What the verdict adds to the text."""
    names_silent_nodes: bool = False
    """Whether the advice says which nodes do not answer."""

    @property
    def line(self) -> str:
        """Text and advice in one line."""
        return ": ".join(filter(None, (self.text.removesuffix("."), self.advice)))


def explain(job: JobState) -> Words | None:
    """Return the words for the job's fault; None if it has none."""
    return None if job.fault is None else _explain(job.fault, job.facts)


def joined(*parts: str) -> str:
    """Return the parts of an advice as one text, without the empty ones."""
    return "; ".join(filter(None, parts))


def _explain(fault: Fault, facts: Facts) -> Words:  # noqa: PLR0911, PLR0912 - a case for each cause
    node = fault.node
    others = " ".join(fault.others)
    match fault.cause:
        case Cause.STOPPED:
            return _stopped(facts)
        case Cause.RUN_FAILED:
            return _failed_run(fault, facts)
        case Cause.ADDRESS_CONTESTED:
            return _about_address(f"{node} has {fault.address}, and another host answers for it too.", node, facts)
        case Cause.LINK_DOWN:
            text = f"the leader {node} cannot hold its floating IP: {facts.conditions[node].link_failure}."
            return _about_address(text, node, facts)
        case Cause.ADDRESS_MISSING:
            return _about_address(f"the leader script runs on {node}, but {fault.address} is not there.", node, facts)
        case Cause.CHECK_FAILS:
            return _failed_check(node, facts)
        case Cause.CHECK_NOT_RECOVERED:
            text = f"the health check has failed on {fault.others[0]}, and has not passed on the new leader {node} yet."
            return Words(text, f"see zraft job history; {_why_never_passed(fault.others[0], facts)}")
        case Cause.SILENT_IN_PAUSE:
            return _in_pause(f"{node}, which had the leader script, does not answer")
        case Cause.FAILED_IN_PAUSE:
            return _in_pause(f"the leader script has failed on {node}")
        case Cause.ENDED_IN_PAUSE:
            return _in_pause(f"the leader script has stopped on {node}")
        case Cause.NO_FIT_NODE:
            return _no_fit_node(facts)
        case Cause.CRASH_LOOP:
            return _crash_loop(node, facts)
        case Cause.CLEANUP_STUCK:
            return _stuck_cleanup(fault, facts)
        case Cause.NO_LEADER:
            return Words(f"the leader script runs {'on no node that answers' if facts.nodes.down else 'nowhere'}", "")
        case Cause.LEADER_LACKS_JOB:
            text = f"the leader script of {others} runs nowhere, since {node} has none"
            return Words(text, "see zraft help leader-scripts")
        case Cause.LEADER_LACKS_ADDRESS:
            differ = addresses.difference(addresses.configured(facts.voters)) or "see zraft help floating-ip"
            return Words(f"the leader {node} lacks the floating IP {fault.address}", differ)
        case Cause.DAEMON_LOOP:
            text = f"the leader script keeps exiting with 0 on {node} and leaving processes, which zraft ends"
            return Words(text, "run the program in the foreground; if they are only helpers, a health check must pass")
        case Cause.SLOW_START:
            return _slow_start(node, facts)
        case Cause.UNBOUNDED_LEASE:
            return Words(f"the leader script may still run on {node}", f"the leader waits for {facts.lease.waits_for}")
        case Cause.SLOW_HANDOVER:
            return Words("the leader script runs nowhere", f"it waits for {facts.lease.waits_for or 'its start'}")
        case Cause.LOST_PROCESSES:
            text = f"the job may be down, since all processes that the leader hook started on {node} are gone"
            return Words(text, "a health check would fail over in this case. Run: zraft job restart")
        case Cause.UNWATCHED_DAEMON:
            text = f"the leader script has put itself into the background on {node}, so zraft cannot watch it"
            return Words(text, "run the program in the foreground, or add a health check")
        case Cause.NO_STANDBY:
            text = "no other node has the leader script and could take over"
            differ = addresses.difference(addresses.configured(facts.voters))
            return Words(text, differ or f"give the job to {others} too, or make a tie-breaker with priority 0")
        case _:
            assert_never(fault.cause)


def _stopped(facts: Facts) -> Words:
    stop = facts.lease.stop
    assert stop is not None, "only a stopped job has this cause"
    doubt = "" if stop.awaits is None else f"it may still run, since the stop waits for {awaited_text(stop)}"
    return Words("the job is stopped", joined(since_text(stop), doubt, "to run it again: zraft job start"))


def _stuck_cleanup(fault: Fault, facts: Facts) -> Words:
    own = conditions_of(facts.nodes.known.values())[fault.node]
    may_run = f"the service may still run on {' '.join(fault.others)}"
    repair = f"repair the script in {own.to_repair}" if own.to_repair else ""
    if own.is_holder:
        text = f"the follower script has not stopped an earlier release on {fault.node}."
        return Words(text, joined(may_run, repair, "run zraft job stop, and zraft job start"))
    text = f"the follower script keeps failing on the former leader {fault.node}: {own.follower_failure}."
    stop = facts.lease.stop
    stopped = "" if stop is None else f"the job is stopped {since_text(stop)}, until zraft job start"
    return Words(text, joined(may_run, repair, "see its log, and zraft help troubleshooting", stopped))


def _failed_run(fault: Fault, facts: Facts) -> Words:
    assert facts.leader is not None, "only a cluster with a leader has this fault"
    newest = facts.runs[fault.node].told
    where = "every node" if len(fault.others) == len(facts.nodes.voters.names) > 1 else " ".join(fault.others)
    waits_ms = [run.told.retry_ms for run in facts.runs_of_voters if run.told.retry_ms is not None]
    again = ""
    if waits_ms and facts.leader.node in facts.runs:
        again = f"  Next try in {spoken(math.ceil(min(waits_ms) / 1_000))}."
    why = newest.output
    if broken := [name for name in fault.others if facts.runs[name].is_broken]:
        why = f"it cannot be run on {' '.join(broken)}: repair it, then restart the {'nodes' if broken[1:] else 'node'}"
    drained = [f"{name} is drained: zraft member undrain {name}" for name in facts.leader.drained[:1]]
    return Words(f"the leader script fails on {where}: {newest.ending}.", joined(why, newest.advice, *drained), again)


def _about_address(text: str, node: NodeId, facts: Facts) -> Words:
    return Words(text, _why_others_cannot(facts, but=node) or "see zraft help floating-ip", names_silent_nodes=True)


def _failed_check(node: NodeId, facts: Facts) -> Words:
    own = facts.conditions[node]
    advice = joined(
        "scripts are paused: zraft hooks resume" if facts.lease.paused else f"repair the service on {node}",
        _why_never_passed(node, facts) if own.is_unproven else "",
        _why_others_cannot(facts, but=node),
    )
    return Words(f"the health check fails on the leader {node}: {own.check_failure}.", advice, names_silent_nodes=True)


def _why_never_passed(node: NodeId, facts: Facts) -> str:
    """Return the likely cause for a health check that has not passed beside the job."""
    if check_cannot_start(facts.conditions[node]):
        return "that exit code means that the check cannot start one of its programs"
    slow = "if the service needs more time to start, raise --start-period (check.start_period_ms)"
    return _daemon_advice(node, facts) or slow


def _daemon_advice(node: NodeId, facts: Facts) -> str:
    """Return what to add to a worse fault, if the runs on this node have been in a daemon loop."""
    if node not in facts.runs or not facts.runs[node].told.is_in_daemon_loop:
        return ""
    return "the job keeps exiting with 0 and leaving processes, which zraft ends: run the program in the foreground"


def _in_pause(what: str) -> Words:
    return Words(f"scripts are paused, and {what}.", "no node starts the script until: zraft hooks resume")


def _no_fit_node(facts: Facts) -> Words:
    drained = [name for name, each in facts.conditions.items() if each.is_drained]
    fix = f"zraft member undrain {drained[0]}" if drained else "see zraft help troubleshooting"
    return Words("no node may run the leader script.", joined(_why_others_cannot(facts), fix), names_silent_nodes=True)


def _crash_loop(node: NodeId, facts: Facts) -> Words:
    why = ""
    if (last := facts.runs.get(node)) is not None:
        advice = last.told.advice or _daemon_advice(node, facts)
        why = joined(": ".join(filter(None, (last.why_not_ready, last.told.output))), advice)
    ends = f"the loop ends when a run succeeds, or lasts {math.ceil(facts.crashes.outlasted_ms / 1_000)} s"
    count = f"  {facts.crashes.count} runs in a row have failed."
    return Words("the leader script is in a crash loop.", joined(why, f"{ends}: zraft job history"), count)


def _slow_start(node: NodeId, facts: Facts) -> Words:
    is_starting = node in facts.conditions and facts.conditions[node].is_starting
    patience = "failures do not count within --start-period" if is_starting else ""
    return Words(f"the leader script is not ready on {node}", joined(facts.runs[node].why_not_ready, patience))


def _why_others_cannot(facts: Facts, but: NodeId = "") -> str:
    """Return why each voter cannot take over; fit voters are left out."""
    unfit = [f"{name}: {why}" for name, each in facts.conditions.items() if name != but and (why := why_not_fit(each))]
    stalled = [f"{name} {why}" for name, why in facts.nodes.stalled.items()]
    return joined(*unfit, *stalled, *(f"{name} does not answer" for name in facts.nodes.down))
