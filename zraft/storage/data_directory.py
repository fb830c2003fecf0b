"""Operations on a whole data directory: start a node from it, create it, rename it into place, or set it aside.

Commands that create a data directory fill it under a temporary name beside the final one, and rename it when it is
complete.
"""

import hashlib
import os
import shutil
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from zraft.errors import ConfigError, StorageError
from zraft.files import inherit_owner, keep_owner, make_directory
from zraft.raft.messages import CHUNK_BYTES_MAX, InstallSnapshot
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, HardState, NodeId, Recovered, Snapshot, decode_membership
from zraft.storage import failures, version_file
from zraft.storage.filesystem import FileSystem, OsFileSystem
from zraft.storage.segments import serial_of
from zraft.storage.wal import Storage
from zraft.storage.write_queue import Draft, Stored

# -- start a node ------------------------------------------------------------------------------------------------------


def start_from(storage: Storage, restore: Callable[[Iterable[bytes]], None], log: Callable[[str], None]) -> Recovered:
    """Restore the state machines from the newest intact snapshot, and return what the Raft core starts from.

    `storage` must be just opened. `log` gets a line for each damaged snapshot that an older one replaces, and for a log
    whose end is damaged.

    Raises
    ------
    StorageError
        The log begins after a snapshot, and no such snapshot is readable; or `restore` rejects it.
    """
    found, files = storage.recovered, storage.snapshots
    if found.damage:
        log(f"{storage}/{found.damage}; {_describe_loss(found.acknowledged)}")
    with failures.as_storage_error("read", str(files)):
        reason_by_file = files.sift(found.base.index)
        for name, reason in reason_by_file.items():
            log(f"{files}/{name}: damaged: {reason}; it is not used")
        newest = files.kept[-1] if files.kept else None
        if found.base.index and (newest is None or newest.last.index < found.base.index):
            raise StorageError(
                f"{files}: the log starts after entry {found.base.index}, but no intact snapshot covers it; put back an"
                f" intact copy, or keep the directory aside, start the node without it, and replace this member:"
                f" {failures.replace_command(storage.node)}"
            )
        if newest is not None:
            restore(files.pieces(newest))
            # Drop the snapshots that end before the log begins, since the log cannot continue from them. An earlier
            # process may have exited before it removed them.
            files.drop_before(next(each for each in files.kept if each.last.index >= found.base.index))
    membership = None if found.membership is None else decode_membership(found.membership)
    return Recovered(
        found.hard_state,
        found.entries,
        base=found.base,
        base_time_ms=found.base_time_ms,
        membership=membership,
        snapshots=tuple(files.kept),
        acknowledged=found.acknowledged,
        committed=found.committed,
    )


def _describe_loss(last: EntryId) -> str:
    if not last.index:
        return "no entry that this node has acknowledged is lost"
    return (
        f"acknowledged entries up to {last.index} of term {last.term} are lost;"
        " until a leader sends them, this node votes for no candidate that lacks them"
    )


# -- create one from a snapshot ----------------------------------------------------------------------------------------


def create_from_snapshot(
    fs: FileSystem,
    snapshot: Snapshot,
    pieces: Iterable[bytes],
    *,
    cluster_id: int,
    node: NodeId,
    disk_id: str,
    segment_bytes: int,
    generation: bytes | None = None,
) -> None:
    """Fill an empty data directory with `snapshot`, and a log that begins after it, in the snapshot's term.

    The result is as if the node had received the snapshot from a leader and nothing since; it has not voted. All of it
    is durable except the directory's own name.

    The directory is created if need be, and stays locked. `snapshot` comes from `describe_snapshot`, and its membership
    should contain `node` with `disk_id`. `generation` is the content of the generation file; None writes none.

    Raises
    ------
    StorageError
        The directory is not empty, or the disk failed.
    """
    storage = Storage.open(
        fs, cluster_id=cluster_id, node=node, segment_bytes=segment_bytes, new_disk_id=lambda: disk_id
    )
    try:
        if not storage.recovered.blank:
            raise StorageError(f"{fs}: contains a log already; move it away, or name another directory")
        if generation is not None:
            storage.store_generation(generation)
        offset = 0
        for data in _in_chunks(pieces):
            storage.receive(InstallSnapshot(snapshot.last.term, snapshot, offset, data))
            offset += len(data)
        # The result of the last piece says whether the whole snapshot is stored and has the right SHA-256.
        if storage.take_news()[-1:] != [Stored(snapshot, snapshot.size)]:
            raise StorageError(f"{fs}: the snapshot changed while it was written, and was not used; try again")
        term = snapshot.last.term
        storage.write([Write(1, term, HardState(term), begins_after=snapshot)])
        # Write a slot, which records that this write was durable. Otherwise later damage to it would look like a crash.
        storage.settle()
    finally:
        storage.close()


