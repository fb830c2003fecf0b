"""The disk finishes work at any time, also during a turn."""

from typing import Any

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from zraft.raft.messages import AppendEntries
from zraft.raft.types import EntryId


def test_snapshot_durable_during_ready_is_handled_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = VirtualCluster(snapshot_bytes=4_000).start()
    leader = cluster.settled()
    follower = next(node for node in cluster.nodes.values() if node is not leader)
    session = cluster.open_session(leader)

    def put(prefix: str, count: int) -> None:
        for number in range(count):
            cluster.answered(cluster.put(leader, session, f"{prefix}{number}".encode(), b"x" * 200))

    put("a", 3)
    cluster.settled()
    links = {(a, b) for a in cluster.ids for b in cluster.ids if a != b and follower.id in (a, b)}
    cluster.cut.update(links)
    behind = follower.replica.raft.log.last_index
    put("b", 3)
    log = leader.replica.raft.log
    prev = EntryId(log.term_at(behind) or 0, behind)
    late = AppendEntries(leader.term, prev, behind + 2, log.slice(behind + 1, behind + 2, 1 << 20))
    put("c", 120)
    assert log.base.index > behind + 2, "the leader must send a snapshot now"
    cluster.cut.difference_update(links)
    follower.effects.clear()
    cluster.until(lambda: any(effect[0] == "receive" for effect in follower.effects), "the piece is with the disk")
    # A message from before arrives late: it brings a write, and entries to be applied. The disk ends with all at once.
    submit = follower.disk.submit

    def submit_to_a_quick_disk(write: Any) -> None:
        submit(write)
        follower.disk._synced_at = cluster.now
        follower.disk.sync()

    with monkeypatch.context() as patched:
        patched.setattr(follower.disk, "submit", submit_to_a_quick_disk)
        raft = follower.replica.raft
        follower.hear(
            leader.id,
            late if raft.term == late.term else AppendEntries(raft.term, prev, late.commit_index, late.entries),
        )
        follower.turn()
    assert raft.log.last_applied >= behind + 2
    cluster.settled()
    assert follower.machines.index == leader.machines.index
