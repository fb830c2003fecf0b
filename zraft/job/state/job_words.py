"""Puts the fault of a `JobState` into words, with advice. Nothing is decided here.

`explain` has one case for each `Cause`. In `Fault`, `node` is where the fault is, and `others` are further nodes that
it concerns. A node's `Condition` is what it reports of its own fitness.

The `told` of a run is the node's own report of it. A node `is_holder` while it has the script lease. `holder_words` is
about the node that had it last, and for which a leader waits.
"""

import math
import re
from typing import NamedTuple, assert_never

from zraft.job.state import addresses, holder_words
from zraft.job.state.finishing import finishing_text
from zraft.job.state.job_state import Cause, Facts, Fault, JobState, Severity, has_fit_node
from zraft.job.state.runs import check_cannot_start
from zraft.job.state.sentences import LAST_OUTPUT, are, capitalized, listed, sentence
from zraft.job.state.standbys import conditions_of
from zraft.job.state.stop_words import awaited_text, since_text
from zraft.raft.types import NodeId
from zraft.text import one_line, spoken
from zraft.wire.fitness import CHECK_TIMED_OUT, why_not_fit
from zraft.wire.script_lease import LeaseView
from zraft.wire.voter_count import CUT_OFF

_EARLIER_RUN = re.compile(r"the script of \S+ \(term \d+\) to end, ([\d.]+) s at most")
"""Old data: up to 0.21, recordings have `LeaseView.free_in_ms` only as this text in `waits_for`."""
_LONG_BACKOFF_MS = 10_000
"""If the next try is further away, the advice says how to end the wait."""
_IN_FOREGROUND = "Run the program in the foreground"


class Words(NamedTuple):
    """What is wrong with the job, and what to do. The labels of metrics are in `cause_words`."""

    text: str
    """A clause that never begins with the name of a node, so that it can be capitalized."""
    advice: tuple[str, ...] = ()
    """Whole statements. Displays skip the empty ones."""
    details: str = ""
    """A further sentence that the status of the cluster adds to the text."""
    names_silent_nodes: bool = False
    """Whether the advice says which nodes do not answer."""

    @property
    def line(self) -> str:
        """Text and advice in one line."""
        parts = [self.text, *(each.removesuffix(".") for each in self.advice)]
        return ". ".join(part for part in parts if part)

    @property
    def statements(self) -> tuple[str, ...]:
        """The advice, with the text as a sentence at the start of its first statement."""
        advice = [each for each in self.advice if each]
        first, *others = advice or [""]
        return (f"{sentence(self.text)} {first}".rstrip(), *others)


def explain(job: JobState) -> Words | None:
    """Return the words for the job's fault; None if it has none."""
    if job.fault is None:
        return None
    if job.has_just_started:
        return Words(f"the job is starting on {job.node}")
    words = _explain(job.fault, job.facts)
    finishing = finishing_text(job.facts.finishing_run)
    if finishing and job.severity is Severity.FAILING:
        return words._replace(advice=(sentence(finishing), *words.advice))
    return words


def failed_followers(job: JobState) -> tuple[NodeId, ...]:
    """Return the nodes whose failed follower hook `explain` reports. Its details are those of the first."""
    if job.fault is None:
        return ()
    if job.cause is Cause.TAKEOVER_BLOCKED:
        return (job.fault.node,)
    if job.cause is Cause.CLEANUP_STUCK and not conditions_of(job.facts.nodes.known.values())[job.fault.node].is_holder:
        return job.fault.others
    return ()


def handover(facts: Facts) -> Words:
    """Return the words for a job that waits for its start on the leader."""
    waits_for = facts.lease.waits_for
    leader = "The leader" if facts.leader is None else facts.leader.node
    holder = facts.lease.power_off
    if holder is not None and (wait := holder_words.wait_text(leader, holder)):
        left_ms = holder.starts_in_ms if holder.due_in_ms is None else holder.due_in_ms
        return Words("the job may be down", (wait, holder_words.shortcut(holder.node, left_ms)))
    if (seconds := _free_in_s(facts.lease)) is not None:
        within = spoken(math.ceil(seconds))
        takeover = f"{leader} starts it within {within}, when it is certain to have stopped on {facts.lease.node}."
        node = facts.lease.node or ""
        is_silent = node in facts.nodes.down or facts.nodes.stalled.get(node) == CUT_OFF
        shortcut = holder_words.shortcut(node, seconds * 1_000) if is_silent else ""
        return Words("the job may be down", (takeover, shortcut))
    may_be_up = holder is not None and holder.is_awaited
    text = "the job may be down" if may_be_up else "the job is not running"
    return Words(text, (f"{leader} waits for {waits_for or 'its start'}.",))


