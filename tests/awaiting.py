"""Waits for events of real processes, never for a fixed time."""

import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

PATIENCE_S = 45.0
"""How long a test waits for an event before it fails. It can be long, because a test waits only until the event."""
_PAUSE_S = 0.01


def eventually(what: str | Callable[[], str], condition: Callable[[], Any], within_s: float = PATIENCE_S) -> Any:
    """Wait until `condition` returns a true value, and return it.

    `what` describes the expected event, or returns a description.
    """
    deadline = time.monotonic() + within_s
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {within_s} s: {what if isinstance(what, str) else what()}"
        time.sleep(_PAUSE_S)
    return found


def alive(pid: int) -> bool:
    """Return whether a process runs; a process that has ended but was not collected does not."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[0] not in (b"Z", b"X")
    except (FileNotFoundError, ProcessLookupError):
        return False
