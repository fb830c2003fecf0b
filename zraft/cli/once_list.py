"""``zraft once --list``: the last attempt for each name, as a table or as JSON."""

import json
from typing import Any

from zraft.cli.common.history_table import Columns, print_history
from zraft.cli.common.streams import say
from zraft.cli.common.terminal import Line, text_or_dash
from zraft.client.client import Client
from zraft.client.lock_holders import wall_ms
from zraft.client.patterns.attempt_list import AttemptResult, LastAttempt, last_attempts
from zraft.config import Config
from zraft.errors import AccessDenied, KeyRefused
from zraft.machines.kv.commands import printable
from zraft.text import iso, spoken

_COLUMNS = Columns(("NAME", "HOST", "STARTED", "DURATION", "RESULT"), times=("STARTED",))
_STYLES = {AttemptResult.FAILED: "down", AttemptResult.INTERRUPTED: "warning"}


def print_attempts(config: Config, prefix: bytes, *, as_json: bool) -> None:
    """Print the last attempt for each name that begins with `prefix`."""
    with Client(config) as client:
        try:
            found = last_attempts(client, prefix)
        except KeyRefused:
            raise
        except AccessDenied as error:
            raise AccessDenied(f"{error}; with a key that has a prefix, run: zraft once --list PREFIX") from error
    if as_json:
        print(json.dumps([_object(each) for each in found]))
    elif found:
        now_ms = wall_ms()
        print_history(_COLUMNS, [_line(each, now_ms) for each in found])
    else:
        say("note: no attempt is recorded" + (f" for a name that begins with {printable(prefix)}" if prefix else ""))


def _object(each: LastAttempt) -> dict[str, Any]:
    return {
        "name": printable(each.name),
        "host": each.host,
        "pid": each.pid,
        "started": None if each.started_ms is None else iso(each.started_ms),
        "ended": None if each.ended_ms is None else iso(each.ended_ms),
        "duration_ms": _duration_ms(each.started_ms, each.ended_ms),
        "result": each.result,
        "exit_code": each.exit_code,
        "error": each.error or None,
        "attempts": each.attempts,
        "done": each.is_done,
    }


def _line(each: LastAttempt, now_ms: int) -> Line:
    duration_ms = _duration_ms(each.started_ms, now_ms if each.result is AttemptResult.RUNNING else each.ended_ms)
    cells = (
        printable(each.name),
        text_or_dash(each.host),
        "-" if each.started_ms is None else _time_text(each.started_ms),
        "-" if duration_ms is None else spoken(duration_ms / 1_000),
        _result_text(each),
    )
    return Line(cells, _STYLES.get(each.result, ""))


def _duration_ms(started_ms: int | None, ended_ms: int | None) -> int | None:
    return None if started_ms is None or ended_ms is None else max(0, ended_ms - started_ms)


def _result_text(each: LastAttempt) -> str:
    text = str(each.result)
    if each.exit_code:
        text += f" (exit code {each.exit_code})"
    elif each.error:
        text += f" ({each.error})"
    elif each.result is AttemptResult.SUCCEEDED and not each.is_done:
        text += " (will run again)"
    elif each.started_ms is None and each.ended_ms is not None:
        text += f" at {_time_text(each.ended_ms)}"
    return text if each.attempts in (None, 1) else f"{text}, {each.attempts:,} attempts"


def _time_text(at_ms: int) -> str:
    """Return a time as `iso` does, but in whole seconds."""
    return iso(at_ms).partition(".")[0] + "Z"
