"""Nodes compare the states of the used machines without being asked."""

import msgspec
import pytest

import zraft
from tests.replica.virtual_classes import WithClasses
from tests.replica.virtual_cluster import VirtualNode
from zraft.machines.replicated.interface import interface_of
from zraft.raft.types import EntryKind
from zraft.replica.divergence.leader import FIRST_AFTER_MS
from zraft.wire.comparison import STATE, Report, read_order
from zraft.wire.query_watch import Watched
from zraft.wire.requests import QUERY_WATCHES, From, Outcome, Queries, VerifyRequest

pytestmark = pytest.mark.medium

EVERY_MS = 10_000
PERIOD_MS = EVERY_MS + 1_500
"""Each use is compared within this time."""


class Counter(zraft.Replicated):
    value: int = 0

    @zraft.command
    def add(self) -> None:
        self.value += 1

    @zraft.query
    def get(self) -> int:
        return self.value

    @zraft.query
    def spoil(self) -> None:
        self.value += 1


class Orders:
    """The digests that are ordered from now on."""

    def __init__(self, cluster: WithClasses) -> None:
        self._cluster, self._after = cluster, cluster.led().replica.raft.log.last_index

    def __call__(self) -> list[tuple[str, ...]]:
        log = max((node.replica.raft.log for node in self._cluster.running), key=lambda log: log.last_index)
        entries = [log.entry(index) for index in range(self._after + 1, log.last_index + 1)]
        return [read_order(each.data).machines for each in entries if each.kind == EntryKind.TICK and each.data]


def started(every_ms: int = EVERY_MS) -> WithClasses:
    made = WithClasses({"a": Counter, "b": Counter}, compare_every_ms=every_ms)
    made.run(PERIOD_MS + FIRST_AFTER_MS)
    return made


@pytest.fixture
def cluster() -> WithClasses:
    return started()


def hold_digests(node: VirtualNode) -> None:
    node.replica.comparison._digester.take = lambda: None


def release_digests(node: VirtualNode) -> None:
    del node.replica.comparison._digester.take


def test_machines_are_compared_when_they_come_into_force(cluster: WithClasses) -> None:
    assert all(node.replica.comparison._verified.keys() == {"a", "b"} for node in cluster.running)


def test_only_used_machines_are_compared_and_only_once(cluster: WithClasses) -> None:
    orders = Orders(cluster)
    cluster.answered(cluster.put(cluster.led(), cluster.session, b"k"))
    cluster.run(PERIOD_MS)
    assert orders() == []
    cluster.do("b", "add")
    cluster.run(3 * PERIOD_MS)
    assert orders() == [("b",)]


def test_steady_use_is_compared_once_a_period(cluster: WithClasses) -> None:
    orders = Orders(cluster)
    for _ in range(30):
        cluster.do("a", "add")
        cluster.run(EVERY_MS / 10)
    assert orders() == [("a",)] * 3


@pytest.mark.parametrize("source", [From.ANY, From.STALE])
def test_query_that_changes_a_follower_is_found(cluster: WithClasses, source: From) -> None:
    follower = cluster.followers[0]
    cluster.do("a", "spoil", at=follower, source=source)
    found = cluster.until(lambda: follower.replica.comparison.differences.get("a"), "it is found", PERIOD_MS)
    assert (found.seen_in, found.nodes) == (STATE, [follower.id])


def test_watched_query_is_a_use(cluster: WithClasses) -> None:
    orders, watched = Orders(cluster), Watched("a", interface_of(Counter).methods["get"].encode((), {}), b"")
    cluster.call(cluster.led(), Queries(0, QUERY_WATCHES, [msgspec.msgpack.encode(watched)]))
    assert cluster.until(orders, "a comparison", PERIOD_MS) == [("a",)]


def test_replay_is_a_use(cluster: WithClasses) -> None:
    cluster.do("a", "add")
    cluster.run(PERIOD_MS)
    orders, follower = Orders(cluster), cluster.followers[0]
    follower.kill()
    follower.start()
    cluster.run(3 * PERIOD_MS)
    assert len(orders()) == 1 and "a" in orders()[0]


