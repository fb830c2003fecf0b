"""What happened to a cluster: one line for each thing that people want to know, from the many events of its nodes.

An election makes thirty events on five nodes, and is one line here: who leads, with how many votes, and what became of
the leader before. Lines that would repeat themselves are folded into one.

Each function ``_of_X`` makes the lines about one subject. The functions under "folding" merge repeated lines.

The *bundled* leader hook is the one that zraft runs if the user has no job. It gets a line only if it fails.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from math import inf
from typing import NamedTuple

from zraft.admin.job.history import job_runs
from zraft.admin.job.power_offs import PowerOff, PowerOffResult
from zraft.admin.job.run_words import cause, down_for
from zraft.admin.observe.verdict import brief
from zraft.client.observe.leader_periods import TIME_UNKNOWN, JudgedPeriod, LeaderPeriod, judged_periods
from zraft.config.job.definition import SHELL
from zraft.job.state.finishing import cause_text, end_remark
from zraft.monitor.election_words import leader_fate, vote_count
from zraft.monitor.feed_events import OwnBody, feed_body
from zraft.raft.types import NodeId, Role, Term
from zraft.text import one_line, spoken
from zraft.wire.endings import Ending
from zraft.wire.event_reading import Decoded, happened_ms, is_output
from zraft.wire.event_types import (
    CandidacyEvent,
    DataLostEvent,
    DifferenceEvent,
    FaultEvent,
    HookEvent,
    HookState,
    JobChange,
    JobEvent,
    MembershipEvent,
    ProcessEvent,
    RoleEvent,
    StartedEvent,
    StoppingEvent,
    ViolationEvent,
)
from zraft.wire.events import Event
from zraft.wire.script_exit import ExitReason, Result, ScriptExit, result_of
from zraft.wire.voter_count import groups_of

CLUSTER = "--"
"""Stands for all nodes in the place of a name."""
KINDS = frozenset(
    (
        "role",
        "candidacy",
        "transfer",
        "hook",
        "started",
        "stopping",
        "process",
        "fault",
        "membership",
        "data_lost",
        "difference",
        "violation",
        "job",
        "run",
    )
)
"""The kinds of events from which `happenings` learns."""
LEADERLESS_MS = 1_000
"""An election takes less time. After that it is worth a line that there is no leader."""
TOGETHER_MS = 5_000
"""Nodes that start within this time are one line."""
QUICK_MS = 1_000
"""A job that ends within this time gets no line for its start."""
RESTART_MS = 60_000
"""A node that starts within this time after a clean stop was restarted, unless it was told to stop."""
FAILURES_MIN = 3
"""How many failures of the job, or crashes of a node, must follow each other to be folded."""


class Happening(NamedTuple):
    """One line about the cluster."""

    at_ms: int
    """When, in milliseconds since 1970."""
    node: str
    """A node, or `CLUSTER`."""
    text: str
    kind: str = ""
    """leads, leaderless, runs, failed, down, started, restarted, replaced, output, or empty for all others."""
    is_bad: bool = False
    term: Term = 0
    """With leads and leaderless: the term of the new leader, or of the last one."""


def is_relevant(event: Event, body: object) -> bool:
    """Return whether an event with this body can change what `happenings` returns."""
    return event.kind in KINDS and body is not None and not is_output(body)


def happenings(events: Iterable[Event | Decoded], *, folds: bool = True) -> list[Happening]:
    """Return what happened, oldest first.

    `events` may be in any order; a caller that asks repeatedly keeps them decoded. `folds` merges repeated lines, which
    is impossible once they are printed.
    """
    ordered = sorted(_with_bodies(events), key=lambda each: each.event.wall_ms)
    supervised = {event.node for event, body in ordered if isinstance(body, ProcessEvent)}
    restarts, others = _split_restarts(ordered, looks_ahead=folds)
    starts = [
        Happening(event.wall_ms, event.node, "started", "started")
        for event, body in others
        if isinstance(body, StartedEvent)
    ]
    periods = judged_periods([], ordered)
    found = [*_of_leaders(periods, ordered), *_of_scripts(ordered), *_of_hooks(ordered, folds=folds)]
    found += [*_of_runs(ordered), *_of_links(ordered), *_of_members(ordered)]
    if folds:
        found += [*_fold_restarts(restarts), *fold_starts(starts)]
    else:
        found += [*restarts, *starts]
    found += [_of_difference(event, body) for event, body in ordered if isinstance(body, DifferenceEvent)]
    found += [_of_stop(event, body) for event, body in ordered if isinstance(body, JobEvent)]
    for each in others:
        if (line := _of_node(each, each.event.node in supervised)) is not None:
            found.append(line)
    found.sort(key=lambda each: each.at_ms)
    return _fold(found) if folds else found


def _with_bodies(events: Iterable[Event | Decoded]) -> Iterator[Decoded]:
    for each in events:
        if isinstance(each, Decoded):
            yield each
        elif (body := feed_body(each)) is not None and not isinstance(body, OwnBody):
            yield Decoded(each, body)


# -- leaders -----------------------------------------------------------------------------------------------------------


def _of_leaders(periods: Sequence[JudgedPeriod], events: Iterable[Decoded]) -> Iterator[Happening]:
    """Yield a line for each election, and for each noticeable time without a leader."""
    votes = {
        body.term: vote_count(body.votes_for, body.expected)
        for _, body in events
        if isinstance(body, CandidacyEvent) and body.outcome == "won" and body.votes_for
    }
    before: LeaderPeriod | None = None
    former = ""
    for led in periods:
        period = led.period
        if before is not None and before.to_ms is not None and period.from_ms - before.to_ms >= LEADERLESS_MS:
            yield _no_leader(before)
        about = f" with {votes[period.term]}" if period.term in votes else ""
        text = f"elected leader in term {period.term}{about}{former}"
        yield Happening(period.from_ms, period.node, text, "leads", term=period.term)
        before = period
        former = _as_remark(leader_fate(led)) if period.why else ""
    if before is not None and before.to_ms is not None:
        yield _no_leader(before)


def _as_remark(clause: str) -> str:
    """Return a clause to append to a line: in brackets, unless it has brackets of its own."""
    return f"; {clause}" if "(" in clause else f" ({clause})"


def _no_leader(after: LeaderPeriod) -> Happening:
    assert after.to_ms is not None, "it still leads"
    remark = TIME_UNKNOWN if after.why.endswith(TIME_UNKNOWN) else ""
    return Happening(after.to_ms, CLUSTER, f"no leader{remark}", "leaderless", True, after.term)


# -- the job and the hooks ---------------------------------------------------------------------------------------------


def _of_runs(events: Sequence[Decoded]) -> Iterator[Happening]:
    """Yield the job's failures, and its starts unless it ends at once. A start says how long the job was down."""
    # How and when each run of the leader hook has ended, if its own node has recorded that.
    exits = {
        (body.term, body.seq): (body.hook, happened_ms(event, body))
        for event, body in events
        if isinstance(body, HookEvent) and body.event == "leader" and body.is_over
    }
    runs = job_runs(events)
    served = 0  # The place of the last run that became ready.
    for at, run in enumerate(runs):
        program, exited_ms = exits.get(run.key[:2], ("", run.until_ms if run.is_over else inf))
        outage = runs[served:at] if run.ready_ms is not None else []
        # Without a cause, the end of a run is in the events of an older release, and may be known only roughly.
        if sum(each.down_ms or 0 for each in outage) >= QUICK_MS and outage[0].ending != Ending.UNKNOWN:
            yield Happening(run.started_ms, run.node, f"job started; {down_for(outage)} ({cause(outage[0])})", "runs")
        elif exited_ms - run.started_ms >= QUICK_MS:
            yield Happening(run.started_ms, run.node, "job started", "runs")
        served = served if run.ready_ms is None else at
        if run.ending in (Ending.CRASH, Ending.CANNOT_START):
            which = "" if program in ("", SHELL[0]) else f" ({program})"
            is_unstarted = run.ending == Ending.CANNOT_START
            text = f"cannot be run: {run.detail}".removesuffix(": ") if is_unstarted else run.detail + which
            remark = f"; {end_remark(cut_short=True, grace_expired=False)}" if run.cut_short else ""
            yield Happening(run.until_ms, run.node, f"job FAILED: {text}{remark}", "failed", True)