def _free_in_s(lease: LeaseView) -> float | None:
    """Return how long the leader waits for the last holder's job at most, in the tenths that `waits_for` shows."""
    if lease.free_in_ms is not None:
        return round(lease.free_in_ms / 1_000, 1)
    earlier = _EARLIER_RUN.match(lease.waits_for)
    return float(earlier[1]) if earlier else None


def _explain(fault: Fault, facts: Facts) -> Words:  # noqa: PLR0911, PLR0912 - a case for each cause
    node = fault.node
    others = listed(fault.others)
    match fault.cause:
        case Cause.STOPPED:
            return _stopped(facts)
        case Cause.RUN_FAILED:
            return _failed_run(fault, facts)
        case Cause.ADDRESS_CONTESTED:
            text = f"node {node} has {fault.address}, and another host answers for it too"
            return _about_address(text, node, facts)
        case Cause.LINK_DOWN:
            text = f"the leader {node} cannot hold its floating IP: {facts.conditions[node].link_failure}"
            return _about_address(text, node, facts)
        case Cause.ADDRESS_MISSING:
            return _about_address(f"the job runs on {node}, but {fault.address} is not there", node, facts)
        case Cause.CHECK_FAILS:
            return _failed_check(node, facts)
        case Cause.CHECK_NOT_RECOVERED:
            text = f"the health check failed on {fault.others[0]}, and has not passed on the new leader {node} yet"
            return Words(text, (_why_never_passed(fault.others[0], facts), "Run: zraft job history"))
        case Cause.SILENT_IN_PAUSE:
            return _in_pause(f"the job may be down: its node {node} is unreachable")._replace(
                names_silent_nodes=facts.nodes.down == [node]
            )
        case Cause.FAILED_IN_PAUSE:
            return _in_pause(f"the job failed on {node}")
        case Cause.ENDED_IN_PAUSE:
            return _in_pause(f"the job stopped on {node}")
        case Cause.NO_FIT_NODE:
            return _no_fit_node(facts)
        case Cause.CRASH_LOOP:
            return _crash_loop(node, facts)
        case Cause.CLEANUP_STUCK:
            return _stuck_cleanup(fault, facts)
        case Cause.FINISHING:
            return _finishing(facts)
        case Cause.NO_LEADER:
            where = " on any reachable node" if facts.nodes.down else ""
            return Words(f"the job is not running{where}")
        case Cause.LEADER_LACKS_JOB:
            text = f"the job is not running, since the leader {node} has none"
            return Words(text, (f"It is configured on {others}. Run: zraft help run-a-job",))
        case Cause.LEADER_LACKS_ADDRESS:
            differ = capitalized(addresses.difference(addresses.configured(facts.voters)))
            text = f"the leader {node} lacks the floating IP {fault.address}"
            return Words(text, (differ or "Run: zraft help floating-ip",))
        case Cause.DAEMON_LOOP:
            text = f"the job keeps exiting with 0 on {node} and leaving processes, which zraft ends"
            return Words(text, (f"{_IN_FOREGROUND}. If they are only helpers, a health check must pass.",))
        case Cause.SLOW_START:
            return _slow_start(node, facts)
        case Cause.UNBOUNDED_LEASE:
            advice = f"The leader waits for {facts.lease.waits_for}."
            return Words(f"the job may still be running on {node}", (advice,))
        case Cause.SLOW_HANDOVER:
            return handover(facts)
        case Cause.LOST_PROCESSES:
            return _lost_processes(node, facts)
        case Cause.UNWATCHED_DAEMON:
            text = f"the job put itself into the background on {node}, so zraft cannot watch it"
            other_way = "its health check must pass" if _has_check(node, facts) else "add a health check"
            return Words(text, (f"{_IN_FOREGROUND}, or {other_way}.",))
        case Cause.NO_STANDBY:
            return _no_standby(fault, facts)
        case Cause.TAKEOVER_BLOCKED | Cause.POWER_OFF_FAILED:
            return _blocked_takeover(fault, facts)
        case _:
            assert_never(fault.cause)


