"""A follower with watches does not wait for a heartbeat to learn what is committed, and asks little for that."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_watches import ALL, cluster, news, shown, watch
from zraft.machines.kv.commands import Watch
from zraft.raft.messages import Heartbeat, ReadIndex

__all__ = ["cluster"]


def sent(node: VirtualNode, kind: type) -> int:
    return sum(effect[0] == "send" and isinstance(effect[2], kind) for effect in node.effects)


def after_heartbeat(cluster: VirtualCluster, leader: VirtualNode) -> None:
    before = sent(leader, Heartbeat)
    cluster.until(lambda: sent(leader, Heartbeat) > before, "a heartbeat")


def test_change_arrives_long_before_next_heartbeat(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    for value in (b"1", b"2"):
        asked = watch(cluster, follower, Watch(0, ALL))
        cluster.run(1_000)
        after_heartbeat(cluster, leader)
        cluster.answered(cluster.put(leader, session, b"a", value))
        cluster.run(25)
        assert cluster.answer(asked) is not None
        assert shown(news(cluster, asked)) == [(b"a", value)]


@pytest.mark.parametrize("writes", [0, 3])
def test_nothing_is_asked_without_watch_or_entry(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int, writes: int
) -> None:
    cluster.settled()
    if not writes:
        watch(cluster, follower, Watch(0, ALL))
    for _ in range(writes):
        cluster.answered(cluster.put(leader, session, b"a"))
    cluster.run(1_000)
    assert [sent(node, ReadIndex) for node in cluster.running] == [0, 0, 0]


def test_polls_end_while_an_entry_is_not_committed() -> None:
    cluster = VirtualCluster(5).start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    cluster.run(1_000)
    follower, *others = (node for node in cluster.running if node is not leader)
    for round in (1, 2):
        asked = watch(cluster, follower, Watch(0, ALL))
        for node in others:
            node.disk.stalled = True
        cluster.put(leader, session, b"a")
        cluster.run(400)
        assert (sent(follower, ReadIndex), cluster.answer(asked)) == (3 * round, None)
        for node in others:
            node.disk.stalled = False
        assert shown(news(cluster, asked)) == [(b"a", b"v")]


def test_poll_is_forgotten_with_its_leader(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    cluster.settled()
    asked = watch(cluster, follower, Watch(0, ALL))
    after_heartbeat(cluster, leader)
    cluster.put(leader, session, b"a")
    cluster.until(lambda: sent(follower, ReadIndex), "the follower asks")
    leader.kill()
    assert shown(news(cluster, asked)) == [(b"a", b"v")]


def test_watched_leader_starts_no_further_round(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    cluster.settled()
    watch(cluster, leader, Watch(0, ALL))
    for node in cluster.running:
        node.disk.stalled = node is not leader
    after_heartbeat(cluster, leader)
    before = sent(leader, Heartbeat)
    cluster.put(leader, session, b"a")
    cluster.run(50)
    assert sent(leader, Heartbeat) == before
