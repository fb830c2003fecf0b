"""The data directories of identical replicas, which may share one volume: which replica gets which.

Each directory is named after its node, and has three files beside the log:

- ``identity.json``: the `Identity`. A directory without it is never taken, so a node id is never used without the
  votes and acknowledgements that were given under it.
- ``replica.lock``: locked as long as the process runs.
- ``voted``: touched every second while the node is a voter and has a leader.

A replica takes the free directory that has voted last. So if fewer replicas come back than there are directories, they
are the voters of the last membership, and not nodes that were removed or never added.
"""

import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
from loguru import logger
from msgspec.structs import replace

from zraft.config import Config
from zraft.discovery.bootstrap import Identity
from zraft.discovery.members import node_of
from zraft.errors import ConfigError, StorageError
from zraft.files import Lock, make_directory, replace_text
from zraft.storage.data_directory import has_log, is_set_aside, set_aside
from zraft.storage.failures import as_storage_error
from zraft.storage.segments import IDENTITY_NAME, REPLICA_LOCK_NAME
from zraft.wire.decoding import from_json

VOTED_NAME = "voted"
_LOST_AND_FOUND = "lost+found"
"""A directory to ignore: a new file system has it, and only root may read it."""


class ReplicaDirectory:
    """A data directory that this process has locked."""

    def __init__(self, path: Path, lock: Lock, identity: Identity) -> None:
        self.path = path
        self.lock = lock
        self.identity = identity
        """The node's id and cluster, as stored on disk."""
        self.note = ""
        """A warning to log about how this directory was chosen; empty if there is none."""
        self._toucher: threading.Thread | None = None

    def store(self, identity: Identity) -> None:
        """Make a changed identity durable; raise `StorageError` if that fails."""
        if identity != self.identity:
            with as_storage_error("write", str(self.path)):
                _write(self.path, identity)
            self.identity = identity

    def note_log(self) -> None:
        """Record that there is a log now, before the node promises anything in it."""
        self.store(replace(self.identity, has_log=True))

    def note_voting(self) -> None:
        """Record that the node is a voter now. A thread does it, because a file system may hang."""
        if self._toucher is None or not self._toucher.is_alive():
            self._toucher = threading.Thread(target=self._touch, name="voted", daemon=True)
            self._toucher.start()

    def _touch(self) -> None:
        try:
            (self.path / VOTED_NAME).touch(0o600)
        except OSError as error:
            logger.debug("cannot touch {}: {}", error.filename, error.strerror)


def take_directory(volume: Path) -> ReplicaDirectory:
    """Lock the free directory whose node has voted last, or else a new one.

    Raises
    ------
    StorageError
        The volume cannot be used, or holds data of an unknown node.
    """
    with as_storage_error("use", str(volume)):
        make_directory(volume)
        for path in sorted(_directories(volume), key=_rank):
            try:
                lock = Lock(path / REPLICA_LOCK_NAME)
            except BlockingIOError, FileNotFoundError:  # Another replica has it, or has just set it aside.
                continue
            taken = ReplicaDirectory(path, lock, _read(path))
            if taken.identity.has_log and not has_log(path):  # It has had a log, and that is gone.
                return _replace_lost_node(taken)
            return taken
        return _create(volume, None)


@contextmanager
def restoring(config: Config, volume: Path) -> Iterator[Config]:
    """Yield the configuration of a new cluster of `discovery.expect` replicas; the block writes their logs to `volume`.

    Raises
    ------
    ConfigError
        The volume is not empty.
    """
    with as_storage_error("use", str(volume)):
        if volume.exists() and {path.name for path in volume.iterdir()} - {_LOST_AND_FOUND}:
            raise ConfigError(
                f"{volume}: is not empty;"
                " stop all replicas and move its content away, or name another directory (--dir)"
            )
    cluster = config.cluster.id.lower() if config.cluster.id else secrets.token_hex(8)
    nodes = tuple(node_of(config, _new_id()) for _ in range(config.discovery.expect))
    yield replace(config, nodes=nodes, cluster=replace(config.cluster, id=cluster))
    with as_storage_error("write", str(volume)):
        for node in nodes:
            _write(volume / node.id, Identity(node.id, cluster, has_log=True))


def _directories(volume: Path) -> list[Path]:
    """Return the directories of replicas. Refuse other data, beside which an empty cluster might be bootstrapped."""
    found = []
    for path in volume.iterdir():
        if is_set_aside(path) or path.name == _LOST_AND_FOUND:
            continue
        is_data = has_log(path)  # First: a replica that starts now writes its identity before its log.
        if path.is_dir() and (path / IDENTITY_NAME).exists():
            found.append(path)
        elif is_data:
            raise StorageError(
                f"{path}: has a log but no {IDENTITY_NAME}, so it is not the directory of a replica; put that file"
                " back, move the directory away, or configure another storage.directory"
            )
    return found


def _rank(path: Path) -> tuple[float, str]:
    """Return the sort key of a directory: the most recent voter first, then the lowest id.

    If there is a bootstrap proposal, the others wait for the node with the lowest id.
    """
    try:
        return -(path / VOTED_NAME).stat().st_mtime, path.name
    except FileNotFoundError:
        return 0.0, path.name


def _create(volume: Path, cluster: str | None) -> ReplicaDirectory:
    """Make a directory for a node with a new id. Other replicas see it only when it is locked and has its identity."""
    identity = Identity(_new_id(), cluster)
    path = volume / identity.node
    make_directory(path)
    lock = Lock(path / REPLICA_LOCK_NAME)
    _write(path, identity)
    return ReplicaDirectory(path, lock, identity)


def _new_id() -> str:
    return secrets.token_hex(4)


def _replace_lost_node(lost: ReplicaDirectory) -> ReplicaDirectory:
    """Replace a node that has lost its log, and so its votes, by a new node that joins the same cluster."""
    new = _create(lost.path.parent, lost.identity.cluster)
    new.note = f"the log of {lost.identity.node} is lost; its directory is {set_aside(lost.path)} now"
    return new


def _write(path: Path, identity: Identity) -> None:
    replace_text(path / IDENTITY_NAME, msgspec.json.encode(identity).decode() + "\n", 0o600)


def _read(path: Path) -> Identity:
    fix = "put back an intact copy, or move the directory away: a new node then takes its place"
    try:
        identity = from_json((path / IDENTITY_NAME).read_text("utf-8-sig").encode(), Identity)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise StorageError(f"{path / IDENTITY_NAME}: damaged: {error}; {fix}") from error
    if identity.node != path.name:
        raise StorageError(
            f"{path}: holds the node {identity.node};"
            f" give it that name, or move it out of {path.parent} if it is a copy"
        )
    return identity
