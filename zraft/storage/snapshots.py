"""Snapshot files: written by a node or received from the leader; read to restore or to send (paper §7).

`SnapshotFiles` manages the snapshots of a data directory. `NewFile` and `SavedFile` are for a snapshot anywhere else,
such as a backup. The format is described in the package docstring.

A node's own snapshot is written by a forked process (`SnapshotFiles.write`), and then taken over from it (`keep`). A
simulator has no processes, so it writes the same bytes step by step (`save`, `step`). Everything else happens on the
thread that writes the log, one piece at a time between two writes, so that no write waits long. A snapshot counts once
its final name is durable. A crash may leave files under other names; they are removed.
"""

import errno
import hashlib
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from zraft.errors import StorageError
from zraft.raft.messages import CHUNK_BYTES_MAX, InstallSnapshot
from zraft.raft.types import EntryId, Index, Membership, NodeId, Snapshot, Term, decode_membership, encode_membership
from zraft.storage import failures, write_queue
from zraft.storage.filesystem import File, FileSystem
from zraft.storage.segments import SECTOR_BYTES
from zraft.storage.write_queue import Damaged, DiskNews, Draft, Fetched, Stored, Unsaved

DIRECTORY = "snapshots"
SAVING = f"{DIRECTORY}/saving.part"
"""The node's own snapshot while it is written."""
ARRIVING = f"{DIRECTORY}/arriving.part"
"""The leader's snapshot while it is received."""
PIECE_BYTES = CHUNK_BYTES_MAX
"""How much of a snapshot is read at a time, and goes into one message."""
_NAME = re.compile(r"([0-9]{16,20})-([1-9][0-9]{0,19})\.snap")


def file_name(last: EntryId) -> str:
    """Return the file name of the snapshot that ends at `last`."""
    return f"{last.index:016d}-{last.term}.snap"


# -- the head of a file ------------------------------------------------------------------------------------------------

MAGIC = b"zraftsnp"
_VERSION = 1
_HEAD = struct.Struct("<8sIIQQQQQ32sI")
"""Magic, version, CRC, cluster id, term, index, time_ms, size, SHA-256, length of the membership."""
_CRC_OFFSET = 12
_MEMBERSHIP_BYTES_MAX = 1 << 24


def encode_head(cluster_id: int, snapshot: Snapshot) -> bytes:
    """Return everything before the data."""
    membership = encode_membership(snapshot.membership)
    (term, index), size = snapshot.last, snapshot.size
    fields = (cluster_id, term, index, snapshot.time_ms, size, snapshot.sha256, len(membership))
    buffer = bytearray(data_offset(snapshot.membership))
    buffer[SECTOR_BYTES : SECTOR_BYTES + len(membership)] = membership
    _HEAD.pack_into(buffer, 0, MAGIC, _VERSION, 0, *fields)
    struct.pack_into("<I", buffer, _CRC_OFFSET, zlib.crc32(buffer))
    return buffer.take_bytes()


def read_head(file: File, *, may_have_trailer: bool = False) -> tuple[int, Snapshot]:
    """Return the cluster id, and which snapshot `file` holds; raise ValueError if it is damaged or too short.

    The *head* is everything before the data. A file that ``etcdctl snapshot save`` has written also has a *trailer*:
    zeros up to a whole sector, and then the SHA-256 of all earlier bytes.
    """
    first_sector = file.pread(SECTOR_BYTES, 0)
    if len(first_sector) < SECTOR_BYTES:
        raise ValueError("too short for a snapshot")
    magic, version, crc, cluster_id, term, index, time_ms, size, sha256, membership_bytes = _HEAD.unpack_from(
        first_sector
    )
    if magic != MAGIC or version != _VERSION:
        raise ValueError(f"no snapshot of format {_VERSION}")
    if membership_bytes > _MEMBERSHIP_BYTES_MAX:
        raise ValueError(f"a membership of {membership_bytes} bytes")
    head = bytearray(file.pread(SECTOR_BYTES + _padded(membership_bytes), 0))
    head[_CRC_OFFSET : _CRC_OFFSET + 4] = bytes(4)
    if zlib.crc32(head) != crc:
        raise ValueError("the checksum of its head does not match")
    if may_have_trailer and file.size() == _padded(len(head) + size) + len(sha256):
        _check_trailer(file, _padded(len(head) + size))
    elif file.size() != len(head) + size:
        raise ValueError(f"{file.size()} bytes instead of {len(head) + size}")
    try:
        membership = decode_membership(bytes(head[SECTOR_BYTES : SECTOR_BYTES + membership_bytes]))
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise ValueError(f"an unreadable membership: {error}") from error
    return cluster_id, Snapshot(EntryId(term, index), time_ms, membership, size, sha256)


