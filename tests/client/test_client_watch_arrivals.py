"""New watches join the query of a client in batches that grow with it."""

from math import inf

import pytest

from tests.client.fake_store import fake_store
from tests.support.awaiting import PATIENCE_S
from zraft.client.watching import watch_arrivals
from zraft.client.watching.watch_arrivals import Arrivals
from zraft.system.clock import monotonic

cluster = pytest.fixture(fake_store)


def rebuilt(count, each_s):
    """Return how many watches all rebuilds go through, while `count` watches begin at this interval."""
    arrivals, total = Arrivals(), 0
    for number in range(count):
        arrivals.add(number * each_s)
        if arrivals.due_at(number) <= number * each_s:
            arrivals.clear()
            total += number
    return total + count


def test_rebuilds_grow_in_proportion_to_the_watches():
    assert all(rebuilt(count, 0.000_3) < 4 * count for count in (1_000, 10_000))


def test_single_watch_joins_soon_and_many_after_a_bounded_pause():
    arrivals = Arrivals()
    assert arrivals.due_at(10_000) == inf
    assert arrivals.add(7.0)
    assert arrivals.due_at(10_000) == pytest.approx(7.05)
    for _ in range(100):
        assert not arrivals.add(7.5)
    assert arrivals.due_at(100_000) == 7.75
    arrivals.add(8.9)
    assert arrivals.due_at(100_000) == 9.0


def test_older_watches_go_on_while_a_new_one_waits_and_misses_nothing(connect, monkeypatch):
    kv = connect().kv
    older = kv.watch("a")
    kv.put("a", b"1")
    assert older.take(PATIENCE_S)
    with monkeypatch.context() as patch:
        patch.setattr(watch_arrivals.Arrivals, "due_at", lambda *_: monotonic() + 0.01)
        newer = kv.watch("a")
        kv.put("a", b"2")
        assert older.take(PATIENCE_S) and not newer.has_news
    assert newer.take(PATIENCE_S).entry.value == b"2"
