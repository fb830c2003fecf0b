"""Work that outlasts a turn: heartbeats and keep-alives go on, and nothing sees half an entry."""

from itertools import count

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_expiry import LEASE, grant
from tests.replica.virtual_state import grow, levels, state
from tests.replica.virtual_watches import ALL, cluster, news, watch
from zraft.machines.kv import changes
from zraft.machines.kv import commands as kv
from zraft.machines.kv.commands import LEASE_TIMES, Grant, KeepAlive, Put, Range, Revoke, Transaction, Watch, Write
from zraft.raft.types import FEATURE_LEVEL
from zraft.replica import compaction
from zraft.replica.budget import Worker
from zraft.wire.requests import Commands, From, Header, Outcome, Queries

pytestmark = pytest.mark.medium

__all__ = ["cluster"]

WRITES = Transaction([], [Write(b"w%03d" % number) for number in range(128)], [])
COUNT = kv.encode(Range(b"w", b"x", count_only=True))


def slow_down(node: VirtualNode, step_ms: float = 20) -> None:
    """Have a node pause wherever it can, and each turn with work left take so long."""
    replica, due, turn, last = node.replica, node.due, node.turn, [0.0]
    replica._budget = lambda: lambda: True
    replica._worker = replica._new_worker()
    node.turn = lambda: (turn(), last.append(node.cluster.now))
    node.due = lambda: max(node.cluster.now, last[-1] + step_ms) if replica.busy else due()


def begin_long_entry(cluster: VirtualCluster, leader: VirtualNode) -> int:
    session = cluster.open_session(leader)
    slow_down(leader)
    asked = cluster.ask(leader, Commands(0), cluster.batch(session, *[WRITES] * 3))
    cluster.until(lambda: b"w001" in leader.machines.store.space.entries, "it is applied in part", 20_000)
    return asked


