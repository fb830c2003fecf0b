"""A query at the leader sees the present time, and only committed time."""

import msgspec
import pytest

import zraft
from tests.replica.virtual_classes import WithClasses
from tests.replica.virtual_cluster import HEARTBEAT_MS, VirtualNode
from zraft.machines.replicated.interface import as_watched, interface_of
from zraft.raft.types import EntryKind
from zraft.wire.query_watch import Watched
from zraft.wire.requests import QUERY_WATCHES, From, Outcome, Queries

pytestmark = pytest.mark.medium

IDLE_MS = 10_000


class Clock(zraft.Replicated):
    value: int = 0

    @zraft.query
    def now(self) -> int:
        return self.at.time_ms

    @zraft.query
    def get(self) -> int:
        return self.value


@pytest.fixture
def cluster() -> WithClasses:
    made = WithClasses({"own": Clock})
    made.run(IDLE_MS)
    return made


def ticks(node: VirtualNode) -> int:
    log = node.replica.raft.log
    return sum(log.entry(index).kind == EntryKind.TICK for index in range(log.first_index, log.last_index + 1))


def waiting_for_its_tick(cluster: WithClasses) -> tuple[VirtualNode, int]:
    leader = cluster.led()
    asked = cluster.send(leader, "own", "now")
    cluster.until(lambda: ticks(leader), "a tick is proposed")
    cluster.isolate(leader.id)
    return leader, asked


@pytest.mark.parametrize("source", [From.LEADER, From.ANY])
def test_time_passes_in_an_idle_cluster(cluster: WithClasses, source: From) -> None:
    leader, began = cluster.led(), cluster.now
    before = leader.machines.time_ms
    assert cluster.do("own", "now", source=source) == leader.machines.time_ms >= before + IDLE_MS
    assert cluster.now - began < HEARTBEAT_MS / 2, "the tick waits for no heartbeat"
    assert (ticks(leader), leader.replica.pending.count) == (1, 0)


def test_only_node_commits_its_tick_at_once() -> None:
    cluster = WithClasses({"own": Clock}, count=1)
    cluster.run(IDLE_MS + 1)
    began = cluster.now
    assert cluster.do("own", "now") >= IDLE_MS
    assert cluster.now - began < HEARTBEAT_MS / 2


def test_many_queries_cause_one_tick_a_heartbeat(cluster: WithClasses) -> None:
    leader, asked = cluster.led(), []
    for _ in range(1_000):
        asked.append(cluster.send(leader, "own", "now"))
        cluster.run(1)
    times = [cluster.result(each, "own", "now") for each in asked]
    assert min(times) >= IDLE_MS
    assert 8 <= ticks(leader) <= 1_000 / HEARTBEAT_MS + 1


def test_writes_make_ticks_needless(cluster: WithClasses) -> None:
    leader = cluster.led()
    for _ in range(30):
        cluster.put(leader, cluster.session, b"k")
        assert cluster.do("own", "now") >= IDLE_MS
        cluster.run(HEARTBEAT_MS / 3)
    assert not ticks(leader)


def test_other_reads_cause_no_tick(cluster: WithClasses) -> None:
    leader, follower = cluster.led(), cluster.followers[0]
    applied = leader.machines.time_ms
    assert cluster.do("own", "get") == 0
    for node, source in ((leader, From.STALE), (follower, From.STALE), (follower, From.ANY)):
        assert cluster.do("own", "now", at=node, source=source) == applied
    watched = Watched("own", interface_of(Clock).methods["now"].encode((), {}), b"")
    assert cluster.call(leader, Queries(0, QUERY_WATCHES, [msgspec.msgpack.encode(watched)])).outcome == Outcome.DONE
    assert not ticks(leader)


def test_read_is_refused_if_its_tick_is_lost(cluster: WithClasses) -> None:
    leader, asked = waiting_for_its_tick(cluster)
    assert cluster.answered(asked).outcome == Outcome.REFUSED
    assert (leader.replica.pending.count, leader.replica.pending._queries_waiting) == (0, 0)


def test_read_is_refused_if_another_leader_replaces_its_tick(cluster: WithClasses) -> None:
    leader, asked = waiting_for_its_tick(cluster)
    cluster.network.clear()
    leader.paused = True
    cluster.led(other_than=leader.id)
    cluster.heal()
    cluster.run(500)
    leader.paused = False
    assert cluster.answered(asked).outcome == Outcome.REFUSED


def test_read_is_refused_during_a_transfer(cluster: WithClasses) -> None:
    leader, target = cluster.led(), cluster.followers[0]
    target.paused = True
    assert leader.replica.raft.transfer(target.id, cluster.now)
    assert cluster.answered(cluster.send(leader, "own", "now")).outcome == Outcome.REFUSED
    assert leader.role == "leader" and cluster.do("own", "get") == 0


def test_time_never_goes_back_across_leaders(cluster: WithClasses) -> None:
    seen = []
    for _ in range(4):
        seen.append(cluster.do("own", "now"))
        leader = cluster.led()
        leader.kill()
        cluster.led(other_than=leader.id)
        leader.start()
        seen.append(cluster.do("own", "now"))
        cluster.run(1_000)
    assert seen == sorted(seen) and seen[-1] >= IDLE_MS + 3_000


def test_failover_keeps_the_idle_time_before_it(cluster: WithClasses) -> None:
    before, leader = cluster.do("own", "now"), cluster.led()
    cluster.run(10_000)
    leader.kill()
    cluster.led(other_than=leader.id)
    assert 9_800 <= cluster.do("own", "now") - before <= 10_500


def test_query_that_a_watch_repeats_causes_no_tick(cluster: WithClasses) -> None:
    query = as_watched(interface_of(cluster.kinds["own"]).methods["now"].encode((), {}))
    leader = cluster.led()
    last = leader.replica.raft.log.last_index
    assert cluster.result(cluster.ask(leader, Queries(0, "own", [query])), "own", "now") == leader.machines.time_ms
    assert leader.replica.raft.log.last_index == last
