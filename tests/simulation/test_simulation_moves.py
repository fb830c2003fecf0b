"""Clones, moves and rollbacks, step by step in the simulator, whose invariants are checked all along."""

import pytest

from tests.simulation.established_cluster import established
from zraft.raft.membership import Change, NotYet
from zraft.raft.moves import moving
from zraft.raft.types import EntryKind, Order
from zraft.simulation.cluster import Simulation
from zraft.simulation.copies import copy_of, start_clone
from zraft.simulation.network import between
from zraft.simulation.node import Process, SimulatedNode, endpoints_at
from zraft.wire.codec import REPLY_KINDS
from zraft.wire.requests import Outcome, TransferRequest

pytestmark = pytest.mark.medium

BOTH = pytest.mark.parametrize("is_joined", [True, False], ids=["joined", "listed"])


def leader_of(cluster: Simulation) -> Process | None:
    return max(
        (each for each in cluster.leaders() if each.raft.is_established), key=lambda e: e.raft.term, default=None
    )


def commits(cluster: Simulation, within_ms: float = 10_000) -> bool:
    """Return whether some leader commits a new entry."""
    until = cluster.context.now + within_ms
    while cluster.context.now < until:
        before = len(cluster.context.committed)
        for each in cluster.leaders():
            each.call_soon(lambda each=each: each.raft.propose(EntryKind.TICK, b"", each.clock.now_ms()))
        if cluster.run_until(lambda before=before: len(cluster.context.committed) > before, 500):
            return True
    return False


def copy(cluster: Simulation, id: str):
    assert cluster.run_until(lambda: copy_of(cluster.nodes[id]), 2_000)
    return copy_of(cluster.nodes[id])


def clone(cluster: Simulation, id: str) -> SimulatedNode:
    return start_clone(cluster, cluster.nodes[id], copy(cluster, id))


def stop(*hosts: SimulatedNode) -> None:
    for host in hosts:
        host.stays_down = True
        host.kill()


def start(*hosts: SimulatedNode) -> None:
    for host in hosts:
        host.stays_down = False
        host.start_now()


def isolate(cluster: Simulation, *addresses: str):
    return cluster.context.network.cut(between(addresses, {*cluster.context.addresses} - {*addresses}))


def await_move(cluster: Simulation, host: SimulatedNode) -> None:
    def has_it() -> bool:
        raft = host.process.raft
        is_there = raft.memberships.current.endpoints.get(host.id) == endpoints_at(host.address)
        return is_there and raft.hears_leader() and raft.log.commit_index >= raft.memberships.changed_at

    assert cluster.run_until(has_it, 15_000)


def warnings(host: SimulatedNode) -> str:
    return " ".join(each for each in host.process.replica.status().warnings if "script" not in each)


@BOTH
@pytest.mark.parametrize("is_leader", [False, True])
def test_clone_is_refused_while_the_original_answers(is_joined: bool, is_leader: bool) -> None:
    cluster, leader, (follower, other) = established(3, has_joined_hosts=is_joined)
    cloned, witness = (leader, follower) if is_leader else (follower, leader)
    second = clone(cluster, cloned)
    cluster.run_for(20_000)
    for host in (second, cluster.nodes[witness]):
        assert f"{cloned} is not moved to {cloned}b: {cloned} still answers at {cloned}" in warnings(host)
        assert sum("is not moved" in line for _, line in host.process.log_lines) == 1
    assert not any(each.raft.memberships.current.moves for each in cluster.running())
    stop(second)
    cluster.run_for(6_000)
    assert not warnings(cluster.nodes[witness]) + warnings(cluster.nodes[other])


