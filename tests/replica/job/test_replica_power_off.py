"""When a leader runs the power-off hook, and what ends its wait for the last holder. In virtual time."""

import pytest

from tests.replica.virtual_power_off import Hosts
from zraft.hooks.deciding.previous_runs import PreviousRuns
from zraft.hooks.running.guard_reports import decode
from zraft.raft.messages import HeartbeatResponse
from zraft.wire.power_off import HolderState
from zraft.wire.requests import DrainRequest, HooksPause, JobStopRequest, MembershipChange, Outcome
from zraft.wire.script_lease import Notice

HOUR_MS = 3_600_000
LONG_MS = 30_000
"""About two lease waits."""


@pytest.fixture
def hosts():
    return Hosts()


def disk_id(node):
    return node.replica.raft.settings.disk_id


def drain(hosts, id):
    assert hosts.call(hosts.led(), DrainRequest(0, id, True)).outcome == Outcome.DONE
    return hosts.led(other_than=id)


def restart_standbys(hosts):
    """Cut the power of all hosts, and boot all but the holder's."""
    for node in hosts.nodes.values():
        node.kill()
    hosts.boot("n2")
    hosts.boot("n3")
    return hosts.led()


# -- a lost host -------------------------------------------------------------------------------------------------------


def test_lost_holder_is_powered_off_within_seconds_and_then_the_job_starts(hosts):
    lost_at = hosts.now
    leader = hosts.lose("n1")
    assert hosts.view().state in (HolderState.STOPPING, HolderState.SILENT)
    assert hosts.until_hook_runs(leader) >= 1_000
    assert hosts.now - lost_at < 2_500
    assert (hosts.power_offs, hosts.starts) == ([(leader.id, "n1")], ["n1"])
    assert (hosts.view().node, hosts.view().state) == ("n1", HolderState.POWERING_OFF)
    assert any(level == "WARNING" and line.startswith("powering off n1") for level, line in leader.lines)
    hosts.end_script(leader, 0)
    hosts.until_started(leader)
    assert (hosts.view().node, hosts.view().state) == ("n1", HolderState.POWERED_OFF)


def test_lost_standby_is_never_powered_off(hosts):
    hosts["n2"].kill()
    hosts.run(LONG_MS)
    assert (hosts.power_offs, hosts.view()) == ([], None)


def test_next_leader_finds_the_same_holder_if_the_leader_is_lost_meanwhile():
    """A failover that is interrupted must not forget the old primary, as in EnterpriseDB/repmgr#678."""
    hosts = Hosts(5)
    first = hosts.lose("n1")
    hosts.until_hook_runs(first)
    second = hosts.lose(first.id)
    hosts.until_hook_runs(second, 10_000)
    assert (hosts.power_offs, hosts.starts) == ([(first.id, "n1"), (second.id, "n1")], ["n1"])


def test_success_for_one_lease_does_not_count_for_the_next():
    hosts = Hosts(5)
    first = hosts.lose("n1")
    hosts.until_hook_runs(first)
    hosts.end_script(first, 0)
    hosts.until_started(first)
    first.guard.leader_ends(0)
    first.turn()
    second = drain(hosts, first.id)
    hosts.until_started(second)
    assert hosts.call(second, DrainRequest(0, first.id, False)).outcome == Outcome.DONE
    for node in hosts.running:
        if node not in (first, second):
            node.set_check(failure="exit code 1", is_required=True)
    second.kill()
    hosts.until_hook_runs(first, LONG_MS)
    assert hosts.power_offs == [(first.id, "n1"), (first.id, second.id)]


def test_holder_without_the_hook_is_waited_out_by_time():
    hosts = Hosts(without_hook=["n1"])
    leader = hosts.lose("n1")
    elected_at = hosts.now
    hosts.until_started(leader, LONG_MS)
    assert hosts.now - elected_at >= hosts["n1"].scheduler.settings.handover_ms
    assert hosts.power_offs == []


