"""A user's command with all processes that it starts: how to signal them, when to kill them, and when they are gone.

The keeper of a hook, the guard of a ``-- CMD`` and the address holder of floating IPs each run one command at a time.
So the tree consists of all descendants of the calling process; see `family`. Times are those of `boot_ms`.
"""

import os
import signal
from collections.abc import Container, Mapping, Sequence
from enum import StrEnum, auto
from math import inf
from typing import Any, NamedTuple

from zraft.system import family, procfs
from zraft.system.clock import boot_ms
from zraft.system.execute import SHELL

LEFT_AFTER_MS = 100.0
"""How long after the command's exit its processes count as left behind. Those of a pipeline exit one by one."""
LINGER_MS = 1_000.0
"""How long the processes of a failed leader hook may take to exit by themselves. A log filter needs that time."""
HELPER_MS = 5_000.0
"""A process that exits with 0 this soon after its command was only a helper, as in ``curl ... &``."""
LOOK_MS = 20.0
"""How often to look for processes whose turn for the stop signal has come. Only the exit of a child causes SIGCHLD."""
KILL_PAUSE_LOWER_MS = 20.0
KILL_PAUSE_UPPER_MS = 1_000.0
"""Pause between two rounds of SIGKILL; doubles from the lower to the upper value."""
STUCK_AFTER_MS = 1_000.0
"""Time from the first SIGKILL until remaining processes are reported."""
KILL_WALKS_MAX = 8
"""Limit of searches in one round of SIGKILL. A search is repeated while it finds newly forked processes."""
SHELLS = frozenset({"sh", "dash", "bash", "ash", "zsh", "ksh", "busybox"})
"""A shell passes no signal on to the program that it waits for, and runs a trap only after that has exited."""


class SignalTo(StrEnum):
    """Which processes get the stop signal first. SIGKILL always goes to all of them."""

    ALL = auto()
    GROUP = auto()
    """The default of a hook: as `MAIN`, but the children of any shell get the signal together with that shell."""
    MAIN = auto()
    """The command, or the daemons that it has left. Any other process gets the signal once its parent has exited.

    If the command is a line for ``/bin/sh``, that shell's children get the signal together with it.
    """

    @classmethod
    def of(cls, order: Mapping[str, Any]) -> SignalTo:
        """Return what the order of a keeper or of an address holder asks for.

        After an installation, a running node of 0.22 starts these programs of this version, with a flag for each value.
        """
        flagged = (each for each in (cls.MAIN, cls.GROUP) if order.get(f"signals_{each}"))
        return cls(order.get("signal_to") or next(flagged, cls.ALL))


class Exit(NamedTuple):
    """How the command itself has ended."""

    code: int
    """The exit code, or the negative number of the signal."""
    lasted_ms: float

    def allows_daemon(self, within_ms: float) -> bool:
        """Return whether a service goes on in the processes that it has left: it has exited with 0 at its start."""
        return self.code == 0 and self.lasted_ms < within_ms


def describe_exit(code: int) -> str:
    """Return how a daemon has ended, given a code as in `Exit.code`."""
    return f"killed by signal {-code}" if code < 0 else f"exit code {code}"


