"""Opening a backup, plain or compressed."""

import gzip
import hashlib
import os
import subprocess
import sys
from collections.abc import Callable
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from zraft.errors import StorageError
from zraft.raft.types import EntryId, Membership, Snapshot
from zraft.storage.backup_file import opened
from zraft.storage.snapshots import encode_head, pieces

DATA = hashlib.shake_128().digest(5_000)
"""Longer than a sector, also when it is compressed."""
SNAPSHOT = Snapshot(EntryId(2, 5), 50, Membership(("n1",)), len(DATA), hashlib.sha256(DATA).digest())
BACKUP = encode_head(7, SNAPSHOT) + DATA


def in_several_frames(data: bytes) -> bytes:
    return zstd.compress(data[:3]) + zstd.compress(b"") + zstd.compress(data[3:])


def after_skippable_frame(data: bytes) -> bytes:
    """Compress as pzstd does."""
    packed = zstd.compress(data)
    return b"\x50\x2a\x4d\x18\x04\0\0\0" + len(packed).to_bytes(4, "little") + packed


def after_last_kind_of_skippable_frame(data: bytes) -> bytes:
    return b"\x5f" + after_skippable_frame(data)[1:]


def with_long_window(data: bytes) -> bytes:
    """Compress as ``zstd --long=28`` does in a pipe, where it does not know the size."""
    compressor = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 28})
    return compressor.compress(data) + compressor.flush()


@pytest.mark.parametrize(
    "pack",
    [
        bytes,
        gzip.compress,
        zstd.compress,
        in_several_frames,
        after_skippable_frame,
        after_last_kind_of_skippable_frame,
        with_long_window,
    ],
)
def test_backup_has_the_same_content_in_each_format(tmp_path: Path, pack: Callable[[bytes], bytes]) -> None:
    (file := tmp_path / "backup").write_bytes(pack(BACKUP))
    os.mkfifo(pipe := tmp_path / "pipe")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(pipe.write_bytes, pack(BACKUP))
        for path in (pipe, file):
            with opened(path) as saved:
                assert (saved.cluster_id, saved.snapshot) == (7, SNAPSHOT)
                assert b"".join(pieces(saved.file, SNAPSHOT)) == DATA


@pytest.mark.parametrize("pack", [gzip.compress, zstd.compress])
def test_archive_of_other_data_is_not_unpacked_to_its_end(tmp_path: Path, pack: Callable[[bytes], bytes]) -> None:
    """It could fill the disk. This one is truncated, which only its end shows."""
    path = tmp_path / "backup"
    path.write_bytes(pack(bytes(10 << 20))[:-1])
    with pytest.raises(StorageError, match=r"damaged: (?!.*cannot unpack)"), opened(path):
        pass


@pytest.mark.medium
def test_python_without_zstd_says_how_to_unpack() -> None:
    program = "import sys; sys.modules['_zstd'] = None; from zraft.cli.main import run; run()"
    command = [sys.executable, "-c", program, "snapshot", "inspect", "-"]
    done = subprocess.run(command, input=zstd.compress(BACKUP), capture_output=True, check=False)
    assert done.returncode == StorageError.exit_code
    assert b"which this Python lacks; give - as FILE, and unpack it: zstd -dc" in done.stderr