def _no_standby(fault: Fault, facts: Facts) -> Words:
    first = facts.conditions.get(fault.others[0])
    if first is not None and first.is_drained:
        text = f"no node could take over the job, since {are(fault.others)} drained"
        return Words(text, (f"Run: zraft member undrain {fault.others[0]}",))
    differ = capitalized(addresses.difference(addresses.configured(facts.voters)))
    advice = f"Give the job to {listed(fault.others)} too, or make a tie-breaker with priority 0."
    return Words("no other node has the job and could take over", (differ or advice,))


def _blocked_takeover(fault: Fault, facts: Facts) -> Words:
    holder = facts.lease.power_off
    assert holder is not None and facts.leader is not None, "only a leader that awaits the holder has this fault"
    if fault.cause is Cause.POWER_OFF_FAILED:
        return Words("the job is not running", holder_words.failed_power_off_advice(facts.leader.node, holder))
    condition = facts.conditions.get(holder.node)
    text = holder_words.failure_text(holder)
    to_repair = condition.to_repair if condition else ""
    may_run, *ways_out = holder_words.failed_stop_advice(facts.leader.node, holder, to_repair)
    return Words(text, (may_run, _follower_output(holder.node, facts), *ways_out))


def _follower_output(node: NodeId, facts: Facts) -> str:
    status = facts.nodes.known.get(node)
    return LAST_OUTPUT + status.follower_output if status is not None and status.follower_output else ""


def _stopped(facts: Facts) -> Words:
    stop = facts.lease.stop
    assert stop is not None, "only a stopped job has this cause"
    doubt = "" if stop.awaits is None else f"It may still run, since the stop waits for {awaited_text(stop)}."
    reason = f" ({one_line(stop.reason)})" if stop.reason else ""
    when = f"An operator stopped it {spoken(stop.ago_ms / 1_000)} ago{reason}."
    if finishing := finishing_text(facts.finishing_run):
        return Words(finishing, (when, "It then stays stopped until you start it. Run: zraft job start"))
    return Words("the job is stopped", (when, doubt, "It stays stopped until you start it. Run: zraft job start"))


def _finishing(facts: Facts) -> Words:
    advice = "" if has_fit_node(facts) else f"No node can run it afterwards. {_how_to_get_a_node(facts)}"
    return Words(finishing_text(facts.finishing_run), (advice,))


def _lost_processes(node: NodeId, facts: Facts) -> Words:
    text = f"the job may be down, since all processes that the leader hook started on {node} are gone"
    if crash := facts.runs[node].told.daemon_crash:
        text = f"the job may be down, since the daemon that the leader hook started on {node} crashed ({crash})"
    if _has_check(node, facts):
        return Words(text, ("The job moves if its health check now fails.",))
    return Words(text, ("A health check would fail over in this case. Run: zraft job restart",))


def _has_check(node: NodeId, facts: Facts) -> bool:
    outage = facts.nodes.known[node].outage
    return outage is not None and outage.has_check


def _stuck_cleanup(fault: Fault, facts: Facts) -> Words:
    condition = conditions_of(facts.nodes.known.values())[fault.node]
    may_run = f"The service may still run on {listed(fault.others)}."
    repair = f"Repair the hook in {condition.to_repair}." if condition.to_repair else ""
    if condition.is_holder:
        text = f"the follower hook has not stopped an earlier release on {fault.node}"
        return Words(text, (may_run, repair, "Run: zraft job stop && zraft job start"))
    text = f"the follower hook keeps failing on the former leader {fault.node}: {condition.follower_failure}"
    stop = facts.lease.stop
    stopped = "" if stop is None else f"The job is stopped {since_text(stop)}, until you start it. Run: zraft job start"
    return Words(text, (may_run, _follower_output(fault.node, facts), repair, stopped, "Run: zraft job logs"))


def _failed_run(fault: Fault, facts: Facts) -> Words:
    assert facts.leader is not None, "only a cluster with a leader has this fault"
    newest = facts.runs[fault.node].told
    voter_count = len(facts.nodes.voters.names)
    is_everywhere = voter_count > 1 and len(fault.others) == voter_count
    where = "every node" if is_everywhere else listed(fault.others)
    waits_ms = [run.told.retry_ms for run in facts.runs_of_voters if run.told.retry_ms is not None]
    next_try = ""
    how_to_skip_wait = ""
    if waits_ms and facts.leader.node in facts.runs:
        next_try = f" Next try in {spoken(math.ceil(min(waits_ms) / 1_000))}."
        if min(waits_ms) > _LONG_BACKOFF_MS:
            how_to_skip_wait = "After a repair, you need not wait for the next try. Run: zraft job restart"
    why = LAST_OUTPUT + newest.output if newest.output else ""
    next_step = "Run: zraft job logs"
    if facts.leader.drained:
        drained = facts.leader.drained[0]
        next_step = f"{drained} is drained. Run: zraft member undrain {drained}"
    text = f"the job fails on {where}: {newest.ending}"
    advice = (why, sentence(newest.advice), next_step, how_to_skip_wait)
    return Words(text, advice, next_try)


