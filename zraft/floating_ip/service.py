"""The user's command that runs while this host holds the addresses, with all processes that it starts.

The address holder keeps the node's user and variables, since it needs the node's rights. Only the command gets those of
the hook: otherwise a user who may write an `env_file` could run code with these rights.
"""

import json
import os
import signal
import sys
from collections.abc import Sequence
from math import inf
from typing import Any, NoReturn

from zraft.floating_ip.command_line import CANNOT_RUN, RUN_AGAIN, STOP_SETTING, setting_text
from zraft.floating_ip.reports import Sender
from zraft.system import family
from zraft.system.clock import boot_ms
from zraft.system.execute import NOT_RUNNABLE, become, become_user, inherited_environment
from zraft.system.links import SNAPSHOT, pinned
from zraft.system.parent import die_with_parent
from zraft.system.process_tree import LEFT_AFTER_MS, LINGER_MS, Exit, ProcessTree, SignalTo
from zraft.system.procfs import status_fields

GRACE_MS = 5_000
"""The time from SIGTERM to SIGKILL outside a hook."""
TIMED_OUT = 124
"""The exit code after the time limit, as that of timeout(1)."""
_TIMEOUT_LINE = "floating-ip: the command timed out; if it needs more time, raise hooks.leader.timeout_ms"


def stop_setting() -> dict[str, Any]:
    """Return how the keeper stops a hook that has started this program by itself; empty with ``sigterm: all``."""
    setting: dict[str, Any] = json.loads(os.environ.get(STOP_SETTING) or "{}")
    return setting