def test_leader_stays_while_it_applies_a_long_entry(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    term, asked, began = leader.term, begin_long_entry(cluster, leader), cluster.now
    assert cluster.until(lambda: cluster.answer(asked), "the answer", 60_000).outcome == Outcome.DONE
    assert cluster.now - began > 3_000 and {node.term for node in cluster.running} == {term}


def test_reads_and_watches_wait_for_the_whole_entry(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    begin_long_entry(cluster, leader)
    read, watched = cluster.ask(leader, Queries(0, "kv", [COUNT], From.STALE)), watch(cluster, leader, Watch(2, ALL))
    reply = cluster.until(lambda: cluster.answer(read), "the answer", 60_000)
    assert (kv.decode_found(reply.result[0][1:]).count, reply.header) == (128, Header(4, leader.term))
    assert len(news(cluster, watched).changes) % 128 == 0


def test_keep_alive_is_answered_in_the_middle_of_an_entry(cluster: VirtualCluster) -> None:
    grant(cluster, 60)
    leader = cluster.settled()
    asked = begin_long_entry(cluster, leader)
    reply = cluster.answered(cluster.read(leader, KeepAlive([LEASE]), machine=LEASE_TIMES))
    assert kv.decode_times(reply.result[0][1:]) == [60_000] and cluster.answer(asked) is None


def test_new_leader_keeps_nothing_alive_before_it_is_up_to_date(cluster: VirtualCluster) -> None:
    """An entry that it has not applied yet ends the lease."""
    grant(cluster, 60)
    old = cluster.settled()
    for node in cluster.running:
        if node is not old:
            slow_down(node)
    cluster.call(old, Commands(0), cluster.batch(cluster.open_session(old), WRITES, WRITES, Revoke(LEASE)))
    old.kill()
    (new,) = cluster.until(lambda: [node for node in cluster.running if node.role == "leader"], "another leader")
    assert LEASE in new.machines.leases
    asked = cluster.read(new, KeepAlive([LEASE]), machine=LEASE_TIMES)
    assert kv.decode_times(cluster.until(lambda: cluster.answer(asked), "it", 60_000).result[0][1:]) == [-1]


def test_revoked_lease_leaves_no_timer(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session, expiry = cluster.open_session(leader), leader.replica.pending.expiry
    for commands, left in (([Grant(n, 86_400) for n in (1, 2, 3)], 3), ([Revoke(1), Revoke(3)], 1)):
        cluster.call(leader, Commands(0), cluster.batch(session, *commands))
        cluster.run(1)
        assert len(expiry._timers) == expiry._due.count(b"", b"") == left


def test_change_is_read_only_for_the_watches_it_concerns(
    cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, read, reads = cluster.settled(), changes.read, []
    session = cluster.open_session(leader)
    ranges = [[(b"a", b"a\0")], [(b"b", b"c")], [(b"b", b"c")], [(b"a5", b"b5")], [(b"0", b"1"), (b"c", b"")]]
    asked = [watch(cluster, leader, Watch(0, each), b"client %d" % number) for number, each in enumerate(ranges)]
    cluster.run(10)
    monkeypatch.setattr(changes, "read", lambda *arguments: reads.append(arguments[1].ranges) or read(*arguments))
    cluster.call(leader, Commands(0), cluster.batch(session, Put(b"a1", b""), Put(b"b7", b"")))
    cluster.run(10)
    assert [cluster.answer(each) is not None for each in asked] == [False, True, True, False, False]
    assert reads == [[(b"b", b"c")]], "and once for equal queries"


def test_client_that_asks_for_other_keys_gets_those(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    for key in (b"a", b"b", b"a"):
        asked = watch(cluster, leader, Watch(0, [(key, key + b"\0")]))
        cluster.run(10)
        cluster.answered(cluster.put(leader, session, key))
        assert [change.entry.key for change in news(cluster, asked).changes] == [key]
    cluster.run(5_100)
    assert not leader.replica.pending.watches._index._lengths, "a client that is gone is forgotten"


def test_replaced_query_is_told_the_progress(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    asked, session = watch(cluster, leader, Watch(2, [(b"x", b"y")])), cluster.open_session(leader)
    cluster.answered(cluster.put(leader, session, b"a"))
    watch(cluster, leader, Watch(2, [(b"x", b"y")]))
    assert news(cluster, asked).next == 3


def test_jobs_take_turns_and_go_on_where_they_paused() -> None:
    done, left = [], {"a": 2, "b": 2}

    def job(name: str):
        def work(is_late):
            done.append(f"{name} begins")
            yield
            done.append(f"{name} ends")
            left[name] -= 1

        return lambda: left[name], work

    worker = Worker(lambda: lambda: True, [job("a"), job("b")])
    turns = next(number for number in count() if not worker.run(lambda: True))
    assert done == ["a begins", "a ends", "b begins", "b ends"] * 2 and turns == 8


def test_watch_that_keeps_asking_gets_a_long_revision(cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "SLICE_ITEMS", 8)
    leader, asked = cluster.settled(), []
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), WRITES))
    slow_down(leader)
    for _ in range(20):
        asked.append(watch(cluster, leader, Watch(2, ALL)))
        cluster.run(50)
    assert any(news(cluster, each).changes for each in asked[:-1])


def test_due_snapshot_waits_for_the_whole_entry() -> None:
    cluster = VirtualCluster(snapshot_bytes=4_000).start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    leader = cluster.settled()
    session, save, saved = cluster.open_session(leader), leader.disk.save, []
    leader.disk.save = lambda *draft: (saved.append(len(leader.machines.store.space.entries)), save(*draft))
    cluster.answered(cluster.put(leader, session, b"large", bytes(8_000)))  # The next heartbeat would begin it.
    slow_down(leader)
    cluster.ask(leader, Commands(0), cluster.batch(session, WRITES))
    assert cluster.until(lambda: saved, "a snapshot begins", 60_000) == [1 + 128]


def test_snapshot_of_the_leader_ends_a_paused_entry() -> None:
    cluster = VirtualCluster(snapshot_bytes=4_000).start()
    cluster.until(lambda: levels(cluster) == [FEATURE_LEVEL] * 3, "all nodes have the newest level")
    leader = cluster.settled()
    slow = next(node for node in cluster.running if node is not leader)
    slow_down(slow, 50)
    cluster.call(leader, Commands(0), cluster.batch(cluster.open_session(leader), *[WRITES] * 5))
    cluster.until(lambda: b"w001" in slow.machines.store.space.entries, "it is applied in part", 60_000)
    cluster.isolate(slow.id)
    grow(cluster, 200)
    cluster.heal()
    assert slow.machines.store.space.history.unfinished, "it is in the middle of a revision"
    cluster.until(lambda: slow.machines.index == leader.machines.index, "it has caught up", 200_000)
    assert state(slow) == state(leader) and slow.replica.raft.log.base.index


def test_client_that_gives_up_piles_up_no_batches(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    other, asked = cluster.open_session(leader), begin_long_entry(cluster, leader)
    (session,) = leader.replica.pending._newest
    assert "earlier batch" in cluster.answered(cluster.put(leader, session, b"a")).message
    later = cluster.put(leader, other, b"b")
    cluster.run(3_100)
    assert cluster.answer(asked) is None and "still applying its log" in leader.replica.status().warnings[0]
    assert cluster.until(lambda: cluster.answer(later), "the answer", 60_000).outcome == Outcome.DONE
    assert not leader.replica.status().warnings


def test_heavy_requests_get_a_snapshot(cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compaction, "EFFORT_MIN", 2_000)
    leader, counts = cluster.settled(), []
    session = cluster.open_session(leader)
    for _ in range(4):
        cluster.call(leader, Commands(0), cluster.batch(session, WRITES))
        cluster.run(500)
        counts.append(len(leader.replica.raft.snapshots.kept))
    assert counts == [0, 1, 1, 2]


def test_only_the_client_that_asks_gets_the_previous_entry(cluster: VirtualCluster) -> None:
    leader = cluster.settled()
    session = cluster.open_session(leader)
    cluster.answered(cluster.put(leader, session, b"k", b"old"))
    asked = [watch(cluster, leader, Watch(3, ALL, previous), b"%d" % previous) for previous in (False, True)]
    cluster.run(10)
    cluster.answered(cluster.put(leader, session, b"k", b"new"))
    plain, with_previous = (news(cluster, each).changes[0] for each in asked)
    assert (plain.previous, with_previous.previous.value) == (None, b"old")
