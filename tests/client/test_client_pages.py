"""A range of many pages: each page has the time of a call, and a failed read keeps none."""

import gc
import tracemalloc
from threading import Event

import pytest

from tests.client.fake_store import fake_store
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import PAGE_BYTES_MAX, Range
from zraft.wire.requests import Outcome, Reply

cluster = pytest.fixture(fake_store)
PAGES = 12


@pytest.fixture(autouse=True)
def _filled(connect):
    kv = connect().kv
    for number in range(PAGES):
        kv.put(f"big/{number}", bytes(PAGE_BYTES_MAX - 1))


@pytest.mark.long
def test_range_may_take_longer_than_a_call(cluster, connect, monkeypatch):
    execute, asked = cluster.execute, []

    def slowly(request, data):
        asked.append(Event().wait(0.3))  # The time of a slow node.
        return execute(request, data)

    monkeypatch.setattr(cluster, "execute", slowly)
    assert len(connect(timeout_s=3).kv.read(Range(b"big/", b"big0")).entries) == PAGES <= len(asked)


def test_failed_read_frees_its_pages_without_the_collector(cluster, connect, monkeypatch, request):
    execute, left, kv = cluster.execute, iter(range(PAGES - 2)), connect().kv
    refusal = Reply(0, Outcome.INVALID, None, None, "no more")
    monkeypatch.setattr(cluster, "execute", lambda *asked: refusal if next(left, None) is None else execute(*asked))
    gc.disable()
    tracemalloc.start()
    request.addfinalizer(gc.enable)
    request.addfinalizer(tracemalloc.stop)
    with pytest.raises(InvalidRequest, match="no more"):
        kv.read(Range(b"big/", b"big0"))
    now, most = tracemalloc.get_traced_memory()
    assert now < 4 * PAGE_BYTES_MAX < 8 * PAGE_BYTES_MAX < most
