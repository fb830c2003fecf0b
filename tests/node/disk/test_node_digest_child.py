"""Digests are made in a child, of the state at one moment; each way in which that fails is told."""

import errno
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.awaiting import alive, eventually
from zraft.node.disk.digest_child import ForkedDigester
from zraft.wire.comparison import Digests


@pytest.fixture
def digester() -> Iterator[ForkedDigester]:
    made = ForkedDigester()
    yield made
    made.cancel()


def test_digests_are_of_the_state_at_the_beginning(digester: ForkedDigester, tmp_path: Path) -> None:
    os.mkfifo(gate := tmp_path / "gate")
    state = {"kv": b"before"}
    digester.begin(7, lambda: Digests(7, {**state, "gate": gate.read_bytes()}))
    state["kv"] = b"after"
    assert digester.take() is None, "it does not wait"
    gate.write_bytes(b"open")
    assert eventually("the digests", digester.take) == Digests(7, {"kv": b"before", "gate": b"open"})


def test_new_order_ends_the_child_of_the_old_one(digester: ForkedDigester) -> None:
    digester.begin(1, signal.pause)
    hanging = digester._running[0].pid
    digester.begin(2, lambda: Digests(2))
    eventually("the old child is gone", lambda: not alive(hanging))
    assert eventually("the digests", digester.take) == Digests(2)


@pytest.mark.parametrize(
    ("make", "words"),
    [
        (lambda: os.kill(os.getpid(), signal.SIGKILL), "killed by SIGKILL"),
        (lambda: os._exit(0), "has ended the process"),
    ],
    ids=["killed", "exit"],
)
def test_child_that_ends_early_is_told(digester: ForkedDigester, make: Callable[[], None], words: str) -> None:
    digester.begin(3, make)
    found = eventually("the failure", digester.take)
    assert (found.at, found.machines) == (3, {}) and words in found.failure


def test_fork_that_fails_is_told(digester: ForkedDigester, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse() -> int:
        raise OSError(errno.ENOMEM, os.strerror(errno.ENOMEM))

    monkeypatch.setattr(os, "fork", refuse)
    digester.begin(4, lambda: Digests(4))
    assert digester.take() == Digests(4, failure=f"cannot start a process: {os.strerror(errno.ENOMEM)}")
