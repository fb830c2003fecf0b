"""The newest lines of the user's scripts and of the nodes' log, from all nodes, in the order of time."""

from bisect import insort
from typing import NamedTuple

from zraft.raft.types import NodeId
from zraft.wire.events import Event, happened_ms, is_user_output

LINES_MAX = 500
"""How many lines of scripts are kept, and how many of the log."""


class Lines(NamedTuple):
    """What `Tails` holds at one moment, oldest first."""

    output: tuple[Event, ...] = ()
    log: tuple[Event, ...] = ()
    has_scripts: bool = False
    """Whether a node is known to have a script of the user."""


class Tails:
    """Collects the lines from events, which may arrive in any order."""

    def __init__(self) -> None:
        self._output: list[Event] = []
        self._log: list[Event] = []
        self._is_of_user: dict[tuple[NodeId, str], bool] = {}
        """For each script of each node, whether it was the user's when the node last told of it."""

    def add(self, event: Event) -> None:
        """Take in an event of any kind."""
        data = event.data
        if event.kind == "log":
            _keep(self._log, event)
        elif event.kind == "status" and data.get("has_script") is not None:
            self._is_of_user[event.node, "leader"] = data["has_script"]
        elif event.kind == "hook":
            self._add_hook(event)

    def lines(self) -> Lines:
        """Return the lines that are kept."""
        return Lines(tuple(self._output), tuple(self._log), any(self._is_of_user.values()))

    def _add_hook(self, event: Event) -> None:
        data = event.data
        is_of_user = not data.get("is_bundled")
        if not data.get("by_guard"):  # An earlier process may have had other scripts.
            self._is_of_user[event.node, str(data.get("event"))] = is_of_user
        if "printed_ms" in data:  # The node logs a late line too, but publishes no `log` event for it.
            _keep(self._log, event)
        if is_user_output(event):
            _keep(self._output, event)


def _keep(events: list[Event], event: Event) -> None:
    insort(events, event, key=happened_ms)
    del events[:-LINES_MAX]