def test_answer_to_an_outdated_heartbeat_does_not_say_that_the_holder_lacks_the_hook(hosts):
    leader = hosts.lose("n1")
    leader.hear("n1", HeartbeatResponse(leader.term, 0, disk_id(hosts["n1"])))
    assert hosts.until_hook_runs(leader, LONG_MS) >= hosts.lease_wait_ms
    assert hosts.starts == ["n1"]


# -- only a leader with a fresh quorum, which is about to start the job ------------------------------------------------


def test_both_sides_of_a_partition_never_fire(hosts):
    """Two nodes that shoot each other need artificial delays in ClusterLabs/pacemaker#2012."""
    hosts.isolate("n1")
    hosts.run(LONG_MS)
    assert hosts.power_offs == [(hosts.led().id, "n1")]


def test_leader_that_is_cut_off_before_the_due_time_does_not_fire(hosts):
    leader = hosts.lose("n1")
    hosts.run(600)
    hosts.isolate(leader.id)
    hosts.run(LONG_MS)
    assert hosts.power_offs == []


def test_leader_that_was_frozen_does_not_fire_when_it_wakes(hosts):
    leader = hosts.lose("n1")
    hosts.run(200)
    leader.paused = True
    hosts.isolate(leader.id)
    hosts.run(10_000)
    leader.paused = False
    hosts.run(5_000)
    assert hosts.power_offs == []


def test_answers_from_before_a_freeze_are_no_fresh_quorum(hosts):
    for id in ("n2", "n3"):
        hosts[id].set_check(failure="exit code 1", is_required=True)
    hosts.lose("n1")
    hosts.run(5_000)
    leader = hosts.led()
    leader.paused = True
    hosts.isolate(leader.id)
    hosts.run(10_000)
    leader.replica.lease_holder.advance(hosts.now, may_start=True)
    assert leader.role == "leader" and hosts.power_offs == []


def test_leader_that_is_cut_off_does_not_repeat_a_failed_run(hosts):
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    hosts.isolate(leader.id)
    hosts.end_script(leader, 1)
    hosts.run(LONG_MS)
    assert len(hosts.power_offs) == 1


def test_leader_that_steps_down_kills_the_hook(hosts):
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    hosts.isolate(leader.id)
    hosts.until(lambda: leader.role != "leader", "it steps down")
    assert leader.guard.running is None


def test_outage_of_the_whole_network_powers_nothing_off(hosts):
    """When a switch fails, every host looks dead at once, as in kubernetes/community#1416."""
    for id in hosts.ids:
        hosts.isolate(id)
    hosts.run(8_000)
    hosts.heal()
    hosts.isolate("n1")
    hosts.led(other_than="n1")
    hosts.run(5_000)
    hosts.heal()
    hosts.run(LONG_MS)
    assert hosts.power_offs == [] and len(hosts.starts) > 1


def test_nothing_is_powered_off_during_a_pause(hosts):
    assert hosts.call(hosts.led(), HooksPause(0, True)).outcome == Outcome.DONE
    leader = hosts.lose("n1")
    hosts.run(LONG_MS)
    assert hosts.power_offs == []
    assert hosts.call(leader, HooksPause(0, False)).outcome == Outcome.DONE
    hosts.until_hook_runs(leader)
    hosts.end_script(leader, 0)
    hosts.until_started(leader)


def test_nothing_is_powered_off_while_the_job_is_stopped(hosts):
    leader = hosts.lose("n1")
    assert hosts.call(leader, JobStopRequest(0, True, "")).outcome == Outcome.DONE
    hosts.run(LONG_MS)
    assert hosts.power_offs == []
    assert hosts.call(leader, JobStopRequest(0, False)).outcome == Outcome.DONE
    hosts.until_hook_runs(leader)


def test_unfit_leader_powers_nothing_off(hosts):
    for id in ("n2", "n3"):
        hosts[id].set_check(failure="exit code 1", is_required=True)
    hosts.lose("n1")
    hosts.run(LONG_MS)
    assert hosts.power_offs == []


# -- a host that answers -----------------------------------------------------------------------------------------------


