"""Sets up the pipes and signals by which a guard or a keeper communicates with its parent, and watches its children."""

import os
import select
import signal

from zraft.system.descriptors import open_descriptors, pipe
from zraft.system.signal_queue import OWN_SIGNALS


def claim_pipes(*kept: int) -> tuple[int, int]:
    """Move the pipes away from descriptors 0 and 1, close all others except `kept`, and return (orders, reports)."""
    for descriptor in open_descriptors():
        if descriptor in kept:
            os.set_inheritable(descriptor, False)
        elif descriptor > 2:  # noqa: PLR2004 - standard error stays
            os.closerange(descriptor, descriptor + 1)
    orders = os.dup(0)
    reports = os.dup(1)
    os.dup2(os.open(os.devnull, os.O_RDWR), 0)
    os.dup2(2, 1)
    for descriptor in (orders, reports):
        os.set_blocking(descriptor, False)
    return orders, reports


def ignore_signals() -> None:
    """Ignore the signals that people and tools send: guard and keeper stop only on an order, or when their pipe closes.

    The handlers do nothing. SIG_IGN would be inherited by hooks.
    """
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    others = (signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM, signal.SIGXCPU, *OWN_SIGNALS)
    not_ignored = [number for number in others if signal.getsignal(number) is not signal.SIG_IGN]
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD, *not_ignored):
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
