"""Writes the log lines of nodes and of the supervisor, and never makes the caller wait.

A thread does the writing, because a stalled terminal or disk blocks a write although `poll` calls it ready.
With a full or hung disk, a closed pipe or a stopped reader, lines are lost; a line in their place says how many.
"""

import os
import select
import threading
from collections import deque
from collections.abc import Callable
from pathlib import Path

from zraft import named_files

WAITING_BYTES_MAX = 8 << 20
"""How many bytes may wait for the thread."""
RETRY_S = 1.0
"""How often a file that has failed is tried again while no line arrives."""


class RotatingFile:
    """A log file that is renamed to ``NAME.1`` before it grows beyond `bytes_max`, which replaces the previous one.

    If another program has moved or removed it, as logrotate does, it is opened again. A link stays, and its target is
    renamed. A stream is never renamed. A deleted directory is not made again, which would race with ``rm -r``.

    `redirected` are descriptors of this process that shall always refer to the current file.
    """

    def __init__(self, path: Path, bytes_max: int, redirected: tuple[int, ...] = ()) -> None:
        self._path = path
        self._descriptor = named_files.descriptor_of(path)
        """The open descriptor that the path names, as ``/dev/stdout`` does; None for an ordinary path."""
        self._bytes_max = bytes_max
        self._redirected = redirected
        self._fd: int | None = None

    def open(self, room: int = 0) -> int:
        """Return the descriptor to write to. Rotate the file first if `room` more bytes would not fit into it."""
        if self._fd is not None and self._was_moved(self._fd):
            self.close()
        if self._fd is None:
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NOCTTY | os.O_NONBLOCK  # It may be a named pipe.
            self._fd = os.open(self._path, flags, 0o600) if self._descriptor is None else os.dup(self._descriptor)
            for fd in self._redirected:
                os.dup2(self._fd, fd)
        size = os.fstat(self._fd).st_size
        if room and size and size + room > self._bytes_max and not named_files.is_stream(self._path):
            self.close()
            file = named_files.followed(self._path)
            file.replace(f"{file}.1")
            return self.open()
        return self._fd

    def _was_moved(self, fd: int) -> bool:
        try:
            return self._descriptor is None and not os.path.samestat(os.fstat(fd), self._path.stat())
        except FileNotFoundError:
            # If the directory was only renamed, the open file can still be read there.
            return self._path.parent.is_dir() or not os.fstat(fd).st_nlink

    def check(self) -> None:
        """Raise `FileNotFoundError` if the open file was deleted with its directory."""
        is_deleted = self._fd is not None and not os.fstat(self._fd).st_nlink
        if is_deleted and not named_files.followed(self._path).parent.is_dir():
            self.open()

    def close(self) -> None:
        """Close the file; it may be opened again."""
        fd = self._fd
        self._fd = None
        if fd is not None:
            os.close(fd)


