"""Runs ``zraft monitor`` or another command that watches, and reads its output."""

import contextlib
import fcntl
import os
import pty
import re
import select
import signal
import struct
import subprocess
import termios
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.sandbox import ZRAFT, clean_environment

WAIT_S = PATIENCE_S


class Process:
    """A running command and its output so far."""

    def __init__(
        self,
        *arguments: str,
        command: str = "monitor",
        terminal: tuple[int, int] | None = None,
        keyboard: bool = False,
        cwd: Path | None = None,
        **variables: str,
    ) -> None:
        # COLUMNS and LINES would change the output to a pipe.
        kept = {key: value for key, value in clean_environment().items() if key not in ("COLUMNS", "LINES")}
        environment = kept | {"TERM": "xterm"} | variables
        words = [*ZRAFT, command, *arguments]
        if terminal is None:
            self._fd, out = os.pipe()
        else:
            self._fd, out = pty.openpty()
            self.resize(*terminal)
        self.child = subprocess.Popen(
            words,
            stdin=out if keyboard else subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.PIPE,
            env=environment,
            cwd=cwd,
        )
        os.close(out)
        self.text = ""

    def press(self, keys: str) -> None:
        """Type on the terminal, which must be the standard input too."""
        os.write(self._fd, keys.encode())

    @property
    def modes(self) -> list[object]:
        """The modes of the terminal."""
        return termios.tcgetattr(self._fd)

    def resize(self, columns: int, lines: int) -> None:
        """Change the size of the terminal."""
        fcntl.ioctl(self._fd, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def until(self, condition: Callable[[str], bool], what: str) -> str:
        """Read until the output fulfils `condition`; return the output."""
        deadline = time.monotonic() + WAIT_S
        while not condition(self.text):
            left = deadline - time.monotonic()
            assert left > 0, f"not within {WAIT_S} s: {what}; written last: {self.text[-500:]!r}"
            if select.select([self._fd], [], [], left)[0]:
                self._read(what)
        return self.text

    def complaint(self) -> str:
        """Wait for the next line on stderr; return it."""
        assert self.child.stderr is not None
        line = b""
        while not line.endswith(b"\n"):
            assert select.select([self.child.stderr], [], [], WAIT_S)[0], f"nothing on stderr; so far {line!r}"
            part = os.read(self.child.stderr.fileno(), 1)
            assert part, f"it ended; stderr so far: {line!r}"
            line += part
        return line.decode()

    def end(self, number: int = signal.SIGINT) -> tuple[int, str]:
        """Send a signal; return the exit code and stderr."""
        self.child.send_signal(number)
        return self.finish()

    def finish(self) -> tuple[int, str]:
        """Wait until the process exits; return the exit code and stderr."""
        with contextlib.suppress(EOFError):
            self.until(lambda _: False, "the end")
        _, errors = self.child.communicate(timeout=WAIT_S)
        return self.child.returncode, errors.decode()

    def close(self) -> None:
        """Kill the process if it runs."""
        if self.child.poll() is None:
            self.child.kill()
        os.close(self._fd)  # First, since the child that restores the terminal may wait for room in it.
        self.child.communicate(timeout=WAIT_S)

    def _read(self, what: str) -> None:
        try:
            data = os.read(self._fd, 65_536)
        except OSError:  # EIO: the other side of the terminal is closed.
            data = b""
        if not data:
            raise EOFError(f"it ended before {what}; written last: {self.text[-500:]!r}")
        self.text += data.decode("utf-8", "replace")


class Terminal(Process):
    """``zraft monitor`` on a terminal of 80 by 24, with a keyboard."""

    def __init__(self, *arguments: str, **variables: str) -> None:
        super().__init__(*arguments, terminal=(80, 24), keyboard=True, **variables)

    def drain(self) -> None:
        """Take what has been written, so that the monitor does not wait for room."""
        while select.select([self._fd], [], [], 0)[0]:
            self._read("it was read")

    def screen(self) -> list[str]:
        """Return the lines that the terminal shows now, with their colours. A frame leaves out unchanged lines."""
        self.drain()
        lines = [""] * 24
        for frame in self.text.replace("\r", "").split("\x1b[H")[1:]:
            for at, line in enumerate(frame.split("\n")):
                lines[at] = re.sub(r"\x1b\[[JK]", "", line) if line else lines[at]
        return lines

    def shows(self, words: str) -> None:
        eventually(lambda: f"{words!r} in {self.screen()}", lambda: words in "\n".join(self.screen()))
