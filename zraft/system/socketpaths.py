"""The private directory under ``/tmp`` for Unix sockets that cannot lie where they are configured."""

import os
import stat
from collections.abc import Mapping
from pathlib import Path

from zraft.system.modes import is_private

MOVED = "sockets-moved.txt"
"""The marker file in a directory that cannot hold private sockets."""


def is_moved(path: str) -> bool:
    """Return whether the directory of a socket has the marker."""
    return os.access(f"{os.path.dirname(path)}/{MOVED}", os.F_OK)


def short_path(path: str, env: Mapping[str, str]) -> str:
    """Return the place of a socket in the private directory; raise ValueError if that is not private."""
    from hashlib import sha256  # noqa: PLC0415 - loads OpenSSL, which most sockets do not need

    parent, name = os.path.split(path)
    directory = _short_directory(f"zraft-{sha256(os.fsencode(parent)).hexdigest()[:16]}", env)
    _check_owner(directory)
    return str(directory / name)


def _short_directory(name: str, env: Mapping[str, str]) -> Path:
    """Return the directory for sockets with long paths.

    Version 0.1.0 put it under XDG_RUNTIME_DIR or TMPDIR. Its nodes may still be running there.
    """
    usual = Path("/tmp", name)  # noqa: S108 - `_check_owner` checks it
    former = [Path(parent, name) for variable in ("XDG_RUNTIME_DIR", "TMPDIR") if (parent := env.get(variable))]
    if os.path.lexists(usual):
        return usual
    return next((each for each in former if each.is_absolute() and each.is_dir() and any(each.iterdir())), usual)


def _check_owner(directory: Path) -> None:
    # Other users can write to the temporary directory. A directory that one of them created would expose our sockets.
    try:
        info = directory.lstat()
    except FileNotFoundError:
        return  # The process that binds the socket creates it.
    if not stat.S_ISDIR(info.st_mode) or not is_private(info):
        raise ValueError(f"needs {directory}, which must be a directory that belongs to you alone; remove it")
