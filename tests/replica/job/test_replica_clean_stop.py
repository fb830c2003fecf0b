"""Without a power-off hook: what the next leader waits for, and what ends that wait. In virtual time."""

import pytest

from tests.replica.virtual_power_off import LONG_MS, blocked, blocking_pair, drain
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.wire.event_types import JobChange
from zraft.wire.power_off import HolderState
from zraft.wire.requests import AssumeStopped, HooksPause, Outcome
from zraft.wire.script_lease import NO_SECRET, Notice

RETRY_MS = 120_000


@pytest.fixture
def hosts():
    return blocking_pair()


def test_slow_stop_is_awaited_as_long_as_its_host_answers(hosts):
    hosts["n1"].guard.slow = ("follower",)
    leader = drain(hosts)
    hosts.run(LONG_MS)
    assert (hosts.starts, hosts.view().state) == (["n1"], HolderState.STOPPING)
    hosts.end_script(hosts["n1"], 0)
    hosts.until_started(leader)


def test_failed_stop_blocks_until_a_retry_succeeds(hosts):
    leader = blocked(hosts)
    assert (hosts.view().state, hosts.view().failure) == (HolderState.STOP_FAILED, "exit code 1")
    hosts["n1"].guard.failing = ()
    hosts.until_started(leader, RETRY_MS)


@pytest.mark.parametrize("on_failure", [OnFailure.RETRY, OnFailure.IGNORE])
def test_hook_that_opts_out_blocks_nothing(on_failure):
    hosts = blocking_pair(on_failure=on_failure)
    hosts["n1"].guard.failing = ("follower",)
    hosts.until_started(drain(hosts), 3_000)


def test_silent_host_is_waited_for_as_long_as_its_stop_may_take(hosts):
    leader = hosts.lose("n1")
    elected_at = hosts.now
    hosts.run(2_000)
    assert hosts.view().state == HolderState.SILENT
    assert hosts.view().starts_in_ms == pytest.approx(hosts.lease_wait_ms - 2_000, abs=200)
    hosts.until_started(leader, LONG_MS)
    assert hosts.now - elected_at == pytest.approx(hosts.lease_wait_ms, abs=200)
    assert hosts.lease_wait_ms > 5_000


def test_wait_counts_from_the_last_sign_of_life(hosts):
    term = hosts["n1"].term
    leader = hosts.lose("n1")
    hosts.run(4_000)
    hosts.sign_of_life("n1", term)
    hosts.run(hosts.lease_wait_ms - 200)
    assert hosts.starts == ["n1"]
    hosts.until_started(leader)


def test_failure_outlasts_the_silence_of_its_host_and_ends_with_a_success_there(hosts):
    leader = blocked(hosts)
    hosts["n1"].kill()
    hosts.run(LONG_MS)
    assert (hosts.starts, hosts.view().state, hosts.view().starts_in_ms) == (["n1"], HolderState.SILENT, None)
    hosts.boot("n1", has_hook=False, failing=("follower",))
    hosts.run(LONG_MS)
    assert hosts.starts == []
    hosts["n1"].guard.failing = ()
    hosts.until_started(leader, RETRY_MS)


@pytest.mark.parametrize(("terms_ago", "blocks"), [(0, True), (-1, False)])
def test_guard_tells_of_a_failure_at_a_shutdown_before_the_election(hosts, terms_ago, blocks):
    term = hosts["n1"].term - terms_ago
    hosts["n1"].kill()
    for node in hosts.running:
        node.hear("n1", Notice(term, NO_SECRET, (), "exit code 1"))
    hosts.run(LONG_MS)
    assert (hosts.starts == ["n1"]) is blocks


@pytest.mark.parametrize(("terms_ago", "starts"), [(0, True), (1, False)])
def test_after_a_reboot_the_hook_is_awaited_once_and_may_fail(hosts, terms_ago, starts):
    term = hosts["n1"].term
    leader = blocked(hosts)
    hosts["n1"].kill()
    hosts.options["n1"]["hooks"]["rebooted_term"] = term - terms_ago
    hosts.boot("n1", has_hook=False, slow=("follower",))
    hosts.run(LONG_MS)
    assert hosts.starts == []
    hosts["n1"].guard.failing = ("follower",)
    hosts.end_script(hosts["n1"], 1)
    hosts.run(500)
    assert (hosts.starts == [leader.id]) is starts


