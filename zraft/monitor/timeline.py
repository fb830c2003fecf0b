"""What happened to a cluster: one line for each thing that people want to know, from the many events of its nodes.

An election makes thirty events on five nodes, and is one line here: who leads, who voted for it, and what became of the
leader before. Lines that would repeat themselves are folded into one.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from zraft.client.observe.leaderperiods import LeaderPeriod, leader_periods
from zraft.client.observe.verdict import brief, groups_of
from zraft.config.job.definition import SHELL
from zraft.raft.types import NodeId, Role, Term
from zraft.text import one_line, spoken
from zraft.wire.events import Event

CLUSTER = "--"
"""Stands for all nodes in the place of a name."""
KINDS = frozenset(
    (
        *("role", "candidacy", "transfer", "hook", "started", "stopping", "process", "fault", "membership"),
        *("data_lost", "difference", "violation", "job"),
    )
)
"""The kinds of events from which `happenings` learns."""
LEADERLESS_MS = 1_000
"""An election takes less time. After that it is worth a line that there is no leader."""
TOGETHER_MS = 5_000
"""Nodes that start within this time are one line."""
QUICK_MS = 1_000
"""A script that ends within this time gets no line for its start."""
RESTART_MS = 60_000
"""A node that starts within this time after a clean stop was restarted, unless it was told to stop."""
FAILURES_MIN = 3
"""So many failures of the leader script in a row are folded."""


class Happening(NamedTuple):
    """One line about the cluster."""

    at_ms: int
    """When, in milliseconds since 1970."""
    node: str
    """A node, or `CLUSTER`."""
    text: str
    kind: str = ""
    """leads, leaderless, runs, failed, down, started, restarted, replaced, or empty for all others."""
    is_bad: bool = False
    term: Term = 0
    """With leads and leaderless: the term of the new leader, or of the last one."""


def is_relevant(event: Event) -> bool:
    """Return whether the event can change what `happenings` returns."""
    return event.kind in KINDS and event.data.get("state") != "output"


def happenings(events: Iterable[Event], *, folds: bool = True) -> list[Happening]:
    """Return what happened, oldest first.

    `events` may be in any order. `folds` merges repeated lines, which is impossible once they are printed.
    """
    ordered = sorted(events, key=lambda event: event.wall_ms)
    supervised = {event.node for event in ordered if event.kind == "process"}
    restarts, others = _split_restarts(ordered, looks_ahead=folds)
    starts = [Happening(each.wall_ms, each.node, "started", "started") for each in others if each.kind == "started"]
    found = [
        *_of_leaders(leader_periods([], ordered), ordered),
        *_of_scripts(ordered),
        *_of_links(ordered),
        *_of_members(ordered),
        *(_fold_restarts(restarts) if folds else restarts),
        *(fold_starts(starts) if folds else starts),
        *(_of_difference(event) for event in ordered if event.kind == "difference"),
        *(_of_stop(event) for event in ordered if event.kind == "job"),
        *(line for event in others if (line := _of_node(event, event.node in supervised)) is not None),
    ]
    found.sort(key=lambda each: each.at_ms)
    return _fold(found) if folds else found


# -- leaders -----------------------------------------------------------------------------------------------------------


def _of_leaders(periods: Sequence[LeaderPeriod], events: Iterable[Event]) -> Iterator[Happening]:
    votes = {
        event.data["term"]: " ".join(event.data.get("votes_for", ()))
        for event in events
        if event.kind == "candidacy" and event.data.get("outcome") == "won"
    }
    before: LeaderPeriod | None = None
    for period in periods:
        if before is not None and before.to_ms is not None and period.from_ms - before.to_ms >= LEADERLESS_MS:
            yield _no_leader(before)
        about = f": votes of {votes[period.term]}" if votes.get(period.term) else ""
        former = f"; before: {before.node}, {before.why}" if before is not None and before.why else ""
        yield Happening(
            period.from_ms, period.node, f"LEADS term {period.term}{about}{former}", "leads", term=period.term
        )
        before = period
    if before is not None and before.to_ms is not None:
        yield _no_leader(before)


def _no_leader(after: LeaderPeriod) -> Happening:
    assert after.to_ms is not None, "it still leads"
    return Happening(
        after.to_ms, CLUSTER, f"NO LEADER; before: {after.node}, {after.why}", "leaderless", True, after.term
    )


# -- scripts -----------------------------------------------------------------------------------------------------------


def _of_scripts(events: Iterable[Event]) -> Iterator[Happening]:
    """Yield the ends of users' leader scripts, the starts of those that run for longer, and the failures of others."""
    running: dict[tuple[NodeId, str, int], Event] = {}
    for event in events:
        data = event.data
        if event.kind != "hook" or data.get("event") not in ("leader", "follower", "stop"):
            continue
        if data["event"] != "leader" or data.get("is_bundled"):
            if data.get("exit_code") != 0 and (text := _script_end(data)) is not None:
                yield Happening(_at(event), event.node, text, is_bad=True)
            continue
        key = event.node, str(data.get("life", event.boot_id)), int(data.get("seq", 0))
        if data.get("state") == "started":
            running[key] = event
            continue
        begun = running.pop(key, None)
        if begun is not None and _at(event) - _at(begun) >= QUICK_MS:
            yield Happening(_at(begun), event.node, "leader script runs", "runs")
        if (text := _script_end(data)) is not None:
            is_bad = data.get("exit_code") != 0
            yield Happening(_at(event), event.node, text, "failed" if is_bad else "", is_bad)
    for event in running.values():
        yield Happening(_at(event), event.node, "leader script runs", "runs")


