"""Opens the backup that a user names: a file, a pipe or the standard input, plain, in gzip or in zstd."""

import gzip
import os
import shutil
import stat
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import closing, contextmanager
from io import BufferedIOBase
from pathlib import Path
from typing import IO
lazy from compression import zstd  # Python can be built without it.

from zraft import named_files
from zraft.errors import ConfigError, NotFound, StorageError
from zraft.named_files import GZIP
from zraft.storage import failures
from zraft.storage.filesystem import OsFile
from zraft.storage.segments import SECTOR_BYTES
from zraft.storage.snapshots import MAGIC, SavedFile, examine

_ZSTD = (b"\x28\xb5\x2f\xfd", *(bytes([first]) + b"\x2a\x4d\x18" for first in range(0x50, 0x60)))
"""How a file that zstd has compressed begins: with a frame of data, or with a skippable one, as pzstd writes it."""
_COMPRESSORS = {b"\xfd7zXZ\x00": "xz", b"BZh": "bzip2", b"\x04\x22\x4d\x18": "lz4"}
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
    first = file.pread(SECTOR_BYTES, 0)
    if not first.startswith((GZIP, *_ZSTD)):
        return file
    with closing(file), open(file.fileno(), "rb", closefd=False) as packed:
        packed.seek(0)
        return _from_gzip(name, packed) if first.startswith(GZIP) else _from_zstd(name, packed)


def _from_gzip(name: str, packed: IO[bytes]) -> OsFile:
    """Unpack gzip into a temporary file, and return that."""
    try:
        with gzip.GzipFile(fileobj=packed) as plain:
            return _copy(plain)
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise StorageError(f"{name}: damaged: gzip cannot unpack it: {error}; {_FIX}") from error


def _from_zstd(name: str, packed: IO[bytes]) -> OsFile:
    """Unpack zstd into a temporary file, and return that."""
    try:
        window = zstd.DecompressionParameter.window_log_max
    except ImportError as error:
        raise StorageError(
            f"{name}: is compressed with zstd, which this Python lacks; give - as FILE, and unpack it: zstd -dc"
        ) from error
    try:
        # With the default limit on the window, the output of ``zstd --long=31`` would count as damaged.
        with zstd.ZstdFile(packed, options={window: window.bounds()[1]}) as plain:
            return _copy(plain)
    except (zstd.ZstdError, EOFError) as error:
        raise StorageError(f"{name}: damaged: zstd cannot unpack it: {error}; {_FIX}") from error


def _copy(source: IO[bytes] | BufferedIOBase) -> OsFile:
    """Copy `source` to a temporary file, and return that.

    If the data is no backup, gzip or zstd, only its first sector is copied, because a device may have no end.
    """
    first = source.read(SECTOR_BYTES)
    with temporary_file() as copy:
        copy.write(first)
        if first.startswith((MAGIC, GZIP, *_ZSTD)):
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
