"""An event as one line of text or JSON, for ``zraft events`` and ``zraft monitor``."""

from zraft.raft.types import NodeId
from zraft.text import ascii_json, iso, one_line
from zraft.wire.event_reading import body_of, happened_ms
from zraft.wire.event_types import (
    Body,
    CandidacyEvent,
    DataLostEvent,
    DifferenceEvent,
    EntryEvent,
    HeartbeatEvent,
    HookEvent,
    HookState,
    JobEvent,
    LogEvent,
    MembershipEvent,
    ProcessEvent,
    RejectedEvent,
    RoleEvent,
    StartedEvent,
    StoppingEvent,
    TransferEvent,
    VoteEvent,
)
from zraft.wire.events import Event, as_json
from zraft.wire.script_exit import ExitReason

_NOT_SHOWN = frozenset(("status", "heartbeat"))
"""Kinds too frequent to print as text: a status each second, and up to hundreds of heartbeats."""


def is_shown(event: Event) -> bool:
    """Return whether to print the event as text."""
    return event.kind not in _NOT_SHOWN


def event_as_json(event: Event) -> str:
    """Return the whole record on one line."""
    return ascii_json(as_json(event))


def event_as_text(event: Event, width: int = 0, *, brief: bool = False, dated: bool = False) -> str:
    """Return time (UTC), node, term, role, kind and description on one line.

    `width` is the length of the longest node name. `brief` omits the role, which the monitor's table shows.
    """
    body = body_of(event)
    moment = iso(happened_ms(event, body))
    clock = moment if dated else moment[moment.index("T") + 1 : -1]
    role = "" if brief else f"{event.role or '-':<13} "
    term = body.term if isinstance(body, HookEvent) and body.by_guard else event.term
    head = f"{clock} {event.node:<{width}} t{term:<3} {role}{event.kind:<8} "
    return one_line(head + _description(event, body))


# -- descriptions, by kind ---------------------------------------------------------------------------------------------


def _description(event: Event, body: Body | None) -> str:  # noqa: PLR0912 - one case for each kind
    """Return what an event says. One of an unknown kind, or with invalid data, is shown as its keys and values."""
    match body:
        case RoleEvent():
            text = _role(body)
        case DifferenceEvent():
            text = f"{body.what}: {body.text}"
        case EntryEvent():
            text = f"{body.index}@{body.term} {body.kind} {body.text}"
        case LogEvent():
            text = f"{body.level} {body.message}"
        case HookEvent():
            text = _hook(body)
        case VoteEvent():
            text = _vote(body)
        case CandidacyEvent():
            text = _candidacy(body)
        case MembershipEvent():
            text = _membership(body)
        case TransferEvent():
            text = _transfer(body)
        case DataLostEvent():
            text = f"{body.node} has lost its data"
        case HeartbeatEvent():
            way = "to" if body.what == "sent" else "from"
            text = f"{body.what} {way} {body.peer}, round {body.round}"
        case StartedEvent():
            text = f"zraft {body.version} (pid {body.pid}), {body.entries} entries recovered"
        case RejectedEvent():
            text = f"{body.count} messages dropped on the {body.socket} socket; the last: {body.reason}"
        case StoppingEvent():
            text = body.reason
        case ProcessEvent() | JobEvent():
            text = f"{body.what}: {body.reason}" if body.reason else body.what
        case _:
            text = " ".join(f"{key}={value}" for key, value in event.data.items())
    return text


def _role(change: RoleEvent) -> str:
    text = f"{change.role} in term {change.term}"
    if change.leader is not None and change.role != "leader":
        text += f", follows {change.leader}"
    about = [change.reason] if change.reason else []
    if change.prev_role not in (None, change.role):
        about.append(f"was {change.prev_role}")
    return f"{text} ({', '.join(about)})" if about else text


def _hook(run: HookEvent) -> str:
    text = f"{run.event} #{run.seq} {run.state}"
    if run.state == HookState.OUTPUT:
        return f"{text}: {run.line}"
    is_cancelled = bool(run.target) and run.reason == ExitReason.FINISH
    details = {
        "target": run.target or None,
        "reason": "cancelled" if is_cancelled else run.reason,
        "exit_code": run.exit_code,
        "signal": run.signal,
        "duration_ms": run.duration_ms,
        "not_powered_off": run.not_powered_off or None,
    }
    about = [f"{name} {value}" for name, value in details.items() if value is not None]
    about += [f"planned_stop {run.planned_stop}"] if run.planned_stop else []
    marks = {"called_off": run.called_off, "cut_short": run.cut_short, "grace_expired": run.grace_expired}
    marks["target_answered"] = run.target_answered
    about += [name for name, is_set in marks.items() if is_set]
    output = f": {run.output}" if run.output else ""
    return (f"{text}: {', '.join(about)}" if about else text) + output + _failed_check(run)


def _failed_check(body: HookEvent | TransferEvent) -> str:
    if not body.check_failure:
        return ""
    output = f": {body.check_output}" if body.check_output else ""
    return f"; health check failed ({body.check_failure}){output}"


def _vote(vote: VoteEvent) -> str:
    text = f"{'pre-vote' if vote.pre else 'vote'} {vote.what}"
    if vote.candidate is not None:
        text += f" for {vote.candidate}"
    text += f" in term {vote.term}"
    return f"{text}: {vote.reason}" if vote.reason else text


def _candidacy(ended: CandidacyEvent) -> str:
    text = f"{ended.outcome} in term {ended.term}, {ended.duration_ms} ms after {ended.cause}"
    groups = {"for": ended.votes_for, "against": ended.votes_against, "of": ended.expected}
    return "; ".join([text, *_named(groups)])


def _membership(change: MembershipEvent) -> str:
    groups = {
        "voters": change.voters,
        "outgoing": change.outgoing,
        "learners": change.learners,
        "registered": change.registered,
    }
    return "; ".join(_named(groups))


def _transfer(transfer: TransferEvent) -> str:
    why = f" ({transfer.why})" if transfer.why else ""
    why += _failed_check(transfer)
    if transfer.target is None:
        return f"told by {transfer.leader} to start an election{why}"
    return f"to {transfer.target}: {'target told to start an election' if transfer.done else 'aborted'}{why}"


def _named(groups: dict[str, tuple[NodeId, ...]]) -> list[str]:
    """Return each group that has nodes, as its name and theirs."""
    return [f"{name} {' '.join(nodes)}" for name, nodes in groups.items() if nodes]
