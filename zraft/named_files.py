"""Opens the files that a user names on the command line, by the conventions of Unix.

``-`` is standard input or output. A link is followed. A *stream* (a device, a pipe or an open descriptor) is written
to, and never replaced. What is written here is not for other users, so a regular file gets the mode 0600.
"""

import errno
import io
import os
import select
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, TextIO

from zraft.errors import ConfigError
lazy from zraft.system.descriptors import path_of_descriptor
lazy from zraft.system.disk import sync

STANDARD = Path("-")
GZIP = b"\x1f\x8b"
"""How a file that gzip has compressed begins."""
_OUTPUT = 1
"""The descriptor of standard output."""
_PRIVATE = 0o600
_LINKS_MAX = 40
"""How many symbolic links are followed, as in Linux."""


class WholeOutput(io.FileIO):
    """An output without partial writes. Python ignores them with PYTHONUNBUFFERED, and fails at a non-blocking pipe."""

    failure: OSError | None = None
    """The last error. Some libraries swallow it."""

    def write(self, data: Any) -> int:
        """Write all of `data`, waiting for the reader if need be."""
        rest = whole = memoryview(data).cast("B")
        while rest:
            try:
                rest = rest[os.write(self.fileno(), rest) :]
            except BlockingIOError:
                select.select([], [self], [])
            except OSError as error:
                self.failure = error
                raise
        return len(whole)

    def sync(self) -> None:
        """Make what was written durable, if it has gone to a disk."""
        mode = os.fstat(self.fileno()).st_mode
        if stat.S_ISREG(mode) or stat.S_ISBLK(mode):
            sync(self.fileno())


def path_of(argument: str | Path) -> Path:
    """Return the path that an argument names. `Path` alone would turn the file ``./-`` into the standard stream."""
    path = Path(argument)
    return path.absolute() if path == STANDARD and str(argument) != "-" else path


def followed(path: Path) -> Path:
    """Return the file that a path leads to, which need not exist; raise `OSError` if the system refuses a link."""
    with suppress(FileNotFoundError, NotADirectoryError):
        path.stat()  # It finds loops, and refuses the links of other users in /tmp. `realpath` does neither.
    return Path(os.path.realpath(path)) if path.is_symlink() else path


def is_special(path: Path) -> bool:
    """Return whether a path is ``-``, or leads to a device, a pipe or a socket. That can be read only once."""
    if path == STANDARD:
        return True
    try:
        mode = path.stat().st_mode
    except OSError:  # Opening it tells why.
        return False
    return not (stat.S_ISREG(mode) or stat.S_ISDIR(mode))


# -- reading -----------------------------------------------------------------------------------------------------------


def standard_input() -> TextIO:
    """Return the standard input; raise `ConfigError` if it is closed, or used up."""
    if sys.stdin is None and sys.__stdin__ is not None:
        raise ConfigError("standard input is needed twice, and can be read only once; name a file instead of -")
    if sys.stdin is None:
        raise ConfigError("standard input is closed; use </dev/null for an empty one")
    return sys.stdin


def use_up_standard_input() -> None:
    """Have `standard_input` raise from now on. A second reader would take its end for an empty input."""
    sys.stdin = None


@contextmanager
def reading(path: Path) -> Iterator[BinaryIO]:
    """Open a file of any kind for the block; raises `OSError`, and like `standard_input`."""
    if path == STANDARD:
        yield standard_input().buffer
        return
    with path.open("rb") as file:
        yield file


def by_name(path: Path) -> Path:
    """Return the path of an input for a library that opens it itself, and does not know ``-``."""
    return Path(path_of_descriptor(0)) if path == STANDARD else path


def input_name(path: Path) -> str:
    """Return what messages call a file that is read."""
    return "standard input" if path == STANDARD else str(path)


# -- writing -----------------------------------------------------------------------------------------------------------


def is_stream(path: Path) -> bool:
    """Return whether a path names a stream, which is written to as it is, and not a file to create or replace."""
    return is_special(path) or descriptor_of(path) is not None


def descriptor_of(path: Path) -> int | None:
    """Return the descriptor of this process that an output names, as ``-`` and ``/dev/stdout`` do; else None.

    It may lead to a regular file. That belongs to the shell, which may have opened it to append.
    """
    if path == STANDARD:
        return _OUTPUT
    for _ in range(_LINKS_MAX):
        if path.name.isdecimal() and _lists_descriptors(path.parent):
            return int(path.name)
        if not os.path.islink(path):
            break
        path = path.parent / path.readlink()
    return None


def _lists_descriptors(directory: Path) -> bool:
    """Return whether a directory is the one that lists this process's descriptors, such as ``/dev/fd``."""
    return os.path.realpath(directory) == os.path.realpath(os.path.dirname(path_of_descriptor(0)))


def is_standard_output(path: Path) -> bool:
    """Return whether an output is the standard output, which then has no room for other text."""
    descriptor = descriptor_of(path)
    try:
        there = path.stat() if descriptor is None else os.fstat(descriptor)
        # Or it is the same file under another name. That does not count for a device, such as a terminal.
        return descriptor == _OUTPUT or (not stat.S_ISCHR(there.st_mode) and os.path.samestat(there, os.fstat(_OUTPUT)))
    except OSError:  # Opening it tells why.
        return False


def report_stream(output: Path | None) -> TextIO:
    """Return the stream for the messages of a command that writes its data to `output`."""
    return sys.stderr if output is not None and is_standard_output(output) else sys.stdout


def open_stream(path: Path) -> WholeOutput:
    """Open a stream for writing; raise `OSError` if that fails. A named pipe waits for its reader."""
    descriptor = descriptor_of(path)
    if descriptor is None:
        return WholeOutput(os.open(path, os.O_WRONLY | os.O_NOCTTY), "w")
    if not os.get_inheritable(descriptor):  # It was closed at the start, and this process has given its number away.
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    make_private(descriptor)
    return WholeOutput(os.dup(descriptor), "w")


def open_new(path: Path) -> WholeOutput:
    """Open a stream, or create a file; raise `FileExistsError` if there is one, and `OSError` for other failures."""
    if is_stream(path):
        return open_stream(path)
    descriptor = os.open(followed(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, _PRIVATE)
    make_private(descriptor)  # For its warning, on a file system without modes.
    return WholeOutput(descriptor, "w")


def make_private(descriptor: int = _OUTPUT) -> None:
    """Close an output to other users if it is a regular file; only print a warning if that fails.

    The shell creates the file of ``> FILE`` by its umask, which usually lets all users read it.
    """
    if not _is_shared_file(descriptor):
        return
    why = "its file system has no modes"
    try:
        os.fchmod(descriptor, _PRIVATE)
    except OSError as error:
        why = f"its mode cannot be changed: {error.strerror}"
    if _is_shared_file(descriptor):
        print(f"zraft: warning: other users may read the output file, since {why}; protect it", file=sys.stderr)


def _is_shared_file(descriptor: int) -> bool:
    mode = os.fstat(descriptor).st_mode
    return stat.S_ISREG(mode) and bool(mode & (stat.S_IRWXG | stat.S_IRWXO))


def output_name(path: Path) -> str:
    """Return what messages call a file that is written."""
    return "standard output" if path == STANDARD else str(path)
