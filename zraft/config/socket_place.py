"""Finds out whether the directories of a configuration can hold private Unix sockets, before nodes start.

A Windows drive in WSL has neither modes nor sockets, and a bind mount of Docker Desktop cannot remove an old socket.
Such a directory gets a marker file, by which `zraft.config.endpoints` moves its sockets for all processes.
"""

import errno
import os
import socket
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from zraft.config import endpoints
from zraft.config.schema import Config
from zraft.errors import ConfigError
from zraft.files import Lock, make_directory
from zraft.raft.types import NodeId
from zraft.system.modes import is_private, lacks_modes
from zraft.system.socket_paths import MOVED, is_listening

_ENDS = ("peer", "client", "events")
_UNSUPPORTED = (errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EPERM, errno.EINVAL, errno.EIO)
"""What file systems answer for a socket. EPERM is for any type of file that they lack (mknod(2))."""


def with_usable_sockets(config: Config, node: NodeId | None = None) -> Config:
    """Return the configuration with its sockets moved out of directories that cannot hold them.

    This tries the directories of one `node`, or without that those of the supervisor and of all nodes.
    """
    own_endpoints = [getattr(each, end) for each in config.nodes if node in (None, each.id) for end in _ENDS]
    if node is None:
        own_endpoints.append(config.supervisor.control)
    one_per_directory = {os.path.dirname(each): each for each in own_endpoints if each.startswith("ipc://")}
    for text in one_per_directory.values():
        with suppress(OSError):  # The bind meets the same error, and reports it.
            _mark_if_unusable(Path(text.removeprefix("ipc://")))
    try:
        nodes = [
            replace(each, **{end: endpoints.relocated(getattr(each, end)) for end in _ENDS}) for each in config.nodes
        ]
        control = endpoints.relocated(config.supervisor.control)
    except ValueError as error:
        raise ConfigError(f"{config.path}: a socket {error}") from error
    return replace(config, nodes=tuple(nodes), supervisor=replace(config.supervisor, control=control))


def mode_warnings(config: Config) -> list[str]:
    """Return a warning if the data is on a file system without modes."""
    directory = config.storage.directory
    text = (
        f"{directory}: this file system has no modes, so other users of this host may read and change data, logs,"
        " secrets and scripts there; to protect them, move them to another file system (--dir, storage.directory)"
    )
    return [text] if lacks_modes(directory) else []


def _mark_if_unusable(path: Path) -> None:
    """Put the marker file into the directory of a socket, if it refuses sockets or cannot be made private."""
    directory = path.parent
    make_directory(directory)
    is_unusable = _refuses_socket(path) if is_private(directory.stat()) else lacks_modes(directory)
    if is_unusable:
        text = "This directory cannot hold private sockets. They are under /tmp; see zraft help systems.\n"
        (directory / MOVED).write_text(text)


def _refuses_socket(path: Path) -> bool:
    """Return whether the file system refuses what each start does: to remove the old socket, and bind a new one.

    A socket that is in use is left alone.
    """
    if is_listening(path):
        return False
    try:
        lock = Lock(path.with_name(f"{path.name}.lock"))
    except OSError as error:
        return error.errno == errno.ENOLCK
    try:
        if path.is_socket():
            path.unlink()
        with socket.socket(socket.AF_UNIX) as probe:
            probe.bind(str(path))
        is_socket = path.is_socket()  # WSL 1 makes a regular file, which the next start must not remove.
        path.unlink()
    except OSError as error:
        return error.errno in _UNSUPPORTED
    finally:
        lock.release()
    return not is_socket
