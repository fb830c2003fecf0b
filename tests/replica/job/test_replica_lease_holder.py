"""The script lease in histories of three real replicas: when it is acquired, renewed and released."""

from typing import Any

import pytest

from tests.replica.virtual_cluster import ELECTION_MS, HEARTBEAT_MS, VirtualCluster, VirtualNode
from tests.replica.virtual_environment import ListGuard
from tests.replica.virtual_leases import (
    AT_ONCE_MS,
    HANDOVER_MS,
    STRETCHED_MS,
    YIELD_AFTER_MS,
    entrusted,
    held,
    others,
    runs,
    script_lease_after,
    secret,
    successor,
)
from zraft.hooks.deciding.previous_runs import PreviousRuns
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import BACKOFF_FIRST_MS
from zraft.raft.membership import Change
from zraft.raft.messages import Message, PreVote, RequestVoteResponse
from zraft.raft.transfer_reason import UNSTATED
from zraft.raft.types import EntryId, NodeId, Role
from zraft.wire.requests import HooksPause, Outcome
from zraft.wire.script_lease import Notice, hash_secret

pytestmark = pytest.mark.medium

STANDS_STILL_MS = 800
"""Less than an election timeout, after which it would lead no more."""


@pytest.fixture
def cluster() -> VirtualCluster:
    """Start three nodes whose leaders acquire the lease."""
    return VirtualCluster(script_lease=True).start()


# -- taking it ---------------------------------------------------------------------------------------------------------


def test_lease_entry_has_hashes_of_secrets(
    holder: VirtualNode,
) -> None:
    script_lease = held(holder)
    assert (script_lease.term, script_lease.node, script_lease.handover_ms) == (holder.term, holder.id, HANDOVER_MS)
    assert entrusted(holder)["term"] == holder.term
    assert hash_secret(secret(holder, "released")) == script_lease.released_hash
    assert hash_secret(secret(holder, "died")) == script_lease.died_hash


def test_only_a_won_election_is_recorded_and_only_once(cluster: VirtualCluster, holder: VirtualNode) -> None:
    """The wait for the last leader's script begins then. A follower that counted its terms would begin too early."""
    lease = holder.replica.lease_holder
    elected = lease.elected
    cluster.run(HEARTBEAT_MS)
    lease.role_changed("election")
    assert lease.elected == elected and elected[0] == holder.term
    assert [node.replica.lease_holder.elected[0] for node in others(cluster, holder)] == [0, 0]


def test_uncommitted_lease_runs_nothing(cluster: VirtualCluster) -> None:
    def proposed() -> VirtualNode | None:
        return next((node for node in cluster.running if node.replica.raft.is_established), None)

    leader = cluster.until(proposed, "a node has applied its no-op")
    assert leader.replica.raft.log.last_index > leader.replica.raft.log.commit_index
    cluster.isolate(leader.id)
    cluster.until(lambda: leader.role != Role.LEADER, "it steps down")
    assert leader.guard.told == ["follower"]
    assert leader.machines.lease_state.held is None


def test_new_leader_waits_for_handover_after_election(cluster: VirtualCluster, holder: VirtualNode) -> None:
    other = successor(cluster, holder)
    waited = script_lease_after(cluster, other)
    assert STRETCHED_MS - AT_ONCE_MS <= waited <= STRETCHED_MS + AT_ONCE_MS
    assert held(other).term == other.term


def test_leader_serves_data_while_waiting_for_lease(cluster: VirtualCluster, holder: VirtualNode) -> None:
    other = successor(cluster, holder)
    session = cluster.open_session(other)
    assert cluster.answered(cluster.put(other, session, b"k")) is not None
    assert "leader" not in other.guard.told


