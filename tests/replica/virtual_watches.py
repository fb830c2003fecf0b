"""Watches in a virtual cluster."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import levels
from zraft.machines.kv.commands import (
    CHANGES,
    News,
    Watch,
    decode_news,
    encode,
)
from zraft.raft.types import FEATURE_LEVEL
from zraft.wire.requests import From, Outcome, Queries

ALL = [(b"", b"")]


@pytest.fixture
def cluster() -> VirtualCluster:
    made = VirtualCluster().start()
    made.until(lambda: levels(made) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    made.settled()
    return made


def watch(cluster: VirtualCluster, node: VirtualNode, query: Watch, client: bytes = b"watcher") -> int:
    return cluster.ask(node, Queries(0, CHANGES, [encode(query)], From.STALE), client=client)


def news(cluster: VirtualCluster, id: int) -> News:
    reply = cluster.answered(id)
    assert reply.outcome == Outcome.DONE, reply
    found: News = decode_news(reply.result[0][1:])
    return found


def shown(found: News) -> list[tuple[bytes, bytes | None]]:
    return [(each.entry.key, None if each.removed else each.entry.value) for each in found.changes]
