"""The file that names the generation of a data directory. Its content is a `zraft.wire.generations.Mark`.

Each disaster recovery (``zraft cluster recover``) begins a new *generation* of the cluster.
"""

from collections.abc import Callable
from contextlib import closing

import msgspec

from zraft.errors import StorageError
from zraft.storage import failures
from zraft.storage.filesystem import FileSystem

NAME = "generation.json"
_DRAFT = f"{NAME}.part"


def read[Content](fs: FileSystem, decode: Callable[[bytes], Content]) -> Content | None:
    """Return the content of the file; None if there is none, because no recovery has ever affected this node.

    Raises
    ------
    StorageError
        The file is damaged, or cannot be read.
    """
    with failures.as_storage_error("read", str(fs)):
        if not fs.exists(NAME):
            return None
        with closing(fs.open(NAME)) as file:
            data = file.pread(file.size(), 0)
    try:
        return decode(data)
    except (msgspec.MsgspecError, ValueError) as error:
        raise StorageError(
            f"{fs}/{NAME}: damaged: {error}; put back an intact copy, or move the directory aside and let the node join"
            " again; if it is the only node: zraft cluster recover"
        ) from error


def write(fs: FileSystem, data: bytes) -> None:
    """Replace the file, atomically and durably; raise OSError if that fails."""
    if fs.exists(_DRAFT):
        fs.unlink(_DRAFT)
    with closing(fs.open(_DRAFT, create=True)) as file:
        file.pwritev([data], 0)
        file.datasync()
    fs.rename(_DRAFT, NAME)
    fs.sync_directory()
