"""Opening a backup, plain or compressed."""

import gzip
import hashlib
from collections.abc import Callable
from pathlib import Path

import pytest

from zraft.raft.types import EntryId, Membership, Snapshot
from zraft.storage.backup_file import opened
from zraft.storage.snapshots import encode_head, pieces


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_backup_has_the_same_content_with_and_without_gzip(tmp_path: Path, pack: Callable[[bytes], bytes]) -> None:
    data = bytes(range(256)) * 9
    snapshot = Snapshot(EntryId(2, 5), 50, Membership(("n1",)), len(data), hashlib.sha256(data).digest())
    path = tmp_path / "backup"
    path.write_bytes(pack(encode_head(7, snapshot) + data))
    with opened(path) as saved:
        assert (saved.cluster_id, saved.snapshot) == (7, snapshot)
        assert b"".join(pieces(saved.file, snapshot)) == data
