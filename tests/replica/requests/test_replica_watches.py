"""Queries that wait for changes: nothing is missed, repeated or torn apart, on whichever node they wait."""

from math import inf
from random import Random

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_watches import ALL, cluster, news, shown, watch
from zraft.machines.kv.commands import (
    CHANGES,
    Compact,
    Delete,
    Put,
    Remove,
    Transaction,
    Watch,
    Write,
    encode,
)
from zraft.wire.requests import Commands, From, MembershipChange, Outcome, Queries

pytestmark = pytest.mark.medium

__all__ = ["cluster"]


def test_answer_comes_with_the_change_and_not_before(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    follower = next(node for node in cluster.running if node is not leader)
    asked = watch(cluster, follower, Watch(0, [(b"a", b"b")]))
    session = cluster.open_session(leader)
    cluster.answered(cluster.put(leader, session, b"b"))
    cluster.run(1_000)
    assert cluster.answer(asked) is None, "another key has changed"
    cluster.answered(cluster.put(leader, session, b"a1", b"x"))
    found = news(cluster, asked)
    assert (shown(found), found.next, found.compacted) == ([(b"a1", b"x")], 4, 0)


def test_query_without_news_ends_and_says_where_to_go_on(cluster: VirtualCluster) -> None:
    began = cluster.now
    found = news(cluster, watch(cluster, cluster["n2"], Watch(0, ALL)))
    assert (found.changes, found.next) == ([], 2)
    assert 5_000 <= cluster.now - began <= 5_200


def test_revision_comes_whole_and_in_its_order(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    cluster.answered(cluster.put(leader, session, b"b", b"old"))
    both = Transaction([], [Write(b"c", b"1"), Remove(b"b"), Write(b"a", b"2")], [])
    cluster.call(leader, Commands(0), cluster.batch(session, both))
    found = news(cluster, watch(cluster, leader, Watch(3, ALL, previous=True)))
    assert shown(found) == [(b"c", b"1"), (b"b", None), (b"a", b"2")]
    assert {each.entry.mod_revision for each in found.changes} == {3}
    assert [each.previous and each.previous.value for each in found.changes] == [None, b"old", None]


def test_newer_query_of_a_client_replaces_the_one_before(cluster: VirtualCluster) -> None:
    first = watch(cluster, cluster["n1"], Watch(0, ALL))
    cluster.run(100)
    watch(cluster, cluster["n1"], Watch(0, [(b"a", b"b")]))
    began = cluster.now
    assert news(cluster, first).changes == []
    assert cluster.now - began < 100


def test_answered_query_leaves_no_deadline(cluster: VirtualCluster) -> None:
    """Otherwise the node would look for news without a pause from then on."""
    leader = cluster.settled()
    cluster.answered(cluster.put(leader, cluster.open_session(leader), b"a"))
    watch(cluster, leader, Watch(0, ALL))
    cluster.run(100)
    assert news(cluster, watch(cluster, leader, Watch(2, ALL))).changes
    assert leader.replica.pending.watches.deadline > cluster.now
    cluster.run(5_100)
    assert leader.replica.pending.watches.deadline == inf


def test_node_that_hears_no_leader_says_so(cluster: VirtualCluster) -> None:
    cluster.isolate("n3")
    asked = watch(cluster, cluster["n3"], Watch(0, ALL))
    reply = cluster.answered(asked)
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, "this node hears no leader")


def test_removed_node_hears_no_leader(cluster: VirtualCluster) -> None:
    """It never stands for election, so it does not forget who led."""
    removed = next(node for node in cluster.running if node is not cluster.settled())
    cluster.call(cluster.led(), MembershipChange(0, remove=(removed.id,)))
    reply = cluster.answered(watch(cluster, removed, Watch(0, ALL)))
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, "this node hears no leader")


