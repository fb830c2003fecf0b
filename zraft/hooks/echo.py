"""How a node passes the output of the user's scripts to a supervisor that shows it, whatever the settings of its log.

The node writes each line to its standard output, after a character that no line of its log begins with.
"""

from collections.abc import Mapping
from typing import Any

from zraft.text import one_line

VARIABLE = "_ZRAFT_ECHO"
"""Set by a supervisor that wants these lines."""
MARK = "\x1e"


def line_of(event: Mapping[str, Any]) -> str | None:
    """Return the line to write for the data of a `hook` event; None if it is no output of a user's script."""
    # With a signal, the line only says that the shell around a command has ended before the command.
    is_output = event["state"] == "output" and not event.get("is_bundled") and "signal" not in event
    return f"{MARK}{one_line(event['line'])}\n" if is_output else None
