"""Lets a long-running command, such as a gateway or a watch, start before its cluster or its key file exists."""

import sys
import time
from collections.abc import Callable
from math import inf
from pathlib import Path

from zraft.config import Config
from zraft.errors import ClusterReplaced, Unavailable
from zraft.signals import MonitorSignals
lazy from zraft.discovery.finding import located
lazy from zraft.discovery.resolver import resolver_of

_CHECK_EVERY_S = 0.2


def say_waiting(reason: str) -> None:
    """Print a note on what the command is waiting for."""
    print(f"zraft: note: waiting: {reason}", file=sys.stderr, flush=True)


def awaited_file(path: Path, say: Callable[[str], None]) -> bool:
    """Wait until a key's file exists and has content; return False if a signal ends the command first."""
    if not _is_written(path):
        say(f"there is no {path} yet; zraft key create writes it once the nodes have a leader, so see their log")
    return not has_ended_within(inf, lambda: _is_written(path))


def has_ended_within(seconds: float, is_done: Callable[[], bool] = lambda: False) -> bool:
    """Wait for `seconds`, or until `is_done` returns True; return whether a signal has ended the command."""
    until = time.monotonic() + seconds
    with MonitorSignals() as signals:
        while not (signals.ended or is_done()) and time.monotonic() < until:
            time.sleep(_CHECK_EVERY_S)  # Nothing tells when another container has written a file.
            signals.take()  # Sets `ended` if a signal has asked this process to exit.
        return signals.ended


def _is_written(path: Path) -> bool:
    """Return whether a path exists, and is not an empty regular file."""
    return path.exists() and not (path.is_file() and path.stat().st_size == 0)


def awaited(config: Config, say: Callable[[str], None] = say_waiting) -> Config | None:
    """Wait until DNS discovery has found the cluster; return the configuration with its id and members.

    Return None if a signal ends the command first. A configuration that lists its nodes is returned at once. `say` gets
    each new reason for the wait.
    """
    if config.discovery.dns is None:
        return config
    resolver = resolver_of(config)
    lookup = None
    last_reason = ""
    with MonitorSignals() as signals:
        while not signals.ended:
            # A lookup is one round of discovery: a DNS query, and a request to each address.
            lookup = resolver.wait(lookup, _CHECK_EVERY_S)
            try:
                if resolver.is_recent:
                    return located(config)
            except ClusterReplaced:  # A kind of `Unavailable` for which waiting does not help.
                raise
            except Unavailable as error:
                if str(error) != last_reason:
                    say(str(error))
                last_reason = str(error)
            finally:
                signals.take()
    return None
