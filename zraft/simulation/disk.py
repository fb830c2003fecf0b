"""A disk in memory that can fail and lose power. It keeps two images: what processes read, and what is durable.

Unsynced writes are kept in order, and so are unsynced changes of file names. `Disk.after_power_loss` draws which of
them remain; `Disk.after_kill` is the disk after a SIGKILL. The process can end before each operation that changes
something (`Disk.end_at`), and each such operation can fail. Bits can flip on a stopped disk (`Disk.flip_bit`). Lost and
misdirected writes are not simulated.
"""

import builtins
import errno
import os
from collections import Counter
from collections.abc import Iterable, Sequence
from random import Random
from typing import Final

from zraft.simulation.timeline import chance

SECTOR: Final = 512
DAMAGED_SUFFIXES: Final = (".wal", ".snap")
"""Bits flip only in files with these suffixes."""
Changes = list[tuple[int, bytes | None]]
"""Writes as (offset, data) and changes of size as (size, None), oldest first."""


class Ended(BaseException):
    """The process or host ended during a disk operation."""


class Inode:
    """The content of a file, independent of its names."""

    __slots__ = ("durable", "is_directory", "unsynced", "visible")

    def __init__(self, content: bytes = b"", *, is_directory: bool = False) -> None:
        self.visible = bytearray(content)
        self.durable = bytearray(content)
        self.unsynced: Changes = []
        """Changes that are visible and not yet durable."""
        self.is_directory = is_directory

    def copy(self) -> Inode:
        """Return a copy, with the same unsynced changes."""
        twin = Inode(is_directory=self.is_directory)
        twin.visible = bytearray(self.visible)
        twin.durable = bytearray(self.durable)
        twin.unsynced = [*self.unsynced]
        return twin

    def write(self, offset: int, data: bytes) -> None:
        """Write; the data is visible at once."""
        apply_change(self.visible, offset, data)
        self.unsynced.append((offset, data))


class DiskFile:
    """An open file; implements `storage.filesystem.File`."""

    def __init__(self, disk: Disk, inode: Inode, path: str) -> None:
        self._disk = disk
        self._inode = inode
        self._path = path

    def pread(self, size: int, offset: int) -> bytes:
        """Read the visible content."""
        self._disk.may_fail("pread", self._path)
        return bytes(self._inode.visible[offset : offset + size])

    def pwritev(self, buffers: Sequence[bytes | bytearray | memoryview], offset: int) -> None:
        """Write. The data is durable after the next `datasync`."""
        data = b"".join(buffers)
        disk = self._disk
        inode = self._inode
        disk.begin("pwritev", self._path)
        if disk.full and offset + len(data) > len(inode.visible):
            raise disk.error(errno.ENOSPC, self._path, "full")
        if 0 < disk.short_by < len(data):
            data = data[: -disk.short_by]
            disk.short_by = 0
            inode.write(offset, data)
            raise disk.error(errno.EIO, self._path, "short_write")
        inode.write(offset, data)

    def truncate(self, size: int) -> None:
        """Cut or extend the file. The new size is durable after the next `datasync`."""
        self._disk.begin("truncate", self._path)
        self._inode.visible = self._inode.visible[:size].ljust(size, b"\0")
        self._inode.unsynced.append((size, None))

    def datasync(self) -> None:
        """Make all changes durable.

        A failed sync marks the pages as clean, as Linux does. So the next sync succeeds, but does not write them.
        """
        inode = self._inode
        try:
            self._disk.begin("datasync", self._path)
        except OSError:
            inode.unsynced.clear()
            raise
        for change in inode.unsynced:
            apply_change(inode.durable, *change)
        inode.unsynced.clear()

    def check_in_place(self) -> None:
        """Do nothing, since no simulated fault deletes a file that is open."""

    def size(self) -> int:
        """Return the visible size."""
        return len(self._inode.visible)

    def close(self) -> None:
        """Close the file."""


