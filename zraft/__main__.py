"""``python -m zraft``."""

import os
import sys
from contextlib import suppress

lazy from zraft.cli.main import run  # Only after the search path has changed.

if __name__ == "__main__":
    # Python searches the current directory first, where a file such as secrets.py would replace a module
    # that zraft needs.
    with suppress(OSError):  # A deleted directory is not searched.
        if sys.path[0] == os.getcwd():
            sys.path.append(sys.path.pop(0))
    run()
