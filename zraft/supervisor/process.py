"""The process of a node: its command line, its process group, and its output, read without blocking.

The pipes of a process may outlive it, since its guard shares its standard error for a moment. So each pipe is read
until it closes, while the next process of the node already writes to new ones.
"""

import os
import signal
import subprocess
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from zraft.config import Config
from zraft.job.script_env import SAFE_PATH
from zraft.raft.types import NodeId
from zraft.system import call_record, family, resources

PIPE_BYTES = 1 << 20
"""Capacity of each pipe: what a node can print while the supervisor is suspended at the terminal."""
_READ_BYTES = 1 << 16
_READS_PER_TURN = 16
_LINE_BYTES_MAX = 1 << 16
_ERROR_LINES_KEPT = 20
_ERROR_PREFIX = "zraft: "


class NodeProcess:
    """One process of one node; calls `deliver` with each line of its output.

    The process inherits the descriptors `passed`.

    Raises
    ------
    OSError
        The process could not be started.
    """

    def __init__(
        self,
        command: Sequence[str],
        environment: Mapping[str, str],
        deliver: Callable[[str], None],
        passed: Sequence[int] = (),
    ) -> None:
        self._deliver = deliver
        self._error_lines: deque[str] = deque(maxlen=_ERROR_LINES_KEPT)
        """The newest lines on standard error."""
        self._record: int | None = None
        """While it runs: the descriptor of the shared memory in which it notes long calls of state machines."""
        with suppress(OSError):  # Without one, a node in a long call counts as hung.
            self._record = call_record.create()
        try:
            self._popen = _start(command, environment, self._record, passed)
        except OSError:
            self._close_record()
            raise
        resources.restore_file_limit(self._popen.pid)
        family.follow(self._popen.pid)
        self._is_suspended = False
        assert self._popen.stdout is not None and self._popen.stderr is not None
        # Each stream owns a duplicate of the descriptor, and closes it when the pipe ends, not when the process does.
        with self._popen.stdout as out, self._popen.stderr as err:
            self.streams = (Stream(os.dup(out.fileno()), deliver), Stream(os.dup(err.fileno()), self._deliver_error))

    @property
    def pid(self) -> int:
        """Its process id."""
        return self._popen.pid

    @property
    def returncode(self) -> int | None:
        """Its exit code, negative for a signal; None until it has been collected."""
        return self._popen.returncode

    @property
    def last_error(self) -> str:
        """The newest line on standard error that starts with ``zraft: ``, else the newest line."""
        errors = [line for line in self._error_lines if line.startswith(_ERROR_PREFIX)]
        candidates = errors or list(self._error_lines) or [""]
        return candidates[-1].removeprefix(_ERROR_PREFIX)

    def signal(self, number: int) -> None:
        """Send it a signal; without effect once it is reaped."""
        if self._popen.returncode is None:  # Not reaped, so the id is still its own. Popen.send_signal would reap.
            os.kill(self._popen.pid, number)
        if number == signal.SIGCONT:
            self._is_suspended = False

    def was_suspended(self) -> bool:
        """Return whether SIGSTOP has suspended all its threads."""
        return self._is_suspended

    def call_state(self) -> call_record.CallState:
        """Return what it has recorded of the calls of users' machines."""
        return call_record.CallState() if self._record is None else call_record.read(self._record)

    def changed(self, status: int) -> None:
        """Record a wait status from `changed_children`: the process has exited, or was suspended or continued."""
        self._is_suspended = os.WIFSTOPPED(status)
        if os.WIFEXITED(status) or os.WIFSIGNALED(status):
            self._popen.returncode = os.waitstatus_to_exitcode(status)
            self._close_record()

    def _close_record(self) -> None:
        if self._record is not None:
            os.close(self._record)
        self._record = None

    def _deliver_error(self, line: str) -> None:
        if line.strip():
            self._error_lines.append(line)
        self._deliver(line)


def _start(
    command: Sequence[str], environment: Mapping[str, str], record: int | None, passed: Sequence[int]
) -> subprocess.Popen[bytes]:
    return subprocess.Popen(  # noqa: S603
        command,
        env=environment if record is None else {**environment, call_record.VARIABLE: str(record)},
        pass_fds=passed if record is None else (*passed, record),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        bufsize=0,
        process_group=0,  # Ctrl-C at the terminal reaches only the supervisor, which stops the nodes in order.
    )


def node_command(config: Config, node_id: NodeId) -> list[str]:
    """Return the command that runs a node, which exits when this process does."""
    return [
        *(sys.executable, "-m", "zraft", "node", "run"),
        *("--id", node_id, "--config", config.path, "--supervised", str(os.getpid())),
    ]


def with_own_code(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment in which ``python -m zraft`` runs the same code as this process.

    Python would prefer a ``zraft`` in the working directory, such as that of a clone, to the installed one.
    """
    try:
        is_from_here = os.path.samefile(Path(__file__).parents[2], os.curdir)
    except OSError:  # The working directory is closed to this user.
        is_from_here = False
    # SAFE_PATH has the variables that keep Python from searching the working directory.
    return {**environment, **({} if is_from_here or environment.get("PYTHONSAFEPATH") else SAFE_PATH)}


def leave_deleted_directory(config: Config) -> None:
    """Change the working directory if it is gone, as an old release may be. No new process could run in it."""
    try:
        os.getcwd()
    except FileNotFoundError:
        # Take the first of these that exists.
        os.chdir(next(filter(os.path.isdir, (os.environ.get("PWD", ""), os.path.dirname(config.path), "/"))))


def changed_children() -> Iterator[tuple[int | None, int]]:
    """Collect the children that have exited, or were suspended or continued, as `family.ended_children` does.

    Each item is a process id and its wait status. The id None means that children are left.
    """
    return family.ended_children(os.WUNTRACED | os.WCONTINUED)


class Stream:
    """One output pipe of a process; calls `deliver` with each line, and closes `fd` at the end."""

    def __init__(self, fd: int, deliver: Callable[[str], None]) -> None:
        self.fd = fd
        self._deliver = deliver
        self._splitter = LineSplitter()
        os.set_blocking(fd, False)
        resources.widen_pipe(fd, PIPE_BYTES)

    def read(self) -> bool:
        """Deliver available lines, up to a limit; return False once the pipe has ended and is closed."""
        for _ in range(_READS_PER_TURN):
            try:
                data = os.read(self.fd, _READ_BYTES)
            except BlockingIOError:
                return True
            if not data:
                self.flush()
                os.close(self.fd)
                return False
            for line in self._splitter.feed(data):
                self._deliver(line)
        return True

    def flush(self) -> None:
        """Deliver an incomplete last line."""
        for line in self._splitter.flush():
            self._deliver(line)


class LineSplitter:
    """Splits bytes into lines; keeps an incomplete line until it ends or exceeds a limit."""

    def __init__(self) -> None:
        self._rest = b""
        """The incomplete line."""

    def feed(self, data: bytes) -> list[str]:
        """Add `data`; return the lines that it completes."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        if len(self._rest) > _LINE_BYTES_MAX:
            lines.append(self._rest)
            self._rest = b""
        return [_text(line) for line in lines]

    def flush(self) -> list[str]:
        """Return the incomplete line, if there is one."""
        rest = self._rest
        self._rest = b""
        return [_text(rest)] if rest else []


def _text(line: bytes) -> str:
    return line.rstrip(b"\r").decode("utf-8", "replace")
