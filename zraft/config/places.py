"""Where commands and clients find the cluster that nobody has named."""

import os
from pathlib import Path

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