def _about_address(text: str, node: NodeId, facts: Facts) -> Words:
    advice = _why_others_cannot(facts, but=node) or ("Run: zraft help floating-ip",)
    return Words(text, advice, names_silent_nodes=True)


def _failed_check(node: NodeId, facts: Facts) -> Words:
    condition = facts.conditions[node]
    advice = (
        "Hooks are paused. Run: zraft hooks resume" if facts.lease.paused else f"Repair the service on {node}.",
        _why_never_passed(node, facts) if condition.is_unproven else "",
        *_why_others_cannot(facts, but=node),
    )
    text = f"the health check fails on the leader {node}: {condition.check_failure}"
    return Words(text, advice, names_silent_nodes=True)


def _why_never_passed(node: NodeId, facts: Facts) -> str:
    """Return the likely cause for a health check that has not passed beside the job."""
    if check_cannot_start(facts.conditions[node]):
        return "That exit code means that the check cannot start one of its programs."
    if facts.conditions[node].check_failure.startswith(CHECK_TIMED_OUT):
        return "If the check needs more time, raise --check-timeout (check.timeout_ms)."
    slow = "If the service needs more time to start, raise --start-period (check.start_period_ms)."
    return _daemon_advice(node, facts) or slow


def _daemon_advice(node: NodeId, facts: Facts) -> str:
    """Return what to add to a worse fault, if the runs on this node have been in a daemon loop."""
    if node not in facts.runs or not facts.runs[node].told.is_in_daemon_loop:
        return ""
    return f"The job keeps exiting with 0 and leaving processes, which zraft ends. {_IN_FOREGROUND}."


def _in_pause(what: str) -> Words:
    return Words(what, ("Hooks are paused, so no node takes over. Run: zraft hooks resume",))


def _no_fit_node(facts: Facts) -> Words:
    advice = (*_why_others_cannot(facts), _how_to_get_a_node(facts))
    return Words("no node can run the job", advice, names_silent_nodes=True)


def _how_to_get_a_node(facts: Facts) -> str:
    drained = [name for name, each in facts.conditions.items() if each.is_drained]
    return f"Run: zraft member undrain {drained[0]}" if drained else "Run: zraft help troubleshooting"


def _crash_loop(node: NodeId, facts: Facts) -> Words:
    why: tuple[str, ...] = ()
    if (last := facts.runs.get(node)) is not None:
        failure = f"Last failure on {node}: {last.why_not_ready}." if last.why_not_ready else ""
        output = LAST_OUTPUT + last.told.output if last.told.output else ""
        advice = sentence(last.told.advice) or _daemon_advice(node, facts)
        why = (failure, output, advice)
    ends = f"This clears once a run succeeds, or stays up for {math.ceil(facts.crashes.outlasted_ms / 1_000)} s."
    count = f" {facts.crashes.count} runs in a row failed."
    return Words("the job is in a crash loop", (*why, f"{ends} Run: zraft job history"), count)


def _slow_start(node: NodeId, facts: Facts) -> Words:
    is_starting = node in facts.conditions and facts.conditions[node].is_starting
    why = facts.runs[node].why_not_ready
    patience = "Failures do not count within --start-period." if is_starting else ""
    reason = f": {why}" if why else ""
    return Words(f"the job is not ready on {node}{reason}", (patience,))


def _why_others_cannot(facts: Facts, but: NodeId = "") -> tuple[str, ...]:
    """Return why each voter cannot take over; fit voters are left out."""
    reasons = {name: why_not_fit(each) for name, each in facts.conditions.items() if name != but}
    unfit = [f"{name}: {why}." for name, why in reasons.items() if why]
    stalled = [f"{name} {why}." for name, why in facts.nodes.stalled.items()]
    down = [f"{are(facts.nodes.down)} unreachable."] if facts.nodes.down else []
    return (*unfit, *stalled, *down)