def _of_stop(event: Event) -> Happening:
    if event.data.get("what") != "stopped":
        return Happening(event.wall_ms, CLUSTER, f"job {event.data.get('what', 'started')} by command")
    reason = f": {event.data['reason']}" if event.data.get("reason") else ""
    return Happening(event.wall_ms, CLUSTER, one_line(f"JOB STOPPED by command{reason}"))


def _script_end(data: dict[str, Any]) -> str | None:
    """Return how a script ended; None if it was ended because the node no longer leads."""
    script = f"{data.get('event')} script"
    file = data.get("hook")
    program = f" ({file})" if file and file != SHELL[0] else ""
    match data.get("state"):
        case "ended" if data.get("exit_code") == 0:
            return f"{script} succeeded"
        case "ended":
            how = f"signal {data['signal']}" if data.get("signal") else f"exit code {data.get('exit_code')}"
            return f"{script} FAILED: {how}{program}"
        case "failed":
            return f"{script} FAILED: cannot be run: {data.get('reason')}"
        case "killed" if data.get("reason") in ("timeout", "keeper_died", "guard_died"):
            return f"{script} FAILED: {str(data['reason']).replace('_', ' ')}{program}"
    return None


def _at(event: Event) -> int:
    """Return when something happened to a script. The event can be later, if a later process of the node reports it."""
    return int(event.data.get("at_ms", event.wall_ms))


# -- links and members -------------------------------------------------------------------------------------------------


def _of_links(events: Iterable[Event]) -> Iterator[Happening]:
    """Yield the cuts that tests make in the network. All nodes report each one within a moment."""
    lost: dict[NodeId, frozenset[NodeId]] = {}
    last: Happening | None = None
    for event in events:
        if event.kind == "membership" and not event.data.get("outgoing"):
            members = {*event.data.get("voters", ()), *event.data.get("learners", ())}
            lost = {node: others & members for node, others in lost.items() if node in members}
        if event.kind != "fault" and not (event.kind == "started" and lost.get(event.node)):  # A start heals.
            continue
        # A link that is cut in one direction is as useless as one that is cut in both.
        lost[event.node] = frozenset(event.data.get("lost_to", ())) | frozenset(event.data.get("deaf_to", ()))
        fresh = Happening(event.wall_ms, CLUSTER, _cut_text(lost), is_bad=any(lost.values()))
        if last is not None and event.wall_ms - last.at_ms >= QUICK_MS:
            yield last
            last = None
        last = fresh if last is None else fresh._replace(at_ms=last.at_ms)
    if last is not None:
        yield last


def _cut_text(lost: Mapping[NodeId, frozenset[NodeId]]) -> str:
    if not any(lost.values()):
        return "network whole again"
    groups = groups_of(lost)
    if len(groups) == 1:
        links = sorted({"-".join(sorted((node, other))) for node, others in lost.items() for other in others})
        return f"LINKS CUT for a test: {' '.join(links)} (zraft cluster heal)"
    return f"NETWORK CUT for a test: {' | '.join(map(' '.join, groups))} (zraft cluster heal)"


def _of_members(events: Iterable[Event]) -> Iterator[Happening]:
    """Yield the changes of the voters. Each node reports each one."""
    voters: tuple[NodeId, ...] = ()
    newest = 0
    for event in events:
        if event.kind != "membership" or event.data.get("index", 0) <= newest or event.data.get("outgoing"):
            continue
        newest, now = event.data["index"], tuple(event.data.get("voters", ()))
        if voters and set(now) != set(voters):
            changes = [f"{node} joined" for node in now if node not in voters]
            changes += [f"{node} was removed" for node in voters if node not in now]
            yield Happening(
                event.wall_ms,
                CLUSTER,
                f"{', '.join(changes)}; {len(now)} {'node votes' if len(now) == 1 else 'nodes vote'} now",
            )
        voters = now


# -- nodes -------------------------------------------------------------------------------------------------------------


