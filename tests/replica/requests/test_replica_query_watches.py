"""The limits of watched queries count only the requests that still wait."""

import msgspec
import pytest

import zraft
from tests.replica.virtual_classes import WithClasses
from zraft.machines.replicated.interface import interface_of
from zraft.replica.requests import query_watches
from zraft.wire.query_watch import Watched
from zraft.wire.requests import QUERY_WATCHES, Outcome, Queries


class Counter(zraft.Replicated):
    value: int = 0

    @zraft.query
    def get(self) -> int:
        return self.value


WATCHED = msgspec.msgpack.encode(Watched("a", interface_of(Counter).methods["get"].encode((), {}), b"outdated"))


@pytest.mark.parametrize(("limit", "value"), [("WATCHED_MAX", 1), ("WATCHED_BYTES_MAX", len(WATCHED))])
def test_answered_watch_makes_room_for_the_next(monkeypatch: pytest.MonkeyPatch, limit: str, value: int) -> None:
    monkeypatch.setattr(query_watches, limit, value)
    cluster = WithClasses({"a": Counter})
    for _ in range(2):
        assert cluster.call(cluster.led(), Queries(0, QUERY_WATCHES, [WATCHED])).outcome == Outcome.DONE
    assert cluster.call(cluster.led(), Queries(0, QUERY_WATCHES, [WATCHED] * 2)).outcome == Outcome.REFUSED