class LogWriter:
    """Writes lines to a descriptor or a file. `failed` is called in the thread with the first error of a series.

    `write` queues a line, and a thread writes it. A line is *dropped* if the queue is full, and the thread counts it as
    *lost* when it gets to that place. Lines whose write fails are lost too. `_changed` guards the queue.
    """

    def __init__(self, output: int | RotatingFile, failed: Callable[[OSError], None] = lambda _: None) -> None:
        self._output = output
        self._failed = failed
        self._changed = threading.Condition()
        self._waiting: deque[tuple[int, bytes]] = deque()
        """The queued lines, each with the number of lines that were dropped just before it."""
        self._waiting_bytes = 0
        """Their size, with that of the lines which are being written."""
        self._dropped = 0
        """How many lines were dropped since the last one that was queued."""
        self._is_closed = False
        self._is_check_due = False
        self._lost = 0
        """How many lines were lost since the last one written. Only the thread changes this and the next two."""
        self._error: OSError | None = None
        self._is_within_line = False
        """Whether the last write ended in the middle of a line."""
        threading.Thread(target=self._run, name="log", daemon=True).start()

    @property
    def error(self) -> OSError | None:
        """Why lines cannot be written at present; None if they can."""
        return self._error

    def write(self, line: bytes) -> None:
        """Queue a line, which ends with its newline; drop it if too much waits."""
        with self._changed:
            if self._waiting_bytes >= WAITING_BYTES_MAX:
                self._dropped += 1
                return
            self._waiting.append((self._dropped, line))
            self._waiting_bytes += len(line)
            self._dropped = 0
            self._changed.notify_all()

    def check(self, within_s: float) -> None:
        """Have the thread bring `error` up to date without a line, and wait for that, but not longer than `within_s`.

        If the thread has not finished the last check, as on a hung disk, return at once.
        """
        with self._changed:
            if not self._is_check_due:
                self._is_check_due = True
                self._changed.notify_all()
                self._changed.wait_for(lambda: not self._is_check_due, within_s)

    def flush(self, within_s: float) -> None:
        """Wait until no line waits, but not longer than that."""
        with self._changed:
            self._changed.wait_for(lambda: not self._waiting_bytes, within_s)

    def close(self, within_s: float) -> None:
        """Flush, and let the thread end when no line waits."""
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
        self.flush(within_s)

    def _run(self) -> None:
        while (lines := self._take()) is not None:
            is_check = self._is_check_due
            self._write(lines)
            with self._changed:
                if is_check:
                    self._is_check_due = False
                self._waiting_bytes -= len(lines)
                self._changed.notify_all()
        self._close_file()

    def _take(self) -> bytes | None:
        """Wait for lines; return as many as a pipe takes in one piece, since other processes may share it.

        Return no bytes when it is time to check the file or try it again, and None when the thread shall end.
        """
        retries = self._error is not None and isinstance(self._output, RotatingFile)
        with self._changed:
            self._changed.wait_for(
                lambda: self._waiting or self._is_closed or self._is_check_due, RETRY_S if retries else None
            )
            if not self._waiting:
                return None if self._is_closed else b""
            dropped, lines = self._waiting.popleft()
            self._lost += dropped
            # Each item of the queue is (lines dropped before it, line).
            # Add further lines, but stop before one that follows dropped lines: their notice must come first.
            while (
                self._waiting and not self._waiting[0][0] and len(lines) + len(self._waiting[0][1]) <= select.PIPE_BUF
            ):
                lines += self._waiting.popleft()[1]
            return lines

    def _write(self, lines: bytes) -> None:
        """Write the notice about lost lines, if there are any, and then `lines`. After an error, they count as lost."""
        try:
            if not lines and isinstance(self._output, RotatingFile):
                if self._error is None:
                    self._output.check()
                else:
                    self._output.open()
            if self._lost:
                why = self._error.strerror if self._error else "output was not read"
                notice = ("\n" if self._is_within_line else "") + f"({self._lost} lines lost: {why})\n"
                rest = notice.encode()
                while rest:
                    rest = self._write_some(rest)
                self._lost = 0
            while lines:
                lines = self._write_some(lines)
            self._error = None
        except OSError as error:
            if self._error is None:
                self._failed(error)
            self._lost = self._lost + lines.count(b"\n")
            self._error = error
            self._close_file()  # The next line opens it again: it may have been replaced meanwhile.

    def _write_some(self, data: bytes) -> bytes:
        """Write as much as the output takes; return the rest."""
        fd = self._output if isinstance(self._output, int) else self._output.open(len(data))
        try:
            written = os.write(fd, data)
        except BlockingIOError:
            writable = select.poll()
            writable.register(fd, select.POLLOUT)
            writable.poll()
            return data
        self._is_within_line = not data.endswith(b"\n", 0, written)
        return data[written:]

    def _close_file(self) -> None:
        if isinstance(self._output, RotatingFile):
            self._output.close()