def _check_trailer(file: File, length: int) -> None:
    """Raise ValueError unless the first `length` bytes of the file are followed by their SHA-256."""
    digest = hashlib.sha256()
    for offset in range(0, length, PIECE_BYTES):
        digest.update(file.pread(min(PIECE_BYTES, length - offset), offset))
    if digest.digest() != file.pread(digest.digest_size, length):
        raise ValueError("the SHA-256 at its end does not match")


def data_offset(membership: Membership) -> int:
    """Return where the data begins: the sector boundary after the membership."""
    return SECTOR_BYTES + _padded(len(encode_membership(membership)))


def _padded(length: int) -> int:
    """Round up to a whole number of sectors."""
    return -(-length // SECTOR_BYTES) * SECTOR_BYTES


# -- one file ----------------------------------------------------------------------------------------------------------


def pieces(file: File, snapshot: Snapshot) -> Iterator[bytes]:
    """Yield the data of `snapshot` in `file`, in pieces of limited size."""
    start = data_offset(snapshot.membership)
    for offset in range(0, snapshot.size, PIECE_BYTES):
        yield file.pread(min(PIECE_BYTES, snapshot.size - offset), start + offset)


def examine(file: File, *, may_have_trailer: bool = False) -> tuple[int, Snapshot]:
    """Read all of `file`; return the cluster id and which snapshot it is. Raise ValueError if it is damaged."""
    cluster_id, snapshot = read_head(file, may_have_trailer=may_have_trailer)
    digest = hashlib.sha256()
    for piece in pieces(file, snapshot):
        digest.update(piece)
    if digest.digest() != snapshot.sha256:
        raise ValueError("the SHA-256 of its data does not match")
    return cluster_id, snapshot


@contextmanager
def bad_sectors_are_damage() -> Iterator[None]:
    """Turn an unreadable sector (EIO) into ValueError, like other damage, so that another snapshot can be used.

    Use this only around code that reads, and does not write.
    """
    try:
        yield
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise ValueError(f"it cannot be read: {error.strerror}") from error


class SnapshotWriter:
    """Writes a snapshot file under the temporary name `path`, which must not exist."""

    SYNC_EVERY_BYTES = 1 << 20
    """How much is written between two syncs. Syncing a whole snapshot at once would delay the log's sync as long."""

    def __init__(self, fs: FileSystem, path: str, cluster_id: int, draft: Draft) -> None:
        self.size = 0
        """Bytes of data so far."""
        self._fs = fs
        self._path = path
        self._cluster_id = cluster_id
        self._draft = draft
        self._start = data_offset(draft.membership)
        self._digest = hashlib.sha256()
        self._unsynced = 0
        self._file: File | None = fs.open(path, create=True)

    def write(self, data: bytes) -> None:
        """Append `data`."""
        assert self._file is not None, "written to after its end"
        self._file.pwritev([data], self._start + self.size)
        self._digest.update(data)
        self.size += len(data)
        self._unsynced += len(data)
        if self._unsynced >= self.SYNC_EVERY_BYTES:
            self._file.datasync()
            self._unsynced = 0

    def digest(self) -> bytes:
        """Return the SHA-256 of the data so far."""
        return self._digest.digest()

    def seal(self) -> Snapshot:
        """Make the file durable under its temporary name; write its head last, so no partial file looks complete."""
        assert self._file is not None, "sealed twice"
        draft = self._draft
        snapshot = Snapshot(draft.last, draft.time_ms, draft.membership, self.size, self.digest())
        self._file.pwritev([encode_head(self._cluster_id, snapshot)], 0)
        self._file.datasync()
        self.close()
        return snapshot

    def drop(self) -> None:
        """Remove the file; do nothing if it is sealed."""
        if self._file is not None:
            self.close()
            self._fs.unlink(self._path)

    def close(self) -> None:
        """Close the file, complete or not."""
        if self._file is not None:
            self._file.close()
            self._file = None


class NewFile(SnapshotWriter):
    """A snapshot file that gets its name once it is complete.

    It is written as `beside`, which must not exist, and then replaces any file called `name`.
    """

    SYNC_EVERY_BYTES = 8 << 20
    """Keeps the last sync short. No log waits here."""

    def __init__(self, fs: FileSystem, name: str, beside: str, cluster_id: int, draft: Draft) -> None:
        super().__init__(fs, beside, cluster_id, draft)
        self._name = name

    def finish(self) -> Snapshot:
        """Make the file durable under its final name."""
        snapshot = self.seal()
        self._fs.rename(self._path, self._name)
        self._fs.sync_directory()
        return snapshot


class SavedFile(msgspec.Struct, frozen=True):
    """An open snapshot file, as ``zraft snapshot save`` writes it. It has been checked and is intact."""

    path: Path
    cluster_id: int
    """The cluster that it was saved from."""
    snapshot: Snapshot
    file: File

    def pieces(self) -> Iterator[bytes]:
        """Yield its data."""
        return pieces(self.file, self.snapshot)


# -- the files of a data directory -------------------------------------------------------------------------------------


class SnapshotFiles:
    """The snapshots of one data directory. Not thread-safe.

    At a start, `find` lists the files, `tidy` removes unfinished ones, and `sift` checks the data of the newest. After
    that the disk thread calls the other methods. Their results are queued as *news*, which `take_news` returns.

    Attributes
    ----------
    kept : list of Snapshot
        The usable snapshots, oldest first.
    piece_bytes : int
        How much of a snapshot goes into one message; may be changed at any time.
    """

    def __init__(self, fs: FileSystem, cluster_id: int, *, piece_bytes: int | None = None) -> None:
        self.kept: list[Snapshot] = []
        self._fs = fs
        self._cluster_id = cluster_id
        self.piece_bytes = piece_bytes or PIECE_BYTES
        self._saving: tuple[SnapshotWriter, Iterator[bytes]] | None = None
        """While the node's own snapshot is written: its file, and the pieces that are left to write."""
        self._arriving: tuple[Snapshot, SnapshotWriter] | None = None
        """While the leader's snapshot is received: the snapshot as the leader describes it, and its file."""
        self._needed_from: Index = 0
        """Snapshots that end before this index are useless: the log begins there."""
        self._news: list[DiskNews] = []
        self._damaged: dict[str, str] = {}
        """Unusable files, and the reason for each."""
        self._superfluous: list[str] = []
        """Files to remove."""
        self._transfers: dict[NodeId, _Transfer] = {}
        """The last transfer to each follower."""

    def __str__(self) -> str:
        return f"{self._fs}/{DIRECTORY}"

    def find(self) -> None:
        """Fill `kept` without changing anything; raise `StorageError` for a snapshot of another cluster."""
        for name in self._names():
            if _NAME.fullmatch(name):
                self._find(name)
        self.kept.sort(key=lambda snapshot: snapshot.last.index)

    def refuse_older_log(self, term: Term, node: NodeId) -> None:
        """Raise `StorageError` if a snapshot here is of a higher term than `term`, the highest in the log of `node`.

        A term is durable in the log before a snapshot of that term is stored. So a log without it has lost its end.
        """
        newest = max(self.kept, key=lambda each: each.last.term, default=None)
        if newest is not None and newest.last.term > term:
            name = f"{DIRECTORY}/{file_name(newest.last)}"
            raise failures.log_too_old(str(self._fs), name, newest.last.term, term, node)

    def tidy(self) -> None:
        """Remove unfinished files, and make the names of the others durable."""
        names = self._names()
        for name in names:
            if name.endswith(".part"):
                self._fs.unlink(f"{DIRECTORY}/{name}")
        if names:
            # The process that renamed the last one may have been killed before the sync. The log will begin after it.
            self._fs.sync_directory(DIRECTORY)

    def sift(self, base: Index = 0) -> dict[str, str]:
        """Drop damaged snapshots from `kept`, newest first, until one is intact; return the reason for each file.

        Damaged files are renamed, unless no snapshot is left that reaches `base`. Then all keep their names: the next
        start may be able to read what cannot be read now.
        """
        while self.kept and (damage := self._damage(self.kept[-1])):
            self._damaged[file_name(self.kept.pop().last)] = damage
        damaged = self._damaged
        self._damaged = {}
        # `base` is the index after which the log begins; with 0 the log needs no snapshot.
        if damaged and (not base or (self.kept and self.kept[-1].last.index >= base)):
            for name in damaged:
                self._fs.rename(f"{DIRECTORY}/{name}", f"{DIRECTORY}/{name}.damaged")
            self._fs.sync_directory(DIRECTORY)
        return damaged

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield the data of a snapshot that is kept, unchecked."""
        file, _ = self._open(snapshot)
        try:
            yield from pieces(file, snapshot)
        finally:
            file.close()

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece for a follower. `take_news` returns it, or that the file is damaged."""
        message = None
        if wanted.snapshot in self.kept:
            piece = self._read(wanted)
            transfer = self._transfers.get(target)
            if transfer is None or transfer.snapshot != wanted.snapshot or wanted.offset == 0:
                transfer = self._transfers[target] = _Transfer(wanted.snapshot)
            if transfer.is_damaged(wanted.offset, piece):
                self._set_aside(wanted.snapshot)
            else:
                message = msgspec.structs.replace(wanted, data=piece)
        self._news.append(Fetched(target, message, wanted.term))

    def take_news(self) -> list[DiskNews]:
        """Return the results since the last call."""
        news = self._news
        self._news = []
        return news

    def write(self, draft: Draft, pieces: Iterable[bytes]) -> None:
        """Write a whole snapshot of the node's own durably, for `keep`. Runs in a forked process."""
        file = self._new_file(SAVING, draft)
        for piece in pieces:
            file.write(piece)
        file.seal()

    def keep(self, draft: Draft, failure: Unsaved | Exception | None) -> None:
        """Take over the snapshot that a process has written with `write`; `take_news` returns the result.

        `failure` says why there is no snapshot. For `Unsaved`, the rest of the file is removed. An exception means that
        the disk failed, and is raised.

        None means that the snapshot was written.
        """
        if isinstance(failure, Exception):
            raise failure
        if failure is not None:
            if self._fs.exists(SAVING):
                self._fs.unlink(SAVING)
            self._fs.sync_directory()  # The process may have created `DIRECTORY`, and exited before that was durable.
            self._news.append(failure)
            return
        self._news.append(write_queue.Saved(self._keep(SAVING, self._read_written(draft))))

    def save(self, draft: Draft, pieces: Iterable[bytes]) -> None:
        """Begin to write a snapshot of the node's own; `step` continues it, and `take_news` returns the result."""
        assert self._saving is None, "two snapshots at a time"
        self._saving = (self._new_file(SAVING, draft), iter(pieces))

    def step(self) -> bool:
        """Do the next piece of work, which takes a few milliseconds at most; return whether there is more."""
        if self._superfluous:
            self._fs.unlink(self._superfluous.pop(0))
            return True
        if self._saving is None:
            return False
        file, pieces = self._saving
        piece = next(pieces, None)
        if piece is not None:
            file.write(piece)
            return True
        self._saving = None
        self._news.append(write_queue.Saved(self._keep(SAVING, file.seal())))
        return False

    def receive(self, piece: InstallSnapshot) -> None:
        """Store a piece of the leader's snapshot; `take_news` returns how much is stored."""
        snapshot = piece.snapshot
        if piece.offset == 0:
            self._drop_arriving()
            draft = Draft(snapshot.last, snapshot.time_ms, snapshot.membership)
            self._arriving = (snapshot, self._new_file(ARRIVING, draft))
        # The piece must be of the snapshot that is arriving, and begin where its file ends. Otherwise the offset 0 in
        # the result tells the leader to start again.
        if self._arriving is None or self._arriving[0] != snapshot or self._arriving[1].size != piece.offset:
            self._drop_arriving()
            self._news.append(Stored(snapshot, 0))
            return
        file = self._arriving[1]
        file.write(piece.data)
        if file.size == snapshot.size:
            self._arriving = None
            if file.digest() == snapshot.sha256:
                self._keep(ARRIVING, file.seal())
            else:
                file.drop()
                self._news.append(Stored(snapshot, 0))
                return
        self._news.append(Stored(snapshot, file.size))

    def drop_before(self, snapshot: Snapshot) -> None:
        """Drop the snapshots older than `snapshot`, after which the log begins; `step` removes their files."""
        self._needed_from = snapshot.last.index
        old = [each for each in self.kept if each.last.index < snapshot.last.index]
        self.kept = self.kept[len(old) :]
        self._superfluous += [f"{DIRECTORY}/{file_name(each.last)}" for each in old]

    def close(self) -> None:
        """Close the files; the next `open` of the log removes unfinished ones."""
        # Each item is the file of the snapshot that is being saved or received, or None if there is none.
        for file in (self._saving and self._saving[0], self._arriving and self._arriving[1]):
            if file is not None:
                file.close()
        self._saving = None
        self._arriving = None

    def _names(self) -> list[str]:
        return self._fs.list(DIRECTORY) if self._fs.exists(DIRECTORY) else []

    def _find(self, name: str) -> None:
        """Read the head of a file, and add the snapshot to `kept` or to the damaged files."""
        file = self._fs.open(f"{DIRECTORY}/{name}")
        try:
            with bad_sectors_are_damage():
                cluster_id, snapshot = read_head(file)
        except ValueError as error:
            self._damaged[name] = str(error)
            return
        finally:
            file.close()
        if cluster_id != self._cluster_id:
            raise StorageError(f"{self}/{name}: belongs to cluster {cluster_id:016x}; move it away")
        if file_name(snapshot.last) == name:
            self.kept.append(snapshot)
        else:
            self._damaged[name] = f"it is the snapshot at entry {snapshot.last.index}"

    def _damage(self, snapshot: Snapshot) -> str:
        """Read all of the file; return what is wrong with it, or an empty string."""
        digest = hashlib.sha256()
        try:
            with bad_sectors_are_damage():
                for piece in self.pieces(snapshot):
                    digest.update(piece)
        except ValueError as error:
            return str(error)
        return "" if digest.digest() == snapshot.sha256 else "the SHA-256 of its data does not match"

    def _read(self, wanted: InstallSnapshot) -> bytes:
        """Return the piece; no bytes if the disk cannot read it."""
        file, start = self._open(wanted.snapshot)
        try:
            with bad_sectors_are_damage():
                return file.pread(min(self.piece_bytes, wanted.snapshot.size - wanted.offset), start + wanted.offset)
        except ValueError:
            return b""
        finally:
            file.close()

    def _open(self, snapshot: Snapshot) -> tuple[File, int]:
        """Open the file of `snapshot`; return it, and where its data begins."""
        file = self._fs.open(f"{DIRECTORY}/{file_name(snapshot.last)}")
        return file, data_offset(snapshot.membership)

    def _set_aside(self, snapshot: Snapshot) -> None:
        """Stop using a damaged snapshot, and keep its file under another name."""
        path = f"{DIRECTORY}/{file_name(snapshot.last)}"
        self.kept.remove(snapshot)
        self._fs.rename(path, f"{path}.damaged")
        self._fs.sync_directory(DIRECTORY)
        self._news.append(Damaged(snapshot, f"{self._fs}/{path}"))

    def _new_file(self, path: str, draft: Draft) -> SnapshotWriter:
        if not self._fs.exists(DIRECTORY):
            self._fs.mkdir(DIRECTORY)
            self._fs.sync_directory()
        return SnapshotWriter(self._fs, path, self._cluster_id, draft)

    def _read_written(self, draft: Draft) -> Snapshot:
        """Return which snapshot was written for `draft`, after checking head and size of the file."""
        file = self._fs.open(SAVING)
        try:
            cluster_id, snapshot = read_head(file)
        except ValueError as error:
            raise StorageError(f"{self._fs}/{SAVING}: unreadable right after it was written: {error}") from error
        finally:
            file.close()
        found = cluster_id, Draft(snapshot.last, snapshot.time_ms, snapshot.membership)
        assert found == (self._cluster_id, draft), f"another snapshot than {draft}: {found}"
        return snapshot

    def _keep(self, path: str, snapshot: Snapshot) -> Snapshot:
        """Give a complete file its final name, durably."""
        self._fs.rename(path, f"{DIRECTORY}/{file_name(snapshot.last)}")
        self._fs.sync_directory(DIRECTORY)
        if snapshot.last.index < self._needed_from:
            self._superfluous.append(f"{DIRECTORY}/{file_name(snapshot.last)}")
        elif snapshot not in self.kept:
            self.kept = sorted([*self.kept, snapshot], key=lambda each: each.last.index)
        return snapshot

    def _drop_arriving(self) -> None:
        if self._arriving is not None:
            self._arriving[1].drop()
            self._arriving = None


class _Transfer:
    """Checks the pieces of `snapshot` sent to one follower, so that the sender detects damage too."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._size = 0
        """How much was read without a gap, from the beginning."""
        self._digest = hashlib.sha256()

    def is_damaged(self, offset: int, data: bytes) -> bool:
        """Take the piece at `offset`; return whether the file is now known to be damaged.

        Damage shows at the end of the file, if all pieces were read in order. A piece may repeat, but none may be
        missing.
        """
        if not data:
            return self.snapshot.size > offset
        # Hash only the part of the piece that continues what has been hashed so far.
        if offset <= self._size < offset + len(data):
            self._digest.update(data[self._size - offset :])
            self._size = offset + len(data)
        return self._size == self.snapshot.size and self._digest.digest() != self.snapshot.sha256
