"""An export by a forked child: all pieces in order, a bounded lead, and each way in which the child can end."""

import errno
import mmap
import os
import signal
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing

import pytest

from tests.support.awaiting import alive, eventually
from zraft.errors import StorageError
from zraft.machines.user.chunks import SnapshotFailed
from zraft.node.disk.export_child import SLOTS, ForkedExport
from zraft.replica.environment import EXPORT_PIECE_BYTES_MAX, Export, Exporter, InstantExport
from zraft.system.descriptors import open_descriptors

both = pytest.mark.parametrize("exporter", [ForkedExport, InstantExport])


def taken(export: Export) -> bytes:
    return eventually("a piece", lambda: None if (piece := export.take()) is None else [piece])[0]


def pieces_of(export: Export) -> list[bytes]:
    return list(iter(lambda: taken(export), b""))


@both
def test_pieces_have_the_state_of_the_beginning(exporter: Exporter) -> None:
    state = [bytes([number]) * (number * 997 + 1) for number in range(3 * SLOTS)]
    state += [b"", os.urandom(2 * EXPORT_PIECE_BYTES_MAX + 1)]
    whole = b"".join(state)
    with closing(exporter(lambda: state)) as export:
        state.clear()
        pieces = pieces_of(export)
        assert export.take() == b""
    assert b"".join(pieces) == whole
    assert max(map(len, pieces)) == EXPORT_PIECE_BYTES_MAX


def test_child_never_overwrites_a_piece_that_waits() -> None:
    def make() -> Iterator[bytes]:
        for number in range(4 * SLOTS):
            reached[0] = number
            yield b"%d" % number

    reached = mmap.mmap(-1, 1)
    with closing(reached), closing(ForkedExport(make)) as export:
        eventually("the ring is full", lambda: reached[0] >= SLOTS)
        export._child.wait(0.2)
        assert reached[0] == SLOTS
        for number in range(4 * SLOTS):
            assert taken(export) == b"%d" % number


@both
def test_mistake_of_a_machine_follows_the_pieces_before_it(exporter: Exporter) -> None:
    def make() -> Iterator[bytes]:
        yield b"half"
        raise SnapshotFailed("own", "KeyError: 1")

    with closing(exporter(make)) as export:
        assert taken(export) == b"half"
        with pytest.raises(SnapshotFailed) as raised:
            taken(export)
    assert (raised.value.machine, raised.value.why) == ("own", "KeyError: 1")


@pytest.mark.parametrize(
    ("make", "says"),
    [
        (lambda: os.kill(os.getpid(), signal.SIGKILL), "was killed by SIGKILL"),
        (lambda: os._exit(0), "has ended the snapshot process"),
        (lambda: 1 / 0, "ZeroDivisionError"),
    ],
)
def test_early_end_of_the_child_is_a_failure(make: Callable[[], Iterable[bytes]], says: str) -> None:
    with closing(ForkedExport(make)) as export, pytest.raises(StorageError, match=says):
        taken(export)


def test_close_ends_the_child_and_leaves_nothing_open() -> None:
    def make() -> Iterator[bytes]:
        yield b"%d" % os.getpid()
        signal.pause()

    before = len(open_descriptors())
    export = ForkedExport(make)
    pid = int(taken(export))
    assert export.take() is None
    export.close()
    export.close()
    del export
    eventually("the child is gone", lambda: not alive(pid) and len(open_descriptors()) <= before)


def test_fork_that_fails_is_a_failure_of_the_export(monkeypatch: pytest.MonkeyPatch) -> None:
    def fork() -> int:
        raise OSError(errno.EAGAIN, "no more")

    monkeypatch.setattr(os, "fork", fork)
    with closing(ForkedExport(list)) as export, pytest.raises(StorageError, match="cannot start a process: no more"):
        export.take()
