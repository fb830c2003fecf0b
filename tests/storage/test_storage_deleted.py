"""No write succeeds in a log that has been deleted."""

import os
import shutil
from contextlib import closing

import pytest

from tests.storage.logmodel import entry, open_log, write
from zraft.errors import StorageError
from zraft.storage.filesystem import OsFileSystem
from zraft.system import procfs


def delete_and_create(directory):
    shutil.rmtree(directory)
    directory.mkdir()


def delete_segments(directory):
    for segment in directory.glob("*.wal"):
        segment.unlink()


def replace_by_copy(directory):
    copy = shutil.copytree(directory, directory.with_name("copy"))
    shutil.rmtree(directory)
    copy.rename(directory)


def move_away(directory):
    directory.rename(directory.with_name("trash"))


@pytest.fixture(params=["with /proc", "without /proc"])
def storage(request, tmp_path, monkeypatch):
    if request.param == "without /proc":
        monkeypatch.setattr(procfs, "open_descriptor_link", lambda _: None)
    with closing(OsFileSystem(tmp_path / "data/n1")) as fs, closing(open_log(fs)) as storage:
        storage.write([write(entry(1))])
        yield storage


@pytest.mark.parametrize("lose", [shutil.rmtree, delete_and_create, delete_segments, replace_by_copy, move_away])
def test_write_fails_once_the_log_is_gone(storage, tmp_path, lose):
    lose(tmp_path / "data/n1")
    with pytest.raises(StorageError, match="it was removed while in use"):
        storage.write([write(entry(2))])


def test_write_succeeds_if_a_link_leads_to_the_moved_log(storage, tmp_path):
    (tmp_path / "data").rename(tmp_path / "moved")
    (tmp_path / "data").symlink_to("moved")
    storage.write([write(entry(2))])
    storage.write([write(entry(3))])


def test_write_needs_no_stat_while_the_kernel_names_the_file(storage, monkeypatch, request):
    with monkeypatch.context() as patch:
        calls = []
        patch.setattr(os.path, "samestat", lambda *files: calls.append(files) or True)
        storage.write([write(entry(2))])
    assert bool(calls) == (not procfs.is_mounted() or "without" in request.node.name)


def test_checked_file_leaves_no_descriptor_open(tmp_path):
    before = len(os.listdir("/dev/fd"))
    with closing(OsFileSystem(tmp_path).open("file", create=True)) as file:
        file.check_in_place()
        file.check_in_place()
    assert len(os.listdir("/dev/fd")) == before
