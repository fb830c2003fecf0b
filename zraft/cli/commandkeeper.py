"""Runs the command of a ``zraft leader --watch`` of version 0.6 or older, which starts this file for each run.

This process leads a process group, and replaces itself by the command. Its standard input is a pipe from the watch. If
that pipe closes while the command runs, a grandchild kills the whole group.
"""

import os
import signal
import sys
from contextlib import suppress

if __name__ == "__main__":
    PID = os.getpid()
    COMMAND = sys.argv[1:]  # noqa: TID251 - runs without site-packages, so without typer
    if not os.fork():  # noqa: TID251 - a program of its own
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # It is meant for the command.
        # A grandchild watches, since the command may wait for all of its own children.
        if not os.fork():  # noqa: TID251 - a program of its own
            # This returns when the watch closes the pipe, or dies.
            os.read(0, 1)
            with suppress(ProcessLookupError):
                # Signal 0 only tests whether the command exists. If it has exited, what it has left behind stays.
                os.kill(PID, 0)
                os.killpg(0, signal.SIGKILL)
        os._exit(0)
    os.wait()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the command would inherit that.
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(COMMAND[0], COMMAND)  # noqa: S606 - the user's own command, and no shell
    except OSError as error:
        sys.exit(f"zraft: {COMMAND[0]}: cannot be run: {error.strerror}")
