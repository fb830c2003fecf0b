"""What nodes remember of the job's last stop, and tell each other. In virtual time."""

import pytest

from tests.replica.virtual_power_off import LONG_MS, blocked, blocking_pair, drain
from zraft.admin.observe.verdict import judge
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.replica.job.stop_memory import StopMemory
from zraft.wire.last_stop import LastStop
from zraft.wire.requests import AssumeStopped, HooksPause, JobStopRequest, TransferRequest
from zraft.wire.script_lease import NO_SECRET, HeldLease, LeaseState, Notice, ScriptLease

STANDBYS = ("n2", "n3")


@pytest.fixture
def hosts():
    return blocking_pair()


def restart(hosts, *ids):
    for id in ids:
        hosts[id].kill()
    for id in ids:
        hosts.boot(id, has_hook=False)
    return hosts.led()


def transfer(hosts):
    leader = hosts.led()
    (other,) = (id for id in STANDBYS if id != leader.id)
    hosts.call(leader, TransferRequest(0, other))
    return hosts.led(other_than=leader.id)


def test_failed_stop_blocks_across_restarts_until_the_operator_steps_in(hosts):
    blocked(hosts)
    hosts["n1"].kill()
    leader = restart(hosts, *STANDBYS)
    hosts.run(LONG_MS)
    assert hosts.starts == ["n1"]
    statuses = {id: hosts.status(node) if node.up else None for id, node in hosts.nodes.items()}
    assert "zraft job start --assume-stopped n1" in " ".join(judge(statuses).lines())
    hosts.call(leader, AssumeStopped(0, "n1"))
    hosts.until_started(leader)


def test_node_that_was_down_hears_of_the_failure_from_another(hosts):
    term = hosts["n1"].term
    hosts["n3"].kill()
    hosts["n1"].kill()
    hosts["n2"].hear("n1", Notice(term, NO_SECRET, (), "exit code 1"))
    hosts["n2"].set_check(failure="exit code 1", is_required=True)
    hosts.boot("n3", has_hook=False)
    hosts.run(LONG_MS)
    assert (hosts.led().id, hosts.starts, hosts["n3"].last_stop.failure) == ("n3", ["n1"], "exit code 1")


@pytest.mark.parametrize("how", ["retry", "ignore", "reboot"])
def test_remembered_failure_ends_on_its_host(hosts, how):
    blocked(hosts)
    hosts["n1"].kill()
    restart(hosts, *STANDBYS)
    if how == "ignore":
        hosts.pair = hosts.pair | {"follower": Program(("/stop",), 5_000, on_failure=OnFailure.IGNORE)}
    if how == "reboot":
        hosts.options["n1"]["hooks"] |= {"rebooted_term": hosts["n1"].term}
    hosts.boot("n1", has_hook=False, failing=() if how == "retry" else ("follower",))
    hosts.until(lambda: hosts.starts, "the job starts", LONG_MS)


def test_proved_stop_ends_the_wait_across_restarts(hosts):
    for id in STANDBYS:
        hosts[id].replica.placement.expect_cluster_stop()
    drain(hosts)
    hosts.run(1_500)
    hosts["n1"].kill()
    hosts.until_started(restart(hosts, *STANDBYS), 2_000)


def test_stop_of_the_job_still_counts_after_its_start_and_a_restart(hosts):
    hosts.call(hosts["n1"], JobStopRequest(0, True))
    hosts.run(3_000)
    hosts["n1"].kill()
    leader = restart(hosts, *STANDBYS)
    hosts.run(500)
    hosts.call(leader, JobStopRequest(0, False))
    hosts.until_started(leader, 1_000)


def test_failover_stores_nothing(hosts):
    hosts.until_started(drain(hosts))
    hosts.run(5_000)
    assert [node.last_stop for node in hosts.running] == [None] * 3
    assert not any("last_stop" in node.replica.raft.policy.report for node in hosts.running)


def test_word_in_a_pause_reaches_the_next_leader(hosts):
    hosts.call(hosts["n1"], HooksPause(0, True))
    hosts.run(500)
    hosts.call(hosts.lose("n1"), AssumeStopped(0, "n1"))
    hosts.run(1_500)
    restart(hosts, *STANDBYS)
    hosts.run(500)
    leader = transfer(hosts)
    hosts.call(leader, HooksPause(0, False))
    hosts.until_started(leader)


@pytest.mark.parametrize("share", [0.1, 0.5, 0.95])
def test_new_leader_continues_the_wait_and_lets_a_living_holder_report(share):
    hosts = blocking_pair(timeout_ms=15_000)
    hosts.lose("n1")
    first_at = hosts.now
    hosts.run(share * hosts.lease_wait_ms)
    leader = transfer(hosts)
    settings = leader.scheduler.settings
    report_ms = (settings.yield_after_ms + settings.grace_ms + settings.kill_margin_ms) * 1.1 / 0.9
    expected = max(first_at + hosts.lease_wait_ms, hosts.now + report_ms)
    hosts.until_started(leader, LONG_MS)
    assert hosts.now == pytest.approx(expected, abs=200)


def lease_of(term, secret=b"a"):
    return ScriptLease(term, "n1", 1, secret * 32, secret * 32)


class Log:
    def __init__(self, lease):
        self.lease_state = LeaseState(HeldLease(lease, 0, False))


def test_down_outranks_a_failure():
    stored = []
    memory = StopMemory(Log(lease_of(3)), None, stored.append)
    memory.note_failure(lease_of(3), "x" * 300)
    memory.note_down(lease_of(3), 0)
    memory.note_failure(lease_of(3), "late")
    memory.forget_failure(lease_of(3))
    memory.save()
    assert [each.failure for each in stored] == ["x" * 200, ""]


def test_failure_of_another_founding_counts_for_nothing():
    memory = StopMemory(Log(lease_of(3)), LastStop(3, b"b" * 32, "exit code 1"), print)
    assert (memory.of(lease_of(3)), memory.current) == (None, None)


def test_replay_of_an_earlier_lease_keeps_a_later_failure():
    failed = LastStop(7, b"a" * 32, "exit code 1")
    memory = StopMemory(Log(lease_of(3)), failed, print)
    memory.note_down(lease_of(3), 0)
    assert memory.current == failed
