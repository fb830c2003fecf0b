"""The line with which ``zraft lock`` says for whom it waits, when the holder is hard to find."""

import os
import threading
from types import SimpleNamespace

import pytest

from tests.support.awaiting import PATIENCE_S
from zraft.cli.common import locked_run
from zraft.client.lock_holders import Contender
from zraft.errors import Unavailable


@pytest.mark.parametrize("queue", [[], [Contender(b"a", None, None, None, 1, 1, 1.0, b"")]], ids=["foreign", "no note"])
def test_holder_without_a_name_is_left_out(queue: list[Contender]) -> None:
    assert locked_run._waiting_text(SimpleNamespace(locks=lambda _: queue), b"a") == "waiting for a; see zraft locks"


def test_failed_lookup_is_reported_and_not_raised() -> None:
    def locks(name: bytes) -> None:
        raise Unavailable("no node")

    assert (
        locked_run._waiting_text(SimpleNamespace(locks=locks), b"a") == "waiting for a; its holder is unknown: no node"
    )


def test_slow_lookup_does_not_delay_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locked_run, "QUIET_S", 0)
    monkeypatch.setattr(os, "isatty", lambda _: True)
    asked, answered = threading.Event(), threading.Event()
    with locked_run._notices(lambda: asked.set() or str(answered.wait(PATIENCE_S))) as notices:
        assert asked.wait(PATIENCE_S)
    assert notices.empty()
    answered.set()
