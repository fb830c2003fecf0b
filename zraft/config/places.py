"""Where commands and clients find the configuration of a cluster, and the names of the files in a run directory."""

import os
import shlex
from pathlib import Path

from zraft.errors import ConfigError

FILE = "cluster.yaml"
"""Name of the configuration in a run directory."""
RUN_DIRECTORY = ".zraft"
"""The usual name of a run directory."""
LOCK = "supervisor.lock"
"""The file that a supervisor holds locked."""
CHECKOUT = Path("config") / FILE
"""The configuration in a clone of zraft, which its Procfile runs."""


def run_directory() -> Path:
    """Return where ``zraft cluster up`` keeps a cluster of its own: ZRAFT_DIR, or ``.zraft`` here."""
    return Path(os.environ.get("ZRAFT_DIR") or RUN_DIRECTORY)


def file_of(named: str | Path) -> Path:
    """Return the configuration that the path of a file or of a run directory means.

    Raises `ConfigError` for a run directory that has no cluster yet.
    """
    path = Path(named)
    is_directory = os.path.isdir(path) or (not path.suffix and is_missing(path))
    file = path / FILE if is_directory else path
    if file.name == FILE and is_missing(file):
        where = "" if file.parent == run_directory() else f" --dir {shlex.quote(str(file.parent))}"
        raise ConfigError(
            f"{file}: the configuration does not exist; check the path, or first start a cluster there:"
            f" zraft cluster up{where}"
        )
    return file


def is_missing(path: Path) -> bool:
    """Whether the file does not exist. A file that cannot be accessed exists: reading it gives the right error."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return True
    except OSError:
        return False
    return False
