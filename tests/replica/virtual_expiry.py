"""Leases of the key-value store in a virtual cluster."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import levels
from zraft.machines.kv.commands import (
    LEASE_TIMES,
    Grant,
    KeepAlive,
    Transaction,
    Write,
    decode_done,
    decode_times,
)
from zraft.raft.types import FEATURE_LEVEL
from zraft.wire.requests import Commands

LEASE = 0x1234


@pytest.fixture
def cluster() -> VirtualCluster:
    made = VirtualCluster().start()
    made.until(lambda: levels(made) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    return made


def grant(cluster: VirtualCluster, seconds: int) -> float:
    """Grant a lease with two keys; return the time before."""
    leader = cluster.settled()
    session, began = cluster.open_session(leader), cluster.now
    writes = Transaction([], [Write(key, b"1", LEASE) for key in (b"a", b"b")], [])
    reply = cluster.call(leader, Commands(0), cluster.batch(session, Grant(LEASE, seconds), writes))
    assert decode_done(reply.result[0][1:]).seconds == seconds
    cluster.settled()
    return began


def keys(node: VirtualNode) -> list[bytes]:
    return [*node.machines.store.space.entries]


def left_ms(cluster: VirtualCluster, *, renews: bool = True) -> int:
    leader = cluster.settled()
    reply = cluster.answered(cluster.read(leader, KeepAlive([LEASE], renews), machine=LEASE_TIMES))
    (left,) = decode_times(reply.result[0][1:])
    return left
