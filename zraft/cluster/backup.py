"""Writes a backup to an open file: as it is, or in whole sectors, as ``etcdctl snapshot save`` wants it."""

import os
from collections.abc import Iterator
from functools import partial
from itertools import chain
from typing import IO

from zraft.admin.backup import fetch_state
from zraft.config import Config
from zraft.raft.types import NodeId, Snapshot
from zraft.storage.segments import SECTOR_BYTES
from zraft.storage.snapshots import data_offset, encode_head
from zraft.wire.requests import BackupPiece


def write_padded(config: Config, file: IO[bytes], *, node: NodeId | None, timeout_s: float) -> int:
    """Write what ``zraft snapshot save`` writes, and zeros up to a whole sector; return the size.

    The parameters and errors are those of `fetch_state`.
    """
    fetch_state(config, partial(write_pieces, file, config.cluster_id), node=node, timeout_s=timeout_s)
    size = file.seek(0, os.SEEK_END)
    # ``-size % SECTOR_BYTES`` is the number of bytes up to the next whole sector.
    size += file.write(bytes(-size % SECTOR_BYTES))
    return size


def write_pieces(file: IO[bytes], cluster_id: int, arriving: Iterator[BackupPiece]) -> BackupPiece:
    """Replace the content of a file by a backup; return its last piece.

    The head has the checksum, so it is written last.
    """
    first = next(arriving)
    file.seek(0)
    file.truncate()
    # Leave room for the head.
    file.write(bytes(data_offset(first.membership)))
    for last in chain([first], arriving):
        file.write(last.data)
    assert last.sha256 is not None, "the last piece has the checksum"
    # `last` is now the last piece, and `last.last` the last log entry that the backup covers.
    snapshot = Snapshot(last.last, last.time_ms, last.membership, last.offset + len(last.data), last.sha256)
    file.seek(0)
    file.write(encode_head(cluster_id, snapshot))
    return last
