"""Checks that a cluster can start with the data on disk, and says how to start without it."""

from collections.abc import Iterator
from pathlib import Path

from zraft.config import Config
from zraft.errors import StorageError
lazy from zraft.storage import segments
lazy from zraft.storage.recovery import SlotReader


def refuse_renamed(settings: Config) -> None:
    """Raise `StorageError` if every node would fail because its data belongs to another cluster."""
    owners = (_cluster_id_in(settings.data_directory(node.id)) for node in settings.nodes)
    if settings.spans_hosts or any(owner in (None, settings.cluster_id) for owner in owners):
        return
    key = "cluster.id" if settings.cluster.id else "cluster.name"
    raise StorageError(
        f"{settings.path}: the existing data belongs to a cluster with another name or id;"
        f" restore {key}, or {how_to_start_empty(settings)}"
    )


def without_log(settings: Config) -> list[str]:
    """Return the nodes that have not begun a log."""
    return [node.id for node in settings.nodes if not any(settings.data_directory(node.id).glob("*.wal"))]


def is_partly_empty(settings: Config) -> bool:
    """Return whether some nodes seem to have no entries, while others have a log. No entry is read for that."""
    try:
        absent = without_log(settings)
        if absent or len(settings.nodes) == 1:
            return 0 < len(absent) < len(settings.nodes)
        # An emptied node that has run beside a survivor has a log again, and has noted its loss in this file.
        directories = (settings.data_directory(node.id) for node in settings.nodes)
        return any((each / "generation.json").exists() and not _has_synced_entry(each) for each in directories)
    except OSError:  # The node reports it.
        return False


def how_to_start_empty(settings: Config) -> str:
    """Return what to delete for an empty cluster. That is never a directory that holds the configuration too."""
    directories = [Path(settings.storage.directory)]
    if Path(settings.path).is_relative_to(directories[0]):
        directories = [settings.data_directory(node.id) for node in settings.nodes]
    joins = " and each `join: true` in the file" if any(node.join for node in settings.nodes) else ""
    return f"delete {', '.join(map(str, directories))}{joins} to start empty"


def _cluster_id_in(directory: Path) -> int | None:
    """Return the cluster id in a node's log; None if there is no readable one."""
    try:
        for _, block in _first_blocks(directory):
            header = segments.decode_header(block)
            if isinstance(header, segments.Header):
                return header.cluster_id
    except OSError:  # The node creates a missing directory, and reports any other error.
        return None
    return None


def _has_synced_entry(directory: Path) -> bool:
    slots = SlotReader()
    for serial, block in _first_blocks(directory):
        slots.read(block, serial)
    return slots.newest is not None and slots.newest.last.index > 0


def _first_blocks(directory: Path) -> Iterator[tuple[int, bytes]]:
    """Yield the number and the first block of each segment of a log."""
    files = sorted(directory.iterdir())
    for path in files:
        if (serial := segments.serial_of(path.name)) is not None:
            with path.open("rb") as file:
                yield serial, file.read(segments.BLOCK_BYTES)
