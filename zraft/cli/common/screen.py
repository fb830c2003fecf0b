"""A whole terminal: draws frames on it, reads its keys, and leaves it as it was."""

import os
import re
import signal
import sys
import termios
import tty
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Self

from zraft.cli.common.streams import terminal_size

_ENTER = "\x1b[?1049h\x1b[?25l\x1b[?7l"
"""Switches to the alternate screen, hides the cursor, and turns line wrapping off."""
_LEAVE = "\x1b[?7h\x1b[?25h\x1b[?1049l"
_HOME = "\x1b[H"
_CLEAR_LINE = "\x1b[K"
_CLEAR_BELOW = "\x1b[J"
_KEYS_MAX = 1_024
_KEY_NAMES = {
    "\x1b[A": "up",
    "\x1b[B": "down",
    "\x1b[C": "right",
    "\x1b[D": "left",
    "\x1bOA": "up",
    "\x1bOB": "down",
    "\x1bOC": "right",
    "\x1bOD": "left",
    "\x1b[5~": "page up",
    "\x1b[6~": "page down",
    "\r": "enter",
    "\n": "enter",
    "\x1b": "escape",
    " ": "space",
    "\x7f": "backspace",
    "\b": "backspace",
}
"""What terminals send for keys without a character."""
_KEY = re.compile(r"\x1b(?:\[[0-9;]*[A-Za-z~]|O[A-Z])?|.", re.DOTALL)


class Screen:
    """Draws frames on the whole terminal, and reads its keys.

    It is a context manager: it switches to the alternate screen, and restores the terminal when the block ends. A child
    process does that if this process is killed.
    """

    _shown: tuple[os.terminal_size | None, list[str]] = None, []
    """The last frame, and the size of the terminal then."""

    def __enter__(self) -> Self:
        """Switch to the alternate screen."""
        self._keyboard = sys.stdin.fileno() if sys.stdin is not None and sys.stdin.isatty() else None
        # The settings of the terminal, for `_restore`.
        self._before = None if self._keyboard is None else termios.tcgetattr(self._keyboard)
        self._restorer = _Restorer(self._restore)
        self._take_over()
        return self

    def _take_over(self) -> None:
        """Switch to the alternate screen, and have the terminal deliver each key at once."""
        self.forget()
        if self._keyboard is not None:
            tty.setcbreak(self._keyboard)
        self._write(_ENTER)

    def suspend(self) -> None:
        """Stop this process, as Ctrl-Z does, with the terminal as it was before; return when it is continued."""
        self._restore()
        os.kill(os.getpid(), signal.SIGSTOP)
        self._take_over()

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Restore the terminal."""
        self._restore()
        self._restorer.close()

    def _restore(self) -> None:
        self._write(_LEAVE)
        if self._keyboard is not None and self._before is not None:
            termios.tcsetattr(self._keyboard, termios.TCSADRAIN, self._before)

    @property
    def keyboard(self) -> int | None:
        """The descriptor to poll for keys; None if standard input is not a terminal."""
        return self._keyboard

    def keys(self) -> list[str]:
        """Return the keys that were pressed: a character, or a name such as ``up``."""
        return [] if self._keyboard is None else read_keys(os.read(self._keyboard, _KEYS_MAX))

    @property
    def size(self) -> os.terminal_size:
        """Columns and lines that the terminal has now."""
        return terminal_size()

    def draw(self, frame: Sequence[str]) -> None:
        """Replace what is shown by the lines of `frame`: at least one, and no more or longer ones than fit.

        Lines that are shown already are not sent again, so that a slow connection can follow.
        """
        old_size, shown = self._shown
        # After a change of size, no old line can stay. None differs from every line, so all are sent.
        old_lines = shown if len(shown) == len(frame) and old_size == self.size else [None] * len(frame)
        # What follows the cursor is cleared before the text: after a full line, the cursor still stands on
        # its last character.
        erasers = [_CLEAR_LINE] * (len(frame) - 1) + [_CLEAR_BELOW]
        rows = ["" if old == new else eraser + new for old, new, eraser in zip(old_lines, frame, erasers, strict=True)]
        self._write(_HOME + "\r\n".join(rows))
        self._shown = self.size, list(frame)

    def forget(self) -> None:
        """Send all lines next time: something else may have changed the terminal."""
        self._shown = None, []

    def _write(self, text: str) -> None:
        # Not through sys.stdout: a frame is one write, and no part of it is left in a buffer at the end.
        data = memoryview(text.encode("utf-8", "replace"))
        while data:
            data = data[os.write(sys.stdout.fileno(), data) :]


def read_keys(data: bytes) -> list[str]:
    """Return the keys for which a terminal has sent `data`; unknown keys are left out."""
    found = [_KEY_NAMES.get(each, each) for each in _KEY.findall(data.decode("utf-8", "replace"))]
    return [each for each in found if each.isprintable()]


class _Restorer:
    """A child process that restores the terminal if this process ends without doing so, as after SIGKILL."""

    def __init__(self, restore: Callable[[], None]) -> None:
        reader, self._writer = os.pipe()
        self._pid = os.fork()  # noqa: TID251 - the child only waits, and restores the terminal
        if self._pid == 0:
            os.close(self._writer)
            try:
                self._watch(reader, restore)
            finally:
                os._exit(0)
        os.close(reader)

    def _watch(self, reader: int, restore: Callable[[], None]) -> None:
        """Wait until the parent process ends, and restore the terminal if it has not.

        The terminal belongs to the shell then, so writing to it must not stop this process.
        """
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGTSTP, signal.SIGTTOU, signal.SIGQUIT):
            signal.signal(number, signal.SIG_IGN)
        if not os.read(reader, 1):  # The pipe has closed without the byte that `close` sends.
            restore()

    def close(self) -> None:
        """End the child: the terminal was restored."""
        os.write(self._writer, b".")
        os.close(self._writer)
        os.waitpid(self._pid, 0)
