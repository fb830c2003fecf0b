"""Random requests: each gets exactly one reply, which is true, and the limits hold as a plain count says."""

from collections import Counter
from random import Random

import pytest

from tests.replica.virtual_cluster import HEARTBEAT_MS, VirtualCluster, VirtualNode
from tests.replica.virtual_state import nothing_waits, standing
from zraft.machines.kv.commands import MACHINE, Get, Put, decode_entry, encode
from zraft.raft.messages import AppendEntries
from zraft.replica.requests import pending
from zraft.wire.requests import Commands, From, OpenSession, Outcome, Queries, TransferRequest


def query(source: From, *keys: bytes) -> Queries:
    return Queries(0, MACHINE, [encode(Get(key)) for key in keys], source)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_each_request_gets_one_true_reply(seed: int) -> None:
    """Batches are repeated at any node, while nodes are cut off and leadership moves."""
    random, cluster = Random(seed), VirtualCluster(seed=seed).start()
    sessions = [cluster.open_session(cluster.settled()) for _ in range(3)]
    newest: dict[int, tuple[bytes, bytes]] = {}
    writes: dict[bytes, list[int]] = {}
    reads: dict[int, bytes] = {}
    others: list[int] = []
    for number in range(150):
        leaders = [node for node in cluster.running if node.replica.raft.is_established]
        node, kind, session = random.choice(cluster.running + leaders * 4), random.random(), random.choice(sessions)
        done = [key for key, ids in writes.items() if any(is_done(cluster, id) for id in ids)]
        if kind < 0.5:
            if session not in newest or kind < 0.2:
                newest[session] = b"%d" % number, cluster.batch(session, Put(b"%d" % number, b""))
            key, batch = newest[session]
            writes.setdefault(key, []).append(cluster.ask(node, Commands(0), batch))
        elif kind < 0.7 and done:
            reads[cluster.ask(node, query(random.choice([From.LEADER, From.ANY]), done[-1]))] = done[-1]
        elif kind < 0.85:
            request = random.choice([OpenSession(0), query(From.STALE, b"0"), *[TransferRequest(0, None)] * 2])
            others.append(cluster.ask(node, request))
        elif kind < 0.9 and not cluster.cut:
            cluster.isolate(node.id)
        else:
            cluster.heal()
        cluster.run(random.choice([0, 0, 0, 1, 2, 5, 50, 600]))
    cluster.heal()
    asked = [*others, *reads, *(id for ids in writes.values() for id in ids)]
    cluster.until(lambda: all(map(cluster.answer, asked)), "all are answered")
    entries = cluster.settled().machines.store.space.entries
    assert all(map(nothing_waits, cluster.running))
    for key, ids in writes.items():
        outcomes = {cluster.answered(id).outcome for id in ids}
        versions = {1} if Outcome.DONE in outcomes else {0} if outcomes == {Outcome.REFUSED} else {0, 1}
        assert (decode_entry(entries[key]).version if key in entries else 0) in versions
    for id, key in reads.items():
        reply = cluster.answered(id)
        assert reply.outcome == Outcome.REFUSED or reply.result[0][1:] == entries[key]


def is_done(cluster: VirtualCluster, id: int) -> bool:
    reply = cluster.answer(id)
    return reply is not None and reply.outcome == Outcome.DONE


def test_batch_is_repeated_where_leadership_was_lost(
    cluster: VirtualCluster, leader: VirtualNode, session: int
) -> None:
    batch = cluster.batch(session, Put(b"k", b""))
    cluster.isolate(leader.id)
    asked = [cluster.ask(leader, Commands(0), batch) for _ in range(3)]
    assert [cluster.answered(id).outcome for id in asked] == [Outcome.UNKNOWN] * 3
    cluster.led(other_than=leader.id)
    cluster.heal()
    successor = cluster.settled()
    assert cluster.call(successor, TransferRequest(0, leader.id)).outcome == Outcome.DONE
    cluster.until(lambda: leader.replica.raft.is_established, "the first one leads again")
    assert cluster.call(leader, Commands(0), batch).outcome == Outcome.DONE
    assert nothing_waits(leader)


