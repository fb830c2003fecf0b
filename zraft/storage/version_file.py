"""The file that names the version of zraft that has last used a data directory.

It is only a hint, so it is not synced. A node that does not find its own version there asks the other members for
theirs before it starts; see `zraft.node.first_start`.
"""

from pathlib import Path

from zraft.files import inherit_owner
from zraft.releases import VERSION

NAME = "version"


def is_current(directory: Path) -> bool:
    """Return whether this version is known to have used the directory."""
    try:
        return (directory / NAME).read_bytes() == f"{VERSION}\n".encode()
    except OSError:
        return False


def write(directory: Path) -> None:
    """Record that this version uses the directory; raises `OSError`."""
    path = directory / NAME
    path.touch(0o600)
    inherit_owner(path)
    path.write_text(f"{VERSION}\n")
