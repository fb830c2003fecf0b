"""Runs `hooks/guard/guard.py` for nodes of version 0.1.0, which start their guard from this path.

Such a node may still be running when a newer version is installed over it. Python imports the package `hooks/guard/`
and never this file.
"""

import os
import sys

if __name__ == "__main__":
    PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "guard", "guard.py")
    os.execv(sys.executable, [sys.executable, "-S", "-E", "-s", PROGRAM, *sys.argv[1:]])  # noqa: S606, TID251 - no shell