@pytest.mark.parametrize("seed", range(2))
def test_requests_are_taken_exactly_up_to_the_limits(
    cluster: VirtualCluster, leader: VirtualNode, seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each burst arrives in one turn. A repetition of the newest batch of a session counts, and needs no entry."""
    random, sessions = Random(seed), [cluster.open_session(leader) for _ in range(2)]
    for _ in range(40):
        limits = {
            "REQUESTS_MAX": 10,
            "COMMANDS_MAX": 12,
            "SESSION_BATCHES_MAX": 4,
            "QUERIES_MAX": 8,
            "QUERIES_BYTES_MAX": 40,
        }
        limits = {name: random.randint(value // 2, value) for name, value in limits.items()}
        for name, value in limits.items():
            monkeypatch.setattr(pending, name, value)
        waiting: Counter[tuple[str, int]] = Counter()
        newest: dict[int, tuple[int, bytes]] = {}
        taken: dict[int, bool] = {}
        last = leader.replica.raft.log.last_index
        for _ in range(14):
            kind, session, count, entries = random.random(), random.choice(sessions), random.randint(1, 3), 0
            adds = Counter({("REQUESTS_MAX", 0): 1})
            if kind < 0.55:
                is_new = session not in newest or kind < 0.3
                count, batch = (count, cluster.batch(session, *[Put(b"k", b"")] * count)) if is_new else newest[session]
                id, entries = cluster.ask(leader, Commands(0), batch), int(is_new)
                adds.update({("COMMANDS_MAX", 0): count, ("SESSION_BATCHES_MAX", session): 1})
            elif kind < 0.9:
                request = query(random.choice([*From]), *[bytes(random.randint(1, 3))] * count)
                id = cluster.ask(leader, request)
                adds.update({("QUERIES_MAX", 0): count, ("QUERIES_BYTES_MAX", 0): sum(map(len, request.queries))})
            else:
                id, entries = cluster.ask(leader, OpenSession(0)), 1
            taken[id] = all(total <= limits[name] for (name, _), total in (waiting + adds).items())
            if taken[id]:
                waiting, last = waiting + adds, last + entries
                newest |= {session: (count, batch)} if kind < 0.55 else {}
        wanted = {id: Outcome.DONE if is_taken else Outcome.REFUSED for id, is_taken in taken.items()}
        assert {id: cluster.answered(id).outcome for id in taken} == wanted
        assert leader.replica.raft.log.last_index == last and nothing_waits(leader)


@pytest.mark.parametrize(("count_max", "bytes_more", "waiting"), [(2, 999, 2), (9, 0, 3), (9, -1, 2)])
def test_limited_requests_wait_for_an_election(
    cluster: VirtualCluster, count_max: int, bytes_more: int, waiting: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = cluster.settled()
    session, candidate = cluster.open_session(leader), next(node for node in cluster.running if node is not leader)
    batches = [cluster.batch(session, Put(b"k", b"")) for _ in range(5)]
    monkeypatch.setattr(pending, "EARLY_MAX", count_max)
    monkeypatch.setattr(pending, "EARLY_BYTES_MAX", 3 * len(batches[0]) + bytes_more)
    standing(cluster, leader, candidate)
    asked = [cluster.ask(candidate, Commands(0), batch) for batch in batches]
    assert [cluster.answered(id).outcome for id in asked] == [Outcome.DONE] * waiting + [Outcome.REFUSED] * (
        5 - waiting
    )
    assert nothing_waits(candidate)


def test_stale_read_passes_a_read_that_waits_for_the_log(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The follower gets no entries. It has learnt the index of the other read when it is cut off."""
    receive = follower.replica.receive
    monkeypatch.setattr(
        follower.replica,
        "receive",
        lambda source, message: isinstance(message, AppendEntries) or receive(source, message),
    )
    assert cluster.answered(cluster.put(leader, session, b"k")).outcome == Outcome.DONE
    waits = cluster.ask(follower, query(From.ANY, b"k"))
    cluster.until(lambda: follower.replica.pending._confirmed, "the read is confirmed")
    cluster.isolate(follower.id)
    assert cluster.call(follower, query(From.STALE, b"k")).outcome == Outcome.DONE
    assert cluster.answer(waits) is None
    monkeypatch.undo()
    cluster.heal()
    assert cluster.answered(waits).outcome == Outcome.DONE


def test_later_requests_do_not_prolong_the_waiting(
    cluster: VirtualCluster, leader: VirtualNode, follower: VirtualNode, session: int
) -> None:
    """A stale read needs no leader, and does not wait for the election at all."""
    standing(cluster, leader, follower)
    cluster.isolate(follower.id)
    first, began = cluster.put(follower, session, b"k"), cluster.now
    assert (cluster.call(follower, query(From.STALE, b"k")).outcome, cluster.now) == (Outcome.DONE, began)
    cluster.run(HEARTBEAT_MS / 2)
    second = cluster.put(follower, session, b"k")
    cluster.run(1)
    assert follower.replica.pending.count == 2
    assert cluster.answered(first).outcome == cluster.answered(second).outcome == Outcome.REFUSED
    assert cluster.now - began == pytest.approx(HEARTBEAT_MS)
