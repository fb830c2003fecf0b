"""The file system as storage uses it: the interface `FileSystem`, and `OsFileSystem` on the operating system."""

import builtins
import errno
import os
import stat
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from zraft.files import inherit_owner, keep_owner, refuse_deleted, sync_directory
from zraft.system import file_lock, procfs
from zraft.system.disk import sync_data, write_at


class File(Protocol):
    """An open file. Offsets and sizes are in bytes. Every method may raise OSError."""

    def pread(self, size: int, offset: int) -> bytes:
        """Read up to `size` bytes at `offset`; fewer only at the end of the file."""

    def pwritev(self, buffers: Sequence[bytes | bytearray | memoryview], offset: int) -> None:
        """Write all `buffers` one after the other at `offset`; complete a short write or raise."""

    def truncate(self, size: int) -> None:
        """Cut or extend with zeros to `size`."""

    def datasync(self) -> None:
        """Return once the data and the size are durable."""

    def check_in_place(self) -> None:
        """Raise FileNotFoundError unless the path with which it was opened still leads to this file."""

    def size(self) -> int:
        """Return the current size."""

    def close(self) -> None:
        """Release the descriptor; this makes nothing durable."""


class FileSystem(Protocol):
    """One node's directory tree. Paths are strings relative to its root, with ``/``, never ``..``."""

    def open(self, path: str, *, create: bool = False) -> File:
        """Open for reading and writing; with `create`, the file must not exist yet (mode 0600)."""

    def list(self, path: str = "") -> builtins.list[str]:
        """Return the names in a directory, sorted."""

    def exists(self, path: str) -> bool:
        """Return whether the name exists."""

    def mkdir(self, path: str) -> None:
        """Make a directory (mode 0700) unless it exists; durable once its parent is synced."""

    def rename(self, source: str, target: str) -> None:
        """Atomically replace `target`; durable once the directory is synced."""

    def unlink(self, path: str) -> None:
        """Remove a file; durable once the directory is synced."""

    def sync_directory(self, path: str = "") -> None:
        """Return once creations, renames and removals in the directory are durable."""

    def lock(self, path: str) -> bool:
        """Lock this file, creating it, until the process exits; return False if another process holds the lock."""


_FLAGS = os.O_CLOEXEC | os.O_NOFOLLOW
_BUFFERS_MAX = 1_024
"""IOV_MAX of Linux and macOS: how many buffers one pwritev accepts."""


class OsFile:
    """Implements `File` on a descriptor. Every OSError raised names the file's path."""

    def __init__(self, fd: int, path: str) -> None:
        self._fd = fd
        self._path = path
        self._link: int | None = None
        """The kernel's link to the file, once `check_in_place` has opened it."""
        self._checked_name = ""
        """What the kernel called the file when `check_in_place` last found it at its path."""

    def fileno(self) -> int:
        """Return the descriptor, which stays open until `close`."""
        return self._fd

    def pread(self, size: int, offset: int) -> bytes:
        """Read up to `size` bytes; fewer only at the end of the file."""
        try:
            data = os.pread(self._fd, size, offset)
            if len(data) == size or not data:
                return data
            parts = [data]  # The kernel reads at most 2 GiB at a time, and may read less.
            while data and (missing := size - sum(map(len, parts))):
                data = os.pread(self._fd, missing, offset + size - missing)
                parts.append(data)
            return b"".join(parts)
        except OSError as error:
            raise self._named(error) from None

    def pwritev(self, buffers: Sequence[bytes | bytearray | memoryview], offset: int) -> None:
        """Write all of `buffers`, by several system calls if need be."""
        try:
            rest = [memoryview(buffer) for buffer in buffers]
            while rest:
                written = write_at(self._fd, rest[:_BUFFERS_MAX], offset)
                if written == 0 and any(rest[:_BUFFERS_MAX]):
                    raise OSError(errno.EIO, "the system wrote nothing")
                offset += written
                rest = _after(rest, written)
        except OSError as error:
            raise self._named(error) from None

    def truncate(self, size: int) -> None:
        """Cut or extend with zeros to `size`."""
        try:
            os.ftruncate(self._fd, size)
        except OSError as error:
            raise self._named(error) from None

    def datasync(self) -> None:
        """Return once the data and the size are durable."""
        try:
            sync_data(self._fd)
        except OSError as error:
            raise self._named(error) from None

    def check_in_place(self) -> None:
        """Raise FileNotFoundError unless the path with which it was opened still leads to this file.

        The kernel's name for the descriptor changes at any removal or rename, so ``stat`` is needed only then. After a
        ``stat``, Linux gives the next write a new timestamp, which makes that write slower.
        """
        name = self._present_name()
        if name and name == self._checked_name:
            return
        if not os.path.samestat(os.lstat(self._path), os.fstat(self._fd)):
            raise FileNotFoundError(errno.ENOENT, "another file has taken its place", self._path)
        self._checked_name = name

    def size(self) -> int:
        """Return the current size."""
        return os.fstat(self._fd).st_size

    def close(self) -> None:
        """Release the descriptor; do nothing the second time."""
        fd = self._fd
        self._fd = -1
        if fd >= 0:
            if self._link is not None:
                os.close(self._link)
            os.close(fd)

    def _present_name(self) -> str:
        """Return what the kernel calls the file now; empty if it does not tell."""
        if self._link is None:
            self._link = procfs.open_descriptor_link(self._fd)
        try:
            return "" if self._link is None else os.readlink("", dir_fd=self._link)
        except OSError:
            return ""

    def _named(self, error: OSError) -> OSError:
        """Return the same error with the path of this file."""
        return OSError(error.errno, error.strerror, self._path)