def _of_scripts(events: Iterable[Decoded]) -> Iterator[Happening]:
    """Yield the ends of the leader hook that are no crash, and the power-offs."""
    for event, run in events:
        if not isinstance(run, HookEvent) or run.event not in ("leader", "power_off"):
            continue
        # The event can be later than what it reports, if a later process of the node publishes it.
        at_ms = event.wall_ms if run.at_ms is None else run.at_ms
        is_bad = result_of(run) is Result.FAILED
        is_job = run.event == "leader" and not run.is_bundled
        if power_off := _power_off_text(run):
            yield Happening(at_ms, event.node, power_off, is_bad=is_bad or bool(run.not_powered_off))
        is_lost = run.reason in (ExitReason.GUARD_DIED, ExitReason.KEEPER_DIED)  # No failure of the job itself.
        if is_job and (is_lost or not is_bad) and (text := _script_end(run)) is not None:
            yield Happening(at_ms, event.node, text, is_bad=is_bad)


def _of_hooks(events: Iterable[Decoded], *, folds: bool) -> Iterator[Happening]:
    """Yield the failures of the role hooks that are not the job, and the success that ends a series of them."""
    failures: dict[tuple[NodeId, str], list[Happening]] = {}  # Of each node and hook, since its last success.
    series: list[list[Happening]] = []
    for event, run in events:
        if not isinstance(run, HookEvent):
            continue
        if run.event not in ("follower", "stop") and not (run.event == "leader" and run.is_bundled):
            continue
        at_ms = event.wall_ms if run.at_ms is None else run.at_ms
        key = event.node, run.event
        result = result_of(run)
        if result is Result.FAILED and (text := _script_end(run)) is not None:
            failures.setdefault(key, []).append(Happening(at_ms, event.node, text, is_bad=True))
        elif result is Result.SUCCEEDED and key in failures:
            series.append(failures.pop(key))
            yield Happening(at_ms, event.node, f"{run.event} hook succeeded")
    for lines in (*series, *failures.values()):
        yield from _counted(lines) if folds else lines


