"""Reads this host's event files and the supervisor's process log, for when a node cannot be asked."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.supervisor.control import listens
from zraft.supervisor.process_log import recorded_events, unrecorded_ends
from zraft.wire import events
from zraft.wire.events import Event


class LocalRecords:
    """Reads what is recorded here of the nodes of one configuration."""

    def __init__(self, config: Config) -> None:
        self._config = config

    def former(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return the removed nodes that have run here: those in `nodes`, or all if `nodes` names all current nodes."""
        present = {node.id for node in self._config.nodes}
        wanted = {*nodes}
        removed = {event.node for event in recorded_events(self._config)} - present
        return sorted(removed if present <= wanted else removed & wanted)

    def of_processes(self, nodes: Iterable[NodeId]) -> list[Event]:
        """Return what the supervisor has recorded about the processes of these nodes; empty if there is none here."""
        wanted = {*nodes}
        found = recorded_events(self._config)
        if found and not listens(self._config.supervisor.control):
            found += unrecorded_ends(self._config)
        return [event for event in found if event.node in wanted]

    def of_node(self, node: NodeId, kinds: Sequence[str], since_ms: int) -> list[Event] | None:
        """Return the events that a node has recorded, in order; None if its files are not on this host.

        The node need not run. Empty `kinds` means all kinds, and `since_ms` counts from 1970.
        """
        directory = self._config.data_directory(node) / "events"
        try:
            files = sorted(directory.glob("events-*.jsonl"))
            lines = [line for file in files for line in _lines(file)]
        except OSError:
            return None  # The files of another user.
        found = events.read_lines(lines)
        matching = [event for event in found if event.wall_ms >= since_ms and (not kinds or event.kind in kinds)]
        return matching if files else None


def _lines(file: Path) -> list[bytes]:
    try:
        return file.read_bytes().splitlines()
    except FileNotFoundError:
        return []  # The node has just removed its oldest file.