def create_from_entries(
    directory: Path, entries: list[Entry], *, cluster_id: int, node: NodeId, disk_id: str, segment_bytes: int
) -> None:
    """Durably create a data directory whose log has `entries`; see `create_from_snapshot` for the other arguments."""
    with failures.as_storage_error("write", str(directory)):
        make_directory(directory.parent)
    with closing(OsFileSystem(directory)) as fs, failures.as_storage_error("write", str(directory)):
        storage = Storage.open(
            fs, cluster_id=cluster_id, node=node, segment_bytes=segment_bytes, new_disk_id=lambda: disk_id
        )
        with closing(storage):
            assert storage.recovered.blank, f"{directory} has a log already"
            storage.write([Write(1, entries[-1].term, HardState(entries[-1].term), entries=entries)])
            storage.settle()
        OsFileSystem(directory.parent).sync_directory()


def describe_snapshot(draft: Draft, pieces: Iterable[bytes]) -> Snapshot:
    """Return the `Snapshot` that describes the data `pieces`, which are read once for their size and SHA-256."""
    digest = hashlib.sha256()
    size = 0
    for piece in pieces:
        digest.update(piece)
        size += len(piece)
    return Snapshot(draft.last, draft.time_ms, draft.membership, size, digest.digest())


def _in_chunks(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the same bytes in pieces of the size that a leader sends."""
    waiting = bytearray()
    for piece in pieces:
        waiting += piece
        while len(waiting) >= CHUNK_BYTES_MAX:
            yield waiting.take_bytes(CHUNK_BYTES_MAX)
    if waiting:
        yield waiting.take_bytes()


# -- names of data directories -----------------------------------------------------------------------------------------

RESTORING = ".restoring"
"""The suffix of a data directory that ``zraft snapshot restore`` has not finished."""
RECOVERING = ".recovering"
"""The suffix of a data directory that ``zraft cluster recover`` has not finished."""
_COMMANDS = {
    RESTORING: "zraft snapshot restore, with the same file and configuration",
    RECOVERING: "zraft cluster recover",
}
"""The command that finishes a directory, by its suffix."""


def unfinished_path(directory: Path, suffix: str) -> Path:
    """Return the temporary path of a data directory while it is created."""
    return directory.with_name(directory.name + suffix)


@contextmanager
def beside(directory: Path, suffix: str) -> Iterator[OsFileSystem]:
    """Create an empty directory under the temporary name of `directory`, to be filled by the block.

    If the block fails, the directory is removed. The remains of an earlier attempt are removed first. Under root, the
    directory gets the owner of the old one, or else of its parent.
    """
    draft = unfinished_path(directory, suffix)
    fs = OsFileSystem(draft)
    with failures.as_storage_error("write", str(draft)):
        if os.path.lexists(draft):
            shutil.rmtree(draft)
        try:
            missing_directories = [each for each in (draft, *draft.absolute().parents) if not each.exists()]
            fs.mkdir("")
            for each in reversed(missing_directories):
                inherit_owner(each)
            keep_owner(draft, directory)
            yield fs
            version_file.write(draft)
        except BaseException:
            shutil.rmtree(draft, ignore_errors=True)
            raise
        finally:
            fs.close()


def rename_into_place(directory: Path, suffix: str) -> None:
    """Give the directory that was filled in `beside` its final name, durably."""
    with failures.as_storage_error("rename", str(directory)):
        os.rename(unfinished_path(directory, suffix), directory)  # Replaces an empty directory.
        OsFileSystem(directory.parent).sync_directory()


def set_aside(directory: Path) -> Path:
    """Rename a data directory to an unused name beside it, and return that. Nothing is deleted."""
    with failures.as_storage_error("rename", str(directory)):
        number = 1
        while os.path.lexists(aside := directory.with_name(f"{directory.name}.aside-{number}")):
            number += 1
        os.rename(directory, aside)
        OsFileSystem(directory.parent).sync_directory()
        return aside


def is_set_aside(directory: Path) -> bool:
    """Return whether a directory has a name that `set_aside` gives."""
    return directory.suffix.startswith(".aside-")


def has_log(directory: Path) -> bool:
    """Return whether a log was begun in a data directory; False if there is no directory."""
    return directory.is_dir() and any(serial_of(name) for name in os.listdir(directory))


def refuse_if_unfinished(directory: Path) -> None:
    """Raise `StorageError` if a data directory has no log, and a command has left an unfinished one beside it.

    A node that started without data could bootstrap a new, empty cluster.
    """
    with failures.as_storage_error("read", str(directory)):
        if has_log(directory):
            return
        for suffix, command in _COMMANDS.items():
            draft = unfinished_path(directory, suffix)
            if os.path.lexists(draft):
                raise StorageError(
                    f"{directory}: holds no log, and {draft} was left by an interrupted command; finish that:"
                    f" {command}; remove {draft} only if its content is not needed"
                )


def refuse_if_used(directory: Path) -> None:
    """Raise `ConfigError` unless a data directory is empty or missing."""
    with failures.as_storage_error("use", str(directory)):
        if os.path.lexists(directory) and (not directory.is_dir() or os.listdir(directory)):
            raise ConfigError(f"{directory}: is not empty; move it away, or name another directory (--dir)")
