"""When each leadership really ended, and why, from what nodes and supervisor have recorded.

The log has every leader, and when the next one was elected. Between the two there may have been no leader for a long
time. The events tell more: those of the leader, of its successor, and of the supervisor about the leader's process.

`judged_periods` works in four steps. `_winners` finds who has won each term. `_clues` turns events into *clues* about
the end of each term's leadership. `_end` then picks the clue that explains the end best. Such a clue can be much later
than the end, so `_dated` moves it back to the last contact between the leader and its followers. A `Decoded` is a pair
of an event and its decoded *body*.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import zip_longest
from math import inf
from typing import NamedTuple

from zraft.client.observe.last_contact import Contacts, Link, contacts
from zraft.machines.history.commands import Leadership
from zraft.raft.transfer_reason import UNSTATED, TransferReason, Why
from zraft.raft.types import Cause, NodeId, Role, Term
from zraft.wire.endings import Ending, ending_of_transfer
from zraft.wire.event_reading import Decoded, decoded
from zraft.wire.event_types import (
    CandidacyEvent,
    FaultEvent,
    HookEvent,
    HookState,
    JobChange,
    JobEvent,
    ProcessEvent,
    RoleEvent,
    StartedEvent,
    StoppingEvent,
    TransferEvent,
)
from zraft.wire.events import Event
from zraft.wire.script_exit import ExitReason, Result, ScriptExit
from zraft.wire.script_lease import StopCause
from zraft.wire.transfer_words import job_failed

PERIOD_KINDS = [
    "candidacy",
    "vote",
    "role",
    "hook",
    "transfer",
    "stopping",
    "started",
    "fault",
    "process",
    "job",
    "run",
]
"""The kinds of events from which `leader_periods` learns."""
TIME_UNKNOWN = " (time unknown)"
"""Ends the `why` of a leadership whose end no node has recorded. Its `to_ms` is the earliest possible end."""
SLACK_MS = 1_000
"""The assumed maximum clock skew between hosts."""
AT_ONCE_MS = 2_000
"""A leader that was paused finds out within this time that it no longer leads."""
STOPPING_MS = 60_000
"""The process of a stopping leader ends within this time after it has given up leadership."""
NOTICED_MS = 10_000
"""A slow node records its new role within this time after the end of a leadership."""
_STEPPED_DOWN = {
    "quorum_lost": "lost quorum",
    "disk_stalled": "disk has stalled",
    "removed": "removed",
}
"""The text for each reason for which a leader steps down."""
_BY_CAUSE: dict[str, str] = {
    Cause.TIMEOUT: "became unreachable",
    Cause.NOTICE: "process ended",
    Cause.TRANSFER: "transferred",
}
"""The text for the end of a leadership, by the cause of the next election."""
_ENDINGS: dict[str, Ending] = {
    "quorum_lost": Ending.CUT_OFF,
    "disk_stalled": Ending.UNFIT,
    "removed": Ending.REMOVED,
    Cause.TIMEOUT: Ending.HOST_LOST,
    Cause.NOTICE: Ending.NODE_DIED,
    Cause.TRANSFER: Ending.TRANSFER,
}
"""The ending, by the reason for stepping down or by the cause of the next election."""


class LeaderPeriod(NamedTuple):
    """The time for which one node led."""

    term: Term
    node: NodeId
    from_ms: int
    """When the node was elected, in milliseconds since 1970."""
    to_ms: int | None
    """When the node ceased to lead, or was last known to lead; None while it leads."""
    why: str
    """Why the leadership ended, as text; empty while the node leads."""
    confirmed: Leadership | None = None
    """The replicated log's record of this leadership; None if the log could not be read."""


class JudgedPeriod(NamedTuple):
    """A leadership, and why it has ended. `ending` is None while it lasts."""

    period: LeaderPeriod
    ending: Ending | None
    transfer: Why = UNSTATED
    """The leader's reason, if it has transferred leadership."""


class _Won(NamedTuple):
    """A won election."""

    term: Term
    node: NodeId
    at_ms: int
    cause: str | None
    log: Leadership | None = None


class _Clue(NamedTuple):
    """A record that may explain the end of a leadership."""

    kind: str
    """What the record says about the leader.

    * ``gave up``, ``stepped down``: it has ended its leadership on purpose, or because it could not go on.
    * ``script``: its leader hook has ended. `why` says how it has failed, if it has.
    * ``stops``, ``ended``, ``started``, ``paused``, ``resumed``: what has happened to its process.
    * ``cut``: fault injection has partitioned it from the nodes in `text`, or has healed that if `text` is empty.
    * ``unheard``: its followers have stopped receiving its heartbeats, and there is no successor yet.
    * ``replaced``: nothing is known but the next election.
    """
    at_ms: int
    text: str
    ending: Ending = Ending.UNKNOWN
    why: Why = UNSTATED
    """The reason for a transfer."""


