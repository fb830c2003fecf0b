"""How a node passes the output of the user's scripts to a supervisor that shows it, whatever the settings of its log.

The node writes each line to its standard output, after a character that no line of its log begins with.
"""

from collections.abc import Mapping
from typing import Any

from zraft.hooks.deciding.lastrun import ending
from zraft.text import one_line

VARIABLE = "_ZRAFT_ECHO"
"""Set by a supervisor that wants these lines."""
MARK = "\x1e"


def line_of(event: Mapping[str, Any]) -> str | None:
    """Return the line to write for the data of a `hook` event: output of a user's script, or its failure; else None."""
    if event.get("is_bundled"):
        return None
    state = event["state"]
    # With a signal, the line only says that the shell around a command has ended before the command.
    if state == "output" and "signal" not in event:
        return f"{MARK}{one_line(event['line'])}\n"
    if state == "failed" or (state == "ended" and event.get("exit_code") != 0) or event.get("reason") == "timeout":
        return f"{MARK}(the {event['event']} script has failed: {one_line(ending({**event, 'kind': state}))})\n"
    return None