def _power_off_text(run: HookEvent) -> str:
    """Return the start or the end of a power-off, or that the job starts without one; empty for any other event."""
    if run.not_powered_off:
        return f"starting the job WITHOUT a power-off of {run.not_powered_off}"
    if run.event != "power_off":
        return ""
    end = ScriptExit.of_event(run)
    if end is None:
        return f"powering off {run.target}" if run.state == HookState.STARTED else ""
    power_off = PowerOff.of_end(run.target, end, target_answered=run.target_answered)
    if power_off.result is PowerOffResult.FAILED:
        return f"power-off of {run.target} FAILED: {power_off.failure}"
    return power_off.text


def _of_stop(event: Event, change: JobEvent) -> Happening:
    """Return the line for a command that has stopped, started or restarted the job."""
    if change.what == JobChange.ASSUMED_STOPPED:
        return Happening(event.wall_ms, CLUSTER, f"job assumed to be stopped on {change.node} by command")
    if change.what != JobChange.STOPPED:
        return Happening(event.wall_ms, CLUSTER, f"job {change.what} by command")
    reason = f": {change.reason}" if change.reason else ""
    return Happening(event.wall_ms, CLUSTER, one_line(f"JOB STOPPED by command{reason}"))


def _script_end(run: HookEvent) -> str | None:
    """Return how the job or a hook ended; None if it was ended because the node no longer leads."""
    end = ScriptExit.of_event(run)
    if end is not None and end.result is not Result.FAILED and (run.planned_stop or run.cut_short):
        return _planned_end(run)
    if end is None:
        return None
    if end.result is Result.STOPPED:
        return "job ended: needed SIGKILL" if run.needed_sigkill and run.event == "leader" else None
    if end.result is Result.SUCCEEDED:
        return f"{run.event} hook succeeded"
    is_job = run.event == "leader" and not run.is_bundled
    subject = "job" if is_job else f"{run.event} hook"
    if not end.has_started:
        return f"{subject} FAILED: {end.describe()}: {end.reason}"
    program = f" ({run.hook})" if run.hook and run.hook != SHELL[0] else ""
    remark = f"; {end_remark(cut_short=True, grace_expired=False)}" if run.cut_short else ""
    return f"{subject} FAILED: {end.describe()}{program}{remark}"


