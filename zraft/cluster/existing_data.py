"""Checks that the data on disk belongs to the cluster of a configuration file, and says how to start without it."""

from pathlib import Path

from zraft.config import Config
from zraft.errors import StorageError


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
        files = sorted(directory.iterdir())
        from zraft.storage import segments  # noqa: PLC0415 - a first start is faster without it

        for path in files:
            if segments.serial_of(path.name) is None:
                continue
            with path.open("rb") as file:
                header = segments.decode_header(file.read(segments.BLOCK_BYTES))
            if isinstance(header, segments.Header):
                return header.cluster_id
    except OSError:  # The node creates a missing directory, and reports any other error.
        return None
    return None