def test_handover_wait_starts_after_suspension_in_turn(
    cluster: VirtualCluster, holder: VirtualNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    won_at: dict[NodeId, float] = {}
    for node in others(cluster, holder):
        receive = node.replica.receive

        def slow(source: NodeId, message: Message, node: VirtualNode = node, receive: Any = receive) -> None:
            if isinstance(message, RequestVoteResponse) and node.id not in won_at:
                cluster.now += STANDS_STILL_MS  # SIGSTOP, between the beginning of the turn and the vote.
                won_at[node.id] = cluster.now
            receive(source, message)

        monkeypatch.setattr(node.replica, "receive", slow)
    cluster.isolate(holder.id)
    other = cluster.until(
        lambda: next((node for node in others(cluster, holder) if "leader" in node.guard.told), None), "a successor"
    )
    assert cluster.now >= won_at[other.id] + STRETCHED_MS


def test_reelected_node_acquires_lease_with_new_secrets() -> None:
    alone = VirtualCluster(1, script_lease=True).start()
    (node,) = alone.running
    alone.until(lambda: node.guard.told == ["follower", "leader"], "it acquires the lease")
    before, term = entrusted(node), node.term
    node.replica.raft.step_down("quorum_lost", alone.now)
    node.replica.turn()
    alone.until(lambda: node.guard.told == ["follower", "leader"] * 2, "it acquires the lease again")
    assert held(node).term == node.term > term
    assert entrusted(node)["term"] == node.term
    assert entrusted(node)["released"] != before["released"]


# -- keeping it --------------------------------------------------------------------------------------------------------


def test_deadline_counts_from_sending_of_answered_round(cluster: VirtualCluster, holder: VirtualNode) -> None:
    cluster.run(500)
    assert cluster.now + YIELD_AFTER_MS - 2 * 100 <= holder.guard.renewed[-1] <= cluster.now + YIELD_AFTER_MS
    cut_at = cluster.now
    cluster.isolate(holder.id)
    cluster.until(lambda: holder.role != Role.LEADER, "it steps down")
    assert max(deadline for deadline in holder.guard.renewed if deadline is not None) <= cut_at + YIELD_AFTER_MS


def test_leader_steps_down_after_deadline() -> None:
    cluster = VirtualCluster(script_lease=True)
    cluster.options = {id: {"hooks": {"yield_after_ms": 300}} for id in cluster.ids}
    cluster.start()
    cluster.until(
        lambda: [node for node in cluster.running if "leader" in node.guard.told], "a node acquires the lease"
    )
    holder = cluster.settled()
    cluster.run(500)
    cluster.isolate(holder.id)
    cut_at, term = cluster.now, holder.term
    cluster.until(lambda: holder.role != Role.LEADER, "it steps down")
    assert cluster.now <= cut_at + 300 + AT_ONCE_MS, "long before the core would, after an election timeout"
    assert holder.guard.told == ["follower", "leader", "follower"]
    assert runs(holder, "leader") == [term]


def test_leader_steps_down_when_guard_ends_script(cluster: VirtualCluster, holder: VirtualNode) -> None:
    term, seq = holder.term, holder.guard.orders[-1]["seq"]
    ended = {"kind": "ended", "seq": seq, "exit_code": None, "signal": 15, "duration_ms": 1}
    holder.guard.reports.append(ended | {"reason": "deadline", "late_ms": 0})
    cluster.isolate(holder.id)  # Or it might win again at once.
    cluster.until(lambda: holder.role != Role.LEADER, "it steps down", within_ms=200)
    cluster.heal()
    cluster.settled()
    cluster.run(2 * HANDOVER_MS)
    assert runs(holder, "leader").count(term) == 1


# -- a node in its own way ---------------------------------------------------------------------------------------------


def test_leader_with_slow_cleanup_transfers_leadership(cluster: VirtualCluster, holder: VirtualNode) -> None:
    holder.guard.cleaning = True
    assert holder.replica.raft.transfer(None, cluster.now)
    holder.replica.turn()
    other = cluster.led(other_than=holder.id)
    cluster.settled()
    other.replica.raft.transfer(holder.id, cluster.now)
    other.replica.turn()
    assert cluster.led(other_than=other.id) is holder
    led_from, term = cluster.now, holder.term
    cluster.until(lambda: holder.role != Role.LEADER, "it hands over")
    assert 1_000 - AT_ONCE_MS <= cluster.now - led_from <= 1_100 + AT_ONCE_MS, "a heartbeat finds the idle peer"
    assert term not in runs(holder, "leader")


def test_leadership_stays_while_all_nodes_clean_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ListGuard, "cleaning", True)
    cluster = VirtualCluster(script_lease=True).start()
    cluster.run(3_000)
    leader = cluster.led()
    term = leader.term
    cluster.run(20_000)
    assert (cluster.led(), leader.term) == (leader, term)
    leader.kill()
    gone_at = cluster.now
    cluster.led(other_than=leader.id)
    assert cluster.now - gone_at < 2_000, "elections take no notice"