def test_rebooted_node_of_a_cluster_of_one_starts_although_its_hook_fails():
    hosts = blocking_pair(1)
    term = hosts["n1"].term
    hosts["n1"].kill()
    hosts.boot("n1", has_hook=False, failing=("follower",))
    hosts.run(LONG_MS)
    assert hosts.starts == []
    hosts["n1"].kill()
    hosts.options["n1"]["hooks"]["rebooted_term"] = term
    hosts.boot("n1", has_hook=False, failing=("follower",))
    hosts.until_started(hosts["n1"], 3_000)


def test_holder_that_returns_with_a_hook_that_opts_out_ends_the_block(hosts):
    leader = blocked(hosts)
    hosts["n1"].kill()
    hosts.pair = hosts.pair | {"follower": Program(("/stop",), 5_000, on_failure=OnFailure.IGNORE)}
    hosts.boot("n1", has_hook=False, failing=("follower",))
    hosts.until_started(leader, LONG_MS)


def test_operator_ends_a_block_by_the_name_of_the_awaited_node(hosts):
    term = hosts["n1"].term
    leader = blocked(hosts)
    refusal = hosts.call(leader, AssumeStopped(0, leader.id))
    assert (refusal.outcome, refusal.message) == (Outcome.INVALID, f"the job waits for n1, and not for {leader.id}")
    assert hosts.call(leader, AssumeStopped(0, "n1")).result == term
    hosts.until_started(leader)
    assert [each.data["node"] for each in leader.events if each.data.get("what") == JobChange.ASSUMED_STOPPED] == ["n1"]
    assert hosts.call(leader, AssumeStopped(0, "n1")).message == "the job waits for no node"


def test_word_about_another_lease_counts_for_nothing(hosts):
    term = hosts["n1"].term
    leader = blocked(hosts)
    hosts.call(leader, AssumeStopped(0, "n1", term + 1))
    hosts.call(hosts["n1"], AssumeStopped(0, "n1", term + 9))
    hosts.run(2_000)
    assert hosts.starts == ["n1"]


def test_named_node_drops_its_cleanups_and_tells_the_leader(hosts):
    term = hosts["n1"].term
    leader = blocked(hosts)
    assert hosts.call(hosts["n1"], AssumeStopped(0, "n1", term)).outcome == Outcome.DONE
    assert not hosts["n1"].scheduler.cleanups.pending.owed
    hosts.until_started(leader)


def test_operator_ends_the_wait_for_a_lease_of_a_pause(hosts):
    assert hosts.call(hosts.led(), HooksPause(0, True)).outcome == Outcome.DONE
    leader = hosts.lose("n1")
    assert hosts.call(leader, HooksPause(0, False)).outcome == Outcome.DONE
    hosts.run(LONG_MS)
    assert hosts.starts == ["n1"]
    assert hosts.call(leader, AssumeStopped(0, "n1")).outcome == Outcome.DONE
    hosts.until_started(leader)


def report(hosts, leader, term, **condition):
    leader.replica.placement.heard_condition("n1", term, {"needs_clean_stop": True} | condition)
    leader.turn()


def test_holder_whose_process_hangs_in_the_kernel_is_waited_out_by_time(hosts):
    leader = hosts.lose("n1")
    for _ in range(int(hosts.lease_wait_ms) // 1_000 + 1):
        report(hosts, leader, leader.term, cleanup="owed", has_stuck_run=True)
        hosts.run(1_000)
    assert hosts.starts == ["n1", leader.id]


def test_failure_stands_while_the_hook_is_tried_again(hosts):
    leader = hosts.lose("n1")
    report(hosts, leader, leader.term, cleanup="failed", follower_failure="exit code 1")
    report(hosts, leader, leader.term, cleanup="owed")
    hosts.run(LONG_MS)
    assert hosts.starts == ["n1"]


def test_success_that_was_reported_in_the_term_of_the_lease_is_outdated(hosts):
    term = hosts["n1"].term
    leader = hosts.lose("n1")
    report(hosts, leader, term, cleanup="done")
    hosts.run(1_000)
    assert hosts.starts == ["n1"]
    report(hosts, leader, leader.term, cleanup="done")
    hosts.until_started(leader)


def test_word_about_an_earlier_lease_drops_no_cleanup(hosts):
    term = hosts["n1"].term
    blocked(hosts)
    assert hosts["n1"].scheduler.assume_stopped(term - 1) is None
    assert hosts["n1"].scheduler.cleanups.pending.owed