def _planned_end(run: HookEvent) -> str:
    """Return how the job ended in a planned stop."""
    if remark := end_remark(
        cut_short=run.cut_short, grace_expired=run.grace_expired, needed_sigkill=run.needed_sigkill
    ):
        return f"job ended: {remark}"
    called_off = ", which was called off" if run.called_off else ""
    return f"job finished before {cause_text(run.planned_stop)}{called_off}"


# -- links and members -------------------------------------------------------------------------------------------------


def _of_links(events: Iterable[Decoded]) -> Iterator[Happening]:
    """Yield the cuts that fault injection makes in the network.

    All nodes report each cut within a moment. So the reports within `QUICK_MS` are one line, with the time of the first
    report and the text of the last. A line that repeats the one before is left out.
    """
    lost: dict[NodeId, frozenset[NodeId]] = {}  # For each node, the nodes from which it is cut off.
    lines: list[Happening] = []
    for event, body in events:
        match body:
            case MembershipEvent() if not body.outgoing:  # A change of the members is complete.
                members = {*body.voters, *body.learners}
                lost = {node: others & members for node, others in lost.items() if node in members}
                continue
            case FaultEvent():  # A link that is cut in one direction is as useless as one that is cut in both.
                lost[event.node] = frozenset((*body.lost_to, *body.deaf_to))
            case StartedEvent() if lost.get(event.node):  # A restart ends the injected fault.
                lost[event.node] = frozenset()
            case _:
                continue
        fresh = Happening(event.wall_ms, CLUSTER, _cut_text(lost), is_bad=any(lost.values()))
        if lines and event.wall_ms - lines[-1].at_ms < QUICK_MS:
            lines[-1] = fresh._replace(at_ms=lines[-1].at_ms)
        else:
            lines.append(fresh)
    for _, equal in groupby(lines, key=lambda line: line.text):
        yield next(equal)


def _cut_text(lost: Mapping[NodeId, frozenset[NodeId]]) -> str:
    """Return the state of the network, given the nodes from which each node is cut off."""
    if not any(lost.values()):
        return "network healed"
    groups = groups_of(lost)
    if len(groups) == 1:
        links = sorted({"-".join(sorted((node, other))) for node, others in lost.items() for other in others})
        return f"links cut by fault injection: {' '.join(links)}"
    return f"network partitioned by fault injection: {' | '.join(map(' '.join, groups))}"


def _of_members(events: Iterable[Decoded]) -> Iterator[Happening]:
    """Yield the changes of the voters. Each node reports each one."""
    voters: tuple[NodeId, ...] = ()
    newest = 0
    for event, body in events:
        if not isinstance(body, MembershipEvent) or body.index <= newest or body.outgoing:
            continue
        newest = body.index
        new_voters = body.voters
        if voters and set(new_voters) != set(voters):
            changes = [f"{node} joined" for node in new_voters if node not in voters]
            changes += [f"{node} was removed" for node in voters if node not in new_voters]
            count = "1 voter" if len(new_voters) == 1 else f"{len(new_voters)} voters"
            yield Happening(event.wall_ms, CLUSTER, f"{', '.join(changes)} (now {count})")
        voters = new_voters


# -- nodes -------------------------------------------------------------------------------------------------------------