def failed(node: VirtualNode, code: int) -> None:
    """Have the guard report that the leader script has ended with that code."""
    node.guard.leader_ends(code)
    node.turn()


def test_failed_script_transfers_leadership_and_delays_node(cluster: VirtualCluster, holder: VirtualNode) -> None:
    failed(holder, 1)
    other = cluster.led(other_than=holder.id)
    assert script_lease_after(cluster, other) <= AT_ONCE_MS
    last = holder.guard.orders[-1]
    assert (last["event"], last["env"]["ZRAFT_REASON"]) == ("follower", "hook_failed")
    assert holder.replica.raft.priority == 0
    cluster.run(BACKOFF_FIRST_MS)
    assert holder.replica.raft.priority == 1


def test_leader_keeps_leadership_while_script_is_retried(cluster: VirtualCluster, holder: VirtualNode) -> None:
    term = holder.term
    failed(holder, 75)
    cluster.run(BACKOFF_FIRST_MS + AT_ONCE_MS)
    assert (holder.role, holder.term) == (Role.LEADER, term)
    assert runs(holder, "leader") == [term, term]


def test_deposed_node_with_pending_retry_is_reluctant(cluster: VirtualCluster, holder: VirtualNode) -> None:
    failed(holder, 75)
    assert holder.replica.raft.priority == 1
    successor(cluster, holder)
    cluster.heal()
    cluster.until(lambda: holder.replica.raft.priority == 0, "it leaves it to the new leader", 1_000)


def test_unrelieved_leader_leads_without_script_and_says_so() -> None:
    alone = VirtualCluster(1, script_lease=True).start()
    (node,) = alone.running
    alone.until(lambda: "leader" in node.guard.told, "it acquires the lease")
    failed(node, 127)
    alone.run(500)
    assert node.role == Role.LEADER
    view = alone.status(node).script_lease
    assert view is not None
    assert "the next attempt" in view.waits_for


def test_status_names_lease_holder_and_reason_for_wait(cluster: VirtualCluster, holder: VirtualNode) -> None:
    for node in cluster.running:
        view = cluster.status(node).script_lease
        assert view is not None
        assert (view.node, view.term, view.held, view.waits_for) == (holder.id, holder.term, True, "")
    other = successor(cluster, holder)
    view = cluster.status(other).script_lease
    assert view is not None
    assert (view.node, view.held) == (holder.id, False)
    assert view.waits_for.startswith(f"the job to stop on {holder.id}, 2.5 s at most")
    assert view.free_in_ms == pytest.approx(STRETCHED_MS, abs=50)


def test_status_names_no_wait_for_the_bundled_script() -> None:
    cluster = VirtualCluster(script_lease=True)
    cluster.programs["leader"] = Program(("/leader.sh",), is_bundled=True)
    holder = cluster.start().led()
    script_lease_after(cluster, holder)
    other = successor(cluster, holder)
    view = cluster.status(other).script_lease
    assert view is not None and (view.node, view.waits_for) == (holder.id, "")
    assert not any(published_waits(holder) + published_waits(other))


def test_leader_publishes_each_change_of_its_wait(cluster: VirtualCluster, holder: VirtualNode) -> None:
    """Monitors show the newest status, and the periodic one can be a second away."""
    assert published_waits(holder)[-1] == ""
    other = successor(cluster, holder)
    assert published_waits(other)[-1].startswith(f"the job to stop on {holder.id}")
    script_lease_after(cluster, other)
    waits = published_waits(other)
    assert waits[-1] == ""
    cluster.run(2 * HANDOVER_MS)
    assert published_waits(other) == waits


