"""The snapshot process: writes a snapshot of the node's state in a forked child. The only fork without exec.

A fork copies the whole state at one moment, for the cost of copying page tables. The child then writes the state out
with its own interpreter, while the node goes on. `digest_child` uses such a child to compute digests of the state, and
`export_child` to pass the state to the node in pieces.

The child inherits everything that the node has, so it must release most of it. A child that kept descriptors held the
port, lock and pipes of a dead node for seconds. One that did not pace its writes delayed the log's sync by 100 ms. So,
in this order:

- It disables garbage collection, which would copy every page that it visits.
- It closes all descriptors but those that it is to keep, and opens 0, 1 and 2 on /dev/null. It opens what it
  needs itself.
- It is killed when the node exits for any reason.
- It lowers its CPU priority. The kernel derives the I/O priority from that. Under SCHED_IDLE, which is lower still,
  heartbeats sometimes reached a node up to a second late.
- It resets signals to their default effect, except those that request a stop: the node handles them, and then kills the
  child.
- It uses no socket, log or lock of the node, and exits by `os._exit`, so that no other code of the node runs in it.

`storage.snapshots` paces the writes. The exit code is 0, the `errno` of a failed system call, `MACHINE_FAILED` or
`BROKEN`. The child writes the error message to a page of shared memory.
"""

import errno
import gc
import mmap
import os
import signal
import threading
from collections.abc import Callable, Container
from contextlib import suppress
from functools import partial
from typing import NoReturn

from zraft.errors import StorageError
from zraft.machines.user.chunks import SnapshotFailed
from zraft.signals import STOPPING, name_of
from zraft.storage.write_queue import Unsaved
from zraft.system import family
from zraft.system.descriptors import Bell, is_readable, open_descriptors
from zraft.system.exits import ExitWatch
from zraft.system.parent import die_with_parent

MACHINE_FAILED = 254
"""The exit code for an error of a user's state machine. It is above every errno."""
BROKEN = 255
"""The exit code for any other error without an errno."""
NICENESS = 19
_MESSAGE_BYTES = mmap.PAGESIZE

Outcome = Unsaved | Exception | None
"""The snapshot process's result: None on success, `Unsaved` if the disk still works, or a fatal exception."""


class SnapshotChild:
    """A forked child that calls one function. Only for the main thread: a child dies with the thread that forked it.

    Parameters
    ----------
    write
        Writes the snapshot; it sees the state as of the fork.
    niceness
        By how much the child lowers its priority.
    bell
        Rings when the child has exited.
    keep
        The descriptors that stay open in the child.

    Attributes
    ----------
    pid : int
        The child's process id.

    Raises
    ------
    OSError
        The process cannot be started. None is left behind.
    """

    def __init__(
        self,
        write: Callable[[], None],
        niceness: int = NICENESS,
        bell: Bell | None = None,
        *,
        keep: Container[int] = (),
    ) -> None:
        assert threading.current_thread() is threading.main_thread(), (
            "only the main thread may fork the snapshot process"
        )
        self._message = mmap.mmap(-1, _MESSAGE_BYTES)
        """The error message, in UTF-8 up to the first zero; written by the child."""
        if signal.getsignal(signal.SIGCHLD) == signal.SIG_IGN:  # The node may inherit this from its parent process.
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # With SIG_IGN, the kernel would discard the exit status.
        # A signal between fork and `_detach` must not run a handler of the node: it stays pending.
        old_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            node_pid = os.getpid()
            self.pid = os.fork()  # noqa: TID251 - the only copy of a node that goes on without exec
            if self.pid == 0:
                _run(write, node_pid, niceness, self._message, keep)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, old_mask)
        try:
            self._exit = ExitWatch(partial(_wait, self.pid), bell)
        except OSError:
            os.kill(self.pid, signal.SIGKILL)
            os.waitpid(self.pid, 0)
            raise

    def has_ended(self) -> bool:
        """Return whether the child has exited."""
        return self._exit.code is not None

    def wait(self, within_s: float) -> None:
        """Wait until the child has exited, or the time is over. Only for a child without a `bell`."""
        is_readable(self._exit.fileno(), within_s)

    def outcome(self) -> Outcome:
        """Return the result of a child that has exited."""
        code = self._exit.code
        assert code is not None, "the child still runs"
        if code == 0:
            return None
        if code < 0:
            return Unsaved(f"the snapshot process was killed by {name_of(-code)}")
        if code == errno.ENOMEM:
            return Unsaved("the snapshot process ran out of memory")
        message = self._message[:].split(b"\0", 1)[0].decode(errors="replace")
        if code == MACHINE_FAILED:
            machine, _, reason = message.partition("\n")
            return Unsaved(reason, machine)
        if code == BROKEN:
            return StorageError(f"cannot write a snapshot: {message}; start the node again")
        return OSError(code, os.strerror(code))

    def close(self) -> None:
        """Kill the child if it still runs, and release its resources."""
        if not self.has_ended():
            family.send(self.pid, signal.SIGKILL)
        self._exit.wait()
        self._message.close()

    def abandon(self) -> None:
        """Kill the child without waiting: a large child with a low priority takes long to exit. A thread reaps it."""
        if not self.has_ended():
            family.send(self.pid, signal.SIGKILL)
        self._message.close()


def _wait(pid: int) -> int:
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def _run(write: Callable[[], None], node: int, niceness: int, message: mmap.mmap, keep: Container[int]) -> NoReturn:
    """Run the child: call `write`, and exit.

    `node` is the process id of the parent, and `message` the shared memory for an error text.
    """
    code = BROKEN
    try:
        gc.disable()
        _detach(node, niceness, keep)
        write()
        code = 0
    except MemoryError:
        code = errno.ENOMEM
    except SnapshotFailed as error:
        code = MACHINE_FAILED
        _write_text(message, f"{error.machine}\n{error}")
    except OSError as error:
        code = error.errno or BROKEN
        _write_message(message, error)
    except BaseException as error:  # noqa: BLE001 - no other code of the node may run here
        _write_message(message, error)
    finally:
        os._exit(code)


def _detach(node: int, niceness: int, keep: Container[int]) -> None:
    """Release everything inherited from the node, except its state."""
    for fd in [each for each in open_descriptors() if each not in keep]:
        with suppress(OSError):  # One of them was the descriptor of the listing, which is closed.
            os.close(fd)
    for _ in range(3):  # Or the snapshot file would get one of these numbers, and stray output would end up in it.
        os.open(os.devnull, os.O_RDWR)
    die_with_parent(node)
    os.nice(niceness)
    signal.set_wakeup_fd(-1)
    for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
        signal.signal(number, signal.SIG_IGN if number in STOPPING else signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())


def _write_message(message: mmap.mmap, error: BaseException) -> None:
    """Write the error message for the node."""
    try:
        text = f"{type(error).__name__}: {error}"
    except Exception:  # noqa: BLE001 - the exception's own __str__ failed
        text = type(error).__name__
    _write_text(message, text)


def _write_text(message: mmap.mmap, text: str) -> None:
    data = text.encode(errors="backslashreplace").replace(b"\0", b"")[: _MESSAGE_BYTES - 1]
    message[: len(data)] = data
