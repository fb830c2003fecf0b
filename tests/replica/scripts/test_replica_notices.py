"""Notices of ended script leases: who accepts them, and which node then starts an election."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_leases import (
    AT_ONCE_MS,
    STRETCHED_MS,
    held,
    office_after,
    others,
    secret,
    successor,
)
from zraft.raft.policy import Standing
from zraft.replica.scripts.leasenotices import CAMPAIGN_EVERY_MS
from zraft.wire.scriptlease import Notice


@pytest.fixture
def cluster() -> VirtualCluster:
    """Start three nodes whose leaders acquire the lease."""
    return VirtualCluster(office=True).start()


# -- giving it back ----------------------------------------------------------------------------------------------------


def test_node_forwards_notice_of_its_guard(cluster: VirtualCluster, holder: VirtualNode) -> None:
    notice = Notice(holder.term, secret(holder, "released"))
    holder.replica.guard_reported({"kind": "released", "term": notice.term, "secret": notice.secret.hex()})
    told = [effect[1] for effect in holder.effects if effect[0] == "send" and effect[2] == notice]
    assert told == [node.id for node in others(cluster, holder)]
    cluster.run(AT_ONCE_MS)
    assert [node.replica.lease_holder.notices.shown for node in cluster.running] == [holder.term] * 3


def test_released_notice_ends_wait(cluster: VirtualCluster, holder: VirtualNode) -> None:
    other = successor(cluster, holder)
    other.hear(holder.id, Notice(holder.term, secret(holder, "released")))
    assert office_after(cluster, other) <= AT_ONCE_MS


def test_planned_transfer_waits_only_for_script(cluster: VirtualCluster, holder: VirtualNode) -> None:
    assert holder.replica.transfer_leadership()
    holder.replica.turn()
    other = cluster.led(other_than=holder.id)
    assert office_after(cluster, other) <= AT_ONCE_MS


@pytest.mark.parametrize("told_before", [True, False])
def test_forged_or_foreign_notice_changes_nothing(
    cluster: VirtualCluster, holder: VirtualNode, told_before: bool
) -> None:
    other = successor(cluster, holder)
    office = held(other)
    own = secret(holder, "released")
    made_up = [Notice(office.term, bytes(32)), Notice(office.term, office.released_hash), Notice(office.term + 1, own)]
    for notice in [Notice(office.term - 1, own)] if told_before else made_up:
        other.hear(holder.id, notice)
        cluster.run(AT_ONCE_MS)
    assert other.replica.lease_holder.notices.shown == 0
    assert office_after(cluster, other) >= STRETCHED_MS - 4 * AT_ONCE_MS


def test_repeated_notice_does_not_affect_next_lease(cluster: VirtualCluster, holder: VirtualNode) -> None:
    notice = Notice(holder.term, secret(holder, "released"))
    second = successor(cluster, holder)
    second.hear(holder.id, notice)
    office_after(cluster, second)
    cluster.heal()
    cluster.settled()
    third = successor(cluster, second)
    third.guard.orders.clear()
    third.hear(holder.id, notice)
    assert office_after(cluster, third) >= STRETCHED_MS - AT_ONCE_MS


def test_unused_lease_is_released_by_its_node(cluster: VirtualCluster) -> None:
    """Its entry may be committed by the next leader all the same."""

    def proposed() -> VirtualNode | None:
        return next((node for node in cluster.running if node.replica.raft.is_established), None)

    leader = cluster.until(proposed, "a node requests the lease")
    term = leader.term
    cluster.run(1.0)  # The entry has reached the others.
    sent = [effect for effect in leader.effects if effect[0] == "send" and isinstance(effect[2], Notice)]
    assert not sent
    leader.replica.raft.step_down("quorum_lost", cluster.now)
    leader.replica.turn()
    sent = [effect[2] for effect in leader.effects if effect[0] == "send" and isinstance(effect[2], Notice)]
    assert [notice.term for notice in sent] == [term] * 2
    other = cluster.led()
    assert office_after(cluster, other) <= AT_ONCE_MS


def test_dead_leader_is_succeeded_in_its_order(cluster: VirtualCluster, holder: VirtualNode) -> None:
    election_order = tuple(node.id for node in others(cluster, holder))
    for order in (election_order, election_order[::-1]):
        again = VirtualCluster(office=True).start()
        again.until(lambda again=again: [n for n in again.running if "leader" in n.guard.told], "office")
        leader = again.settled()
        assert leader.id == holder.id, "the same seed"
        notice = Notice(leader.term, secret(leader, "died"), order)
        leader.kill()
        killed_at = again.now
        for id in election_order:
            again[id].hear(id, notice)
        other = again.led(other_than=leader.id)
        assert other.id == order[0]
        assert office_after(again, other) <= AT_ONCE_MS
        assert again.now - killed_at <= 2 * AT_ONCE_MS


def test_second_successor_campaigns_later() -> None:
    five = VirtualCluster(5, office=True).start()
    five.until(lambda: [node for node in five.running if "leader" in node.guard.told], "a node acquires the lease")
    leader = five.settled()
    election_order = others(five, leader)
    notice = Notice(leader.term, secret(leader, "died"), tuple(node.id for node in election_order))
    five.run(100)
    leader.kill()
    five.isolate(election_order[0].id)
    killed_at = five.now
    for node in election_order:
        node.hear(leader.id, notice)
    assert five.led(other_than=leader.id) is election_order[1]
    assert CAMPAIGN_EVERY_MS <= five.now - killed_at <= CAMPAIGN_EVERY_MS + AT_ONCE_MS


def test_guard_gets_successors_by_log_then_priority(cluster: VirtualCluster, holder: VirtualNode) -> None:
    first, second = (node.id for node in others(cluster, holder))
    progress = holder.replica.raft.role.progress
    progress[second].standing = Standing(priority=2, equipment=1)
    assert holder.replica.raft.election_order() == [second, first]
    progress[second].match_index -= 1
    assert holder.replica.raft.election_order() == [first, second]
    progress[second].match_index += 1
    cluster.run(200)
    assert sorted(holder.guard.election_order) == [first, second]


def test_voter_gets_missed_notice_with_vote_request(cluster: VirtualCluster, holder: VirtualNode) -> None:
    first, second = others(cluster, holder)
    notice = Notice(holder.term, secret(holder, "died"), (first.id, second.id))
    cluster.run(100)
    holder.kill()
    killed_at = cluster.now
    first.hear(first.id, notice)
    assert cluster.led(other_than=holder.id) is first
    assert cluster.now - killed_at <= 2 * AT_ONCE_MS, "though the other heard the leader just now"
    assert second.replica.lease_holder.notices.shown == holder.term


def test_released_notice_starts_no_election(cluster: VirtualCluster, holder: VirtualNode) -> None:
    election_order = tuple(node.id for node in others(cluster, holder))
    for node in others(cluster, holder):
        node.hear(holder.id, Notice(holder.term, secret(holder, "released"), election_order))
    cluster.run(2_000)
    assert cluster.led() is holder