class Service:
    """A command that runs while the host has `addresses`, which are without prefix lengths.

    After `start`, the caller calls `look` repeatedly, until that returns an exit code and no process is left. `end`
    stops the command. In a planned stop, it gets the long *stop grace*, and otherwise the short grace period.

    The node's `_setting` says what an exit of the command means:

    * ``may_exit``: the addresses stay after an exit with 0. With ``may_fail``, they also stay after most failures.
    * ``reports_failure``: a failure is reported at once, and the remaining processes *linger*: they get a moment to
      exit.
    * ``daemon_within_ms``: the command is a service. If it exits with 0 that soon, it goes on in its other processes.
    """

    code: int | None = None
    """The exit code of the command, as a shell gives it; None while it runs."""
    _tree: ProcessTree
    _timeout_at = inf
    """When the command times out. Like the other times here, it is in milliseconds of `boot_ms`."""
    _report_at = inf
    """When to report the command's exit, and the processes that it has left."""
    _lingers_until = -inf
    """Until when the processes of a failed hook may exit by themselves."""
    _has_reported = False
    """Whether leftover processes were reported, so that their end must be reported too."""
    _has_reported_loss = False
    _is_ending = False
    """Whether `end` was called."""
    _is_terminated = False
    """Whether the processes were told to stop, by `end` or at the timeout."""

    def __init__(self, command: Sequence[str], addresses: Sequence[str]) -> None:
        self._command = command
        self._addresses = addresses
        self._reports = Sender()
        self._setting = json.loads(setting_text(os.environ) or "{}")
        """The settings of the command, from the node; empty outside a hook."""
        stop = self._setting or stop_setting()
        self._stop_signal: int = stop.get("stop_signal", signal.SIGTERM)
        self._grace_ms = int(os.environ.get("ZRAFT_GRACE_MS", GRACE_MS))
        self._stop_grace_ms: int = stop.get("stop_grace_ms", self._grace_ms)
        self.has_stop_grace = "stop_grace_ms" in stop
        self._signal_to = SignalTo.of(stop)
        self._has_own_group = self._signal_to is not SignalTo.ALL or "stop_signal" in stop
        """Whether the command has a process group of its own, so that only this program signals it."""
        self._daemon_within_ms: int | None = self._setting.get("daemon_within_ms")
        """How soon a service must exit to count as a daemon's start; None in other modes."""
        self._keeper = int(status_fields(os.getsid(0)).get("PPid", 0)) if "ZRAFT_HOOK_API" in os.environ else None
        """The pid of the keeper; None outside a hook. A hook leads its own session, and its parent is the keeper."""

    def start(self) -> None:
        """Start the command as a child."""
        family.become_subreaper()
        parent = os.getpid()
        timeout_ms = int(os.environ.get("ZRAFT_TIMEOUT_MS", "0"))
        pid = os.fork()  # noqa: TID251 - the child execs the command
        if pid == 0:
            self._begin_as_child(parent)
        family.follow(pid)
        self._tree = ProcessTree(pid, self._stop_signal, self._signal_to, self._command)
        if timeout_ms and self._setting.get("may_exit"):  # The guard's limit would also end the addresses.
            self._timeout_at = boot_ms() + timeout_ms

    @property
    def keeper_signals(self) -> list[signal.Signals]:
        """The signals other than the stop signal that the keeper may send; see `zraft.floating_ip.script`."""
        is_expected = {signal.SIGURG: self.has_stop_grace, signal.SIGWINCH: self._setting.get("may_exit")}
        return [number for number in is_expected if is_expected[number]]

    @property
    def has_processes(self) -> bool:
        """Whether any process of the started command is left."""
        return not self._tree.is_gone

    @property
    def due_in_s(self) -> float:
        """The time until `look` has a signal to send; may be infinite."""
        return (self._tree.due_ms - boot_ms()) / 1_000

    def _begin_as_child(self, parent: int) -> NoReturn:
        """Report from here, so that the report comes before any output of the command."""
        try:
            if self._has_own_group:
                os.setsid()  # A hook without addresses has its own session too.
            if self._setting:
                self._reports.send({"kind": "started", "pid": os.getpid()})
            self.become(parent)
        finally:
            os._exit(NOT_RUNNABLE)  # The keeper has gone. This copy of the address holder must not continue.

    def become(self, parent: int) -> NoReturn:
        """Replace this process by the command, which dies with `parent`."""
        code = NOT_RUNNABLE
        why = ""
        try:
            if user := self._setting.get("user"):
                become_user(**user)
            die_with_parent(parent, execs=True)  # After the change of user, which resets this setting.
            command = self._command
            env = self._setting.get("env")
            if "cwd" in self._setting:
                cwd, command, env = pinned(self._setting["cwd"], command, env, os.environ.get(SNAPSHOT, ""))
                os.chdir(cwd)
            signal.pthread_sigmask(signal.SIG_SETMASK, ())
            code, why = become(command, self._environment(env))
        except OSError as error:
            why = str(error)
        finally:
            print(f"floating-ip: cannot run {self._command[0]}: {why}", file=sys.stderr, flush=True)
            os._exit(code)

    def _environment(self, of_hook: dict[str, str] | None) -> dict[bytes, bytes]:
        """Return the command's environment: the hook's variables with those of zraft, or else all of this process."""
        found = inherited_environment()
        if of_hook is not None:
            of_node = {name: text for name, text in found.items() if name.startswith(b"ZRAFT_")}
            found = {os.fsencode(name): os.fsencode(text) for name, text in of_hook.items()} | of_node
        return found | {b"ZRAFT_FLOATING_IPS": " ".join(self._addresses).encode()}

    def is_from_keeper(self, sender: int) -> bool:
        """Return whether a signal comes from the node's keeper, which also signals a command without its own group."""
        return sender == self._keeper

    def end(self, *, has_signal: bool = False, may_finish: bool = False) -> None:
        """Send the stop signal to the processes; `look` kills them after the grace period.

        `has_signal` says that the sender of the address holder's own signal has also signalled its process group. With
        `may_finish`, the grace period is the job's stop grace, if it has one.
        """
        if not self._is_ending:
            self._is_ending = True
            self._terminate(has_signal=has_signal, may_finish=may_finish)

    def cut_short(self) -> None:
        """Kill the processes at the latest after the short grace period from now, without another stop signal."""
        self._tree.kill_at(boot_ms() + self._grace_ms)

    def lose_address(self) -> None:
        """Withdraw the stop grace, and report that to the keeper."""
        if self.has_stop_grace:
            self.cut_short()
            self._reports.send({"kind": "lost"})

    def _terminate(self, *, has_signal: bool = False, may_finish: bool = False) -> None:
        if not self._is_terminated:
            self._is_terminated = True
            self._tree.kill_at(boot_ms() + (self._stop_grace_ms if may_finish else self._grace_ms))
            if self._has_own_group or not has_signal:
                self._tree.terminate()

    def look(self) -> int | None:
        """Reap the processes that have exited, send the signals that are due, and report to the node.

        Return the exit code of the run if the command has ended it, and None while the run continues.
        """
        now = boot_ms()
        # Note the command's exit. As in a shell, a signal gives the code 128 plus its number.
        if (ended := self._tree.reap()) is not None and self.code is None:
            self.code = ended.code if ended.code >= 0 else 128 - ended.code
            self._report_at = now + LEFT_AFTER_MS
        if self.code == 0:  # The command may have started a daemon.
            self._timeout_at = inf
        self._tree.act(now)

        # Apply the time limit.
        if self.has_processes and now >= self._timeout_at and not self._is_ending:
            if self.code is None:
                print(_TIMEOUT_LINE, file=sys.stderr, flush=True)
                self.code = TIMED_OUT
                self._report_at = now + LEFT_AFTER_MS
            self._terminate()  # As in any hook, a command that has failed keeps its result.

        # Report a failure that has left processes. Removing the key makes sure that this happens once.
        is_failure_ignored = self._setting.get("may_fail") and self.code not in (RUN_AGAIN, *CANNOT_RUN)
        if self.code and self.has_processes and not self._is_ending and self._setting.pop("reports_failure", False):
            self._reports.send({"kind": "exited", "exit_code": self.code})  # The run ends only with its last process.
            self._lingers_until = now + LINGER_MS
            self._timeout_at = inf

        # Decide whether the run is over.
        if self._is_ending:
            return self.code
        if self.code and not is_failure_ignored:
            is_lingering = self.has_processes and now < self._lingers_until and not self._is_terminated
            return None if is_lingering else self.code
        if self._tree.exit is not None and self.code == 0 and self._daemon_within_ms is not None:
            return self._end_of_service(self._tree.exit, now, self._daemon_within_ms)
        self._report(now)
        if self.has_processes or self._setting.get("may_exit"):
            return None
        if self._setting:
            print("floating-ip: the command has exited with 0; if it may, set mode: oneshot", file=sys.stderr)
        return int(bool(self._setting))  # In a hook, this exit is a failure, so 1. Outside of one, it is 0.

    def _end_of_service(self, ended: Exit, now: float, daemon_within_ms: int) -> int | None:
        """Return 0 for a service that has exited with 0, or None while it goes on as a daemon."""
        is_daemon = self.has_processes and ended.allows_daemon(daemon_within_ms)
        if self._report_at < inf and (now >= self._report_at or not is_daemon):
            self._reports.send(
                {"kind": "succeeded", "duration_ms": int(ended.lasted_ms), "has_processes": self.has_processes}
            )
        if not is_daemon:
            return 0
        self._report(now)
        return None

    def _report(self, now: float) -> None:
        """Tell the node what its guard cannot see: the exit of the command, and what becomes of leftovers."""
        code = self._tree.daemon_exit if self._setting.get("may_exit") else None
        is_being_stopped = signal.SIGTERM in signal.sigpending()  # The keeper may have signalled the daemon too.
        if code is not None and not (self._has_reported_loss or is_being_stopped):
            self._has_reported_loss = True
            self._reports.send({"kind": "daemon_ended", "daemon_exit": code})
        if now >= self._report_at:
            # The exit is reported once. If processes are left, their end is reported later.
            self._report_at, self._has_reported = inf, self.has_processes
            if self._setting.get("may_exit"):
                self._reports.send({"kind": "exited", "exit_code": self.code})
            if self.has_processes:
                self._reports.send({"kind": "left", "pids": self._tree.pids()})
        elif self._has_reported and not self.has_processes:
            self._has_reported = False
            self._reports.send({"kind": "gone", "were_killed": self._is_terminated})
