"""The leader lets the job's last node leave only if that is no way around the wait for its stop. In virtual time."""

import pytest

from tests.replica.virtual_power_off import LONG_MS, blocked, blocking_pair, drain
from zraft.admin.job.removal import remaining_wait
from zraft.raft.types import Endpoints
from zraft.wire.requests import AssumeStopped, HooksPause, JobStopRequest, Joining, MembershipChange, Outcome

REMOVE = MembershipChange(0, remove=("n1",))
REPLACE = MembershipChange(0, add=(Joining("n4", Endpoints("ipc:///p", "ipc:///c", "ipc:///e"), "n1"),))


@pytest.fixture
def hosts():
    return blocking_pair(spares=1)


def repeated(hosts, request, for_ms=3_000):
    """Repeat a request as a client does; return the last reply."""
    until = hosts.now + for_ms
    while (reply := hosts.call(hosts.led(), request)).outcome == Outcome.REFUSED and hosts.now < until:
        hosts.run(50)
    return reply


def members(hosts):
    return hosts.led().replica.raft.memberships.current.members


def test_job_moves_before_its_node_is_removed(hosts):
    hosts["n1"].guard.slow = ("follower",)
    reply = repeated(hosts, REMOVE)
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, "the job is still stopping on n1")
    hosts.end_script(hosts["n1"], 0)
    assert repeated(hosts, REMOVE).outcome == Outcome.DONE
    assert "n1" not in members(hosts) and len(hosts.starts) == 2


def test_job_moves_to_a_voter_that_stays():
    hosts = blocking_pair(5)
    assert repeated(hosts, MembershipChange(0, remove=("n1", "n2", "n3"))).outcome == Outcome.DONE
    hosts.run(1_000)
    assert hosts.starts in (["n1", "n4"], ["n1", "n5"])


def test_hook_that_fails_during_the_removal_refuses_it(hosts):
    hosts["n1"].guard.failing = ("follower",)
    reply = repeated(hosts, REMOVE)
    assert reply.outcome == Outcome.INVALID and reply.message.endswith("zraft job start --assume-stopped n1")
    hosts.run(LONG_MS)
    assert "n1" in members(hosts) and hosts.starts == ["n1"]


@pytest.mark.parametrize("request_", [REMOVE, REPLACE, MembershipChange(0, renew=("n1",))])
def test_failed_stop_keeps_its_node_until_the_operator_steps_in(hosts, request_):
    leader = blocked(hosts)
    hosts["n1"].kill()
    if request_.renew:
        leader.replica.raft.role.reconfiguration.data_lost("n1")
    assert hosts.call(leader, request_).outcome == Outcome.INVALID
    hosts.call(leader, AssumeStopped(0, "n1"))
    assert hosts.call(leader, request_).outcome == Outcome.DONE


@pytest.mark.parametrize("fails", [False, True])
def test_replacement_stops_the_job_first_and_waits_for_its_success(hosts, fails):
    hosts["n1"].guard.failing = ("follower",) if fails else ()
    assert hosts.call(hosts["n1"], REPLACE).outcome == Outcome.DONE
    hosts.boot("n4", has_hook=False)
    hosts.run(LONG_MS)
    assert ("n1" in members(hosts), len(hosts.starts)) == (fails, 1 if fails else 2)


def test_silent_node_is_removed_and_the_operator_can_then_end_the_wait(hosts):
    leader = hosts.lose("n1")
    assert repeated(hosts, REMOVE).outcome == Outcome.DONE
    assert remaining_wait({leader.id: hosts.status(leader)}, ["n1"]).endswith("zraft job start --assume-stopped n1")
    assert hosts.call(leader, AssumeStopped(0, "n1")).outcome == Outcome.DONE
    hosts.until_started(leader)
    assert not remaining_wait({leader.id: hosts.status(leader)}, ["n1"])


def test_new_leader_first_listens_for_the_holder(hosts):
    assert hosts.call(hosts.lose("n1"), REMOVE).message == "the job is still stopping on n1"


def test_standby_leaves_while_the_job_stops_elsewhere():
    hosts = blocking_pair(5)
    hosts["n1"].guard.slow = ("follower",)
    leader = drain(hosts)
    standby = next(id for id in hosts.ids if id not in ("n1", leader.id))
    assert repeated(hosts, MembershipChange(0, remove=(standby,)), 500).outcome == Outcome.DONE


def test_during_a_pause_the_job_is_not_stopped_first(hosts):
    hosts.call(hosts["n1"], HooksPause(0, True))
    hosts.ask(hosts["n1"], REMOVE)
    hosts.led(other_than="n1")
    assert "n1" not in members(hosts)


def test_removed_node_keeps_the_job_during_a_pause(hosts):
    hosts.call(hosts["n1"], HooksPause(0, True))
    removals = hosts["n1"].replica.placement.removals
    removals.until = hosts.now + 1_000
    assert not removals.is_leaving(hosts.now)
    hosts.call(hosts["n1"], HooksPause(0, False))
    assert removals.is_leaving(hosts.now)


def test_refusal_says_if_its_way_out_ends_a_stop_of_the_job(hosts):
    leader = blocked(hosts)
    assert "also starts" not in hosts.call(leader, REMOVE).message
    hosts.call(leader, JobStopRequest(0, True))
    assert "which also starts the stopped job: zraft job start" in repeated(hosts, REMOVE).message