def _of_node(event: Event, is_supervised: bool) -> Happening | None:
    """Return the line for an event that concerns one node alone; None if it needs none."""
    data = event.data
    reason = str(data.get("reason", ""))
    match event.kind:
        case "stopping" if not is_supervised:
            return Happening(event.wall_ms, event.node, f"stops: {reason}", is_bad=True)
        case "role" if data.get("prev_role") == Role.LEADER and reason == "quorum_lost":
            return Happening(event.wall_ms, event.node, "no longer leads: no majority answered", is_bad=True)
        case "data_lost" if data.get("node") == event.node:
            return Happening(
                event.wall_ms, event.node, f"HAS LOST ITS DATA: zraft member replace {event.node}", is_bad=True
            )
        case "violation":
            return Happening(event.wall_ms, CLUSTER, f"BROKEN GUARANTEE: {data.get('text')}", is_bad=True)
        case "process":
            return _of_process(event, str(data.get("what")), reason)
    return None


def _split_restarts(events: Sequence[Event], *, looks_ahead: bool) -> tuple[list[Happening], list[Event]]:
    """Return one line for each planned restart, and the events that belong to none.

    The supervisor marks the restarts that it was asked for. With `looks_ahead`, a clean stop that a start follows is
    a restart too.
    """
    stops: dict[NodeId, list[Event]] = {}
    restarts: list[list[Event]] = []
    for event in events:
        stop = stops.get(event.node)
        if event.kind == "started" and stop:
            del stops[event.node]
            is_stop_order = any(each.data.get("what") == "stopped" for each in stop)
            if event.wall_ms - stop[0].wall_ms < (TOGETHER_MS if is_stop_order else RESTART_MS):
                restarts.append([*stop, event])
        elif event.kind == "process" and event.data.get("what") == "started":
            continue
        elif event.data.get("planned") and (looks_ahead or event.kind == "process"):
            stops.setdefault(event.node, []).append(event)
        elif event.kind == "process" and stop and event.data.get("what") == "stopped":
            stop.append(event)
        elif event.kind == "process" and stop:  # The node has failed on its way.
            restarts.append(stops.pop(event.node))
    restarts += stops.values()
    restarts = [each for each in restarts if any(one.kind == "started" or _is_restart_order(one) for one in each)]
    used = {id(event) for each in restarts for event in each}
    lines = [Happening(each[0].wall_ms, each[0].node, "restarted", "restarted") for each in restarts]
    return sorted(lines), [event for event in events if id(event) not in used]


def _is_restart_order(event: Event) -> bool:
    return event.kind == "process" and event.data.get("planned") is True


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
        yield first._replace(node=CLUSTER, text=f"{nodes} restarted") if more else first


def _of_difference(event: Event) -> Happening:
    if event.data.get("what") == "ended":
        return Happening(event.wall_ms, event.node, f"agrees again in the state machine {event.data.get('machine')}")
    return Happening(event.wall_ms, event.node, f"DIVERGED: {event.data.get('text')}", is_bad=True)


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
        yield group[-1] if len(nodes) == 1 else Happening(group[0].at_ms, CLUSTER, f"{len(nodes)} nodes started")


def _of_process(event: Event, what: str, reason: str) -> Happening | None:
    texts = {
        "ended": f"DOWN: {brief(reason)}",
        "stopped": reason,
        "failed": f"FAILED, and will not be restarted: {brief(reason)}",
        "paused": reason,
        "resumed": "resumed",
    }
    kind = "down" if what == "ended" else ""
    return Happening(event.wall_ms, event.node, texts[what], kind, what != "resumed") if what in texts else None


# -- folding -----------------------------------------------------------------------------------------------------------


def _fold(lines: Sequence[Happening]) -> list[Happening]:
    """Merge repeated lines: a leader script that fails on one node after another, and a node in a crash loop."""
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
    """Return what lines have in common that may be folded."""
    if line.kind in ("leads", "failed"):
        return "failed", ""
    return ("down", line.node) if line.kind in ("down", "started") else ("", "")


def _crashes(lines: Sequence[Happening]) -> list[Happening]:
    """Keep the first end of a node, and fold the others."""
    ends = [line for line in lines if line.kind == "down"]
    last = ends[-1]
    since = spoken((last.at_ms - ends[0].at_ms) / 1_000)
    again = Happening(last.at_ms, last.node, f"{last.text} ({len(ends) - 1} more times in {since})", "down", True)
    return [ends[0], again, *(line for line in lines if line.at_ms > last.at_ms)]


def _failures(lines: Sequence[Happening]) -> list[Happening]:
    """Keep the first failure of the leader script, and fold the others."""
    first = next(place for place, line in enumerate(lines) if line.kind == "failed")
    rest = lines[first + 1 :]
    failures = [line for line in rest if line.kind == "failed"]
    if len(failures) < FAILURES_MIN - 1:
        return list(lines)
    since = spoken((failures[-1].at_ms - lines[first].at_ms) / 1_000)
    nodes = list(dict.fromkeys(line.node for line in failures))
    text = f"leader script FAILED {len(failures)} more times in {since}, on {' '.join(nodes)}"
    last_leader = [line for line in rest if line.kind == "leads"][-1:]
    return [*lines[: first + 1], Happening(failures[-1].at_ms, CLUSTER, text, "failed", True), *last_leader]
