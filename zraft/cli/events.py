"""``zraft events``: the events that the nodes have recorded, as lines of text or JSON.

`zraft monitor` prints events with the same functions.
"""

import sys
from collections.abc import Callable
from typing import Annotated, Any

import typer

from zraft.cli.common.awaited import awaited
from zraft.cli.common.options import SINCE_HELP, AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.target import chosen, client_config
from zraft.client.observe.eventlog import completed, follow, merged, read_past, readings
from zraft.client.observe.roles import resolve_roles
from zraft.client.transport.status import refreshed
from zraft.cluster.localrecords import LocalRecords
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, Unavailable
from zraft.text import ascii_json, iso, one_line
from zraft.wire.events import RECORDED, Event, as_json

app = typer.Typer(add_completion=False)

_KINDS = ", ".join(sorted(RECORDED))
_NOT_SHOWN = frozenset(("status", "heartbeat"))
"""Kinds too frequent to print as text: a status each second, and up to hundreds of heartbeats."""


@app.command()
def events(
    *,
    node: Annotated[
        list[str] | None, typer.Option(metavar="NODE", help="Only events of this node; repeatable.")
    ] = None,
    kind: Annotated[
        list[str] | None, typer.Option(metavar="KIND", help=f"Only events of this kind; repeatable. {_KINDS}.")
    ] = None,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=SINCE_HELP)] = None,
    follows: Annotated[bool, typer.Option("--follow", "-f", help="Also print new events, until Ctrl-C.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    json: AsJson = False,
) -> None:
    """Print the recorded events of all nodes, oldest first.

    Each node records its changes of role, votes, candidacies, hook runs, starts and stops, among others. It keeps the
    newest 16 MiB. If a node does not answer, its events are read from its files, if these are on this host. Otherwise
    they are missing; with -f they are printed when it answers again.

    --json prints one array; with -f, one event per line.
    """
    config = client_config(config_file)
    kinds = list(dict.fromkeys(kind or []))
    for each in kinds:
        if each not in RECORDED:
            raise ConfigError(f"--kind: events of kind {each!r} are not recorded; choose from {_KINDS}")
    if (located := awaited(config) if follows else refreshed(config)) is None:
        return
    config = located
    records, wanted = LocalRecords(config), resolve_roles(config, node or [])
    removed = records.former(wanted)
    others = [name for name in wanted if name not in removed]
    present = chosen(config, others) if others or not wanted else []
    endpoints = {name: config.node(name).client for name in present}
    begin_ms = since_ms(since)
    past = read_past(
        config.cluster_id, endpoints, kinds=kinds, since_ms=begin_ms, timeout_s=timeout, keyring=keyring_of(config)
    )
    past = completed(past, records, [*present, *removed], kinds, begin_ms)
    silence = Unavailable(
        f"none of {', '.join(endpoints)} answers ({config.source}); start the cluster with zraft cluster up"
    )
    is_silent = len(past.unanswered) == len(endpoints) > 0 and not follows
    if is_silent and not past.streams:
        raise silence
    for note in past.notes():
        print_note(note)
    if json and not follows:
        print(f"[{','.join(map(event_as_json, merged(past.streams)))}]")
        if is_silent:
            raise silence
        return
    width = max(map(len, (*endpoints, *removed)))

    def show(found: list[Event]) -> None:
        for event in found:
            print(event_as_json(event) if json else event_as_text(event, width, dated=True))
        sys.stdout.flush()

    show(merged(past.streams))
    if is_silent:
        raise silence
    if follows:
        follow(config, past.readings, show, lambda name: [] if wanted else readings(name, kinds, begin_ms))


def print_note(text: str) -> None:
    """Print a note to standard error, for example that a node does not answer."""
    print(f"zraft: note: {text}", file=sys.stderr)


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
    moment = iso(event.wall_ms)
    clock = moment if dated else moment[moment.index("T") + 1 : -1]
    role = "" if brief else f"{event.role or '-':<13} "
    head = f"{clock} {event.node:<{width}} t{event.term:<3} {role}{event.kind:<8} "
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
    return (f"{text}: {', '.join(about)}" if about else text) + output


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
    "process": lambda data: f"{data.get('what')}{': ' + str(data['reason']) if data.get('reason') else ''}",
}
