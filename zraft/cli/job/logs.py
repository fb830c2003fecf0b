"""``zraft job logs``: the output of the job and its hooks, from all nodes."""

import json
import sys
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Annotated, Any

import typer

from zraft.admin.job.output import Change, Notice, Output, follow_output, read_output
from zraft.cli.common.options import SINCE_HELP, AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config, unanswered
from zraft.cli.job.place import how_to_give
from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.job.state.job_state import Phase, job_state
from zraft.named_files import make_private
from zraft.supervisor.output import LogLine, short_time
from zraft.text import iso, one_line
from zraft.wire.event_reading import body_of, happened_ms
from zraft.wire.event_types import (
    HookEvent,
)
from zraft.wire.events import Event

_IN_FILES = "zraft cluster logs --scripts"
_FOLLOW_TAIL = 20
_NOTICES = {
    Change.MISSING: f"does not answer, so its lines are missing; on its host: {_IN_FILES}",
    Change.BACK: "answers again",
    Change.OVERRUN: f"may have printed lines that are missing here; on its host: {_IN_FILES}",
}


def logs(
    *,
    count: Annotated[
        int | None,
        typer.Option("--lines", "-n", metavar="LINES", min=0, help="Only the last lines; default: all, with -f 20."),
    ] = None,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Also print new lines, until Ctrl-C.")] = False,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=SINCE_HELP)] = None,
    config_file: ConfigFile = None,
    timeout: Timeout = 1.0,
    as_json: AsJson = False,
) -> None:
    """Print the output of the job and its hooks.

    Use it to see what your own programs printed, for example before a crash. The lines are merged by time, in UTC.
    With --follow, the command follows the job from node to node.

    Each node has about its last 1,000 lines, also after a restart. For older lines, run zraft cluster logs --scripts
    on the node's host. The output of a managed service is in its manager's log.

    --json prints one array; with -f, one object per line. Exit code 3: no node is reachable; -f waits for them.
    """
    begin_ms = since_ms(since)
    config, statuses = ask_all(client_config(config_file), timeout_s=timeout)
    past = read_output(config, statuses)
    if not past.events and not follow:  # No node has answered.
        print_note(f"the log files of this host can be read without a node: {_IN_FILES}")
        raise unanswered(config)
    if follow and count is None and since is None:
        count = _FOLLOW_TAIL
    lines = [line for line in past.lines if happened_ms(line, body_of(line)) >= begin_ms]
    if not past.lines and job_state(statuses).phase is Phase.NONE:
        print_note(f"no node has a job; {how_to_give(config.path)}")
    elif past.events and not lines:
        print_note(f"no output from the job or its hooks {'yet' if since is None else 'since then'}")
    if count is not None:
        lines = lines[max(0, len(lines) - count) :]
    for note in notes(past, lines, wants_more=count is None or count > len(lines), begin_ms=begin_ms):
        print_note(note)
    make_private()
    if as_json and not follow:
        print(json.dumps([line_keys(line) for line in lines]))
        return
    for line in lines:
        _show(line, config, as_json=as_json)
    if follow:
        sys.stdout.flush()
        for each in follow_output(config, past):
            if isinstance(each, Notice) or happened_ms(each, body_of(each)) >= begin_ms:
                _show(each, config, as_json=as_json)
            sys.stdout.flush()


def notes(past: Output, shown: list[Event], *, wants_more: bool, begin_ms: int = 0) -> Iterator[str]:
    """Yield which lines are missing, and where they are. With `wants_more`, the user asked for more than `shown`."""
    for node in past.missing:
        yield f"{node} {_NOTICES[Change.MISSING]}"
    # Lines that a node has dropped matter only within the time that the user has asked for.
    oldest_ms = happened_ms(shown[0], body_of(shown[0])) if shown and not wants_more else begin_ms
    if incomplete_nodes := past.forgetful(oldest_ms):
        yield f"older lines of {' '.join(incomplete_nodes)} may be missing; on each node's host: {_IN_FILES}"


def _show(item: Event | Notice, config: Config, *, as_json: bool) -> None:
    if isinstance(item, Notice):
        print_note(f"{item.node} {_NOTICES[item.change]}")
    elif as_json:
        print(json.dumps(line_keys(item)))
    else:
        print(line_text(item, max(len(node.id) for node in config.nodes)))


def line_text(event: Event, width: int) -> str:
    """Return a line of output with its time, and its node in a column of this width."""
    printed = _printed(event)
    line = LogLine(iso(happened_ms(event, printed)), event.node, printed.line or "")
    return one_line(f"{short_time(line, datetime.now(UTC).date())} {line.node:<{width}} | {line.text}")


def line_keys(event: Event) -> dict[str, Any]:
    """Return a line of output for JSON."""
    printed = _printed(event)
    return {
        "time": iso(happened_ms(event, printed)),
        "node": event.node,
        "event": printed.event,
        "stream": printed.stream,
        "line": printed.line,
    }


def _printed(event: Event) -> HookEvent:
    """Return the body of an event that carries a line of output."""
    body = body_of(event)
    assert isinstance(body, HookEvent), "only such events are selected as lines of output"
    return body
