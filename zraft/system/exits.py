"""Tells an event loop that a child process has ended."""

import errno
import signal
from collections.abc import Callable
from threading import Thread

from zraft.system.descriptors import Bell


class ExitWatch:
    """Waits for a child in a thread, and rings a bell when it has ended.

    `wait` blocks and returns the exit code, as `subprocess.Popen.wait` does. By default, `bell` is a new one.

    Raises
    ------
    OSError
        No thread or no pipe can be created. The child is not waited for.
    """

    def __init__(self, wait: Callable[[], int], bell: Bell | None = None) -> None:
        self.code: int | None = None
        """The exit code, negative for a signal; None while the child runs."""
        self._bell = bell or Bell()
        self._thread = Thread(target=self._run, args=(wait,), name="exit watch", daemon=True)
        before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # They are for the main thread.
        try:
            self._thread.start()
        except RuntimeError as error:
            raise OSError(errno.EAGAIN, str(error)) from error
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def fileno(self) -> int:
        """Return the descriptor of the bell."""
        return self._bell.fileno()

    def wait(self) -> int:
        """Return the exit code, once the child has ended and the bell has rung."""
        self._thread.join()
        assert self.code is not None, "the wait for a child has failed"
        return self.code

    def _run(self, wait: Callable[[], int]) -> None:
        self.code = wait()
        self._bell.ring()
