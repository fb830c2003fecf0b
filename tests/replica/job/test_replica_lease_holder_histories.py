"""The script lease across changes of leader, in virtual time: waits, notices and pauses."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.hooks.deciding.previous_runs import PreviousRuns
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.raft.types import Role
from zraft.wire.requests import HooksPause, Outcome, TransferRequest
from zraft.wire.script_lease import Notice


def started() -> tuple[VirtualCluster, VirtualNode]:
    """Return a cluster whose follower hook does not block, so that only notices and time end a lease."""
    cluster = VirtualCluster(script_lease=True)
    cluster.programs["follower"] = Program(("/follower",), 10, on_failure=OnFailure.RETRY)
    cluster.start()
    return cluster, cluster.settled()


def holds_lease(cluster: VirtualCluster) -> VirtualNode | None:
    """Return the node whose guard runs a leader program by the newest order, among those that run."""
    return next((node for node in cluster.running if node.replica.lease_holder.holds_lease), None)


def secrets_of(leader: VirtualNode) -> dict[str, str]:
    script_lease: dict[str, str] = leader.guard.orders[-1]["script_lease"]
    return script_lease


def tell(node: VirtualNode, source: str, notice: Notice) -> None:
    """Let a notice come to a node."""
    node.replica.receive(source, notice)
    node.turn()


def paused(cluster: VirtualCluster, leader: VirtualNode, how: bool) -> None:
    assert cluster.call(leader, HooksPause(0, how)).outcome == Outcome.DONE
    cluster.run(100)


def test_next_leader_waits_for_handover_without_notice() -> None:
    cluster, leader = started()
    handover_ms = leader.machines.lease_state.held.lease.handover_ms
    leader.kill()
    other = cluster.led(other_than=leader.id)
    won = cluster.now
    view = other.replica.status().script_lease
    assert view is not None and (view.node, view.held) == (leader.id, False)
    assert f"the job to stop on {leader.id}, " in view.waits_for
    cluster.until(lambda: other.replica.lease_holder.holds_lease, "it acquires the lease")
    assert handover_ms * 1.1 / 0.9 - 150 <= cluster.now - won <= handover_ms * 1.1 / 0.9 + 150


def test_only_genuine_notice_ends_wait() -> None:
    cluster, leader = started()
    genuine = Notice(1, bytes.fromhex(secrets_of(leader)["released"]))
    leader.kill()
    other = cluster.led(other_than=leader.id)
    (peer,) = (node.id for node in cluster.running if node is not other)
    for forged in (Notice(1, bytes(32)), Notice(1, bytes(range(32))), Notice(0, genuine.secret)):
        tell(other, peer, forged)
        cluster.run(500)
        assert not other.replica.lease_holder.holds_lease
    tell(other, peer, genuine)
    before = cluster.now
    cluster.until(lambda: other.replica.lease_holder.holds_lease, "it acquires the lease")
    assert cluster.now - before < 200


def test_leader_gets_missed_notice_from_follower() -> None:
    cluster, leader = started()
    died = Notice(1, bytes.fromhex(secrets_of(leader)["died"]))
    leader.kill()
    for node in cluster.running:
        tell(node, leader.id, died)
    before = cluster.now
    cluster.until(lambda: holds_lease(cluster), "another acquires the lease")
    assert cluster.now - before < 1_500, "nobody waited for the handover"
    # The one that died comes back, and leads again, without having heard of the last lease's end.
    second = holds_lease(cluster)
    assert second is not None
    released = Notice(second.term, bytes.fromhex(secrets_of(second)["released"]))
    third = next(node for node in cluster.running if node is not second)
    tell(third, second.id, released)
    second.kill()
    leader.start()
    cluster.until(
        lambda: leader.replica.raft.leader == leader.id or third.replica.raft.leader == third.id, "a node leads"
    )
    before = cluster.now
    cluster.until(lambda: holds_lease(cluster) in (leader, third), "it acquires the lease")
    assert cluster.now - before < 1_000


def test_successors_of_dead_leader_campaign_in_order() -> None:
    cluster, leader = started()
    secret = bytes.fromhex(secrets_of(leader)["died"])
    one, other = (node for node in cluster.nodes.values() if node is not leader)
    leader.kill()
    for node in (one, other):
        tell(node, leader.id, Notice(1, secret, (other.id, one.id)))
    before = cluster.now
    cluster.until(lambda: other.replica.raft.leader == other.id, "the first in the order leads")
    assert cluster.now - before < 300, "not after an election timeout"


def test_only_connected_leader_renews_lease() -> None:
    cluster, leader = started()
    cluster.run(2_000)
    deadlines = [each for each in leader.guard.renewed if each is not None]
    assert len(deadlines) >= 15 and deadlines == sorted(deadlines)
    cluster.isolate(leader.id)
    cut_off = cluster.now
    cluster.run(900)
    assert (leader.guard.renewed[-1] or 0) <= cut_off + leader.replica.lease_holder._scheduler.settings.yield_after_ms


def test_paused_lease_blocks_successors_without_limit() -> None:
    cluster, leader = started()
    paused(cluster, leader, True)
    assert leader.guard.renewed[-1] is None
    leader.kill()
    other = cluster.led(other_than=leader.id)
    cluster.run(10_000)
    assert not other.replica.lease_holder.holds_lease
    paused(cluster, other, False)
    cluster.run(10_000)
    assert not other.replica.lease_holder.holds_lease
    assert "proof that the job on" in other.replica.status().script_lease.waits_for
    leader.start()
    cluster.run(10_000)
    assert holds_lease(cluster) is None, "the only proof is lost"
    assert f"Run zraft leader --transfer {leader.id}, " in other.replica.status().script_lease.waits_for
    assert cluster.call(other, TransferRequest(0, leader.id)).outcome == Outcome.DONE
    cluster.until(lambda: holds_lease(cluster) is leader, "it acquires the lease")


def test_leader_with_released_lease_steps_down() -> None:
    for report in (
        lambda script_lease, seq: {
            "kind": "released",
            "term": script_lease["term"],
            "secret": script_lease["released"],
        },
        lambda script_lease, seq: {"kind": "skipped", "seq": seq, "reason": "deadline"},
        lambda script_lease, seq: {"kind": "started", "seq": seq + 1, "pid": 7},
    ):
        cluster, leader = started()
        term, seq = leader.term, leader.guard.orders[-1]["seq"]
        leader.guard.reports.append(report(secrets_of(leader), seq))
        leader.turn()
        assert leader.replica.raft.leader != leader.id, "the guard has closed it by itself"
        cluster.settled()
        assert [order["event"] for order in leader.guard.orders if order.get("event") == "leader"].count("leader") <= 2
        assert all(
            int(order["env"]["ZRAFT_TERM"]) > term
            for order in leader.guard.orders
            if order.get("event") == "leader" and order["seq"] > seq
        )


def test_resumed_lease_has_deadline_again() -> None:
    cluster, leader = started()
    paused(cluster, leader, True)
    assert leader.machines.lease_state.held.unbounded
    paused(cluster, leader, False)
    cluster.until(lambda: not leader.machines.lease_state.held.unbounded, "the log says that it has a bound")
    assert leader.guard.renewed[-1] is not None
    leader.kill()
    before = cluster.now
    cluster.until(lambda: holds_lease(cluster), "another acquires the lease when the handover has passed")
    assert cluster.now - before < 12_000


def test_single_node_does_not_wait_for_own_lease() -> None:
    cluster = VirtualCluster(1, script_lease=True).start()
    leader = cluster.settled()
    paused(cluster, leader, True)
    leader.kill()
    leader.start()
    cluster.until(lambda: leader.replica.raft.is_established, "it leads again")
    paused(cluster, leader, False)
    cluster.until(lambda: leader.replica.lease_holder.holds_lease, "it acquires the lease")


def test_pause_after_end_of_lease_keeps_its_deadline() -> None:
    """Its node has died with the only proof of its end: who waited for that would wait for ever."""
    cluster, leader = started()
    leader.kill()
    other = cluster.led(other_than=leader.id)
    for how in (True, False):
        paused(cluster, other, how)
    leader.start()
    cluster.until(lambda: holds_lease(cluster), "a node acquires the lease")


def test_script_of_ended_lease_is_ended_during_pause() -> None:
    cluster, leader = started()
    leader.paused = True  # It hears of the next leader and of the pause at once.
    other = cluster.led(other_than=leader.id)
    paused(cluster, other, True)
    leader.paused = False
    cluster.run(1_000)
    assert leader.guard.told == ["follower", "leader", "follower"]
    assert None not in leader.guard.renewed


def test_lease_acquired_during_pause_has_deadline() -> None:
    """Its secrets are the node's alone, and go with it."""
    cluster = VirtualCluster(script_lease=True).start()
    leader = cluster.until(
        lambda: next((node for node in cluster.running if node.role == Role.LEADER), None), "a leader"
    )
    cluster.run(1)
    for _ in range(2):  # Before it has applied its no-op, and so requests the lease, but not before that is written.
        paused(cluster, leader, True)
    assert leader.replica.lease_holder.holds_lease
    assert leader.guard.told == ["follower"]
    leader.kill()
    other = cluster.led(other_than=leader.id)
    paused(cluster, other, False)
    cluster.until(lambda: holds_lease(cluster), "a node acquires the lease")