def test_compacted_start_is_told(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    for number in range(5):
        cluster.answered(cluster.put(leader, session, b"a", b"%d" % number))
    cluster.call(leader, Commands(0), cluster.batch(session, Compact(4)))
    assert news(cluster, watch(cluster, leader, Watch(3, ALL))).compacted == 4
    assert shown(news(cluster, watch(cluster, leader, Watch(4, ALL)))) == [(b"a", b"2"), (b"a", b"3"), (b"a", b"4")]


def test_invalid_watch_is_refused(cluster: VirtualCluster) -> None:
    for queries in ([], [b"\xc1"], [encode(Watch(0, ALL))] * 2):
        reply = cluster.call(cluster["n1"], Queries(0, CHANGES, queries, From.STALE))
        assert (reply.outcome, reply.message) == (Outcome.INVALID, "not a watch")


@pytest.mark.parametrize("seed", range(5))
def test_watcher_sees_each_change_once(cluster: VirtualCluster, seed: int) -> None:
    """It asks another node each time, while leaders change."""
    random = Random(seed)
    leader = cluster.settled()
    session = cluster.open_session(leader)
    seen: list[tuple[int, bytes, bytes | None]] = []
    wanted: list[tuple[int, bytes, bytes | None]] = []
    first = 2
    for number in range(60):
        key = random.choice((b"a", b"b", b"c"))
        command = Delete(key) if random.random() < 0.3 else Put(key, b"%d" % number)
        before = leader.machines.store.revision
        cluster.call(leader, Commands(0), cluster.batch(session, command))
        if leader.machines.store.revision > before:
            wanted.append((before + 1, key, command.value if isinstance(command, Put) else None))
        if number % 20 == 19:
            leader.replica.raft.transfer(None, cluster.now)
            leader = cluster.led(other_than=leader.id)
        if random.random() < 0.5 and wanted and wanted[-1][0] >= first:
            found = news(cluster, watch(cluster, random.choice(cluster.running), Watch(first, ALL)))
            seen += [
                (each.entry.mod_revision, each.entry.key, None if each.removed else each.entry.value)
                for each in found.changes
            ]
            first = found.next
    while len(seen) < len(wanted):
        found = news(cluster, watch(cluster, random.choice(cluster.running), Watch(first, ALL)))
        seen += [
            (each.entry.mod_revision, each.entry.key, None if each.removed else each.entry.value)
            for each in found.changes
        ]
        first = found.next
    assert seen == wanted


def test_compaction_tells_idle_watchers_where_to_go_on(cluster: VirtualCluster) -> None:
    """If their node failed, they would otherwise ask another one for revisions that are forgotten."""
    leader = cluster.settled()
    session, asked = cluster.open_session(leader), watch(cluster, leader, Watch(2, [(b"x", b"y")]))
    for _ in range(3):
        cluster.answered(cluster.put(leader, session, b"a"))
    cluster.call(leader, Commands(0), cluster.batch(session, Compact(4)))
    began, found = cluster.now, news(cluster, asked)
    assert (found.next, found.compacted) == (5, 0) and cluster.now - began < 100


def test_idle_watcher_outlasts_a_compaction_in_the_same_turn(cluster: VirtualCluster) -> None:
    """A node that is a little behind applies it together with the changes before it."""
    leader = cluster.settled()
    session = cluster.open_session(leader)
    asked = [watch(cluster, node, Watch(2, [(b"x", b"y")])) for node in cluster.running]
    cluster.run(100)
    for command in (Put(b"a", b""), Put(b"a", b""), Put(b"a", b""), Compact(4)):
        cluster.ask(leader, Commands(0), cluster.batch(session, command))
    assert [(found.next, found.compacted) for found in (news(cluster, each) for each in asked)] == [(5, 0)] * 3


def test_part_of_a_revision_is_no_news_to_old_clients(cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """They would ask for it again without end."""
    monkeypatch.setattr("zraft.machines.kv.changes.NEWS_BYTES_MAX", 150)
    leader = cluster.settled()
    both = Transaction([], [Write(b"a", bytes(100)), Write(b"b", bytes(100))], [])
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), both))
    found = news(cluster, watch(cluster, leader, Watch(2, ALL)))
    assert (found.changes, found.compacted, len(found.part)) == ([], 3, 1)
