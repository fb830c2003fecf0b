"""Runs `hooks/guard/command.py` for a ``zraft lock`` of version 0.6 or older, which starts its guard from this path."""

import os
import sys

if __name__ == "__main__":
    PROGRAM = os.path.join(os.path.dirname(os.path.dirname(os.path.abspath(__file__))), "hooks", "guard", "command.py")
    os.execv(sys.executable, [sys.executable, "-S", "-E", "-s", PROGRAM, *sys.argv[1:]])  # noqa: S606, TID251 - no shell
