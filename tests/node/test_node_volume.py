"""Which directory of a shared volume a replica takes."""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.awaiting import SOON_S, eventually
from zraft.discovery.bootstrap import Identity, Proposal
from zraft.errors import StorageError
from zraft.node.volume import IDENTITY_NAME, VOTED_NAME, take_directory
from zraft.storage.segments import segment_name

CLUSTER = "0123456789abcdef"


def taken(volume: Path, count: int) -> list[Path]:
    """Start so many replicas at once, and stop them; return their directories."""
    with ThreadPoolExecutor(count) as pool:
        directories = list(pool.map(take_directory, [volume] * count))
    for each in directories:
        each.lock.release()
    return sorted(each.path for each in directories)


def test_volume_gives_each_replica_its_own_directory_again(tmp_path):
    volume = tmp_path / "new" / "data"
    first = taken(volume, 9)
    assert len({*first}) == 9
    assert taken(volume, 9) == first == sorted(volume.iterdir())
    assert taken(volume, 3) == first[:3]


def test_volume_gives_out_the_directories_that_have_voted_last(tmp_path):
    paths = taken(tmp_path, 5)
    for path, time in zip(paths[1:], (300, 100, 200, 400), strict=True):
        (path / VOTED_NAME).touch()
        os.utime(path / VOTED_NAME, (time, time))
    assert taken(tmp_path, 3) == [paths[1], paths[3], paths[4]]
    directories = [take_directory(tmp_path) for _ in paths]
    directories[-1].note_voting()
    eventually("the mark", (paths[0] / VOTED_NAME).exists, SOON_S)
    for each in directories:
        each.lock.release()
    assert taken(tmp_path, 1) == paths[:1]


def founder(volume: Path) -> Path:
    directory = take_directory(volume)
    node = directory.identity.node
    directory.store(Identity(node, CLUSTER, Proposal((node,), 1, CLUSTER)))
    (directory.path / segment_name(1)).touch()
    directory.note_log()
    directory.lock.release()
    return directory.path


def test_volume_keeps_the_identity_also_as_an_editor_saves_it(tmp_path):
    file = founder(tmp_path) / IDENTITY_NAME
    file.write_text(f"\ufeff{file.read_text()} \r\n")
    assert take_directory(tmp_path).identity.initial_voters == (file.parent.name,)


def test_volume_replaces_a_node_without_its_log_by_one_that_only_joins(tmp_path):
    old = founder(tmp_path)
    (old / segment_name(1)).unlink()
    new = take_directory(tmp_path)
    assert new.path != old
    assert (new.identity.cluster, new.identity.initial_voters) == (CLUSTER, ())
    assert f"{old}.aside-1" in new.note
    assert take_directory(tmp_path).identity.cluster is None


def test_volume_does_not_use_the_id_of_an_emptied_directory(tmp_path):
    old = founder(tmp_path)
    for file in old.iterdir():
        file.unlink()
    (tmp_path / "README").touch()
    assert take_directory(tmp_path).identity.node != old.name


@pytest.mark.parametrize(
    ("harm", "words"),
    [
        (lambda path: (path / IDENTITY_NAME).unlink(), "has a log but no identity.json"),
        (lambda path: (path / IDENTITY_NAME).write_text(""), "identity.json: damaged"),
        (lambda path: (path / IDENTITY_NAME).write_bytes(b"\xff"), "identity.json: damaged"),
        (lambda path: (path / IDENTITY_NAME).write_text('{"node": "../x"}'), "identity.json: damaged"),
        (lambda path: shutil.copytree(path, path.with_name("0-copy")), "if it is a copy"),
    ],
)
def test_volume_with_data_of_an_unknown_node_gets_no_new_directory(tmp_path, harm, words):
    harm(founder(tmp_path))
    before = sorted(tmp_path.iterdir())
    with pytest.raises(StorageError, match=words):
        [take_directory(tmp_path) for _ in before]
    assert sorted(tmp_path.iterdir()) == before


def test_volume_that_is_a_file_is_refused(tmp_path):
    (tmp_path / "data").touch()
    with pytest.raises(StorageError, match="must be a directory"):
        take_directory(tmp_path / "data")
