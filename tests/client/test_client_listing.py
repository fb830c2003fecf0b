"""All pages of a listing show one revision."""

import pytest

from tests.client.fake_cluster import SERVE, FakeCluster
from zraft.client.transactions import Put, encoded
from zraft.errors import InvalidRequest
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Field, Range
from zraft.machines.machine import Applied

AT = Applied(1, 1, 0, 1, "n1", None, 2)


def write_before_each_request(cluster: FakeCluster, *, compactions: int = 0) -> None:
    """Start a store of three pages whose values all change together; compact it too, the first times."""
    store = cluster.store
    store.raise_level(2, AT)

    def write(*_: object) -> str:
        store.apply(encoded([], [Put(f"p/{n}", bytes(600_000)) for n in range(6)], []), AT)
        if store.revision <= compactions + 1:
            store.apply(commands.encode(commands.Compact(store.revision)), AT)
        return SERVE

    cluster.behaviour = write
    cluster.start()


@pytest.mark.parametrize("compactions", [0, 3])
@pytest.mark.parametrize("limit", [0, 2, 5])
def test_listing_shows_one_revision(cluster: FakeCluster, connect, limit: int, compactions: int) -> None:
    write_before_each_request(cluster, compactions=compactions)
    entries = connect().kv.list("p/", limit)
    assert [entry.key for entry in entries] == [b"p/%d" % n for n in range(limit or 6)]
    assert len({entry.mod_revision for entry in entries}) == 1


def test_listing_that_is_always_compacted_says_so(cluster: FakeCluster, connect) -> None:
    write_before_each_request(cluster, compactions=1_000)
    with pytest.raises(InvalidRequest, match="has been compacted"):
        connect().kv.list("p/")


def test_long_sorted_range_keeps_its_old_revision(cluster: FakeCluster, connect) -> None:
    write_before_each_request(cluster)
    client = connect()
    old = client.kv.entry("p/0").mod_revision
    found = client.kv.read(Range(b"p/", b"p0", old, order=Field.VERSION))
    assert [entry.mod_revision for entry in found.entries] == [old] * 6