def _of_node(each: Decoded, is_supervised: bool) -> Happening | None:
    """Return the line for an event that concerns one node alone; None if it needs none."""
    event, body = each
    match body:
        case StoppingEvent() if not is_supervised:
            return Happening(event.wall_ms, event.node, f"shutting down ({body.reason})", is_bad=True)
        case RoleEvent(prev_role=Role.LEADER, reason="quorum_lost"):
            return Happening(event.wall_ms, event.node, "stepped down: lost quorum", is_bad=True)
        case DataLostEvent(node=event.node):
            return Happening(
                event.wall_ms, event.node, f"LOST ITS DATA. Run: zraft member replace {event.node}", is_bad=True
            )
        case ViolationEvent():
            return Happening(event.wall_ms, CLUSTER, f"BROKEN GUARANTEE: {body.text}", is_bad=True)
        case ProcessEvent():
            return _of_process(event, body.what, body.reason or "")
    return None


def _split_restarts(events: Sequence[Decoded], *, looks_ahead: bool) -> tuple[list[Happening], list[Decoded]]:
    """Return one line for each planned restart, and the events that belong to none.

    The supervisor marks the restarts that it was asked for. With `looks_ahead`, a clean stop that a start follows is
    a restart too.
    """
    stops: dict[NodeId, list[Decoded]] = {}  # For each node that has stopped cleanly, the events of that stop.
    restarts: list[list[Decoded]] = []  # The events of each possible restart.
    for each in events:
        event, body = each
        steps_so_far = stops.get(event.node)
        match body:
            case StartedEvent() if steps_so_far:
                del stops[event.node]
                was_told_to_stop = any(map(_is_supervisor_stop, steps_so_far))
                limit_ms = TOGETHER_MS if was_told_to_stop else RESTART_MS
                if event.wall_ms - steps_so_far[0].event.wall_ms < limit_ms:
                    restarts.append([*steps_so_far, each])
            case ProcessEvent(what="started"):
                continue
            case ProcessEvent(planned=True):
                stops.setdefault(event.node, []).append(each)
            case StoppingEvent(planned=True) if looks_ahead:
                stops.setdefault(event.node, []).append(each)
            case ProcessEvent(what="stopped") if steps_so_far:
                steps_so_far.append(each)
            case ProcessEvent() if steps_so_far:  # The node has failed on its way.
                restarts.append(stops.pop(event.node))
    restarts += stops.values()
    restarts = [steps for steps in restarts if any(map(_shows_restart, steps))]
    used = {id(each) for steps in restarts for each in steps}
    lines = [Happening(first.event.wall_ms, first.event.node, "restarted", "restarted") for first, *_ in restarts]
    return sorted(lines), [each for each in events if id(each) not in used]


def _is_supervisor_stop(each: Decoded) -> bool:
    return isinstance(each.body, ProcessEvent) and each.body.what == "stopped"


def _shows_restart(each: Decoded) -> bool:
    """Return whether an event shows that a stop is part of a restart: it was ordered as one, or a start follows."""
    is_restart_order = isinstance(each.body, ProcessEvent) and each.body.planned
    return is_restart_order or isinstance(each.body, StartedEvent)


def _fold_restarts(lines: Sequence[Happening]) -> Iterator[Happening]:
    """Yield one line for nodes that were restarted in turn."""
    groups: list[list[Happening]] = []
    for line in lines:
        if (
            groups
            and line.at_ms - groups[-1][-1].at_ms < RESTART_MS
            and all(line.node != each.node for each in groups[-1])
        ):
            groups[-1].append(line)
        else:
            groups.append([line])
    for first, *more in groups:
        nodes = " ".join(each.node for each in (first, *more))
        line = first._replace(node=CLUSTER, text=f"{nodes} restarted") if more else first
        yield line


def _of_difference(event: Event, difference: DifferenceEvent) -> Happening:
    if difference.what == "ended":
        return Happening(event.wall_ms, event.node, f"agrees again in the state machine {difference.machine}")
    return Happening(event.wall_ms, event.node, f"DIVERGED: {difference.text}", is_bad=True)