def leader_periods(
    leaders: Sequence[Leadership], events: Iterable[Event], silent: Collection[NodeId] = ()
) -> list[LeaderPeriod]:
    """Return when each leader led, oldest first.

    `leaders` come from the log, oldest first, and are empty if it cannot be read. `events` are those of nodes and
    supervisor, in any order. The `silent` nodes do not answer, so they follow no leader now.
    """
    return [each.period for each in judged_periods(leaders, decoded(events), silent)]


def judged_periods(
    leaders: Sequence[Leadership], events: Iterable[Decoded], silent: Collection[NodeId] = ()
) -> list[JudgedPeriod]:
    """Return the `leader_periods`, each with the kind of its end."""
    ordered = sorted(events, key=lambda each: each.event.wall_ms)
    won = _winners(leaders, ordered)
    clues = _clues(won, ordered)
    # The changes of role at which a node has recorded that its host was slow.
    slow = [(event, body) for event, body in ordered if isinstance(body, RoleEvent) and body.slow]
    seen = contacts(ordered, {one.term: one.node for one in won}, {one.term: one.at_ms for one in won}, silent)
    return [
        _period(one, following, clues[one.term], seen[one.term], slow) for one, following in zip_longest(won, won[1:])
    ]


def _winners(leaders: Sequence[Leadership], events: Iterable[Decoded]) -> list[_Won]:
    """Return the winner of each term: from the log, from its own records, or as its followers name it."""
    won: dict[Term, _Won] = {}
    for event, body in events:
        match body:
            case RoleEvent(leader=str(node)):
                won.setdefault(body.term, _Won(body.term, node, event.wall_ms, None))
            case CandidacyEvent(outcome="won"):
                won[body.term] = _Won(body.term, event.node, event.wall_ms, body.cause)
    cause = None  # The log has the cause of each election with the leadership that it has ended.
    for leader in leaders:
        won[leader.term] = _Won(leader.term, leader.node, leader.from_ms, cause, leader)
        cause = leader.ended
    return [won[term] for term in sorted(won)]


def _clues(won: Sequence[_Won], events: Iterable[Decoded]) -> dict[Term, list[_Clue]]:
    """Return for each term what may explain the end of its leadership, the earliest first."""
    by_node: dict[NodeId, list[_Won]] = defaultdict(list)
    for one in won:
        by_node[one.node].append(one)
    leaders = {one.term: one.node for one in won}
    found: dict[Term, list[_Clue]] = defaultdict(list)
    for each in events:
        event, body = each
        if isinstance(body, TransferEvent) and body.leader == leaders.get(event.term, ""):
            found[event.term].append(_transfer_clue(event, body))
        clue = _own_clue(each)
        # A node's own clue belongs to the last election that it had won by then. `won_before` counts those elections.
        terms = by_node.get(event.node)
        won_before = bisect_right(terms, event.wall_ms, key=lambda one: one.at_ms) if terms and clue else 0
        if isinstance(body, HookEvent) and _completes_stop(body):
            found[body.term].append(_Clue("gave up", event.wall_ms, "job stopped", Ending.STOPPED))
        elif clue and isinstance(body, JobEvent):  # The node may win the next term within the same millisecond.
            found[event.term].append(clue)
        elif terms and clue and won_before:
            found[terms[won_before - 1].term].append(clue)
    return found


def _completes_stop(run: HookEvent) -> bool:
    """Return whether the job has finished after ``zraft job stop``, so that its node now ends the term."""
    has_kept_lease = not run.cut_short or run.reason == ExitReason.FAULT
    return run.planned_stop == StopCause.STOP and has_kept_lease and not run.called_off


def _transfer_clue(event: Event, transfer: TransferEvent) -> _Clue:
    why = transfer.cause
    return _Clue("gave up", event.wall_ms, why.text, ending_of_transfer(why.reason), why)


