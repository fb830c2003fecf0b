"""The lines that nodes log and hooks print, as the monitor shows them, and their times of day."""

import re
import time

from zraft.text import one_line
from zraft.wire.event_reading import Decoded
from zraft.wire.event_types import HookEvent, LogEvent

_RUN = r"hook (leader|follower|leader_changed|candidate|stop) #\d+"
_SHORT_FORMS = {
    rf"{_RUN} started: bundled script": r"sample \1 hook started",
    rf"{_RUN} ended: exit code (.*), duration ms .*": r"\1 hook exited with \2",
    rf"{_RUN} (.*)": r"\1 hook \2",
    r"the cluster has feature level \d+ now.*": "the cluster has enabled the features that all its nodes support",
}
"""Messages with numbers that only matter in the log file, and their short forms. The first match counts."""


def log_text(line: Decoded, name_width: int = 3, *, is_short: bool = False) -> str:
    """Return a line that a node has logged or a hook has printed, after its time and its node.

    `is_short` shortens the messages of the node, and never the output of a hook.
    """
    event, body = line
    assert isinstance(body, LogEvent | HookEvent), "only these kinds have lines"
    if isinstance(body, LogEvent):
        text = f"{body.level} {_shortened(body.message) if is_short else body.message}"
    else:
        text = body.line or ""
    return one_line(f"{exact_clock(line.happened_ms)}  {event.node:<{name_width}} {text}")


def clock(wall_ms: int) -> str:
    """Return the time of day, in UTC as everywhere."""
    return time.strftime("%H:%M:%S", time.gmtime(wall_ms / 1_000))


def exact_clock(wall_ms: int) -> str:
    """Return the time of day with milliseconds: a whole failover fits into one second."""
    return f"{clock(wall_ms)}.{wall_ms % 1_000:03}"


def _shortened(message: str) -> str:
    for pattern, short in _SHORT_FORMS.items():
        if found := re.fullmatch(pattern, message, re.DOTALL):
            return found.expand(short)
    return message
