"""Runs `hooks/guard/keeper.py` for guards of version 0.1.0, which start their keepers from this path.

Such a guard may still be running when a newer version is installed over it. Without this file, none of its hooks
could start.
"""

import os
import sys

if __name__ == "__main__":
    PROGRAM = os.path.join(os.path.dirname(os.path.abspath(__file__)), "guard", "keeper.py")
    os.execv(sys.executable, [sys.executable, "-S", "-E", "-s", PROGRAM, *sys.argv[1:]])  # noqa: S606, TID251 - no shell
