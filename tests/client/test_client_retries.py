"""How a client finds the leader, and retries commands without applying them twice."""

import itertools
import time
from collections.abc import Callable
from typing import Any

import pytest

from tests.client.fake_cluster import MUTE, PATIENCE_MS, SERVE, FakeCluster
from tests.support.awaiting import ANSWER_S, PATIENCE_S
from zraft.client.calls.call import Call
from zraft.client.client import Client
from zraft.client.transport.session import ClientSession
from zraft.errors import Unavailable
from zraft.wire import requests
from zraft.wire.requests import From, Outcome, Reply

Connect = Callable[..., Client]


def first_times(kind: type, count: int, behaviour: Any) -> Callable[..., Any]:
    """Return `behaviour` for the first `count` requests of a kind, then SERVE."""
    left = itertools.repeat(behaviour, count)
    return lambda _, request, __: next(left, SERVE) if isinstance(request, kind) else SERVE


def test_hint_is_followed_at_once_and_remembered(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.leader = "n3"
    kv = connect().kv
    assert [kv.put("a", b"1"), kv.put("a", b"2"), kv.put("a", b"3")] == [1, 2, 3]
    asked = [seen.node for seen in cluster.seen]
    assert len([node for node in asked if node != "n3"]) <= 2
    assert asked[-3:] == ["n3"] * 3


def test_client_follows_a_change_of_leader(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect().kv
    kv.put("a", b"1")
    cluster.leader = "n2"
    assert kv.put("a", b"2") == 2
    assert kv.get("a") == b"2"


def test_circular_hints_do_not_cause_a_flood(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.leader = "none of them"
    kv = connect(timeout_s=ANSWER_S).kv
    for name, other in (("n1", "n2"), ("n2", "n1"), ("n3", "n1")):
        mislead(cluster, name, other)
    with pytest.raises(Unavailable):
        kv.put("a", b"1")
    assert 5 < len(cluster.seen) < 300 * ANSWER_S


def mislead(cluster: FakeCluster, name: str, hint: str) -> None:
    """Make a node refuse all requests and name another node as leader."""
    answer = cluster.answer

    def refuse(node: str, request: Any, data: bytes | None) -> Reply | None:
        reply = answer(node, request, data)
        return Reply(0, Outcome.REFUSED, None, hint) if node == name else reply

    cluster.answer = refuse  # type: ignore[method-assign]


def test_client_waits_for_a_leader(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.leader = None
    kv = connect().kv
    future = kv.submit_put("a", b"1")
    cluster.wait_for(lambda: len(cluster.seen) > 5)
    cluster.leader = "n2"
    assert future.result() == 1


@pytest.mark.usefixtures("brisk")
def test_retry_after_a_lost_answer_keeps_its_sequence(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.behaviour = first_times(requests.Commands, 1, MUTE)
    kv = connect().kv
    assert kv.put("a", b"1") == 1
    assert kv.put("a", b"2") == 2
    leaders = [seen.batch for seen in cluster.of(requests.Commands) if seen.node == "n1" and seen.batch]
    assert [(batch.session, batch.sequence - leaders[0].sequence) for batch in leaders] == [(1, 0), (1, 0), (1, 1)]
    assert leaders[0] == leaders[1]
    assert cluster.store.revision == 2


def test_retry_resolves_an_unknown_outcome(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    cluster.behaviour = first_times(requests.Commands, 2, Reply(0, Outcome.UNKNOWN, None, None, "leadership moved"))
    kv = connect().kv
    assert kv.put("a", b"1") == 1
    assert set(cluster.batches()) == {(1, 1)}


@pytest.mark.usefixtures("brisk")
def test_late_answer_to_an_earlier_attempt_counts(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect(timeout_s=10).kv
    kv.put("a", b"1")
    leader = cluster.nodes["n1"]
    leader.hold = True
    future = kv.submit_put("a", b"2")
    cluster.wait_for(lambda: {"n2", "n3"} & {seen.node for seen in cluster.of(requests.Commands)})
    leader.hold = False
    assert future.result() == 2


def test_client_leaves_a_stopped_leader_at_once(cluster: FakeCluster) -> None:
    cluster.start()
    with Client(cluster.config, timeout_s=20) as client:
        client.kv.put("a", b"1")
        cluster.nodes["n1"].hold = True
        future = client.kv.submit_put("a", b"2")
        cluster.wait_for(lambda: cluster.nodes["n1"].kept)
        cluster.leader = "n2"
        started = time.monotonic()
        cluster.stop("n1")
        assert future.result() == 2
        assert time.monotonic() - started < PATIENCE_MS / 1_000 / 2, (
            "the client must not wait for an answer after the connection broke"
        )


@pytest.mark.usefixtures("brisk")
def test_client_leaves_a_paused_leader_despite_hints(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect(timeout_s=10).kv
    kv.put("a", b"1")
    cluster.nodes["n1"].hold = True
    future = kv.submit_put("a", b"2")
    cluster.wait_for(lambda: len({seen.node for seen in cluster.of(requests.Commands)} & {"n2", "n3"}) > 1)
    cluster.leader = "n3"
    assert future.result() == 2
    assert len(cluster.nodes["n1"].kept) < 4, "the client must not keep asking the silent node"


def test_client_reconnects_to_a_restarted_cluster(cluster: FakeCluster, connect: Connect) -> None:
    cluster.start()
    kv = connect(timeout_s=PATIENCE_S).kv
    kv.put("a", b"1")
    cluster.stop()
    future = kv.submit_put("a", b"2")
    cluster.start()
    assert future.result() == 2


def test_stale_read_does_not_wait_behind_a_read_that_needs_a_quorum() -> None:
    session = ClientSession(1.0)
    for source in (From.ANY, From.STALE):
        session.queue_of("kv", source).append(Call("kv", b"", bytes, source))
    assert [each.message.source for each in session.due(0.0)] == [From.ANY, From.STALE]
