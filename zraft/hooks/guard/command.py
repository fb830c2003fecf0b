"""The guard of a ``-- CMD``: it ends the command when the program that wants it has gone, or before its lock passes on.

`hooks/runner.py` starts it with ``python -S -E -s command.py ORDERS REPORTS GRACE_MS COMMAND ARGUMENTS...``. The first two are
descriptors of pipes. The command stays in the session and process group in which the guard has started, so it keeps the
terminal. The guard itself leaves them, so that no signal of the terminal ends it.

Where descendants cannot be found, or the runner cannot tell which signals come from the terminal, the command leads a
process group instead, and takes the terminal. It then reports ``group PID`` in a line before it begins.

Orders, a line each:

==============  ==============================================================================
``begin T MS``  run the command with this token, or ``-``; as `until`. It is the first order. The word ``group`` may follow
``until MS``    the lock is certain until then, by `boot_ms`; before that, nothing may be left of the command
``signal N``    send a signal to the command
``end``         end the command now
==============  ==============================================================================

When the pipe closes, the runner has gone, and the guard ends the command. To end it means SIGTERM, the grace period, and
SIGKILL until no descendant is left. What the command leaves behind when it exits is ended in the same way. The last line is the
result: ``exit CODE``, ``signal NUMBER``, ``lost``, or ``failed CODE REASON``.

With the deadline ``inf`` there is no lock. Then what the command leaves behind stays, and a closed pipe means SIGKILL at once,
since nothing keeps the next command waiting.
"""

import os
import signal
import sys
import types
from contextlib import suppress
from math import inf

if __name__ == "__main__":
    # Registers the packages as empty modules, as the guard of a node does. This makes the imports fast.
    _HERE = os.path.dirname(os.path.abspath(__file__))
    _ABOVE = os.path.dirname(os.path.dirname(_HERE))
    for _name in ("zraft", "zraft.hooks", "zraft.hooks.guard"):
        sys.modules[_name] = types.ModuleType(_name)
        sys.modules[_name].__path__ = [os.path.join(_ABOVE, *_name.split(".")[1:])]
    sys.path.remove(_HERE)

from zraft.hooks.guard import children
from zraft.system import family, resources
from zraft.system.clock import boot_ms
from zraft.system.descriptors import pipe
from zraft.system.parent import die_with_parent
from zraft.system.terminal import take_foreground
from zraft.system.timer import BootTimer

NICE = -10
NOT_FOUND, NOT_RUNNABLE = 127, 126
_READ_BYTES = 1 << 16
_INHERITED = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
"""Signals that the command ignores if the runner does, as SIGHUP under nohup."""
_OF_TERMINALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP)
"""Signals that a terminal sends to a whole process group."""


