"""The guard of a ``-- CMD``: it ends the command when the calling program has gone, or before its lock expires.

`hooks/running/command_runner.py` starts it with ``python -S -E -s command.py ORDERS REPORTS GRACE_MS COMMAND
ARGUMENTS...``. The first two are descriptors of pipes. The command stays in the session and process group in which the
guard has started, so it keeps the terminal. The guard of a lock leaves them, so that no signal of the terminal stops
it.

Where descendants cannot be found, or the runner cannot tell which signals come from the terminal, the command leads a
process group instead, and takes the terminal. It then reports ``group PID`` in a line before it begins.

The *runner* is the process that has started this guard. It sends orders, one in each line.
The first three may come before ``begin``, and the last three after it:

================  ============================================================================
``variable HEX``  add NAME=VALUE to the environment of the command
``input HEX``     give it these bytes as its standard input
``blocked N...``  start it with these signals blocked
``begin T MS``    run it with this token, or ``-``; as `until`. ``group``, ``spare``, ``wait`` and ``again`` may follow
``until MS``      the lock is certain until then, by `boot_ms`; before that, nothing may be left of the command
``signal N``      send a signal to the command
``end``           end the command now
================  ============================================================================

When the pipe closes, the runner has gone, and the guard ends the command. To end it means SIGTERM, the grace period,
and SIGKILL until no descendant is left. What the command leaves behind when it exits is ended in the same way, unless
``spare`` was given. With the deadline ``inf`` there is no lock that keeps the next command waiting, so a closed pipe
means SIGKILL at once. With ``wait``, what a command leaves behind at exit code 0 runs on under the lock; the guard
reports `WAITING` then.

Then the guard reports ``exit CODE``, ``signal NUMBER``, ``lost``, or ``failed CODE REASON``, and exits. With ``again``
it adds `READY` and waits for another ``begin`` instead, unless processes are left, which it would take for those of the
next run.
"""

import os
import select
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
    sys.path.remove(os.path.dirname(os.path.realpath(__file__)))

from zraft.hooks.guard import children
from zraft.system import family, resources
from zraft.system.clock import boot_ms
from zraft.system.descriptors import pipe
from zraft.system.execute import NOT_RUNNABLE, become, inherited_environment
from zraft.system.parent import die_with_parent
from zraft.system.process_tree import ProcessTree, kill_all_descendants
from zraft.system.terminal import take_foreground
from zraft.system.timer import BootTimer

NICE = -10
READY = "\nready\n"
WAITING = "waiting\n"
_READ_BYTES = 1 << 16
_TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP)
"""Signals that a terminal sends to a whole process group."""
_ALL_SIGNALS = signal.valid_signals()


