"""The newest output lines of the user's hooks, and the newest log lines, from all nodes in the order of time."""

from bisect import insort
from typing import NamedTuple

from zraft.raft.types import NodeId
from zraft.wire.event_reading import Decoded
from zraft.wire.event_types import (
    HookEvent,
    LogEvent,
)
from zraft.wire.requests import Status

LINES_MAX = 500
"""How many lines of output are kept, and how many of the log."""


class Lines(NamedTuple):
    """What `Tails` holds at one moment, oldest first."""

    output: tuple[Decoded, ...] = ()
    log: tuple[Decoded, ...] = ()
    has_hooks: bool = False
    """Whether a node is known to have a job or a hook of the user."""


class Tails:
    """Collects the lines from events, which may arrive in any order."""

    def __init__(self) -> None:
        self._output: list[Decoded] = []
        self._log: list[Decoded] = []
        self._is_of_user: dict[tuple[NodeId, str], bool] = {}
        """For each node and hook, whether that is the user's and not the bundled one, by the node's last event."""

    def add(self, each: Decoded) -> None:
        """Take in an event of any kind."""
        match each.body:
            case LogEvent():
                _keep(self._log, each)
            case Status(has_job=bool(has_job)):
                self._is_of_user[each.event.node, "leader"] = has_job
            case HookEvent() as run:
                self._add_hook(each, run)

    def lines(self) -> Lines:
        """Return the lines that are kept."""
        return Lines(tuple(self._output), tuple(self._log), any(self._is_of_user.values()))

    def _add_hook(self, each: Decoded, run: HookEvent) -> None:
        if not run.by_guard:  # An earlier process may have had other hooks.
            self._is_of_user[each.event.node, run.event] = not run.is_bundled
        if run.printed_ms is not None:  # The node logs a late line too, but publishes no `log` event for it.
            _keep(self._log, each)
        if run.is_user_output:
            _keep(self._output, each)


def _keep(events: list[Decoded], line: Decoded) -> None:
    insort(events, line, key=lambda each: each.happened_ms)
    del events[:-LINES_MAX]
