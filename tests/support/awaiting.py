"""Waits for events of real processes, never for a fixed time."""

import time
from collections.abc import Callable
from typing import Any

import psutil

PATIENCE_S = 45.0
"""How long a test waits for an event before it fails. It can be long, because a test waits only until the event."""
ANSWER_S = 1.5
"""A timeout that a test lets run out, but within which a stand-in must answer too, also on a busy host."""
SOON_S = 20.0
"""The shorter limit for what the manual promises."""
FINE_PAUSE_S = 0.005
"""The pause of a wait whose time is measured."""


class Overdue(AssertionError):
    """An awaited event has not happened in time."""


def eventually(
    what: str | Callable[[], str],
    condition: Callable[[], Any],
    within_s: float = PATIENCE_S,
    *,
    pause_s: float | None = None,
    step: Callable[[], object] | None = None,
) -> Any:
    """Wait until `condition` returns a true value, and return it; raise `Overdue` after `within_s`.

    `what` describes the expected event, or returns a description. Between two tries it sleeps for `pause_s`, or calls
    `step` instead, such as a function that reads the next message. The default pause grows from 10 to 50 ms,
    since many conditions cost the nodes a request.
    """
    deadline, growing_s = time.monotonic() + within_s, 0.01
    while not (found := condition()):
        if time.monotonic() >= deadline:
            raise Overdue(f"not within {within_s} s: {what if isinstance(what, str) else what()}")
        if step is not None:
            step()
        elif pause_s is None:
            time.sleep(growing_s)
            growing_s = min(0.05, growing_s * 1.1)
        elif pause_s:
            time.sleep(pause_s)
    return found


def alive(pid: int) -> bool:
    """Return whether a process runs; a process that has ended but was not collected does not."""
    try:
        return psutil.Process(pid).status() not in (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
    except psutil.NoSuchProcess:
        return False