def fold_starts(starts: Iterable[Happening]) -> Iterator[Happening]:
    """Yield one line for the nodes that start together. `starts` are in the order of time."""
    groups: list[list[Happening]] = []
    for line in starts:
        if groups and line.at_ms - groups[-1][0].at_ms < TOGETHER_MS:
            groups[-1].append(line)
        else:
            groups.append([line])
    for group in groups:
        nodes = {line.node for line in group}
        if len(nodes) == 1:
            yield group[-1]
        else:
            yield Happening(group[0].at_ms, CLUSTER, f"{len(nodes)} nodes started")


def _of_process(event: Event, what: str, reason: str) -> Happening | None:
    """Return the line for an event of the supervisor; None if it needs none."""
    texts = {
        "ended": f"DOWN: {brief(reason)}",
        "stopped": reason,
        "failed": f"FAILED, and will not be restarted: {brief(reason)}",
        "paused": reason,
        "resumed": "resumed",
    }
    kind = "down" if what == "ended" else ""
    if what in texts:
        return Happening(event.wall_ms, event.node, texts[what], kind, what != "resumed")
    return None


# -- folding -----------------------------------------------------------------------------------------------------------


def _fold(lines: Sequence[Happening]) -> list[Happening]:
    """Merge repeated lines: a job that fails on one node after another, and a node in a crash loop."""
    folded: list[Happening] = []
    for (kind, _), group in groupby(lines, key=_what_repeats):
        together = list(group)
        if kind == "down" and sum(line.kind == "down" for line in together) >= FAILURES_MIN:
            folded += _crashes(together)
            continue
        if kind == "failed" and sum(line.kind == "failed" for line in together) >= FAILURES_MIN:
            folded += _failures(together)
        else:
            folded += together
    return folded


def _what_repeats(line: Happening) -> tuple[str, str]:
    """Return the key under which adjacent lines may be folded: the kind of the loop, and its node if it has one.

    A failing job alternates with elections, on any node. The crashes of one node alternate with its starts.
    """
    if line.kind in ("leads", "failed"):
        return "failed", ""
    return ("down", line.node) if line.kind in ("down", "started") else ("", "")


def _counted(lines: Sequence[Happening]) -> Iterator[Happening]:
    """Yield one line for those with the same text, at the time of the last."""
    for text in dict.fromkeys(line.text for line in lines):
        equal = [line for line in lines if line.text == text]
        since = spoken((equal[-1].at_ms - equal[0].at_ms) / 1_000)
        yield equal[-1]._replace(text=f"{text}, {len(equal)} times in {since}") if equal[1:] else equal[0]


def _crashes(lines: Sequence[Happening]) -> list[Happening]:
    """Keep the first end of a node, and fold the others."""
    ends = [line for line in lines if line.kind == "down"]
    last = ends[-1]
    since = spoken((last.at_ms - ends[0].at_ms) / 1_000)
    again = Happening(last.at_ms, last.node, f"{last.text} ({len(ends) - 1} more times in {since})", "down", True)
    return [ends[0], again, *(line for line in lines if line.at_ms > last.at_ms)]


def _failures(lines: Sequence[Happening]) -> list[Happening]:
    """Keep the first failure of the job, and fold the others."""
    first = next(place for place, line in enumerate(lines) if line.kind == "failed")
    rest = lines[first + 1 :]
    failures = [line for line in rest if line.kind == "failed"]
    if len(failures) < FAILURES_MIN - 1:
        return list(lines)
    since = spoken((failures[-1].at_ms - lines[first].at_ms) / 1_000)
    nodes = list(dict.fromkeys(line.node for line in failures))
    text = f"job FAILED {len(failures)} more times in {since}, on {' '.join(nodes)}"
    last_leader = [line for line in rest if line.kind == "leads"][-1:]
    return [*lines[: first + 1], Happening(failures[-1].at_ms, CLUSTER, text, "failed", True), *last_leader]
