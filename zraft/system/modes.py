"""Owners and modes of files. Some file systems keep neither, such as a Windows drive in WSL."""

import os
lazy from tempfile import NamedTemporaryFile


def is_private(info: os.stat_result) -> bool:
    """Return whether only this user has access to a file or a directory."""
    return info.st_uid == os.geteuid() and not info.st_mode & 0o077


def lacks_modes(directory: str | os.PathLike[str]) -> bool:
    """Return whether no file in a directory can be private; False if this user cannot create a file to find out."""
    try:
        if is_private(os.stat(directory)):
            return False
        with NamedTemporaryFile(dir=directory, prefix=".zraft-") as probe:  # It asks for the mode 0600.
            return not is_private(os.stat(probe.name))
    except OSError:
        return False