def _own_clue(each: Decoded) -> _Clue | None:
    """Return what an event says about the end of the leadership of its own node."""
    event, body = each
    at_ms = event.wall_ms
    clue = None
    match body:
        case TransferEvent(done=True, target=str()):
            clue = _transfer_clue(event, body)
        case RoleEvent(prev_role=Role.LEADER) if body.reason in _STEPPED_DOWN:
            clue = _Clue("stepped down", at_ms, _STEPPED_DOWN[body.reason], _ENDINGS[body.reason])
        case HookEvent(event="leader", state=HookState.ENDED | HookState.FAILED):
            clue = _Clue("script", at_ms, "", why=_failure(body))
        case JobEvent(ends_term=True):
            clue = _Clue("gave up", at_ms, "job stopped", Ending.STOPPED)
        case JobEvent(what=JobChange.RESTARTED):
            clue = _Clue("gave up", at_ms, "job restarted", Ending.RESTART)
        case JobEvent(what=JobChange.CHANGED):
            clue = _Clue("gave up", at_ms, "job changed", Ending.CHANGED)
        case StoppingEvent():
            clue = _Clue("stops", at_ms, f"stopped: {body.reason}", Ending.SHUTDOWN)
        case StartedEvent():
            clue = _Clue("started", at_ms, "process ended", Ending.NODE_DIED)
        case FaultEvent():
            clue = _Clue("cut", at_ms, " ".join(body.lost_to))
        case ProcessEvent(what="ended" | "stopped" | "failed"):
            clue = _Clue("ended", at_ms, body.reason or "", Ending.NODE_DIED)
        case ProcessEvent(what="paused" | "resumed"):
            clue = _Clue(body.what, at_ms, body.reason or "", Ending.HOST_LOST)
    return clue


def _failure(run: HookEvent) -> Why:
    """Return how a leader hook has failed, as the reason for a transfer; `UNSTATED` if it has not."""
    end = ScriptExit.of_event(run)
    return job_failed(end.describe()) if end is not None and end.result is Result.FAILED else UNSTATED


def _period(
    won: _Won, following: _Won | None, clues: Sequence[_Clue], seen: Contacts, slow: Iterable[tuple[Event, RoleEvent]]
) -> JudgedPeriod:
    """Return the leadership that began with the election `won`, with the end that the clues show."""
    until = inf if following is None else following.at_ms
    end = _end(clues, until, following) or _unheard(seen)
    if end is None:
        return JudgedPeriod(LeaderPeriod(won.term, won.node, won.at_ms, None, "", won.log), None)
    to_ms = int(max(won.at_ms, min(end.at_ms, until)))
    period = LeaderPeriod(won.term, won.node, won.at_ms, to_ms, end.text, won.log)
    has_stopped = end.kind == "ended" and any(clue.kind == "stops" and clue.at_ms <= end.at_ms for clue in clues)
    ending = Ending.SHUTDOWN if has_stopped else end.ending
    period = _with_slow_nodes(period, end, following, slow)
    has_handed_over = end.kind == "gave up" or (following is not None and following.cause == Cause.TRANSFER)
    return JudgedPeriod(period if has_handed_over else _dated(period, end, following, seen), ending, end.why)


def _dated(period: LeaderPeriod, end: _Clue, following: _Won | None, seen: Contacts) -> LeaderPeriod:
    """Return a leadership that has ended, cut off after the last time at which a node has seen it."""
    assert period.to_ms is not None, "it still leads"
    is_timely = end.kind in ("ended", "stops", "paused")  # Unless the leader was frozen or partitioned before.
    if (lost_ms := seen.lost_ms) is not None:
        # A follower that has not noticed the end yet has heard the leader for longer than the others.
        is_pending = is_timely and following is None and seen.has(Link.KEPT)
        is_earlier = lost_ms < period.to_ms - (SLACK_MS if is_timely else 0)
        return period._replace(to_ms=max(period.from_ms, lost_ms)) if is_earlier and not is_pending else period
    were_followers_down = end.ending in (Ending.HOST_LOST, Ending.UNKNOWN) and seen.has(Link.INTERRUPTED, Link.MISSED)
    if is_timely or seen.seen_ms is None or not (end.kind == "started" or were_followers_down):
        return period
    seen_ms = max(seen.seen_ms, period.from_ms + _confirmed_for_ms(period.confirmed))
    return period._replace(to_ms=min(seen_ms, period.to_ms), why=period.why + TIME_UNKNOWN)


def _confirmed_for_ms(logged: Leadership | None) -> int:
    """Return how long a leader has had a quorum at least, because only then does cluster time advance."""
    return 0 if logged is None or logged.to_time_ms is None else logged.to_time_ms - logged.from_time_ms


