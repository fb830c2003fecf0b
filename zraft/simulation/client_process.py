"""The process of a simulated client: its timers and connections, which stop, break and end together.

An event that has become obsolete returns `STALE`, so that the timeline does not count it.
"""

from collections.abc import Callable
from functools import partial

from zraft.simulation.context import Context
from zraft.simulation.network import between
from zraft.simulation.timeline import STALE, Action


class ClientProcess:
    """One process. Its events wait while it is paused, and do not happen once it is killed."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._names: list[bytes] = []
        """Its names in the network."""
        self._paused_ms = -1.0
        """When its last pause began."""
        self._resumes_ms = -1.0
        """When that pause ends."""
        self._is_killed = False

    @property
    def ran_until_ms(self) -> float:
        """When the process last ran: now, or the beginning of the pause if it is paused or just resuming."""
        return self._paused_ms if self._context.now <= self._resumes_ms else self._context.now

    def attach(self, name: bytes, receive: Callable[[list[bytes]], None]) -> None:
        """Call `receive` with each message to `name`."""

        def deliver(frames: list[bytes]) -> None:
            self._run(partial(receive, frames))

        self._names.append(name)
        self._context.add_client(name, deliver)

    def at(self, time_ms: float, action: Action) -> None:
        """Plan `action` for `time_ms`."""
        self._context.timeline.at(time_ms, partial(self._run, action))

    def after(self, delay_ms: float, action: Action) -> None:
        """Plan `action` for `delay_ms` from now."""
        self.at(self._context.now + delay_ms, action)

    def pause(self, duration_ms: float) -> None:
        """Stop the process for a while, as SIGSTOP does."""
        self._paused_ms = self.ran_until_ms
        self._resumes_ms = self._context.now + duration_ms

    def cut_off(self, duration_ms: float) -> None:
        """Cut its links to all nodes for a while."""
        context = self._context
        context.timeline.after(duration_ms, context.network.cut(between(self._names, context.ids)))

    def kill(self) -> None:
        """End the process."""
        self._is_killed = True

    def _run(self, action: Action) -> object:
        """Run `action` now, or after the pause, or never if the process was killed."""
        if self._is_killed:
            return STALE
        if self._context.now < self._resumes_ms:
            self.at(self._resumes_ms, action)
            return STALE
        return action()


class Timer:
    """Calls `action` in a process, at the time that was set last."""

    def __init__(self, process: ClientProcess, action: Action) -> None:
        self._process = process
        self._action = action
        self._number = 0
        """Counts the calls of `set`. An event that an earlier call has scheduled does nothing."""

    def set(self, time_ms: float | None) -> None:
        """Replace the time; None for never."""
        self._number += 1
        if time_ms is not None:
            self._process.at(time_ms, partial(self._fire, self._number))

    def _fire(self, number: int) -> object:
        return self._action() if number == self._number else STALE