class ProcessTree:
    """The child `pid`, which has just been forked, and its descendants.

    Unless `signal_to` is ``ALL``, some processes get `stop_signal` late, so that a worker can wait for its task.
    `command` has the words that the child runs. No method waits: call `act` and `reap` at `due_ms` and after SIGCHLD.

    To end the tree, call `terminate` for the stop signal, and `kill_at` for the time of SIGKILL. The processes that
    `terminate` leaves out are *spared*, and `act` signals them when their turn has come. As in kill(2), ``-pid`` is the
    command's process group. On a system that `family.knows_only_groups`, that group stands for all descendants.
    """

    def __init__(
        self,
        pid: int,
        stop_signal: int = signal.SIGTERM,
        signal_to: SignalTo = SignalTo.ALL,
        command: Sequence[str] = (),
    ) -> None:
        self.pid = pid
        self.stop_signal = stop_signal
        self.started_ms = boot_ms()
        self.exit: Exit | None = None
        """None until `reap` has collected the command itself."""
        self.is_gone = False
        """Whether `reap` has found that no process is left."""
        self._counted_code: int | None = None
        """How the newest process has ended that outlived the command, and was no helper."""
        # Where only the group is known, the programs behind a shell can be reached only through that.
        self._signal_to = SignalTo.ALL if signal_to is SignalTo.GROUP and family.knows_only_groups() else signal_to
        self._own_shell = [*command[:3]] if [*command[:2]] == [SHELL, "-c"] else None
        """The first words of the shell that runs the user's line; None if the command is no such line."""
        self._is_terminated = False
        self._has_spared_others = False
        """Whether some processes may still have to get the stop signal."""
        self._signalled: set[int] = set()
        """Unless all get it at once: the processes that have got the stop signal, and were not collected here."""
        self._rounds = KillRounds()

    @property
    def is_killed(self) -> bool:
        """Whether SIGKILL has been sent."""
        return self._rounds.began

    @property
    def daemon_exit(self) -> int | None:
        """How the processes have ended that a command left at its exit with 0, as in `Exit.code`.

        It is None while any is left, if all were helpers, and once this tree has sent a signal.
        """
        has_succeeded = self.exit is not None and self.exit.code == 0
        was_signalled = self._is_terminated or self.is_killed
        return self._counted_code if self.is_gone and has_succeeded and not was_signalled else None

    @property
    def due_ms(self) -> float:
        """When to call `act` and `reap` next, if no child exits before; may be infinite."""
        if self.is_gone:
            return inf
        due_ms = inf if self._rounds.due_ms is None else self._rounds.due_ms
        if self._awaits_others:
            return min(due_ms, boot_ms() + LOOK_MS)
        if self.exit is not None and family.knows_only_groups():
            return min(due_ms, boot_ms() + family.LOOK_EVERY_MS)
        return due_ms

    @property
    def _awaits_others(self) -> bool:
        """Whether a process that has not got the stop signal yet may become due for it at any moment."""
        if not self._has_spared_others:
            return False
        if not family.knows_only_groups():
            return not self.is_killed
        return self.exit is not None

    def pids(self) -> list[int]:
        """Return the processes; where these cannot be found, the number of their group."""
        return [abs(pid) for pid in family.own_descendants()]

    def programs(self) -> list[str]:
        """Return the names of the topmost processes, sorted; none if they cannot be found or read."""
        if family.knows_only_groups():
            return []
        try:
            names = {procfs.status_fields(pid).get("Name", "") for pid in family.own_children()}
        except OSError, MemoryError:  # The names are only for a warning, so a shortage must not end the keeper.
            return []
        return sorted(names - {""})

    def terminate(self) -> None:
        """Send the stop signal to the processes that get it first. `act` sends it to the others."""
        self._is_terminated = True
        if self._signal_to is not SignalTo.ALL:
            self._terminate_main()
            return
        found = family.own_descendants()
        outside = [pid for pid in found if family.group_of(pid) != -self.pid]
        # While a descendant is in the group, the group belongs to the command. One signal reaches all members at once.
        group = [-self.pid] if len(outside) < len(found) else []
        self._signal(group + outside)

    def kill_at(self, deadline_ms: float) -> None:
        """Have `act` send SIGKILL from this time on, until no process is left. The earliest deadline applies."""
        self._rounds.begin(deadline_ms)

    def act(self, now_ms: float) -> list[int]:
        """Send the signals that are due. Return the processes that have survived SIGKILL, if any.

        They are returned only by the first call after `STUCK_AFTER_MS`.
        """
        if self.is_gone:
            return []
        stuck = self._rounds.act(now_ms)
        if self._awaits_others:
            self._terminate_main()
        return stuck

    def reap(self) -> Exit | None:
        """Collect the processes that have exited; return the exit of the command if it is among them."""
        found = None
        has_children = False
        codes = []
        for pid, status in family.ended_children():
            if pid is None:  # Other children are still running.
                has_children = True
                continue
            self._signalled.discard(pid)
            code = os.waitstatus_to_exitcode(status)
            if pid == self.pid and self.exit is None:  # Later, another descendant may have its number.
                found = Exit(code, boot_ms() - self.started_ms)
                self.exit = found
            else:
                codes.append(code)
        was_gone = self.is_gone
        self.is_gone = not has_children and not family.living_groups()
        if self.is_gone and not was_gone and family.knows_only_groups():
            codes.append(0)  # Init has collected them, so their codes are unknown.
        if self.exit is not None:
            is_early = boot_ms() < self.started_ms + self.exit.lasted_ms + HELPER_MS
            # Among processes that have ended together, a failure tells the most.
            self._counted_code = max(
                (code for code in codes if code or not is_early), key=bool, default=self._counted_code
            )
        return found

    def _terminate_main(self) -> None:
        """Signal the children that have not got the signal yet. An orphan becomes a child of this process."""
        if family.knows_only_groups():
            self._has_spared_others = self.exit is None
            self._signal([self.pid] if self.exit is None else family.own_descendants())
            return
        self._has_spared_others = True
        new = [pid for pid in family.own_children() if pid not in self._signalled]
        for pid in new:  # The list grows during the loop, since a shell may run another one.
            new += [child for child in self._behind_shell(pid) if child not in self._signalled and child not in new]
        self._signalled.update(new)
        self._signal(new)

    def _behind_shell(self, pid: int) -> list[int]:
        """Return the children of a process if it is a shell that the signal passes through.

        This is asked once, before the shell gets the signal. So the commands of its trap get none.
        """
        try:
            if self._signal_to is SignalTo.MAIN:
                passes = procfs.arguments(pid)[:3] == self._own_shell
            else:
                passes = procfs.executable_name(pid) in SHELLS
            return procfs.children(pid) if passes else []
        except OSError, MemoryError:  # In a shortage, the children get the signal once the shell has exited.
            return []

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
            # New processes have appeared, so go on quickly. While descriptors are short, a round finds only children.
            self._pause_ms = 0.0
        self._seen = {*seen}
        self._pause_ms = min(KILL_PAUSE_UPPER_MS, max(KILL_PAUSE_LOWER_MS, 2 * self._pause_ms))
        self.due_ms = now_ms + self._pause_ms
        if self._stuck_at is None:
            self._stuck_at = now_ms + STUCK_AFTER_MS
        elif now_ms >= self._stuck_at:
            self._stuck_at = float("inf")  # They are reported only once.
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

    Called when guard or keeper fails, so that no hook outlives it.
    """
    while True:
        kill_descendants()
        try:
            family.wait_for_child()
        except ChildProcessError:
            return
