"""The private directory under ``/tmp`` for Unix sockets that cannot lie where they are configured.

That is the case if the path is too long for a socket, or if its directory has the marker file `MOVED`.
"""

import errno
import os
import re
import stat
from collections.abc import Iterable
from pathlib import Path
lazy import pwd
lazy import socket
lazy from hashlib import sha256

MOVED = "sockets-moved.txt"
"""The marker file in a directory that cannot hold private sockets."""
_MOVED_ENDPOINT = r"ipc://(/tmp/zraft-[0-9a-f]{16})/[^/]+"


def is_moved(path: str) -> bool:
    """Return whether the directory of a socket has the marker."""
    return os.access(f"{os.path.dirname(path)}/{MOVED}", os.F_OK)


def short_path(path: str) -> str:
    """Return the place of a socket in the private directory; raise ValueError if that is not private."""
    parent, name = os.path.split(path)
    directory = Path("/tmp", f"zraft-{sha256(os.fsencode(parent)).hexdigest()[:16]}")  # noqa: S108
    _check_owner(directory, Path(parent))
    return str(directory / name)


def _check_owner(directory: Path, configured: Path) -> None:
    """Refuse a directory that another user has made in ``/tmp``, since that user could pose as the nodes.

    Root also accepts the owner of the `configured` directory, whose sockets it would use there too.
    """
    try:
        info = directory.lstat()
    except FileNotFoundError:
        return  # The process that binds the socket creates it.
    if not stat.S_ISDIR(info.st_mode):
        raise ValueError(f"needs {directory}, which must be a directory that belongs to you alone; remove it")
    if info.st_uid != os.geteuid() and not (os.geteuid() == 0 and info.st_uid == _owner_of(configured)):
        raise ValueError(
            f"needs {directory}, which belongs to the user {_user_name(info.st_uid)}; if that user runs this cluster,"
            " give the command as that user; if not, move the run directory to another place"
        )
    if info.st_mode & 0o077:
        raise ValueError(f"needs {directory}, which must be a directory that belongs to you alone; chmod 700 it")


def _owner_of(directory: Path) -> int:
    """Return the owner of a directory, or of its nearest ancestor that exists."""
    return next(each for each in (directory, *directory.parents) if each.exists()).stat().st_uid


def _user_name(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def describe_unseen(endpoints: Iterable[str]) -> str:
    """Return advice if these endpoints were moved to ``/tmp``, and this process finds no socket there; else empty."""
    for directory in {found[1] for each in endpoints if (found := re.fullmatch(_MOVED_ENDPOINT, each))}:
        if not any(Path(directory).glob("*")):
            return (
                f"its sockets are in {directory} (see {MOVED}, or their path is too long), and this process sees none"
                " there. If the cluster runs, /tmp may be private here, as with PrivateTmp= or in a container: share"
                " that directory. If /tmp was cleaned, end its supervisor with SIGTERM."
                " If the cluster is stopped: zraft cluster up"
            )
    return ""


def is_listening(path: Path) -> bool:
    """Return whether a process listens at a socket file. Its lock file cannot tell, once ``/tmp`` was cleaned."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.setblocking(False)
        return probe.connect_ex(str(path)) in (0, errno.EAGAIN, errno.EINPROGRESS)  # The last two: a full backlog.