def _with_slow_nodes(
    period: LeaderPeriod, end: _Clue, following: _Won | None, slow: Iterable[tuple[Event, RoleEvent]]
) -> LeaderPeriod:
    """Add the slow nodes to a reason that would suggest the network; `slow` has their changes of role."""
    lacked_answers = end.kind == "stepped down" and end.ending is Ending.CUT_OFF
    was_unheard = end.kind in ("replaced", "unheard") and end.ending is Ending.HOST_LOST
    if period.to_ms is None or not (lacked_answers or was_unheard):
        return period
    until_ms = min(period.to_ms + NOTICED_MS, inf if following is None else following.at_ms + SLACK_MS)
    found: dict[NodeId, str] = {}
    for event, change in slow:
        if event.node == period.node:
            is_timely = period.from_ms < event.wall_ms <= period.to_ms + NOTICED_MS
            has_led_again = following is not None and following.node == event.node and event.wall_ms > following.at_ms
            counts = is_timely and not has_led_again and change.prev_role == Role.LEADER
        else:
            counts = lacked_answers and period.to_ms - SLACK_MS <= event.wall_ms <= until_ms
        if counts:
            found.setdefault(event.node, f"{event.node} {change.slow}")
    return period._replace(why=f"{period.why} ({', '.join(found.values())})") if found else period


def _end(clues: Sequence[_Clue], until: float, following: _Won | None) -> _Clue | None:
    """Return when and why a leadership ended; None if it has not.

    `clues` are ordered by time. `until` is when the next leader, `following`, was elected; infinite if there is none.
    """
    timely = [clue for clue in clues if clue.at_ms <= until + SLACK_MS]
    # The newest and the first clue of each kind. Below, the first explanation that applies wins.
    newest = {clue.kind: clue for clue in timely}
    first = {clue.kind: clue for clue in reversed(timely)}
    found = (
        _gave_up(clues, newest, following)
        or first.get("ended")
        or first.get("stops")
        or _paused(newest, until)
        or _cut_off(timely, first, until)
        or first.get("stepped down")
        or first.get("started")
    )
    if found is None and following is not None:
        cause = following.cause or ""
        why = _BY_CAUSE.get(cause, "cause unknown")
        return _Clue("replaced", following.at_ms, why, _ENDINGS.get(cause, Ending.UNKNOWN))
    return found


def _gave_up(clues: Iterable[_Clue], newest: Mapping[str, _Clue], following: _Won | None) -> _Clue | None:
    """Return why the leader told another node to take over, if that node did."""
    told = newest.get("gave up")
    if told is None or (following is not None and following.cause not in (None, Cause.TRANSFER)):
        return None
    # `DECLINES` says only that the leader could not run the job. The hook's own failure says more.
    script = newest.get("script", _Clue("", 0, ""))
    if told.why.reason == TransferReason.DECLINES and script.why.failure:
        return told._replace(text=script.why.text, why=script.why)
    if told.why.reason != TransferReason.STOPPING:
        return told._replace(text=told.text or _BY_CAUSE[Cause.TRANSFER])
    # The leader has handed over because its node was stopping. The supervisor's record of the exit, if any, says why.
    for clue in clues:
        if clue.kind == "ended" and 0 <= clue.at_ms - told.at_ms < STOPPING_MS:
            return told._replace(text=clue.text)
    return told._replace(text=newest.get("stops", told).text)


def _paused(newest: Mapping[str, _Clue], until: float) -> _Clue | None:
    """Return since when a leader did not lead because its process was paused.

    It does not lead again after the pause if it steps down at once: then the others had not heard it for too long.
    """
    paused = newest.get("paused")
    resumed = newest.get("resumed")
    stepped = newest.get("stepped down")
    if paused is None or resumed is None or not paused.at_ms < resumed.at_ms < until:
        return paused
    return paused if stepped is not None and 0 <= stepped.at_ms - resumed.at_ms < AT_ONCE_MS else None


def _cut_off(clues: Iterable[_Clue], first: Mapping[str, _Clue], until: float) -> _Clue | None:
    """Return since when a leader could not lead because a test had cut its connections."""
    end_ms = min(first["stepped down"].at_ms if "stepped down" in first else inf, until)
    cuts = [clue for clue in clues if clue.kind == "cut" and clue.at_ms <= end_ms]
    if not cuts or not cuts[-1].text or end_ms == inf:
        return None
    return _Clue("cut", int(end_ms), f"partitioned from {cuts[-1].text}", Ending.CUT_OFF)


def _unheard(seen: Contacts) -> _Clue | None:
    """Return since when no other node has heard the newest leader; None if one still does."""
    if seen.seen_ms is None or seen.has(Link.KEPT) or (seen.lost_ms is None and not seen.has(Link.MISSED)):
        return None
    return _Clue("unheard", seen.seen_ms, _BY_CAUSE[Cause.TIMEOUT], Ending.HOST_LOST)
