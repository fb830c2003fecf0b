"""Takes directories away from running processes."""

import shutil
from pathlib import Path


def remove_at_once(directory: Path) -> None:
    """Delete a directory, without a moment in which its user finds only a part of it, or adds a file to it."""
    shutil.rmtree(directory.rename(directory.with_name(f"{directory.name}.removed")))
