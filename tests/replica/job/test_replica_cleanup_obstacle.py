"""A leader whose follower hook cannot run keeps its job, unless a fault or the operator ends it. In virtual time."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_power_off import Hosts
from zraft.admin.observe.verdict import judge
from zraft.hooks.programs import Program
from zraft.wire.requests import DrainRequest, HooksPause, JobStopRequest, Outcome, TransferRequest

GONE = "there is no file /stop"
PAIR = {"leader": Program(("/start",)), "follower": Program(("/stop",), 5_000)}


@pytest.fixture
def hosts():
    """Return hosts of which n1 has the job, and all lack the follower hook."""
    made = Hosts(3, without_hook=["n1", "n2", "n3"], pair=PAIR)
    for node in made.running:
        node.set_check(cleanup_obstacle=GONE)
    return made


@pytest.mark.parametrize("asked", [TransferRequest(0, "n2"), TransferRequest(0), DrainRequest(0, "n1", True)])
def test_transfer_and_drain_are_refused_until_the_hook_is_back(hosts, asked):
    n1 = hosts["n1"]
    reply = hosts.call(n1, asked)
    assert reply.outcome == Outcome.INVALID and GONE in reply.message and "a link will do" in reply.message
    hosts.run(5_000)
    assert n1.scheduler.life.is_holder
    n1.set_check()
    assert hosts.call(n1, asked).outcome == Outcome.DONE


@pytest.mark.parametrize("asked", [DrainRequest(0, "n2", True), JobStopRequest(0, True)])
def test_stop_and_drain_of_a_standby_are_not_refused(hosts, asked):
    assert hosts.call(hosts["n1"], asked).outcome == Outcome.DONE


def test_transfer_in_a_pause_is_not_refused_since_the_job_stays(hosts):
    hosts.call(hosts["n1"], HooksPause(0, True))
    assert hosts.call(hosts["n1"], TransferRequest(0, "n2")).outcome == Outcome.DONE


def test_failed_check_still_ends_the_job(hosts):
    hosts["n1"].set_check(cleanup_obstacle=GONE, failure="exit code 1")
    hosts.led(other_than="n1")


def test_status_names_the_file_on_the_node_of_the_job_only(hosts):
    verdict = judge({node.id: hosts.status(node) for node in hosts.running})
    assert verdict.level == "DEGRADED" and f"on n1: {GONE}" in verdict.advice
    assert [bool(node.replica.placement.condition.cleanup_obstacle) for node in hosts.running] == [True, False, False]


def test_failback_waits_for_the_hook():
    cluster = VirtualCluster(3)
    cluster.options["n1"] = {"raft": {"priority": 2}}
    cluster.start()
    cluster.settled()
    cluster["n1"].kill()
    leader = cluster.led(other_than="n1")
    cluster.until(lambda: leader.scheduler.life.is_holder, "the job runs")
    leader.set_check(cleanup_obstacle=GONE)
    cluster["n1"].start()
    cluster.run(120_000)
    assert cluster.led() is leader
    leader.set_check()
    assert cluster.led(other_than=leader.id).id == "n1"
