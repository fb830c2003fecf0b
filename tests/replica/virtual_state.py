"""What the nodes of a virtual cluster hold: feature levels, waiting requests, state and snapshots."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.raft.types import Role
from zraft.storage.write_queue import DiskNews, Saved
from zraft.wire.requests import Outcome, TransferRequest

BYTES = 4_000


def levels(cluster: VirtualCluster) -> list[int]:
    return [node.machines.feature_level for node in cluster.running]


def standing(cluster: VirtualCluster, leader: VirtualNode, node: VirtualNode) -> None:
    """Have a node stand for election, as the leader tells it to."""
    assert cluster.call(leader, TransferRequest(0, node.id)).outcome == Outcome.DONE
    cluster.until(lambda: node.role is Role.CANDIDATE)


def nothing_waits(node: VirtualNode) -> bool:
    own = node.replica.pending
    counts = (own.count, own._commands_waiting, own._queries_waiting, own._query_bytes_waiting)
    return counts == (0, 0, 0, 0) and not own._batches_waiting and not own._newest


def grow(cluster: VirtualCluster, count: int, tag: str = "k") -> None:
    """Write `count` values of some 200 bytes each."""
    leader = cluster.led()
    session = cluster.open_session(leader)
    for number in range(count):
        cluster.answered(cluster.put(leader, session, f"{tag}{number}".encode(), bytes([number % 251]) * 200))


def state(node: VirtualNode) -> bytes:
    return b"".join(node.machines.snapshot())


@contextmanager
def unheard_snapshots(node: VirtualNode, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[DiskNews]]:
    """Let a node hear only after the block of the snapshots that are written in it; yield what there is to hear."""
    news, late = node.disk.news, list[DiskNews]()

    def without_saved() -> list[DiskNews]:
        told = news()
        late.extend(each for each in told if isinstance(each, Saved))
        return [each for each in told if not isinstance(each, Saved)]

    with monkeypatch.context() as patched:
        patched.setattr(node.disk, "news", without_saved)
        yield late
    once = iter([late])
    monkeypatch.setattr(node.disk, "news", lambda: next(once, []) or news())
