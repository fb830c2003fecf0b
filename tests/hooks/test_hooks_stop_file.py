"""The file in which a node keeps what it has heard about the job's last stop."""

import pytest

from zraft.hooks.stop_file import NAME, StopFile
from zraft.wire.last_stop import LastStop

FAILED = LastStop(3, b"a" * 32, "exit code 1")


def stored(directory, *stops):
    file = StopFile(directory)
    for stop in stops:
        file.store(stop)
    file.close()
    return StopFile(directory)


@pytest.mark.parametrize("last", [LastStop(4, b"b" * 32, "", b"s" * 32), None])
def test_next_process_reads_the_last_of_several_writes(tmp_path, last):
    assert stored(tmp_path, FAILED, FAILED, last).read(4) == last


def test_stop_from_a_later_term_is_of_another_cluster(tmp_path):
    file = stored(tmp_path, FAILED)
    assert (file.read(3), file.read(2)) == (FAILED, None)


@pytest.mark.parametrize(
    "content",
    [
        b"",
        b'{"term": 3',
        b"\0" * 99,
        b'{"failure": "\xff"}',
        b'{"x": ' + b"[" * 10**6,
        b'{"term":3,"released_hash":"","fbilure":"x"}',
    ],
    ids=range(6),
)
def test_damaged_file_is_ignored_and_replaced(tmp_path, content):
    (tmp_path / NAME).write_bytes(content)
    assert StopFile(tmp_path).read(9) is None
    assert stored(tmp_path, FAILED).read(9) == FAILED


def test_file_that_cannot_be_used_raises_nothing(tmp_path):
    (tmp_path / NAME).mkdir()
    assert stored(tmp_path, FAILED, None).read(9) is None