class Disk:
    """The directory tree of one node; implements `storage.filesystem.FileSystem`.

    `hits` counts failed operations, by kind of fault.

    Attributes
    ----------
    failing : dict
        Operations that fail with EIO, once, each with its kind of fault.
    full, read_only : bool
        Whether no file can grow, and whether nothing can change.
    short_by : int
        The next write omits this many bytes and fails; 0 for none.
    end_at : int
        Number of changing operations until `Ended` is raised; -1 for never.
    operations : int
        Number of changing operations so far.
    """

    def __init__(self, name: str, hits: Counter[str]) -> None:
        self.name = name
        self.hits = hits
        self.failing: dict[str, str] = {}
        self.full = False
        self.read_only = False
        self.short_by = 0
        self.end_at = -1
        self.operations = 0
        self.visible: dict[str, Inode] = {}
        """The files and directories that a process sees, by path."""
        self.durable: dict[str, Inode] = {}
        """Those whose names are durable."""
        self._unsynced: list[tuple[str, dict[str, Inode | None]]] = []
        """Changes of names that are not durable: the directory, and the new file of each name (None: removed)."""

    def __str__(self) -> str:
        return f"/data/{self.name}"

    # -- the interface FileSystem --------------------------------------------------------------------------------------

    def open(self, path: str, *, create: bool = False) -> DiskFile:
        """Open an existing file, or create a new one."""
        if create:
            if path in self.visible:
                raise self.error(errno.EEXIST, path)
            self.begin("create", path)
            if self.full:
                raise self.error(errno.ENOSPC, path, "full")
            self._change_names(path, {path: Inode()})
        inode = self.visible.get(path)
        if inode is None or inode.is_directory:
            raise self.error(errno.EISDIR if inode else errno.ENOENT, path)
        return DiskFile(self, inode, path)

    def list(self, path: str = "") -> builtins.list[str]:
        """Return the names in a directory, sorted."""
        prefix = f"{path}/" if path else ""
        found = (name[len(prefix) :] for name in self.visible if name.startswith(prefix))
        return sorted(name for name in found if "/" not in name)

    def exists(self, path: str) -> bool:
        """Return whether there is a file or directory of that name."""
        return path in self.visible

    def mkdir(self, path: str) -> None:
        """Create a directory, unless it exists."""
        if path and path not in self.visible:
            self.begin("mkdir", path)
            self._change_names(path, {path: Inode(is_directory=True)})

    def rename(self, source: str, target: str) -> None:
        """Rename a file; an existing `target` is replaced."""
        self.begin("rename", target)
        self._change_names(target, {source: None, target: self.visible[source]})

    def unlink(self, path: str) -> None:
        """Remove a file."""
        if path not in self.visible:
            raise self.error(errno.ENOENT, path)
        self.begin("unlink", path)
        self._change_names(path, {path: None})

    def sync_directory(self, path: str = "") -> None:
        """Make the names in a directory durable."""
        self.begin("sync_directory", path)
        for directory, change in self._unsynced:
            if directory == path:
                _apply_names(self.durable, change)
        self._unsynced = [(directory, change) for directory, change in self._unsynced if directory != path]

    def lock(self, path: str) -> bool:
        """Take the lock. It is always free: only one process at a time uses a simulated disk."""
        if path not in self.visible:
            self._change_names(path, {path: Inode(b"1")})
        return True

    # -- faults --------------------------------------------------------------------------------------------------------

    def begin(self, operation: str, path: str) -> None:
        """Start an operation that changes something: raise `Ended` or an error if a fault is due."""
        self.operations += 1
        if self.end_at >= 0:
            self.end_at -= 1
            if self.end_at < 0:
                raise Ended
        if self.read_only:
            raise self.error(errno.EROFS, path, "read_only")
        if self.failing:
            self.may_fail(operation, path)

    def may_fail(self, operation: str, path: str) -> None:
        """Raise an error if a fault is planned for that operation."""
        kind = self.failing.pop(operation, "") if self.failing else ""
        if kind:
            raise self.error(errno.EIO, path, kind)

    def error(self, number: int, path: str, kind: str = "") -> OSError:
        """Return the error that the operating system would raise. If it is due to a fault, count that `kind`."""
        if kind:
            self.hits[kind] += 1
        return OSError(number, os.strerror(number), f"{self}/{path}" if path else str(self))

    def end_faults(self) -> None:
        """End all faults. Lost data stays lost."""
        self.failing.clear()
        self.full = False
        self.read_only = False
        self.short_by = 0
        self.end_at = -1

    def flip_bit(self, random: Random, end: tuple[str, int]) -> str:
        """Flip a written bit of the log or a snapshot, and return the name of the file.

        `end` is the file and offset at which the log ends. In half of the cases the bit is in the last
        sector before it.
        """
        path, size = end
        if chance(random, 0.5):
            at = size - 1 - random.randrange(min(size, SECTOR))
        else:
            path = random.choice([each for each in sorted(self.visible) if each.endswith(DAMAGED_SUFFIXES)])
            at = random.randrange(len(self.visible[path].visible) or 1)
        inode = self.visible[path]
        # Take the first byte that is not zero from there on, wrapping around at the end of the file.
        whole = range(len(inode.visible))
        at = next((each for each in (*whole[at:], *whole[:at]) if inode.visible[each]), -1)
        if at < 0:
            return path  # Nothing has been written to the file yet.
        flipped = inode.visible[at] ^ (1 << random.randrange(8))
        for content in (inode.visible, inode.durable):
            if at < len(content):
                content[at] = flipped
        return path

    def after_kill(self) -> Disk:
        """Return the disk after a SIGKILL: all visible content remains, and unsynced changes stay unsynced."""
        # Each file is copied once, so that names which share a file still do. A removed name has None for its file.
        copies: dict[int, Inode] = {}
        for inode in self._inodes():
            copies.setdefault(id(inode), inode.copy())
        disk = self._blank()
        disk.full = self.full
        disk.read_only = self.read_only
        disk.visible = {path: copies[id(inode)] for path, inode in self.visible.items()}
        disk.durable = {path: copies[id(inode)] for path, inode in self.durable.items()}
        disk._unsynced = [
            (directory, {path: inode and copies[id(inode)] for path, inode in change.items()})
            for directory, change in self._unsynced
        ]
        return disk

    def after_power_loss(self, kind: str, random: Random, *, keeps_sizes: bool = False) -> Disk:
        """Return the disk after a power loss of one of the kinds `plan.POWER_FAULTS`.

        With `keeps_sizes`, a file that has grown keeps its size, with zeros where data is lost.
        """
        names = dict(self.durable)
        count = len(self._unsynced)
        # How many of the unsynced changes of names remain: none, all, or a random number for the other kinds.
        kept_count = {"lose_all": 0, "keep_all": count, "names_kept": count}.get(kind, random.randint(0, count))
        for _, change in self._unsynced[:kept_count]:
            _apply_names(names, change)
        contents: dict[int, Inode] = {}
        disk = self._blank()
        disk.full = self.full
        for path, inode in names.items():
            if "/" in path and path.rpartition("/")[0] not in names:
                continue  # Its directory is lost.
            if id(inode) not in contents:
                size = len(inode.visible)
                content = remaining(inode.durable, size, inode.unsynced, kind, random)
                contents[id(inode)] = Inode(
                    content.ljust(size if keeps_sizes else 0, b"\0"), is_directory=inode.is_directory
                )
            disk.visible[path] = contents[id(inode)]
        disk.durable = dict(disk.visible)
        return disk

    def _blank(self) -> Disk:
        return Disk(self.name, self.hits)

    def _inodes(self) -> Iterable[Inode]:
        yield from self.visible.values()
        yield from self.durable.values()
        for _, change in self._unsynced:
            yield from (inode for inode in change.values() if inode is not None)

    def _change_names(self, path: str, change: dict[str, Inode | None]) -> None:
        """Change names in the directory of `path`. That is visible at once, and durable after its next sync."""
        self._unsynced.append((path.rpartition("/")[0], change))
        _apply_names(self.visible, change)


