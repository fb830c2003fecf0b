"""The CPU time of processes on Linux, including their descendants, also ended ones such as snapshot writers."""

import os
import time
from contextlib import suppress
from pathlib import Path

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
ENDED = FileNotFoundError, ProcessLookupError
"""What /proc raises for a process or thread that has just ended, and so has no children."""


def family_of(pids: list[int]) -> list[int]:
    """Return these processes, and their descendants."""
    found = list(pids)
    for pid in found:
        with suppress(*ENDED):
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with suppress(*ENDED):
                    found += map(int, (thread / "children").read_text().split())
    return found


def processor_s(pids: list[int]) -> float:
    """Return the time of these processes and their descendants so far."""
    while True:
        try:
            family = family_of(pids)
            used = sum(map(_time_of, family))
            if family == family_of(pids):
                return used
        except OSError:  # A descendant has ended meanwhile, and its time has gone to its parent.
            if not all(Path(f"/proc/{pid}").exists() for pid in pids):
                raise


def _time_of(pid: int) -> float:
    """Return the time of a process, and that of the children for which it has waited (proc_pid_stat(5))."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    own = time.clock_gettime(~pid << 3 | 2)  # Its clock, as clock_getcpuclockid(3) makes it; finer than the ticks.
    return own + (int(fields[13]) + int(fields[14])) / TICKS_PER_S
