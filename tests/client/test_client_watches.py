"""What a watch keeps for its reader: nothing once it is closed, and never too much."""

import threading
from collections.abc import Callable
from types import SimpleNamespace

import pytest

from zraft.client.watches import Watch
from zraft.client.watching.watcher import Watcher
from zraft.machines.kv.commands import Change, KeyValue
from zraft.system.host import this_process


def change(revision: int) -> Change:
    return Change(KeyValue(b"a", b"new", revision, revision, 1, 0), False, None)


def test_closed_watch_takes_in_nothing():
    watcher = Watcher(SimpleNamespace(process=this_process(), topology=None, header=None))
    try:
        watch = watcher.watch(b"a", b"b", 1, previous=False)
        watch.add([change(1), change(2)], 3)
        assert watch.take(0) == change(1)
        watch.close()
        watch.add([change(3)], 4)
        assert watch.take(0) is None
    finally:
        watcher.close()


def test_change_that_comes_during_the_close_is_not_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    """The thread of the node's answers must wait until the watch is closed."""
    watcher = Watcher(SimpleNamespace(process=this_process(), topology=None, header=None))
    watch = watcher.watch(b"a", b"b", 1, previous=False)
    adding = threading.Thread(target=watch.add, args=([change(1)], 2))
    end_with: Callable[[Watch, Exception | None], None] = Watch.end_with

    def end_late(own: Watch, failure: Exception | None) -> None:
        adding.start()
        adding.join(0.2)
        end_with(own, failure)

    with monkeypatch.context() as patch:
        patch.setattr(Watch, "end_with", end_late)
        watch.close()
    adding.join(10)
    assert watch.take(0) is None
    watcher.close()


def test_watch_pauses_after_few_long_values() -> None:
    watcher = Watcher(SimpleNamespace(process=this_process(), topology=None, header=None))
    watch = watcher.watch(b"a", b"b", 1, previous=False)
    watch.add([Change(KeyValue(b"a", bytes(1 << 20), 1, 1, 1), False, None)] * 16, 2)
    for _ in range(9):
        assert watch.is_full and watch.take(0)
    assert not watch.is_full
    watcher.close()