class CommandGuard:
    """Runs a command as a child process, and kills it before its lock expires or when the runner has gone.

    `orders` and `reports` are the pipes from and to the runner. `grace_ms` is the time between SIGTERM and SIGKILL.
    """

    _tree: ProcessTree
    """The processes of the newest run."""

    def __init__(self, command: list[str], orders: int, reports: int, grace_ms: float) -> None:
        self._command = command
        self._orders = orders
        self._reports = reports
        self._grace_ms = grace_ms
        self._ignored = [number for number in _ALL_SIGNALS if signal.getsignal(number) is signal.SIG_IGN]
        """The signals that were ignored at the start. The command ignores them too, as SIGHUP under nohup."""
        self._timer = BootTimer()
        self._wakeup = children.wakeup()
        self._rest = bytearray()
        """The bytes read from the runner that are not parsed as orders yet."""
        self._forget_run()

    def _forget_run(self) -> None:
        """Reset all state that belongs to one run."""
        self._environment = inherited_environment()
        self._input: memoryview | None = None
        """What is still to be written to the command; None if it has the standard input of the guard."""
        self._blocked: list[int] = []
        self._flags: list[str] = []
        """The flags of the ``begin`` order: ``group``, ``spare``, ``wait`` or ``again``."""
        self._until_ms = 0.0
        """The deadline by which all processes of the command must be gone."""
        self._exec_error_pipe = self._stdin_pipe = -1
        """The pipe for the command's exec error, and the pipe to its standard input; -1 for none."""
        self._has_own_group = family.knows_only_groups()
        self._result = ""
        """How the command itself has ended, as a report such as ``exit 0``; empty while it runs."""
        self._is_waiting = False
        """Whether the command has succeeded, and its background processes go on."""
        self._end_reason = ""
        """Why the guard has ended the command; empty if it has not."""
        self._sigterm_ms = inf
        """When SIGTERM was sent; infinite until then."""

    def serve(self) -> None:
        """Run the command as often as it is wanted, and report each run.

        For each run, `_await_begin` reads its settings, `_start` forks the command, and `_follow` waits until it is
        over. The report is `_end_reason` if the guard has ended the command, and otherwise the command's own `_result`.
        """
        children.ignore_signals()
        while self._await_begin():
            if boot_ms() >= self._until_ms:  # This process was stopped meanwhile, or the runner was.
                self._report("lost")
                return
            try:
                self._start()
            except OSError as error:  # No process or pipe can be created.
                self._report(f"failed {NOT_RUNNABLE} {error.strerror}")
                return
            self._follow()
            stays = "again" in self._flags and not self._end_reason and self._tree.is_gone
            family.forget_groups()
            self._report((self._end_reason or self._result) + READY * stays)  # READY is added only if it stays.
            if not stays:
                return
            self._forget_run()

    def _await_begin(self) -> bool:
        """Read the runner's orders up to ``begin``; return False if the runner has exited or cancelled."""
        while True:
            data = self._rest
            # Read until a whole line is there. Only the newest piece is searched, since a line of input may be long.
            while b"\n" not in data:
                data = bytearray(os.read(self._orders, _READ_BYTES))
                if not data:
                    return False
                self._rest += data
            line, _, self._rest = self._rest.partition(b"\n")
            kind, _, value = line.decode().partition(" ")
            if kind == "variable":
                name, _, text = bytes.fromhex(value).partition(b"=")
                self._environment[name] = text
            elif kind == "input":
                self._input = memoryview(bytes.fromhex(value))
            elif kind == "blocked":
                self._blocked = [*map(int, value.split())]
            elif kind == "end":
                return False
            else:
                assert kind == "begin", f"unknown order {line!r}"
                token, until_ms, *self._flags = value.split(" ")
                # A run without a lock has "-" in place of a fencing token.
                self._environment |= {} if token == "-" else {b"ZRAFT_FENCING_TOKEN": token.encode()}  # noqa: S105
                self._has_own_group |= "group" in self._flags
                self._until_ms = float(until_ms)
                return True

    def _follow(self) -> None:
        """Carry out orders until no process of the command is left to wait for."""
        # First carry out the orders that have arrived together with "begin".
        self._carry_out(b"")
        if self._until_ms < inf:
            # Under a lock, neither the terminal nor a busy host may delay this guard.
            os.setsid()
            resources.lock_memory()
            resources.raise_priority(NICE)
        poll = children.poll(self._orders, self._wakeup)
        if self._stdin_pipe >= 0:
            poll.register(self._stdin_pipe, select.POLLOUT)
        while self._reap():
            due_ms = min(self._due_ms(), self._tree.due_ms)
            self._timer.set(None if due_ms == inf else due_ms)
            for descriptor, _ in self._timer.wait(poll):
                if descriptor == self._wakeup:
                    os.read(self._wakeup, _READ_BYTES)
                # The other descriptors are the orders and the command's input. Each call returns False when it is done.
                elif not (self._read_orders() if descriptor == self._orders else self._write_input()):
                    poll.unregister(descriptor)
            self._act(boot_ms())
        os.close(self._exec_error_pipe)
        if self._stdin_pipe >= 0:
            os.close(self._stdin_pipe)

    def _start(self) -> None:
        """Fork the command. If its exec fails, the child writes the exit code and the reason to a pipe."""
        self._exec_error_pipe, failure = pipe()
        stdin = None
        if self._input is not None:
            stdin, self._stdin_pipe = os.pipe()
            os.set_blocking(self._stdin_pipe, False)
        guard = os.getpid()
        # The guard's handlers would swallow a signal that is meant for the child.
        signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
        pid = os.fork()  # noqa: TID251 - the child execs the command
        if not pid:
            try:
                code, reason = self._become_command(guard, stdin)
                os.write(failure, f"{code} {reason}".encode("utf-8", "replace"))
            finally:
                os._exit(NOT_RUNNABLE)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        family.follow(pid, -pid)  # The child, and the process group that it may lead.
        self._tree = ProcessTree(pid)
        os.close(failure)
        if stdin is not None:
            os.close(stdin)

    def _become_command(self, guard: int, stdin: int | None) -> tuple[int, str]:
        """Exec the command in the forked child; if that fails, return an exit code and the reason."""
        die_with_parent(guard, execs=True)
        if stdin is not None:
            os.dup2(stdin, 0)
        if self._has_own_group:
            group = os.getpgrp()
            os.setpgid(0, 0)
            os.write(self._reports, f"group {os.getpid()}\n".encode())
            take_foreground(group)
        for number in (*_TERMINAL_SIGNALS, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2):
            signal.signal(number, signal.SIG_IGN if number in self._ignored else signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, self._blocked)
        return become(self._command, self._environment)

    def _write_input(self) -> bool:
        """Write to the command's standard input without blocking; return whether data is left."""
        assert self._input is not None, "only then there is a pipe"
        with suppress(BrokenPipeError):  # The command need not read it.
            self._input = self._input[os.write(self._stdin_pipe, self._input) :]
            if self._input:
                return True
        os.close(self._stdin_pipe)
        self._stdin_pipe = -1
        return False

    def _report(self, line: str) -> None:
        with suppress(BrokenPipeError):  # The runner has gone.
            os.write(self._reports, line.encode("utf-8", "replace"))

    def _due_ms(self) -> float:
        """Return when SIGTERM or the first SIGKILL is due."""
        if self._tree.is_killed:
            return inf
        if self._sigterm_ms == inf:
            return self._until_ms - self._grace_ms
        return self._kill_ms()

    def _kill_ms(self) -> float:
        """Return when SIGKILL is due: after the grace period, and at the latest when the lock may expire."""
        return min(self._sigterm_ms + self._grace_ms, self._until_ms)

    def _act(self, now_ms: float) -> None:
        """Send the signals that are due. SIGTERM comes one grace period before the lock may expire."""
        if self._sigterm_ms == inf and now_ms >= self._until_ms - self._grace_ms:
            self._end("lost")
        if now_ms >= self._kill_ms():
            self._tree.kill_at(now_ms)
        self._tree.act(now_ms)

    def _end(self, why: str) -> None:
        """Send SIGTERM to the command and all its descendants, once."""
        if self._sigterm_ms == inf:
            # A command that has already exited keeps its result, unless the guard was waiting for its processes.
            self._end_reason = "" if self._result and not self._is_waiting else why
            self._sigterm_ms = boot_ms()
            self._tree.terminate()

    def _reap(self) -> bool:
        """Collect the processes that have exited; return whether to wait for others."""
        if (ended := self._tree.reap()) is not None:
            self._exited(ended.code)
            if self._tree.is_gone or ("spare" in self._flags and self._sigterm_ms == inf):
                return False
            if "wait" in self._flags and self._result == "exit 0" and self._sigterm_ms == inf:
                self._is_waiting = True
                self._report(WAITING)
            else:
                self._end("")  # End what the command has left. That is no reason to report.
        return not self._tree.is_gone

    def _exited(self, code: int) -> None:
        failure = os.read(self._exec_error_pipe, _READ_BYTES)  # Its other end has closed by now.
        if failure:
            self._result = f"failed {failure.decode()}"
        else:
            self._result = f"exit {code}" if code >= 0 else f"signal {-code}"

    def _read_orders(self) -> bool:
        """Carry out the orders that have arrived; return False if the runner has gone."""
        data = os.read(self._orders, _READ_BYTES)
        if not data:
            self._end("lost")
            if self._until_ms == inf:
                self._tree.kill_at(boot_ms())
            return False
        self._carry_out(data)
        return True

    def _carry_out(self, data: bytes) -> None:
        """Add `data` to the unparsed bytes, and carry out each complete order."""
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
        """Send a signal to the command. One that a terminal would send goes to its process group, if it has its own."""
        if not (self._has_own_group and number in _TERMINAL_SIGNALS and family.send(-self._tree.pid, number)):
            family.send(self._tree.pid, number)


def main(arguments: list[str]) -> int:
    """Run the command, and return 0 once it is over."""
    orders, reports, grace_ms, *command = arguments
    family.become_subreaper()
    for descriptor in (int(orders), int(reports)):
        os.set_inheritable(descriptor, False)
    try:
        CommandGuard(command, int(orders), int(reports), float(grace_ms)).serve()
    except BaseException:
        kill_all_descendants()
        raise
    return 0


if __name__ == "__main__":
    os._exit(main(sys.argv[1:]))  # noqa: TID251 - runs without site-packages, so without typer