def test_node_that_is_gone_causes_one_comparison(cluster: WithClasses) -> None:
    orders, follower = Orders(cluster), cluster.followers[0]
    cluster.do("a", "get", at=follower, source=From.STALE)
    cluster.run(1_100)
    follower.kill()
    cluster.run(4 * PERIOD_MS)
    assert orders() == [("a",)]


@pytest.mark.parametrize("is_used", [False, True])
def test_new_leader_compares_soon(is_used: bool) -> None:
    cluster = started(600_000)
    orders, leader = Orders(cluster), cluster.led()
    if is_used:
        cluster.do("a", "get")
    leader.replica.raft.transfer(None, cluster.now)
    cluster.led(other_than=leader.id)
    cluster.run(FIRST_AFTER_MS + 500)
    assert orders() == [("a",)] * is_used


def test_comparison_that_its_leader_does_not_finish_is_repeated(cluster: WithClasses) -> None:
    orders, leader, follower = Orders(cluster), cluster.led(), cluster.followers[0]
    hold_digests(leader)
    cluster.do("a", "spoil", at=follower, source=From.STALE)
    cluster.until(orders)
    cluster.run(1_500)
    leader.replica.raft.transfer(None, cluster.now)
    cluster.led(other_than=leader.id)
    release_digests(leader)
    cluster.until(lambda: follower.replica.comparison.differences, "it is found", FIRST_AFTER_MS + 1_000)


def test_verify_replaces_an_automatic_comparison(cluster: WithClasses) -> None:
    orders, leader = Orders(cluster), cluster.led()
    hold_digests(leader)
    cluster.do("a", "add")
    cluster.until(orders)
    request = VerifyRequest(0, leader.machines.index, 30_000)
    for _ in range(3):
        cluster.call(leader, request)
    assert orders() == [("a",), ()]
    cluster.run(100)
    release_digests(leader)
    cluster.run(1_500)
    reply = cluster.call(leader, request)
    assert reply.outcome == Outcome.DONE and reply.result["digests"].keys() == {"a", "b", "kv"}
    assert not reply.result["not_compared"]
    cluster.run(2 * PERIOD_MS)
    assert len(orders()) == 2


def test_verify_that_gives_up_does_not_cancel_the_automatic_comparison(cluster: WithClasses) -> None:
    orders, leader = Orders(cluster), cluster.led()
    hold_digests(leader)
    cluster.do("a", "add")
    cluster.until(orders)
    cluster.call(leader, VerifyRequest(0, leader.machines.index, 0))
    cluster.run(500)
    assert orders() == [("a",), (), ("a",)]


def test_failing_snapshot_is_logged_once(cluster: WithClasses) -> None:
    follower = cluster.followers[0]
    follower.machines._machines["a"].snapshot = lambda: {}["lost"]
    cluster.do("a", "add")
    cluster.run(3 * PERIOD_MS)
    ((level, line),) = [each for each in follower.lines if "automatic comparison" in each[1]]
    assert level == "WARNING" and "cannot take a snapshot of a (KeyError: 'lost'" in line and "lost" not in line.public


def test_zero_turns_it_off_but_for_a_wish() -> None:
    cluster = started(0)
    orders, leader = Orders(cluster), cluster.led()
    cluster.do("a", "add")
    cluster.run(PERIOD_MS)
    assert not cluster.followers[0].replica._parts.verifier.compare_soon(["b"])
    assert leader.replica._parts.verifier.compare_soon(["b"])
    cluster.run(1_500)
    assert orders() == [("b",)] and leader.replica.comparison._verified.keys() == {"b"}


def test_reports_of_older_nodes_and_for_them_are_read() -> None:
    fields = [(each.name, each.type) for each in msgspec.structs.fields(Report)[:8]]
    released = msgspec.defstruct("Released", fields, array_like=True)
    older = msgspec.msgpack.decode(
        msgspec.msgpack.encode(Report(1, 2, b"", {}, None, (), {}, True, ("a",))), type=released
    )
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(older), type=Report).used == ()
