"""Snapshots that take longer to write than the time between two of them."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_state import grow, state, unheard_snapshots
from zraft.replica import compaction
from zraft.storage.write_queue import DiskNews, Draft, State, Unsaved
from zraft.wire.requests import Outcome

BYTES = 4_000


def test_one_snapshot_is_written_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    leader = cluster.led()
    with unheard_snapshots(leader, monkeypatch) as late:
        grow(cluster, 90)
        assert len(late) == 1
        assert len([effect for effect in leader.effects if effect[0] == "save"]) == 1
        assert leader.machines.index * 200 > 3 * BYTES, "it grew by enough for more"
    grow(cluster, 60, "later")
    cluster.settled()
    assert len(leader.replica.raft.snapshots.kept) == 2
    assert len({state(node) for node in cluster.nodes.values()}) == 1


def test_failed_snapshot_is_logged_and_next_one_is_taken(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    leader = cluster.led()
    lost = list[DiskNews]()

    def save(draft: Draft, state: State) -> None:
        lost.append(Unsaved("it was ended"))

    def news() -> list[DiskNews]:
        told, lost[:] = [*lost], []
        return told + tell()

    tell = leader.disk.news
    with monkeypatch.context() as patched:
        patched.setattr(leader.disk, "save", save)
        patched.setattr(leader.disk, "news", news)
        patched.setattr(leader.machines, "snapshot", lambda: pytest.fail("that is for whoever writes it to ask for"))
        grow(cluster, 12)
        warning = ("WARNING", "snapshot failed: it was ended; the next one is taken when due")
        assert leader.lines.count(warning) == 0, "it is not due yet"
        grow(cluster, 8, "more")
        cluster.run(200)
        assert leader.lines.count(warning) == 1, "and it is tried no more at once, which would fail at once again"
        assert not leader.replica.raft.snapshots.kept
    grow(cluster, 30, "later")
    cluster.settled()
    assert leader.replica.raft.snapshots.kept
    assert leader.lines.count(warning) == 1
    assert len({state(node) for node in cluster.nodes.values()}) == 1


@pytest.mark.parametrize("is_leader", [True, False])
def test_log_waits_for_a_snapshot_that_it_outgrows(is_leader: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compaction, "LARGE_PERIOD_BYTES", BYTES)
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    leader = cluster.settled()
    slow = next(node for node in cluster.running if (node is leader) is is_leader)
    session = cluster.open_session(leader)
    with unheard_snapshots(slow, monkeypatch):
        replies = []
        for _ in range(100):
            replies.append(cluster.answered(cluster.put(leader, session, b"k", bytes(200))))
            cluster.run(20)
        assert slow.machines.log_bytes < 3 * BYTES
        assert ("busy" in replies[-1].message) is is_leader, "a follower holds up no other node"
    cluster.run(10)
    assert cluster.answered(cluster.put(leader, session, b"k")).outcome == Outcome.DONE
    assert cluster.settled() is leader and len({state(node) for node in cluster.nodes.values()}) == 1
