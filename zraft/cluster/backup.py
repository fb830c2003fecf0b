"""Writes a backup in whole sectors, as ``etcdctl snapshot save`` wants it."""

from collections.abc import Iterator
from itertools import chain
from typing import IO

from zraft.client.backup import fetch_state
from zraft.config import Config
from zraft.raft.types import NodeId, Snapshot
from zraft.storage.segments import SECTOR_BYTES
from zraft.storage.snapshots import data_offset, encode_head
from zraft.wire.requests import BackupPiece


def write_padded(config: Config, file: IO[bytes], *, node: NodeId | None, timeout_s: float) -> int:
    """Write what ``zraft snapshot save`` writes, and zeros up to a whole sector; return the size.

    The parameters and errors are those of `fetch_state`.
    """

    def write(arriving: Iterator[BackupPiece]) -> BackupPiece:
        first = next(arriving)
        file.seek(0)
        file.truncate()
        file.write(bytes(data_offset(first.membership)))
        for piece in chain([first], arriving):
            file.write(piece.data)
        return piece

    last = fetch_state(config, write, node=node, timeout_s=timeout_s)
    assert last.sha256 is not None, "the last piece has the checksum"
    file.write(bytes(-file.tell() % SECTOR_BYTES))
    size = file.tell()
    snapshot = Snapshot(last.last, last.time_ms, last.membership, last.offset + len(last.data), last.sha256)
    file.seek(0)
    file.write(encode_head(config.cluster_id, snapshot))
    return size