@BOTH
@pytest.mark.parametrize("count", [3, 4, 5])
def test_older_copy_takes_the_place_and_the_old_one_is_refused(is_joined: bool, count: int) -> None:
    cluster, leader, (moved, *others) = established(count, has_joined_hosts=is_joined)
    older = copy(cluster, moved)
    assert commits(cluster) and commits(cluster)
    stop(cluster.nodes[moved])
    second = start_clone(cluster, cluster.nodes[moved], older)
    await_move(cluster, second)
    start(cluster.nodes[moved])
    assert cluster.run_until(lambda: "still answers" in warnings(cluster.nodes[moved]), 15_000)
    stop(*(cluster.nodes[id] for id in [leader, *others][: (count - 1) // 2]))
    cluster.run_for(10_000)
    assert commits(cluster), "the moved member is needed for that"
    assert f"{moved} still answers at {moved}b" in warnings(cluster.nodes[moved])
    assert not any("cluster recover" in line for _, line in cluster.nodes[moved].process.log_lines)


@BOTH
def test_copy_left_behind_is_part_of_no_majority(is_joined: bool) -> None:
    cluster, leader, (moved, *others) = established(5, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    heal = isolate(cluster, moved, others[0])
    await_move(cluster, second)
    heal()
    stop(second, cluster.nodes[leader], cluster.nodes[others[1]])
    cluster.run_for(3_000)
    assert not commits(cluster), "the old copy, a voter that has missed the move, and one that has it"


def test_messages_from_the_old_address_do_not_reach_the_core() -> None:
    """Its requests would use up the vote that the member at the new address needs."""
    cluster, leader, (moved, other) = established(3, has_joined_hosts=True)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    await_move(cluster, second)
    stop(second)
    start(cluster.nodes[moved])
    isolate(cluster, leader)
    cluster.run_for(2_500)
    cluster.nodes[other].process.log_lines.clear()
    cluster.run_for(3_000)
    assert any("pre-vote requested" in line for _, line in cluster.nodes[moved].process.log_lines)
    assert not any(f"to {moved} in term" in line for _, line in cluster.nodes[other].process.log_lines)


@BOTH
def test_new_address_counts_only_when_the_others_have_the_move(is_joined: bool) -> None:
    cluster, leader, (moved, other) = established(3, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    leading = cluster.nodes[leader].process.raft
    assert cluster.run_until(lambda: leading.memberships.current.moves, 10_000)
    heal = isolate(cluster, other)
    committed = len(cluster.context.committed)
    assert moving(leading.memberships.current) == [moved]
    with pytest.raises(NotYet, match="another membership change"):
        leading.change_membership(Change(remove=(other,)), leading.now)
    cluster.run_for(5_000)
    assert len(cluster.context.committed) == committed
    heal()
    await_move(cluster, second)


@BOTH
def test_voter_that_has_missed_the_move_follows_the_moved_leader(is_joined: bool) -> None:
    cluster, leader, (moved, late, *_) = established(5, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved], cluster.nodes[late])
    await_move(cluster, second)
    first = cluster.nodes[leader].process
    assert cluster.run_until(lambda: first.raft.role.progress[moved].round, 200), "it reports its fitness"
    first.call_soon(lambda: first.raft.transfer(moved, first.clock.now_ms()))
    assert cluster.run_until(lambda: leader_of(cluster) is second.process, 5_000)
    start(cluster.nodes[late], cluster.nodes[moved])
    assert cluster.run_until(lambda: cluster.nodes[late].process.raft.log.last == second.process.raft.log.last, 5_000)
    assert leader_of(cluster) is second.process


@BOTH
def test_voter_with_half_of_the_move_elects_the_moved_member(is_joined: bool) -> None:
    cluster, leader, (moved, other) = established(3, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    assert cluster.run_until(lambda: cluster.nodes[leader].process.address_of(moved) == second.address, 10_000)
    isolate_other = cluster.context.network.cut(between([other], [leader, second.address]))
    await_move(cluster, second)
    assert moving(cluster.nodes[other].process.raft.memberships.current) == [moved]
    stop(cluster.nodes[leader])
    isolate_other()
    assert commits(cluster)


@BOTH
def test_address_that_the_leader_cannot_reach_is_not_stored(is_joined: bool) -> None:
    cluster, leader, (moved, _) = established(3, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    cluster.context.network.cut([(id, second.address) for id in cluster.nodes])
    cluster.run_for(15_000)
    assert not cluster.nodes[leader].process.raft.memberships.current.moves
    assert f"the leader {leader} cannot reach that address" in warnings(cluster.nodes[leader])


def test_voter_that_does_not_know_a_member_ignores_its_clone() -> None:
    cluster, leader, (replaced, late, _) = established(3, has_joined_hosts=False, spare=1, priorities=(1,) * 4)
    stop(cluster.nodes[late])
    first = cluster.nodes[leader].process
    change = Change(add={"n4": endpoints_at("n4")}, replacing={"n4": replaced})
    first.call_soon(lambda: first.raft.change_membership(change, first.clock.now_ms()))
    cluster.run_for(3_000)
    assert {*cluster.nodes["n4"].process.raft.memberships.current.members} == {leader, late, "n4"}
    second = clone(cluster, "n4")
    start(cluster.nodes[late])
    isolate(cluster, late, second.address)
    assert commits(cluster)
    cluster.run_for(10_000)
    assert leader_of(cluster) is first


@pytest.mark.parametrize("count", [1, 2, 3])
def test_orders_bring_back_hosts_that_have_all_moved(count: int) -> None:
    cluster, _, _ = established(count, has_joined_hosts=True)
    assert commits(cluster)
    copies = {id: copy(cluster, id) for id in cluster.nodes}
    stop(*cluster.nodes.values())
    hosts = [start_clone(cluster, cluster.nodes[id], each) for id, each in copies.items()]
    assert not commits(cluster)
    assert all("zraft member move" in warnings(host) for host in hosts)
    for host in hosts:
        host.process._addresses.orders = {
            each.id: Order(None if each is host else endpoints_at(each.id), endpoints_at(each.address))
            for each in hosts
        }
    for host in hosts:
        await_move(cluster, host)
    cluster.run_for(6_000)
    stop(*hosts)
    start(*hosts)  # Without the orders.
    assert commits(cluster) and not any(map(warnings, hosts))


@pytest.mark.parametrize("count", [2, 3])
def test_rolled_back_follower_is_refilled_and_stays_a_voter(count: int) -> None:
    cluster, leader, (behind, *others) = established(count)
    older = copy(cluster, behind)
    assert all(commits(cluster) for _ in range(3))
    cluster.run_for(500)
    cluster.nodes[behind].put_disk(older.disk, older.durable, has_lost=True)
    stop(*(cluster.nodes[id] for id in others))
    start(cluster.nodes[behind])
    first = cluster.nodes[leader].process
    assert commits(cluster) and leader_of(cluster) is first
    assert any(f"disk of {behind} has lost log entries" in line for _, line in first.log_lines)
    assert any("disk was rolled back" in line for _, line in cluster.nodes[behind].process.log_lines)


@BOTH
def test_follower_rolled_back_to_before_its_leader_moved_finds_that_leader(is_joined: bool) -> None:
    cluster, leader, (moved, behind) = established(3, has_joined_hosts=is_joined)
    older, second = copy(cluster, behind), clone(cluster, moved)
    stop(cluster.nodes[moved])
    await_move(cluster, second)
    first = cluster.nodes[leader].process
    assert cluster.run_until(lambda: first.raft.role.progress[moved].round, 200), "it reports its fitness"
    first.call_soon(lambda: first.raft.transfer(moved, first.clock.now_ms()))
    assert cluster.run_until(lambda: leader_of(cluster) is second.process, 5_000) and commits(cluster)
    cluster.run_for(500)
    cluster.nodes[behind].put_disk(older.disk, older.durable, has_lost=True)
    start(cluster.nodes[behind])
    assert cluster.run_until(
        lambda: cluster.nodes[behind].process.raft.log.last == second.process.raft.log.last, 10_000
    )
    assert leader_of(cluster) is second.process


def test_transfer_right_after_a_move_succeeds() -> None:
    cluster, leader, (moved, _) = established(3)
    second, first, outcomes = clone(cluster, moved), cluster.nodes[leader].process, []
    stop(cluster.nodes[moved])
    await_move(cluster, second)
    cluster.context.add_client(b"c", lambda got: outcomes.append(first.codec.decode(got, REPLY_KINDS).message.outcome))
    cluster.context.request(b"c", leader, first.codec.encode(TransferRequest(1, moved)))
    cluster.run_for(200)
    assert outcomes == [Outcome.DONE]


def test_rolled_back_follower_keeps_its_promise_across_a_restart() -> None:
    cluster, leader, (behind, late) = established(3)
    node, older = cluster.nodes[behind], copy(cluster, behind)
    stop(cluster.nodes[late])
    assert commits(cluster)
    cluster.run_for(500)
    node.put_disk(older.disk, older.durable, has_lost=True)
    node.hears = lambda message: type(message).__name__ == "Heartbeat"
    start(node)
    cluster.run_for(300)
    stop(cluster.nodes[leader], node)
    node.hears = None
    start(node, cluster.nodes[late])
    assert not commits(cluster), "neither of the two has the acknowledged entry"
    start(cluster.nodes[leader])
    assert commits(cluster)


def test_rolled_back_follower_is_told_while_its_removal_is_not_committed() -> None:
    cluster, leader, (behind, late) = established(3)
    node, older = cluster.nodes[behind], copy(cluster, behind)
    assert commits(cluster)
    cluster.run_for(500)
    acknowledged, process = node.process.raft.log.last, cluster.nodes[leader].process
    stop(node)
    node.hears = lambda message: type(message).__name__ == "Heartbeat"
    cluster.nodes[late].hears = lambda message: (
        node.hears(message) or behind in process.raft.memberships.current.members
    )
    process.call_soon(lambda: process.raft.change_membership(Change(remove=(behind,)), process.clock.now_ms()))
    assert cluster.run_until(lambda: behind not in process.raft.memberships.current.members, 500)
    node.put_disk(older.disk, older.durable, has_lost=True)
    start(node)
    assert cluster.run_until(lambda: node.process.raft.acknowledged == acknowledged, 1_000)


def test_follower_rolled_back_to_a_longer_log_of_leftovers_is_refilled() -> None:
    cluster, first, others = established(3, snapshot_bytes=1 << 30)
    node, heal = cluster.nodes[first], isolate(cluster, first)
    old = node.process
    for _ in range(8):
        old.call_soon(lambda: old.raft.propose(EntryKind.TICK, b"", old.clock.now_ms()))
    cluster.run_for(4_000)
    leftovers = copy(cluster, first)
    heal()
    cluster.run_for(1_000)
    leader = leader_of(cluster)
    assert old.raft.log.last == leader.raft.log.last and old.raft.log.last_index < leftovers.durable.last_index
    node.put_disk(leftovers.disk, leftovers.durable, has_lost=True)
    stop(*(cluster.nodes[id] for id in others if id != leader.id))
    start(node)
    assert commits(cluster, 5_000) and leader_of(cluster) is leader


def test_move_is_still_known_after_a_learner_has_joined() -> None:
    cluster, _, (moved, _, spare) = established(3, spare=1, priorities=(1,) * 4)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    await_move(cluster, second)
    leader, change = leader_of(cluster), Change(add={spare: endpoints_at(spare)}, manual=True)
    leader.call_soon(lambda: leader.raft.change_membership(change, leader.clock.now_ms()))
    cluster.run_for(1_000)
    status = leader.replica.status()
    assert spare in status.members and status.former == {moved: (endpoints_at(moved),)}


@BOTH
def test_empty_learner_finds_a_leader_that_has_moved(is_joined: bool) -> None:
    cluster, old, (moved, _, spare) = established(3, spare=1, priorities=(1,) * 4, has_joined_hosts=is_joined)
    second = clone(cluster, moved)
    stop(cluster.nodes[moved])
    await_move(cluster, second)
    first = cluster.nodes[old].process
    assert cluster.run_until(lambda: first.raft.role.progress[moved].round, 200), "it reports its fitness"
    first.call_soon(lambda: first.raft.transfer(moved, first.clock.now_ms()))
    assert cluster.run_until(lambda: leader_of(cluster) is second.process, 5_000)
    leader, change = second.process, Change(add={spare: endpoints_at(spare)}, manual=True)
    leader.call_soon(lambda: leader.raft.change_membership(change, leader.clock.now_ms()))
    assert cluster.run_until(lambda: cluster.nodes[spare].process.raft.log.last == leader.raft.log.last, 5_000)
