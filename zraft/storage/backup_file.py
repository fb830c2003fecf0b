"""Opens the backup that a user names: a file, a pipe or the standard input, plain or in gzip."""

import gzip
import os
import shutil
import stat
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from zraft import named_files
from zraft.errors import ConfigError, NotFound, StorageError
from zraft.named_files import GZIP
from zraft.storage import failures
from zraft.storage.filesystem import OsFile
from zraft.storage.segments import SECTOR_BYTES
from zraft.storage.snapshots import MAGIC, SavedFile, examine

_COMPRESSORS = {b"\x28\xb5\x2f\xfd": "zstd", b"\xfd7zXZ\x00": "xz", b"BZh": "bzip2", b"\x04\x22\x4d\x18": "lz4"}
"""Compression programs that zraft cannot unpack, by the first bytes of their output."""
_BOLT_MAGIC = b"\xed\xda\x0c\xed\x02\x00\x00\x00"
"""The magic number and version of bbolt, which identify etcd's database file."""
_BOLT_OFFSET = 16
"""Where `_BOLT_MAGIC` is in that file: after the header of the first page."""
_FIX = "use another copy, or save the cluster again"


@contextmanager
def opened(path: Path) -> Iterator[SavedFile]:
    """Open a backup for the block, after reading and checking all of it.

    Raises
    ------
    NotFound
        There is no such file.
    ConfigError
        It is a terminal.
    StorageError
        It is damaged, or cannot be read; also if that happens within the block.
    """
    name = named_files.input_name(path)
    with failures.as_storage_error("read", name):
        if not (named_files.is_special(path) or path.is_file()):
            raise NotFound(f"{path}: no such file; zraft snapshot save writes one")
        with named_files.reading(path) as source:
            file = _unpacked(name, source)
        try:
            _refuse_other_formats(name, file.pread(SECTOR_BYTES, 0))
            try:
                cluster_id, snapshot = examine(file, may_have_trailer=True)
            except ValueError as error:
                raise StorageError(f"{name}: damaged: {error}; {_FIX}") from error
            yield SavedFile(Path(name), cluster_id, snapshot, file)
        finally:
            file.close()


def _unpacked(name: str, source: IO[bytes]) -> OsFile:
    """Return the content of `source` as a file that can be read at any offset, and more than once."""
    if source.isatty():
        raise ConfigError(f"{name}: is a terminal; name a backup, or send one through a pipe")
    is_whole_file = stat.S_ISREG(os.fstat(source.fileno()).st_mode) and source.tell() == 0
    file = OsFile(os.dup(source.fileno()), name) if is_whole_file else _copy(source)
    if file.pread(len(GZIP), 0) != GZIP:
        return file
    try:
        with open(file.fileno(), "rb", closefd=False) as packed, gzip.GzipFile(fileobj=packed) as plain:
            packed.seek(0)
            return _copy(plain)
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise StorageError(f"{name}: damaged: gzip cannot unpack it: {error}; {_FIX}") from error
    finally:
        file.close()


def _copy(source: IO[bytes] | gzip.GzipFile) -> OsFile:
    """Copy `source` to a temporary file, and return that.

    If the data is neither a backup nor gzip, only its first sector is copied, because a device may have no end.
    """
    first = source.read(SECTOR_BYTES)
    with temporary_file() as copy:
        copy.write(first)
        if first.startswith((MAGIC, GZIP)):
            shutil.copyfileobj(source, copy)
        return OsFile(os.dup(copy.fileno()), tempfile.gettempdir())


@contextmanager
def temporary_file() -> Iterator[IO[bytes]]:
    """Open an unnamed temporary file to buffer a backup; raise `StorageError` if there is no room for it."""
    try:
        with tempfile.TemporaryFile() as file:
            yield file
    except OSError as error:
        if error.errno not in failures.NO_ROOM:
            raise
        raise StorageError(
            f"cannot keep the backup in {tempfile.gettempdir()} meanwhile: {error.strerror}; free some space, or name"
            " another directory in TMPDIR"
        ) from error


def _refuse_other_formats(name: str, first: bytes) -> None:
    """Raise `StorageError` with advice if `first`, the beginning of a file, shows a known foreign format."""
    if first.startswith(_BOLT_MAGIC, _BOLT_OFFSET):
        raise StorageError(f"{name}: is a snapshot of etcd itself; to move its data, see zraft help etcd")
    for magic, program in _COMPRESSORS.items():
        if first.startswith(magic):
            raise StorageError(f"{name}: is compressed with {program}; give - as FILE, and unpack it: {program} -dc")