class OsFileSystem:
    """Implements `FileSystem` on the directory `root`; ``str()`` returns the path for messages.

    Files are created with mode 0600, directories with 0700. Symbolic links below the root are not followed.

    With ``writable=False``, files are opened read-only: read permission is enough, and nothing in the directory
    changes.
    """

    def __init__(self, root: Path, *, writable: bool = True, creates_parents: bool = True) -> None:
        self._root = root
        self._creates_parents = creates_parents
        self._access = os.O_RDWR if writable else os.O_RDONLY
        self._locks: dict[str, int] = {}
        """Descriptors that hold a lock, by path; closing one releases its lock."""

    def __str__(self) -> str:
        return str(self._root)

    def open(self, path: str, *, create: bool = False) -> File:
        """Open for reading and writing; with `create`, the file must not exist yet."""
        full_path = self._path(path)
        file = OsFile(
            os.open(full_path, self._access | _FLAGS | (os.O_CREAT | os.O_EXCL if create else 0), 0o600), full_path
        )
        if create and self._locks:  # Only a data directory is locked; the directory of a backup is not.
            inherit_owner(Path(full_path))
        return file

    def list(self, path: str = "") -> builtins.list[str]:
        """Return the names in a directory, sorted."""
        return sorted(os.listdir(self._path(path)))

    def exists(self, path: str) -> bool:
        """Return whether the name exists."""
        return os.path.lexists(self._path(path))

    def mkdir(self, path: str) -> None:
        """Make a directory unless it exists.

        The root (an empty `path`) is made durable at once. With `creates_parents`, so are its missing parents.
        """
        full = Path(self._path(path))
        if path:
            _make_directory(full)
            inherit_owner(full)
            return
        refuse_deleted(full)
        parents = full.absolute().parents if self._creates_parents else ()
        for directory in [*reversed(parents), full.absolute()]:
            if not directory.exists():
                _make_directory(directory)
                sync_directory(str(directory.parent))
        if not full.is_dir():
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), str(full))

    def rename(self, source: str, target: str) -> None:
        """Atomically replace `target`, and keep its owner if this user may; durable once the directory is synced."""
        keep_owner(Path(self._path(source)), Path(self._path(target)))
        os.replace(self._path(source), self._path(target))

    def unlink(self, path: str) -> None:
        """Remove a file; durable once the directory is synced."""
        os.unlink(self._path(path))

    def sync_directory(self, path: str = "") -> None:
        """Return once creations, renames and removals in the directory are durable."""
        sync_directory(self._path(path))

    def lock(self, path: str) -> bool:
        """Lock this file, creating it, and write our process id to it; return False if another process has it."""
        if path in self._locks:
            return True
        full = self._path(path)
        try:
            fd = file_lock.acquire(full)
        except BlockingIOError:
            return False
        try:
            if not os.fstat(fd).st_size:
                inherit_owner(Path(full))
            # `pwrite` returns the length of our process id. Cutting there removes the rest of a longer, older one.
            os.ftruncate(fd, os.pwrite(fd, str(os.getpid()).encode(), 0))
        except OSError as error:
            os.close(fd)
            raise OSError(error.errno, error.strerror, full) from None
        self._locks[path] = fd
        return True

    def close(self) -> None:
        """Release the locks. Needed only in a process that goes on: an exit releases them too."""
        while self._locks:
            os.close(self._locks.popitem()[1])

    def _path(self, path: str) -> str:
        parts = path.split("/") if path else []
        assert all(part not in ("", ".", "..") for part in parts), f"not a path within a data directory: {path!r}"
        return os.path.join(self._root, *parts)


def _after(buffers: Sequence[memoryview], count: int) -> list[memoryview]:
    """Return what is left of `buffers` after the first `count` bytes."""
    rest: list[memoryview] = []
    for buffer in buffers:
        if count < len(buffer):
            rest.append(buffer[count:])
        count = max(0, count - len(buffer))
    return rest


def _make_directory(path: Path) -> None:
    try:
        os.mkdir(path, 0o700)
    except FileExistsError:
        if not stat.S_ISDIR(os.lstat(path).st_mode):
            raise
