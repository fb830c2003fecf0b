"""Reads what a process prints while the test goes on."""

import subprocess
import threading
from collections.abc import Callable


def read_lines(process: subprocess.Popen[str], take: Callable[[str], None]) -> threading.Thread:
    """Start a thread that gives `take` each line of the output, without its end, and then closes the pipe.

    The pipe is taken from `process`, so that nothing else closes it while the thread reads.
    """
    pipe = process.stdout
    assert pipe is not None, "the output goes to no pipe"
    process.stdout = None

    def read() -> None:
        with pipe:
            for line in pipe:
                take(line.rstrip("\n"))

    thread = threading.Thread(target=read, daemon=True)
    thread.start()
    return thread