def _apply_names(names: dict[str, Inode], change: dict[str, Inode | None]) -> None:
    for path, inode in change.items():
        if inode is None:
            names.pop(path, None)
        else:
            names[path] = inode


def apply_change(content: bytearray, offset: int, data: bytes | None) -> None:
    """Write `data` at `offset`. If `data` is None, cut or extend the content to `offset` bytes."""
    if data is None:
        del content[offset:]
        content.extend(bytes(offset - len(content)))
        return
    if offset > len(content):
        content.extend(bytes(offset - len(content)))
    content[offset : offset + len(data)] = data


def remaining(durable: bytes | bytearray, size: int, changes: Changes, kind: str, random: Random) -> bytes:
    """Return the content of a file after a power loss.

    `durable` is the synced content, `changes` are unsynced, and `size` is the visible size before the loss. `kind` is
    one of `plan.POWER_FAULTS`, and says what remains of the changes:

    * ``lose_all`` and ``names_kept``: nothing. ``keep_all``: everything. ``keep_prefix``: the oldest ones.
    * ``zeros``: only the size.
    * ``torn``: the first sectors, and garbage in the next one.
    * ``keep_sectors``: a random half of the sectors.
    """
    content = bytearray(durable)
    if kind in ("lose_all", "names_kept") or not changes:
        return bytes(content)
    if kind in ("keep_all", "keep_prefix"):
        kept = len(changes) if kind == "keep_all" else random.randint(0, len(changes))
        for change in changes[:kept]:
            apply_change(content, *change)
        return bytes(content)
    if kind == "zeros":
        return bytes(content[:size].ljust(size, b"\0"))
    sectors = [(offset, data) for change in changes for offset, data in _sectors(*change)]
    if kind == "torn":
        kept = random.randint(0, len(sectors) - 1) if sectors else 0
        for sector in sectors[:kept]:
            apply_change(content, *sector)
        # The interrupted sector becomes garbage, unless that change has no data because it only sets the size.
        if sectors and sectors[kept][1] is not None:
            offset, data = sectors[kept]
            start = offset - offset % SECTOR
            end = offset + len(data or b"")
            end = max(end, min(start + SECTOR, len(content)))  # What else the sector holds is garbage too.
            apply_change(content, start, random.randbytes(end - start))
        return bytes(content)
    for sector in sectors:
        if random.random() < 0.5:  # noqa: PLR2004 - each sector remains with this probability
            apply_change(content, *sector)
    return bytes(content)


def _sectors(offset: int, data: bytes | None) -> Iterable[tuple[int, bytes | None]]:
    """Divide a change into parts that lie within one sector each."""
    if data is None:
        yield offset, None
        return
    at = 0
    while at < len(data):
        size = SECTOR - (offset + at) % SECTOR
        yield offset + at, data[at : at + size]
        at += size
