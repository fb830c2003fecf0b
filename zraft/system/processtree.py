"""A user's command with all processes that it starts: how to signal them, when to kill them, and when they are gone.

The keeper of a script, the guard of a ``-- CMD`` and the holder of floating IPs each run one command at a time. So the
tree consists of all descendants of the calling process; see `family`. Times are those of `boot_ms`.
"""

import os
import signal
from collections.abc import Container
from math import inf
from typing import NamedTuple

from zraft.system import family
from zraft.system.clock import boot_ms

LEFT_AFTER_MS = 100.0
"""The processes of a pipeline exit one after the other, so they count as left only this long after the command."""
GROUP_LOOK_MS = 20.0
"""How often to look whether the command's group is empty. The caller is not the parent of all its members."""
KILL_PAUSE_LOWER_MS = 20.0
KILL_PAUSE_UPPER_MS = 1_000.0
"""Pause between two rounds of SIGKILL; doubles from the lower to the upper value."""
STUCK_AFTER_MS = 1_000.0
"""Time from the first SIGKILL until remaining processes are reported."""
KILL_WALKS_MAX = 8
"""Limit of searches in one round of SIGKILL.
A search is repeated while it finds new processes, which have just been forked."""


class Exit(NamedTuple):
    """How the command itself has ended."""

    code: int
    """The exit code, or the negative number of the signal."""
    lasted_ms: float

    def allows_daemon(self, within_ms: float) -> bool:
        """Return whether a service goes on in the processes that it has left: it has exited with 0 at its start."""
        return self.code == 0 and self.lasted_ms < within_ms


class ProcessTree:
    """The child `pid`, which has just been forked, and its descendants.

    With `group_first`, processes outside the child's process group get `stop_signal` only once that group is empty.
    Until then, a worker could wait for its task. No method waits: call `act` and `reap` at `due_ms` and after SIGCHLD.
    """

    def __init__(self, pid: int, stop_signal: int = signal.SIGTERM, *, group_first: bool = False) -> None:
        self.pid = pid
        self.stop_signal = stop_signal
        self.started_ms = boot_ms()
        self.exit: Exit | None = None
        """None until `reap` has collected the command itself."""
        self.is_gone = False
        """Whether `reap` has found that no process is left."""
        self._group_first = group_first
        self._has_spared_others = False
        """Whether the processes outside the command's group still have to get the stop signal."""
        self._rounds = KillRounds()

    @property
    def is_killed(self) -> bool:
        """Whether SIGKILL has been sent."""
        return self._rounds.began

    @property
    def due_ms(self) -> float:
        """When to call `act` and `reap` next, if no child exits before; may be infinite."""
        if self.is_gone:
            return inf
        due_ms = inf if self._rounds.due_ms is None else self._rounds.due_ms
        if self.exit is not None and self._has_spared_others:
            return min(due_ms, boot_ms() + GROUP_LOOK_MS)
        if self.exit is not None and family.knows_only_groups():
            return min(due_ms, boot_ms() + family.LOOK_EVERY_MS)
        return due_ms

    def pids(self) -> list[int]:
        """Return the processes; where these cannot be found, the number of their group."""
        return [abs(pid) for pid in family.own_descendants()]

    def terminate(self) -> None:
        """Send the stop signal to the command's group, and to the other processes unless the group comes first."""
        found = family.own_descendants()
        outside = [pid for pid in found if family.group_of(pid) != -self.pid]
        # While a descendant is in the group, the group belongs to the command. One signal reaches all members at once.
        group = [-self.pid] if len(outside) < len(found) else []
        self._has_spared_others = self._group_first and bool(group)
        self._signal(group if self._has_spared_others else group + outside)

    def kill_at(self, deadline_ms: float) -> None:
        """Have `act` send SIGKILL from this time on, until no process is left. The earliest deadline applies."""
        self._rounds.begin(deadline_ms)

    def act(self, now_ms: float) -> list[int]:
        """Send the signals that are due. Return the processes that survive SIGKILL once, after `STUCK_AFTER_MS`."""
        if self.is_gone:
            return []
        stuck = self._rounds.act(now_ms)
        if self._has_spared_others and self.exit is not None:
            self._terminate_others_after_group()
        return stuck

    def reap(self) -> Exit | None:
        """Collect the processes that have exited; return the exit of the command if it is among them."""
        found = None
        has_children = False
        for pid, status in family.ended_children():
            if pid is None:
                has_children = True
            elif pid == self.pid and self.exit is None:  # Later, another descendant may have its number.
                found = Exit(os.waitstatus_to_exitcode(status), boot_ms() - self.started_ms)
                self.exit = found
        self.is_gone = not has_children and not family.living_groups()
        return found

    def _terminate_others_after_group(self) -> None:
        found = family.own_descendants()
        if -self.pid not in map(family.group_of, found):
            self._has_spared_others = False
            self._signal(found)

    def _signal(self, pids: list[int]) -> None:
        for number in (self.stop_signal, signal.SIGCONT):  # A stopped process handles a signal only when it continues.
            for pid in pids:
                family.send(pid, number)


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
