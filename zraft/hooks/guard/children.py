"""The processes of guard and keeper: their pipes and signals, their children, and how to kill all descendants."""

import os
import select
import signal
from collections.abc import Container

from zraft.system import family
from zraft.system.descriptors import open_descriptors, pipe
from zraft.system.signalqueue import OWN_SIGNALS

KILL_PAUSE_LOWER_MS = 20.0
KILL_PAUSE_UPPER_MS = 1_000.0
"""Pause between two rounds of SIGKILL; doubles from the lower to the upper value."""
STUCK_AFTER_MS = 1_000.0
"""Time from the first SIGKILL until remaining processes are reported."""
KILL_WALKS_MAX = 8
"""Limit of searches in one round of SIGKILL.
A search is repeated while it finds new processes, which have just been forked."""


def claim_pipes(*kept: int) -> tuple[int, int]:
    """Move the pipes away from descriptors 0 and 1, close all others except `kept`, and return (orders, reports)."""
    for descriptor in open_descriptors():
        if descriptor in kept:
            os.set_inheritable(descriptor, False)
        elif descriptor > 2:  # noqa: PLR2004 - standard error stays
            os.closerange(descriptor, descriptor + 1)
    orders, reports = os.dup(0), os.dup(1)
    os.dup2(os.open(os.devnull, os.O_RDWR), 0)
    os.dup2(2, 1)
    for descriptor in (orders, reports):
        os.set_blocking(descriptor, False)
    return orders, reports


def ignore_signals() -> None:
    """Ignore the signals that people and tools send: guard and keeper stop only on an order, or when their pipe closes.

    The handlers do nothing. SIG_IGN would be inherited by scripts.
    """
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    rare = (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGXCPU, *OWN_SIGNALS)
    fatal = [number for number in rare if signal.getsignal(number) is not signal.SIG_IGN]
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD, *fatal):
        signal.signal(number, lambda number, frame: None)


def wakeup() -> int:
    """Return a descriptor that becomes readable when a signal arrives, for example because a child has exited."""
    reading, writing = pipe()
    signal.set_wakeup_fd(writing, warn_on_full_buffer=False)
    return reading


def poll(*descriptors: int) -> select.poll:
    """Return a poll object that waits until one of these descriptors is readable."""
    made = select.poll()
    for descriptor in descriptors:
        made.register(descriptor, select.POLLIN)
    return made


class KillRounds:
    """Sends SIGKILL to all descendants, in rounds.

    A process may survive: if it may not be killed, or while the kernel waits for a disk.
    """

    def __init__(self) -> None:
        self.due_ms: float | None = None
        """When the next round is due."""
        self.began = False
        """Whether the first round of SIGKILL has been sent."""
        self._pause_ms = 0.0
        """Pause before the next round; 0 before the first."""
        self._seen: set[int] = set()
        """The processes of the last round."""
        self._stuck_at: float | None = None
        """When to report the remaining processes."""

    def begin(self, at_ms: float) -> None:
        """Schedule the first SIGKILL for `at_ms`, unless an earlier time is set."""
        if not self.began:
            self.due_ms = at_ms if self.due_ms is None else min(self.due_ms, at_ms)

    def act(self, now_ms: float, spared: Container[int] = ()) -> list[int]:
        """Send a round of SIGKILL if one is due. Return the surviving processes once, after `STUCK_AFTER_MS`."""
        if self.due_ms is None or now_ms < self.due_ms:
            return []
        self.began = True
        seen = kill_descendants(spared)
        if self._stuck_at is not None and now_ms < self._stuck_at and {*seen} - self._seen:
            self._pause_ms = 0.0  # A round may reach only one generation: see `family.own_descendants`.
        self._seen = {*seen}
        self._pause_ms = min(KILL_PAUSE_UPPER_MS, max(KILL_PAUSE_LOWER_MS, 2 * self._pause_ms))
        self.due_ms = now_ms + self._pause_ms
        if self._stuck_at is None:
            self._stuck_at = now_ms + STUCK_AFTER_MS
        elif now_ms >= self._stuck_at:
            self._stuck_at = float("inf")
            family.forget_groups()  # Zombies that init does not collect would keep a group alive for ever.
            return [abs(pid) for pid in seen]
        return []


def kill_descendants(spared: Container[int] = ()) -> list[int]:
    """Send SIGKILL to all descendants except `spared`; return those found, even if they may not be killed."""
    seen: list[int] = []
    for _ in range(KILL_WALKS_MAX):
        new = [pid for pid in family.own_descendants() if pid not in seen and pid not in spared]
        if not new:
            break
        for pid in new:
            family.send(pid, signal.SIGKILL)
        seen.extend(new)
    return seen


def kill_all_descendants() -> None:
    """Kill every descendant and wait until none is left.

    Called when guard or keeper fails, so that no script outlives it.
    """
    while True:
        kill_descendants()
        try:
            family.wait_for_child()
        except ChildProcessError:
            return