def test_pause_waits_for_pending_lease() -> None:
    cluster = VirtualCluster(script_lease=True).start()
    leader = cluster.until(
        lambda: next((node for node in cluster.running if node.replica.raft.is_established), None), "a leader"
    )
    assert not leader.replica.lease_holder.holds_lease
    if cluster.call(leader, HooksPause(0, True)).outcome == Outcome.REFUSED:
        cluster.run(100)
        paused(cluster, leader, True)
    held = leader.machines.lease_state.held
    assert held is not None
    assert held.unbounded is ("leader" in leader.guard.told), "else nobody has a proof of its end, should the node die"


@pytest.mark.parametrize("unbounded", [True, False])
def test_killed_cleanup_after_restart_blocks_no_leader(unbounded: bool) -> None:
    cluster, leader = started()
    proof = Notice(leader.term, bytes.fromhex(secrets_of(leader)["released"]))
    if unbounded:
        paused(cluster, leader, True)
    leader.kill()
    other = cluster.led(other_than=leader.id)
    if unbounded:
        paused(cluster, other, False)
    leader.start(runs=PreviousRuns(False, [], None, proof))
    leader.guard.reports[0] |= {"reason": "timeout", "exit_code": None, "signal": 9}
    cluster.run(500)
    assert (holds_lease(cluster) is not None) is unbounded, "where the wait has an end, that is waited for"