def test_slow_stop_in_a_planned_move_is_awaited_however_long_it_takes(hosts):
    hosts["n1"].guard.slow = ("follower",)
    leader = drain(hosts, "n1")
    hosts.run(LONG_MS)
    assert (hosts.power_offs, hosts.starts, hosts.view().state) == ([], ["n1"], HolderState.STOPPING)
    hosts.end_script(hosts["n1"], 0)
    hosts.until_started(leader)


@pytest.mark.parametrize("blocks", [True, False])
def test_failed_stop_blocks_the_move_until_a_retry_succeeds(blocks):
    hosts = Hosts(blocks=blocks)
    hosts["n1"].guard.failing = ("follower",)
    leader = drain(hosts, "n1")
    hosts.run(LONG_MS)
    assert (hosts.power_offs, hosts.starts) == ([], ["n1"])
    assert (hosts.view().state, hosts.view().failure) == (HolderState.STOP_FAILED, "exit code 1")
    hosts["n1"].guard.failing = ()
    hosts.until_started(leader, HOUR_MS)


def test_holder_with_a_failed_stop_is_powered_off_once_it_has_been_silent_for_a_lease_wait(hosts):
    hosts["n1"].guard.failing = ("follower",)
    leader = drain(hosts, "n1")
    hosts.run(5_000)
    hosts["n1"].kill()
    assert hosts.until_hook_runs(leader, LONG_MS) == pytest.approx(hosts.lease_wait_ms, abs=500)


def test_leader_whose_own_stop_fails_keeps_trying_and_takes_no_lease():
    hosts = Hosts()
    node = hosts["n1"]
    lease_term = node.term
    node.guard.failing = ("follower",)
    for id in ("n2", "n3"):
        hosts[id].set_check(failure="exit code 1", is_required=True)
    node.replica.lease_holder.end_term(hosts.now)
    hosts.run(LONG_MS)
    assert node.machines.lease_state.held.lease.term == lease_term
    assert (hosts.power_offs, hosts.starts) == ([], ["n1"])
    node.guard.failing = ()
    hosts.until_started(node, HOUR_MS)


