"""Pausing scripts goes through the log and is answered once it applies. A check that fails meanwhile moves nothing."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_service import Service, pair
from zraft.admin.observe.verdict import Level
from zraft.wire.requests import HooksPause, Outcome

ROUND_MS = 3_000
FAILING = {"failure": "exit code 1", "confirmed_run": -1, "round_ms": ROUND_MS}
RISING = FAILING | {"confirmed_run": 0}
"""The newest run has passed, but fewer than `rise` runs in a row have."""


def test_pause_is_answered_after_apply_on_all_nodes(cluster: VirtualCluster, leader: VirtualNode) -> None:
    for paused in (True, True, False):
        assert cluster.call(leader, HooksPause(0, paused)).outcome == Outcome.DONE
        assert leader.machines.lease_state.paused is paused
        cluster.settled()
        assert [node.machines.lease_state.paused for node in cluster.running] == [paused] * 3


def test_pause_survives_restart_of_all_nodes(cluster: VirtualCluster, leader: VirtualNode) -> None:
    assert cluster.call(leader, HooksPause(0, True)).outcome == Outcome.DONE
    cluster.settled()
    for node in list(cluster.nodes.values()):
        node.kill()
    for node in list(cluster.nodes.values()):
        node.start()
    cluster.led()
    cluster.settled()
    assert [node.machines.lease_state.paused for node in cluster.running] == [True] * 3


def test_follower_refuses_pause(cluster: VirtualCluster, leader: VirtualNode) -> None:
    other = next(node for node in cluster.running if node is not leader)
    last = other.replica.raft.log.last_index
    reply = cluster.call(other, HooksPause(0, True))
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, leader.id)
    assert other.replica.raft.log.last_index == last


def test_pause_of_isolated_leader_is_unknown(cluster: VirtualCluster, leader: VirtualNode) -> None:
    cluster.isolate(leader.id)
    asked = cluster.ask(leader, HooksPause(0, True))
    assert cluster.answered(asked).outcome == Outcome.UNKNOWN
    assert not leader.machines.lease_state.paused


def set_paused(service: Service, *, is_paused: bool) -> None:
    assert service.call(service.led(), HooksPause(0, is_paused)).outcome == Outcome.DONE


def broken_in_a_pause(*, is_required: bool = False) -> Service:
    """Return a cluster in which the check of n1, which has the job, has failed for most of a long pause."""
    service = pair()
    set_paused(service, is_paused=True)
    service["n1"].set_check(**FAILING, is_required=is_required)
    service.run(3 * ROUND_MS)
    return service


def assert_job_never_moved(service: Service) -> None:
    service.run(3 * ROUND_MS)
    assert service.led().id == "n1"
    assert service.holders() == ["n1"]
    assert len(service.variables("n1", "leader", "TERM")) == 1


@pytest.mark.parametrize("is_required", [False, True])
def test_check_that_fails_in_a_pause_is_reported_and_moves_nothing(is_required: bool) -> None:
    """A health manager failed a paused machine over (a10networks/a10-octavia#521)."""
    service = broken_in_a_pause(is_required=is_required)
    service.says(Level.FAILING, "The health check fails on the leader n1")
    service["n1"].set_check()
    set_paused(service, is_paused=False)
    assert_job_never_moved(service)
    service.says(Level.OK)


def test_resume_waits_for_a_check_that_is_still_rising() -> None:
    service = broken_in_a_pause()
    set_paused(service, is_paused=False)
    service.run(ROUND_MS - 500)
    service["n1"].set_check(**RISING)
    service.run(3 * ROUND_MS)
    service["n1"].set_check()
    assert_job_never_moved(service)


def test_service_that_is_still_broken_moves_one_round_after_the_resume() -> None:
    service = broken_in_a_pause()
    set_paused(service, is_paused=False)
    assert ROUND_MS - 100 < service.served_by("n2") < ROUND_MS + 1_000
    assert service.variables("n1", "follower", "REASON")[-1] == "check_failed"


@pytest.mark.parametrize("recovered", [RISING, {}])
def test_check_that_fails_again_after_the_resume_moves_the_job_at_once(recovered: dict[str, object]) -> None:
    service = broken_in_a_pause()
    service["n1"].set_check(**recovered)
    set_paused(service, is_paused=False)
    service.run(2 * ROUND_MS)
    service["n1"].set_check(**FAILING)
    assert service.served_by("n2") < 1_000


def test_pause_does_not_excuse_a_leader_without_the_job() -> None:
    service = Service(1, 1, 0)
    service.until(service.holders, "a node has the job")
    holder = service.led()
    other = service["n2" if holder.id == "n1" else "n1"]
    set_paused(service, is_paused=True)
    service.isolate(holder.id)
    service.until(lambda: service.status(other).leader == other.id, "the standby leads")
    other.set_check(**FAILING)
    service.heal()
    service.until(lambda: service.status(other).leader == holder.id, "the fit node leads again")


def test_required_check_keeps_a_failed_job_from_starting_at_the_resume() -> None:
    service = Service(1)
    service.served_by("n1")
    set_paused(service, is_paused=True)
    service["n1"].set_check(**FAILING, is_required=True)
    service["n1"].guard.leader_ends(1)
    service.run(10 * ROUND_MS)
    set_paused(service, is_paused=False)
    service.run(2 * ROUND_MS)
    assert len(service.variables("n1", "leader", "TERM")) == 1
    service["n1"].set_check()
    service.until(lambda: len(service.variables("n1", "leader", "TERM")) == 2, "the job starts again")