class CommandGuard:
    """Runs the command, and ends it in time.

    Parameters
    ----------
    command
        The program and its arguments.
    orders, reports
        The pipes.
    grace_ms
        Time between SIGTERM and SIGKILL.
    """

    def __init__(self, command: list[str], orders: int, reports: int, grace_ms: float) -> None:
        self._command = command
        self._orders, self._reports = orders, reports
        self._grace_ms = grace_ms
        self._until_ms = 0.0
        """When nothing may be left of the command."""
        self._rest = b""
        """The beginning of the next order."""
        self._failure = self._pid = -1
        """The pipe that says why the command could not be started, and its process id."""
        self._has_own_group = family.knows_only_groups()
        self._result = ""
        """How the command itself has ended."""
        self._why = ""
        """Why it was ended."""
        self._asked_ms = inf
        """When SIGTERM was sent."""
        self._kills = children.KillRounds()

    def serve(self) -> None:
        """Wait for the first order, run the command until no process of it is left, then report."""
        kept = [number for number in _INHERITED if signal.getsignal(number) is signal.SIG_IGN]
        children.ignore_signals()
        while not self._rest.endswith(b"\n"):
            data = os.read(self._orders, _READ_BYTES)
            if not data:
                return  # The runner has given up.
            self._rest += data
        begin, self._rest = self._rest.split(b"\n", 1)
        _, token, until_ms, *group = begin.decode().split(" ")
        if token != "-":  # noqa: S105 - no secret
            os.environ["ZRAFT_FENCING_TOKEN"] = token
        self._has_own_group |= bool(group)
        self._until_ms = float(until_ms)
        if boot_ms() >= self._until_ms:  # This process was stopped meanwhile, or the runner was.
            self._report("lost")
            return
        self._failure, failure = pipe()
        self._pid = _start(self._command, failure, kept, self._reports if self._has_own_group else None)
        family.follow(self._pid, -self._pid)
        os.close(failure)
        self._carry_out(b"")
        if os.getsid(0) != os.getpid():
            os.setsid()
        if self._until_ms < inf:
            resources.lock_memory()
            resources.raise_priority(NICE)
        timer, wakeup = BootTimer(), children.wakeup()
        poll = children.poll(self._orders, wakeup)
        while self._reap():
            looks = bool(self._result) and family.knows_only_groups()
            due_ms = min(self._due_ms(), boot_ms() + family.LOOK_EVERY_MS if looks else inf)
            timer.set(None if due_ms == inf else due_ms)
            for descriptor, _ in timer.wait(poll):
                if descriptor == wakeup:
                    os.read(wakeup, _READ_BYTES)
                elif descriptor == self._orders and not self._read_orders():
                    poll.unregister(self._orders)
            self._act(boot_ms())
        self._report(self._why or self._result)

    def _report(self, line: str) -> None:
        with suppress(BrokenPipeError):  # The runner has gone.
            os.write(self._reports, line.encode("utf-8", "replace"))

    def _due_ms(self) -> float:
        """Return when to act next, if nothing happens before."""
        if self._kills.due_ms is not None:
            return self._kills.due_ms
        return self._until_ms - self._grace_ms if self._asked_ms == inf else self._kill_ms()

    def _kill_ms(self) -> float:
        return min(self._asked_ms + self._grace_ms, self._until_ms)

    def _act(self, now_ms: float) -> None:
        if self._asked_ms == inf and now_ms >= self._until_ms - self._grace_ms:
            self._end("lost")
        if now_ms >= self._kill_ms():
            self._kills.begin(now_ms)
        self._kills.act(now_ms)

    def _end(self, why: str) -> None:
        """Ask the command and all its descendants to end."""
        if self._asked_ms == inf:
            self._why = "" if self._result else why
            self._asked_ms = boot_ms()
            for pid in family.own_descendants():
                family.send(pid, signal.SIGTERM)
                family.send(pid, signal.SIGCONT)  # A stopped process gets no other signal.

    def _reap(self) -> bool:
        """Collect the processes that have exited; return whether to wait for others."""
        for pid, status in family.ended_children():
            if pid is None:
                return True
            if pid == self._pid:
                self._exited(os.waitstatus_to_exitcode(status))
                if self._until_ms == self._asked_ms == inf:
                    return False
                self._end("")
        return bool(family.living_groups())

    def _exited(self, code: int) -> None:
        failure = os.read(self._failure, _READ_BYTES)  # Its other end has closed by now.
        self._result = f"failed {failure.decode()}" if failure else f"exit {code}" if code >= 0 else f"signal {-code}"

    def _read_orders(self) -> bool:
        """Carry out the orders that have arrived; return False if the runner has gone."""
        data = os.read(self._orders, _READ_BYTES)
        if not data:
            self._end("lost")
            if self._until_ms == inf:
                self._kills.begin(boot_ms())
            return False
        self._carry_out(data)
        return True

    def _carry_out(self, data: bytes) -> None:
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            kind, _, value = line.decode().partition(" ")
            if kind == "until":
                self._until_ms = max(self._until_ms, float(value))
            elif kind == "signal":
                if not self._result:  # Later, another process may have its number.
                    self._pass_on(int(value))
            else:
                assert kind == "end", f"unknown order {line!r}"
                self._end("lost")

    def _pass_on(self, number: int) -> None:
        if not (self._has_own_group and number in _OF_TERMINALS and family.send(-self._pid, number)):
            family.send(self._pid, number)


def _start(command: list[str], failure: int, ignored: list[signal.Signals], reports: int | None) -> int:
    """Start the command in this session, with these signals ignored; return its process id.

    With `reports` it leads a new process group, and says so there.
    """
    guard, group = os.getpid(), os.getpgrp()
    pid = os.fork()
    if pid:
        return pid
    try:
        die_with_parent(guard, execs=True)
        if reports is not None:
            os.setpgid(0, 0)
            os.write(reports, f"group {os.getpid()}\n".encode())
            take_foreground(group)
        for number in ignored:
            signal.signal(number, signal.SIG_IGN)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        code, reason = become(command)
        os.write(failure, f"{code} {reason}".encode("utf-8", "replace"))
    finally:
        os._exit(NOT_RUNNABLE)


def become(command: list[str]) -> tuple[int, str]:
    """Replace this process by the command; if it cannot be run, return the exit code of a shell, and the reason."""
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, and the command would inherit that.
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execvp(command[0], command)  # noqa: S606 - the user's own command, and no shell
    except (OSError, ValueError) as error:
        code = NOT_FOUND if isinstance(error, FileNotFoundError | NotADirectoryError) else NOT_RUNNABLE
        return code, str(getattr(error, "strerror", None) or error)


def main(arguments: list[str]) -> int:
    """Run the command, and return 0 once it is over."""
    orders, reports, grace_ms, *command = arguments
    family.become_subreaper()
    for descriptor in (int(orders), int(reports)):
        os.set_inheritable(descriptor, False)
    try:
        CommandGuard(command, int(orders), int(reports), float(grace_ms)).serve()
    except BaseException:
        children.kill_all_descendants()
        raise
    return 0


if __name__ == "__main__":
    _code = main(sys.argv[1:])
    sys.stderr.flush()
    os._exit(_code)