def test_signs_of_life_of_a_guard_keep_its_host_on(hosts):
    """A node that is shutting down cleanly must not be fenced, as in ClusterLabs/pacemaker#1131."""
    term = hosts["n1"].term
    hosts["n1"].kill()
    for _ in range(LONG_MS // 200):
        hosts.sign_of_life("n1", term)
        hosts.run(200)
    assert (hosts.power_offs, hosts.starts) == ([], ["n1"])
    hosts.until_hook_runs(hosts.led(), LONG_MS)


def test_host_whose_guard_gave_up_before_the_election_has_a_lease_wait_to_restart_its_node(hosts):
    hosts.sign_of_life("n1", hosts["n1"].term)
    leader = hosts.lose("n1")
    assert hosts.until_hook_runs(leader, LONG_MS) > hosts.lease_wait_ms - 1_000


def test_hook_is_killed_when_its_target_is_heard(hosts):
    """A delayed action hits a host that has come back, as in kvaps/kube-fencing#21."""
    hosts.isolate("n1")
    leader = hosts.led(other_than="n1")
    hosts.until_hook_runs(leader)
    hosts["n1"].guard.failing = ("follower",)
    hosts.sign_of_life("n1", 1)
    hosts.run(1)
    assert leader.guard.running is None
    assert leader.guard.orders[-1] | {"seq": 0} == {"kind": "finish", "seq": 0, "grace_ms": 0}


def test_cancelled_run_that_has_turned_the_host_off_is_repeated_soon(hosts):
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    hosts.sign_of_life("n1", 1)
    hosts.run(1)
    assert 990 <= hosts.until_hook_runs(leader) < 1_500


@pytest.mark.parametrize("is_success_read_first", [True, False])
def test_success_is_not_believed_if_the_target_is_heard_before_the_lease(hosts, is_success_read_first):
    """An agent reports success although the host is still on, as in ClusterLabs/fence-agents#68."""
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    leader.guard.script_ends(0)
    if is_success_read_first:
        leader.replica.guard_reported(decode(leader.guard.reports.pop()))
    hosts.sign_of_life("n1", 1)
    hosts.run(900)
    assert hosts.starts == ["n1"]


# -- a hook that fails -------------------------------------------------------------------------------------------------


def fail_for(hosts, leader, duration_ms):
    end = hosts.now + duration_ms
    while hosts.now < end and leader.guard.running != "leader":
        if leader.guard.running == "power_off":
            hosts.end_script(leader, 1)
        hosts.run(100)


def test_block_starts_nothing_and_never_gives_up(hosts):
    """After ten failures, nothing is tried again in ClusterLabs/pacemaker#665."""
    leader = hosts.lose("n1")
    while len(hosts.power_offs) < 12:
        hosts.until_hook_runs(leader, HOUR_MS)
        hosts.end_script(leader, 1)
    view = hosts.view()
    assert (view.state, view.failure, view.starts_in_ms) == (HolderState.POWER_OFF_FAILED, "exit code 1", None)
    assert hosts.starts == ["n1"]
    hosts.until_hook_runs(leader, HOUR_MS)
    hosts.end_script(leader, 0)
    hosts.until_started(leader)


def test_wait_starts_the_job_when_the_lease_has_expired():
    """A power cut also kills the controller, and the failover never happens, in apache/cloudstack#13376."""
    hosts = Hosts(blocks=False)
    leader = hosts.lose("n1")
    elected_at = hosts.now
    fail_for(hosts, leader, 5_000)
    assert hosts.view().starts_in_ms == pytest.approx(hosts.lease_wait_ms - 5_000, abs=200)
    fail_for(hosts, leader, LONG_MS)
    assert hosts.now - elected_at == pytest.approx(hosts.lease_wait_ms, abs=300)
    assert (hosts.starts, hosts.view().state) == (["n1", leader.id], HolderState.UNCONFIRMED)
    assert any("although n1 is not powered off" in line for _, line in leader.lines)


def test_wait_does_not_wait_forever_for_a_hook_that_hangs():
    hosts = Hosts(blocks=False)
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    hosts.until_started(leader, hosts.lease_wait_ms + 500)


def lose_quorum_for_long(hosts, leader):
    """Afterwards the same node leads again."""
    (other,) = (node for node in hosts.running if node is not leader)
    other.set_check(failure="exit code 1", is_required=True)
    hosts.isolate(other.id)
    hosts.run(LONG_MS)
    hosts.heal()


def stop_job_for_long(hosts, leader):
    assert hosts.call(leader, JobStopRequest(0, True, "")).outcome == Outcome.DONE
    hosts.run(LONG_MS)
    assert hosts.call(leader, JobStopRequest(0, False)).outcome == Outcome.DONE


@pytest.mark.parametrize("interrupt", [lose_quorum_for_long, stop_job_for_long])
def test_interrupted_attempt_is_made_again_before_the_job_starts(interrupt):
    hosts = Hosts(blocks=False)
    leader = hosts.lose("n1")
    hosts.until_hook_runs(leader)
    interrupt(hosts, leader)
    hosts.until_hook_runs(leader, LONG_MS)
    hosts.run(5_000)
    assert (len(hosts.power_offs), hosts.starts) == (2, ["n1"])
    hosts.end_script(leader, 0)
    hosts.until_started(leader)


def test_interruption_keeps_the_failures_and_their_backoff(hosts):
    leader = hosts.lose("n1")
    for _ in range(5):
        hosts.until_hook_runs(leader, LONG_MS)
        hosts.end_script(leader, 1)
    for is_paused in (True, False):
        assert hosts.call(leader, HooksPause(0, is_paused)).outcome == Outcome.DONE
    assert hosts.view().state == HolderState.POWER_OFF_FAILED
    assert hosts.until_hook_runs(leader, HOUR_MS) > 3_000


def test_wait_starts_the_job_although_the_hook_fails_slowly_and_the_follower_hook_keeps_failing():
    """Each retry of the leader's own follower hook comes between two runs, and must not erase their failures."""
    hosts = Hosts(blocks=False)
    hosts["n3"].set_check(failure="exit code 1", is_required=True)
    hosts["n2"].kill()
    hosts.boot("n2", failing=["follower"])
    hosts.run(1_000)
    hosts.lose("n1")
    leader = hosts["n2"]
    hosts.until_hook_runs(leader, LONG_MS)
    hosts.run(hosts.lease_wait_ms - 2_000)
    hosts.end_script(leader, 1)
    assert leader.guard.orders[-1]["event"] == "follower"
    hosts.run(3_000)
    assert hosts.starts == ["n1", "n2"]


def test_removal_of_the_member_ends_a_block(hosts):
    leader = hosts.lose("n1")
    fail_for(hosts, leader, LONG_MS)
    assert hosts.call(leader, MembershipChange(0, remove=("n1",))).outcome == Outcome.DONE
    hosts.until_started(leader)


# -- a holder that is back ---------------------------------------------------------------------------------------------


def test_after_a_cold_start_the_holder_has_a_whole_lease_wait_to_boot(hosts):
    leader = restart_standbys(hosts)
    assert hosts.until_hook_runs(leader, LONG_MS) >= hosts.lease_wait_ms - 100


def test_rebooted_holder_ends_the_wait_once_its_follower_hook_has_succeeded(hosts):
    restart_standbys(hosts)
    hosts.run(5_000)
    hosts.boot("n1", slow=["follower"])
    hosts.run(3_000)
    assert hosts.starts == []
    hosts.end_script(hosts["n1"], 0)
    hosts.until(lambda: hosts.starts, "the service starts", 500)
    assert hosts.power_offs == []


def test_rebooted_holder_whose_follower_hook_fails_ends_no_wait(hosts):
    restart_standbys(hosts)
    hosts.boot("n1", failing=["follower"])
    hosts.run(LONG_MS)
    assert (hosts.starts, hosts.power_offs) == ([], [])


def test_rebooted_holder_without_the_hook_ends_no_wait(hosts):
    restart_standbys(hosts)
    hosts.boot("n1", has_hook=False)
    hosts.run(5_000)
    assert hosts.starts == []


def test_proof_that_was_kept_from_a_pause_waits_for_a_cleanup_that_succeeds(hosts):
    ((_, order),) = hosts.orders("leader")
    proof = Notice(hosts["n1"].term, bytes.fromhex(order["script_lease"]["released"]))
    assert hosts.call(hosts.led(), HooksPause(0, True)).outcome == Outcome.DONE
    leader = hosts.lose("n1")
    assert hosts.call(leader, HooksPause(0, False)).outcome == Outcome.DONE
    hosts.boot("n1", failing=["follower"], runs=PreviousRuns(False, [], None, proof))
    hosts.run(LONG_MS)
    assert hosts.starts == []
    hosts["n1"].guard.failing = ()
    hosts.until_started(leader, HOUR_MS)


def test_report_from_the_term_of_the_lease_ends_no_wait(hosts):
    """The holder was clean in that term too, until it started the service."""
    term = hosts["n1"].term
    leader = hosts.lose("n1")
    leader.hear(
        "n1", HeartbeatResponse(term, 1, disk_id(hosts["n1"]), report={"cleanup": "done", "has_power_off": True})
    )
    hosts.run(2_000)
    assert hosts.starts == ["n1"]


def test_first_report_of_a_process_does_not_say_that_it_is_clean(hosts):
    hosts["n1"].kill()
    conditions = []
    hosts["n1"].start(lambda: conditions.append(hosts["n1"].scheduler.node_condition.is_clean))
    assert conditions == [False]


def test_proved_stop_of_the_job_counts_after_a_shutdown_of_all_hosts(hosts):
    assert hosts.call(hosts.led(), JobStopRequest(0, True, "")).outcome == Outcome.DONE
    hosts.run(2_000)
    leader = restart_standbys(hosts)
    hosts.run(500)
    assert hosts.call(leader, JobStopRequest(0, False)).outcome == Outcome.DONE
    hosts.until_started(leader)
    assert hosts.power_offs == []