def published_waits(node: VirtualNode) -> list[str]:
    leases = [event.data["office"] for event in node.events if event.kind == "status"]
    return [lease["waits_for"] for lease in leases if lease]


def test_pause_starts_and_ends_no_script(cluster: VirtualCluster, holder: VirtualNode) -> None:
    assert cluster.call(holder, HooksPause(0, True)).outcome == Outcome.DONE
    cluster.settled()
    assert holder.guard.renewed[-1] is None, "its script may live on without a leader"
    told = {node.id: list(node.guard.told) for node in cluster.running}
    other = successor(cluster, holder)
    cluster.run(2 * HANDOVER_MS)
    assert {node.id: node.guard.told for node in cluster.running} == told
    view = cluster.status(other).script_lease
    assert view is not None and view.waits_for == "hooks are paused: zraft hooks resume"
    assert cluster.call(other, HooksPause(0, False)).outcome == Outcome.DONE
    cluster.run(2 * HANDOVER_MS)
    assert other.guard.told == told[other.id], "nobody knows whether the other one still runs"
    cluster.heal()
    cluster.until(lambda: "leader" in other.guard.told, "its end is shown")


# -- rare cases --------------------------------------------------------------------------------------------------------


def test_vote_request_with_an_invalid_notice_is_logged_and_answered(cluster: VirtualCluster) -> None:
    node = cluster["n1"]
    node.hear("n2", PreVote(1, EntryId(0, 0), "d", notice=b"\xc1"))
    node.turn()
    assert any("invalid notice" in line for _, line in node.lines)
    assert [packet.target for packet in cluster.network] == ["n2"]


@pytest.mark.parametrize("proof", ["released", "unbounded"])
def test_restarted_holder_proves_the_end_of_its_lease(cluster: VirtualCluster, holder: VirtualNode, proof: str) -> None:
    past = PreviousRuns(False, [], None, None)._replace(**{proof: Notice(holder.term, secret(holder, "released"))})
    holder.kill()
    other = cluster.led()
    holder.start(runs=past)
    assert script_lease_after(cluster, other) < HANDOVER_MS / 2


def test_wait_for_a_paused_holder_counts_from_its_removal(cluster: VirtualCluster, holder: VirtualNode) -> None:
    cluster.call(holder, HooksPause(0, True))
    other = successor(cluster, holder)
    cluster.call(other, HooksPause(0, False))
    cluster.run(2 * STRETCHED_MS)
    other.replica.raft.change_membership(Change(remove=(holder.id,)), cluster.now)
    assert STRETCHED_MS <= script_lease_after(cluster, other) <= STRETCHED_MS + HEARTBEAT_MS + AT_ONCE_MS


def test_lease_is_requested_again_after_a_failed_transfer(cluster: VirtualCluster, holder: VirtualNode) -> None:
    """The lease becomes free during the transfer, when the core takes no proposals."""
    holder.kill()
    other = cluster.led()
    cluster.run(STRETCHED_MS - HEARTBEAT_MS)
    assert other.replica.raft.role.transfer.begin(holder.id, UNSTATED)
    assert script_lease_after(cluster, other) == pytest.approx(ELECTION_MS[1], abs=HEARTBEAT_MS + AT_ONCE_MS)


def test_resumed_lease_gets_its_deadline_after_a_failed_transfer(cluster: VirtualCluster, holder: VirtualNode) -> None:
    lost = others(cluster, holder)[0]
    lost.kill()
    cluster.call(holder, HooksPause(0, True))
    resumed = cluster.ask(holder, HooksPause(0, False))
    holder.turn()
    assert holder.replica.raft.transfer(lost.id, cluster.now)
    assert cluster.answered(resumed).outcome == Outcome.DONE
    cluster.run(ELECTION_MS[1] / 2)
    assert holder.machines.lease_state.held.unbounded
    cluster.run(ELECTION_MS[1])
    assert not holder.machines.lease_state.held.unbounded
