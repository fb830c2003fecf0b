"""An event as one line of text or JSON, for ``zraft events`` and ``zraft monitor``."""

from collections.abc import Callable
from typing import Any

from zraft.text import ascii_json, iso, one_line
from zraft.wire.events import Event, as_json, happened_ms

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
    moment = iso(happened_ms(event))
    clock = moment if dated else moment[moment.index("T") + 1 : -1]
    role = "" if brief else f"{event.role or '-':<13} "
    term = event.data.get("term", event.term) if event.data.get("by_guard") else event.term
    head = f"{clock} {event.node:<{width}} t{term:<3} {role}{event.kind:<8} "
    return one_line(head + _description(event.kind, event.data))


# -- descriptions, by kind ---------------------------------------------------------------------------------------------


def _description(kind: str, data: dict[str, Any]) -> str:
    describe = _DESCRIBERS.get(kind)
    return describe(data) if describe else " ".join(f"{key}={value}" for key, value in data.items())


def _role(data: dict[str, Any]) -> str:
    role, leader = data.get("role"), data.get("leader")
    text = f"{role} in term {data.get('term')}"
    if leader is not None and role != "leader":
        text += f", follows {leader}"
    about = [str(data["reason"])] if data.get("reason") else []
    if data.get("prev_role") not in (None, role):
        about.append(f"was {data['prev_role']}")
    return f"{text} ({', '.join(about)})" if about else text


def _hook(data: dict[str, Any]) -> str:
    text = f"{data.get('event')} #{data.get('seq')} {data.get('state')}"
    if data.get("state") == "output":
        return f"{text}: {data.get('line')}"
    about = [
        f"{key} {data[key]}" for key in ("reason", "exit_code", "signal", "duration_ms") if data.get(key) is not None
    ]
    output = f": {data['output']}" if data.get("output") else ""
    return (f"{text}: {', '.join(about)}" if about else text) + output + _failed_check(data)


def _failed_check(data: dict[str, Any]) -> str:
    if "check_failure" not in data:
        return ""
    output = f": {data['check_output']}" if data.get("check_output") else ""
    return f"; health check failed ({data['check_failure']}){output}"


def _vote(data: dict[str, Any]) -> str:
    text = f"{'pre-vote' if data.get('pre') else 'vote'} {data.get('what')}"
    for key, word in (("candidate", "for"), ("voter", "by"), ("term", "in term")):
        if data.get(key) is not None:
            text += f" {word} {data[key]}"
    return f"{text}: {data['reason']}" if data.get("reason") else text


def _candidacy(data: dict[str, Any]) -> str:
    text = f"{data.get('outcome')} in term {data.get('term')}, {data.get('duration_ms')} ms after {data.get('cause')}"
    for key, word in (("votes_for", "for"), ("votes_against", "against"), ("expected", "of")):
        if data.get(key):
            text += f"; {word} {_names(data[key])}"
    return text


def _membership(data: dict[str, Any]) -> str:
    groups = ("voters", "outgoing", "learners", "registered")
    return "; ".join(f"{group} {_names(data[group])}" for group in groups if data.get(group))


def _transfer(data: dict[str, Any]) -> str:
    why = f" ({data['why']})" if data.get("why") else ""
    why += _failed_check(data)
    if "target" not in data:
        return f"told by {data.get('leader')} to start an election{why}"
    return f"to {data['target']}: {'target told to start an election' if data.get('done') else 'aborted'}{why}"


def _heartbeat(data: dict[str, Any]) -> str:
    way = "to" if data.get("what") == "sent" else "from"
    return f"{data.get('what')} {way} {data.get('peer')}, round {data.get('round')}"


def _started(data: dict[str, Any]) -> str:
    return f"zraft {data.get('version')} (pid {data.get('pid')}), {data.get('entries')} entries recovered"


def _rejected(data: dict[str, Any]) -> str:
    return f"{data.get('count')} messages dropped on the {data.get('socket')} socket; the last: {data.get('reason')}"


def _what_and_why(data: dict[str, Any]) -> str:
    return f"{data.get('what')}: {data['reason']}" if data.get("reason") else str(data.get("what"))


def _names(value: Any) -> str:
    return " ".join(map(str, value)) if isinstance(value, list | tuple) else str(value)


_DESCRIBERS: dict[str, Callable[[dict[str, Any]], str]] = {
    "role": _role,
    "difference": lambda data: f"{data.get('what')}: {data.get('text')}",
    "entry": lambda data: f"{data.get('index')}@{data.get('term')} {data.get('kind')} {data.get('text')}",
    "log": lambda data: f"{data.get('level')} {data.get('message')}",
    "hook": _hook,
    "vote": _vote,
    "candidacy": _candidacy,
    "membership": _membership,
    "transfer": _transfer,
    "data_lost": lambda data: f"{data.get('node')} has lost its data",
    "heartbeat": _heartbeat,
    "started": _started,
    "rejected": _rejected,
    "stopping": lambda data: str(data.get("reason", "")),
    "process": _what_and_why,
    "job": _what_and_why,
}
