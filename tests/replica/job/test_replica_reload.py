"""A node takes a new job in place: what it waits for, and what stays as it is. In virtual time."""

import pytest
from msgspec.structs import replace

from tests.replica.virtual_power_off import Hosts
from zraft.config.job.definition import Mode
from zraft.hooks.cleanup_settings import new_cleanup
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.wire.event_types import JobChange
from zraft.wire.power_off import HOOK_GONE
from zraft.wire.requests import AssumeStopped, HooksPause, JobStopRequest, Outcome

LONG_MS = 40_000
RETRY_MS = 120_000


def follower(name, on_failure=OnFailure.BLOCK):
    return {"follower": Program((name,), 5_000, on_failure=on_failure)}


def leader(name, **more):
    return {"leader": Program((name,), **more)}


OLD = leader("/start") | follower("/stop")
NEW = leader("/new-start") | follower("/new-stop")


def cluster(count=3, pair=OLD):
    """Return hosts of which n1 has the job, and no order is remembered."""
    hosts = Hosts(count, without_hook=[f"n{number + 1}" for number in range(count)], pair=pair)
    for node in hosts.running:
        node.guard.orders.clear()
    return hosts


@pytest.fixture
def hosts():
    return cluster()


def reload(hosts, programs, *ids, **settings):
    """Give these nodes a job; by default all, and n1 last."""
    for id in ids or reversed(hosts.ids):
        node = hosts[id]
        node.replica.placement.retire(replace(node.scheduler.settings, programs=programs, **settings))
        node.turn()


def ran(node):
    return [order["argv"][0] for order in node.guard.orders if order["kind"] == "run"]


def has_job(node, programs):
    return node.scheduler.settings.programs == programs


def test_job_stays_on_its_node_and_gets_a_lease_of_its_own(hosts):
    n1 = hosts["n1"]
    term, old_ms = n1.term, n1.scheduler.settings.handover_ms
    reload(hosts, NEW, grace_ms=7_000)
    hosts.run(2_000)
    assert ran(n1) == ["/stop", "/new-stop", "/new-start"]
    assert ran(hosts["n2"]) == ["/new-stop"]
    lease = n1.machines.lease_state.held.lease
    assert (lease.term, lease.handover_ms) == (term + 1, old_ms + 6_990)
    assert [each.data["what"] for each in n1.events if each.kind == "job"] == [JobChange.CHANGED]


def test_change_on_a_standby_does_not_touch_the_job(hosts):
    term = hosts["n1"].term
    reload(hosts, NEW, "n2")
    hosts.run(LONG_MS)
    assert has_job(hosts["n2"], NEW)
    assert (ran(hosts["n1"]), hosts["n1"].term) == ([], term)


def test_unchanged_follower_hook_is_not_repeated_but_a_standby_learns_of_the_leader():
    hosts = cluster(pair=OLD | {"leader_changed": Program(("/follow",))})
    reload(hosts, hosts.pair | leader("/new-start"), "n2")
    hosts.run(100)
    assert ran(hosts["n2"]) == ["/follow"]


def test_running_job_finishes_under_its_lease_first():
    hosts = cluster(pair=leader("/serve"))
    n1 = hosts["n1"]
    n1.scheduler.settings = replace(n1.scheduler.settings, stop_grace_ms=60_000)
    n1.replica.lease_holder.restart()
    n1.turn()
    term = n1.term
    reload(hosts, leader("/new"))
    hosts.run(LONG_MS)
    assert (n1.term, n1.replica.lease_holder.finishing.cause) == (term, "change")
    n1.guard.leader_ends(0, "finish")
    hosts.until(lambda: ran(n1)[-1:] == ["/new"], "the new job starts", 2_000)


def test_slow_stop_and_first_check_move_no_job(hosts):
    n1 = hosts["n1"]
    n1.guard.slow = ("follower",)
    reload(hosts, OLD | leader("/new-start"))
    hosts.run(4_000)
    hosts.checks["n1"] = CheckResult(is_unchecked=True)
    hosts.end_script(n1, 0)
    hosts.run(4_000)
    assert (hosts.led(), ran(n1)) == (n1, ["/stop"])
    n1.set_check()
    hosts.until_started(n1)


def test_new_job_whose_first_check_fails_goes_to_a_standby(hosts):
    hosts.checks["n1"] = CheckResult(is_unchecked=True)
    reload(hosts, NEW)
    hosts.run(1_000)
    hosts["n1"].set_check(failure="exit code 1")
    hosts.until_started(hosts.led(other_than="n1"), 2_000)


def test_old_hook_stays_until_it_succeeds_and_no_node_starts_meanwhile(hosts):
    n1 = hosts["n1"]
    n1.guard.failing = ("follower",)
    reload(hosts, NEW)
    hosts.run(LONG_MS)
    assert (hosts.starts, {*ran(n1)}) == ([], {"/stop"})
    assert any("--assume-stopped n1" in each for each in hosts.status(n1).warnings)
    n1.guard.failing = ()
    hosts.until(lambda: hosts.starts, "the new job starts", RETRY_MS)
    assert has_job(n1, NEW)


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("on_failure", [OnFailure.BLOCK, OnFailure.RETRY])
def test_operator_lets_a_node_give_its_old_hook_up(count, on_failure):
    hosts = cluster(count, leader("/start") | follower("/stop", on_failure))
    n1 = hosts["n1"]
    n1.guard.failing = ("follower",)
    reload(hosts, leader("/new"), "n1")
    hosts.run(LONG_MS)
    assert not has_job(n1, leader("/new"))
    term = hosts.call(hosts.led(), AssumeStopped(0, "n1")).result
    assert hosts.call(n1, AssumeStopped(0, "n1", term)).outcome == Outcome.DONE
    hosts.run(2_000)
    assert has_job(n1, leader("/new"))
    assert hosts.starts


def test_guard_waits_for_no_cleanup_of_a_job_that_was_given_up():
    hosts = cluster(1)
    n1 = hosts["n1"]
    term = n1.term
    n1.guard.failing = ("follower",)
    reload(hosts, leader("/new"))
    hosts.run(1_000)
    assert n1.replica.lease_holder.notices.shown < term
    hosts.call(n1, AssumeStopped(0, "n1"))
    hosts.run(100)
    assert n1.replica.lease_holder.notices.shown == term


def test_repair_is_taken_on_the_same_node_and_the_job_waits_for_it(hosts):
    n1 = hosts["n1"]
    n1.guard.slow = ("follower",)
    reload(hosts, OLD | follower("/repaired"))
    hosts.run(1_000)
    assert has_job(n1, OLD), "the first try may be saving the service's data"
    hosts.end_script(n1, 1)
    hosts.run(4_000)
    assert (ran(n1), hosts.starts) == (["/stop", "/repaired"], [])
    assert n1.replica.lease_holder.notices.shown < n1.machines.lease_state.held.lease.term
    hosts.end_script(n1, 0)
    hosts.until_started(n1)


def test_repair_ends_a_retry_that_hangs(hosts):
    n1 = hosts["n1"]
    n1.guard.slow = ("follower",)
    reload(hosts, NEW)
    hosts.until(lambda: n1.guard.running == "follower", "the hook runs")
    hosts.end_script(n1, 1)
    hosts.until(lambda: n1.guard.running == "follower", "the hook is retried")
    reload(hosts, OLD | follower("/repaired"), "n1")
    hosts.run(100)
    assert ran(n1)[-1] == "/repaired"


def test_removing_only_the_failed_hook_is_no_repair(hosts):
    hosts["n1"].guard.failing = ("follower",)
    reload(hosts, leader("/start"))
    hosts.run(LONG_MS)
    assert has_job(hosts["n1"], OLD) and not hosts.starts


def test_repair_that_opts_out_ends_the_block(hosts):
    hosts["n1"].guard.failing = ("follower",)
    reload(hosts, OLD | follower("/stop", OnFailure.IGNORE))
    hosts.until(lambda: hosts.starts, "the job starts", 2_000)


@pytest.mark.parametrize(
    ("on_failure", "new_hook", "is_taken"),
    [
        (OnFailure.IGNORE, "/new-stop", True),
        (OnFailure.RETRY, "/stop", True),
        (OnFailure.RETRY, "/new-stop", False),
        (OnFailure.BLOCK, "/stop", False),
    ],
)
def test_which_failures_keep_the_old_job(on_failure, new_hook, is_taken):
    hosts = cluster(1, leader("/start") | follower("/stop", on_failure))
    hosts["n1"].guard.failing = ("follower",)
    reload(hosts, leader("/new-start") | follower(new_hook, on_failure))
    hosts.run(LONG_MS)
    assert ("/new-start" in ran(hosts["n1"])) is is_taken


def test_node_that_keeps_its_old_job_leaves_the_job_to_a_last_resort():
    hosts = cluster(pair=leader("/start") | follower("/stop", OnFailure.RETRY))
    for id in ("n2", "n3"):
        hosts[id].set_check(failure="exit code 1")
    hosts["n1"].guard.failing = ("follower",)
    reload(hosts, NEW, "n1")
    hosts.until(lambda: hosts.starts, "a standby starts the job", LONG_MS)


def test_follower_hook_with_nothing_to_undo_is_ended(hosts):
    hosts["n2"].kill()
    hosts.boot("n2", has_hook=False, slow=("follower",))
    hosts.run(100)
    reload(hosts, OLD | leader("/new-start"), "n2")
    hosts.run(100)
    assert ran(hosts["n2"]) == ["/stop", "/stop"], "it has not done its work, so it runs again"
    assert has_job(hosts["n2"], OLD | leader("/new-start"))


def test_stop_hook_undoes_a_job_without_a_follower_hook_and_is_retried():
    hosts = cluster(pair=leader("/start", mode=Mode.ONESHOT) | {"stop": Program(("/halt",), 5_000)})
    n1 = hosts["n1"]
    n1.guard.failing = ("stop",)
    reload(hosts, NEW)
    hosts.run(LONG_MS)
    assert not hosts.starts and {*ran(n1)} == {"/halt"} and 3 < len(ran(n1)) < 10
    n1.guard.failing = ()
    hosts.until(lambda: hosts.starts, "the new job starts", RETRY_MS)


def test_change_waits_for_the_end_of_a_pause(hosts):
    n1 = hosts["n1"]
    term = n1.term
    hosts.call(n1, HooksPause(0, True))
    hosts.run(500)
    reload(hosts, NEW)
    hosts.run(LONG_MS)
    assert n1.term == term and all(has_job(node, OLD) and not ran(node) for node in hosts.running)
    hosts.call(n1, HooksPause(0, False))
    hosts.until_started(n1, 2_000)
    assert ran(n1)[-1] == "/new-start"


def test_stopped_job_changes_at_once_and_does_not_start(hosts):
    hosts.call(hosts["n1"], JobStopRequest(0, True))
    hosts.run(2_000)
    term = hosts.led().term
    reload(hosts, NEW)
    assert all(has_job(node, NEW) for node in hosts.running)
    hosts.run(LONG_MS)
    assert (hosts.starts, hosts.led().term) == ([], term)


def test_change_that_is_called_off_brings_the_old_job_back(hosts):
    n1 = hosts["n1"]
    n1.guard.slow = ("follower",)
    reload(hosts, NEW, "n1")
    hosts.run(500)
    n1.replica.placement.retire(None)
    hosts.end_script(n1, 0)
    hosts.until_started(n1)
    assert ran(n1) == ["/stop", "/start"]


def test_standby_brings_the_old_job_back_if_the_new_one_crashes(hosts):
    reload(hosts, NEW, "n1")
    hosts.until_started(hosts["n1"], 2_000)
    hosts["n1"].guard.leader_ends(1)
    other = hosts.led(other_than="n1")
    hosts.until_started(other, 2_000)
    assert ran(other) == ["/start"]


def test_removed_job_is_forgotten_and_a_node_without_one_takes_one(hosts):
    reload(hosts, {})
    hosts.run(2_000)
    assert not any(node.replica.placement.condition.runs.node for node in hosts.running)
    reload(hosts, NEW)
    hosts.run(2_000)
    assert len(hosts.starts) == 1


def restart_with(hosts, programs, **settings):
    """Restart n1 with a pending cleanup of its job, and with other hooks."""
    cleanup = replace(new_cleanup(hosts["n1"].scheduler.settings), is_lasting=True)
    hosts.options["n1"]["hooks"] |= {"pending": (cleanup,), "job_term": hosts["n1"].term, **settings}
    hosts["n1"].kill()
    hosts.pair = programs
    hosts.boot("n1", has_hook=False)
    hosts.run(LONG_MS)


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("programs", [NEW, leader("/start"), leader("/new")], ids=["pair", "no hook", "job"])
def test_restart_without_the_hook_of_a_pending_cleanup_is_a_failed_stop(count, programs):
    hosts = cluster(count)
    restart_with(hosts, programs)
    assert (hosts.starts, hosts.view().failure) == ([], HOOK_GONE)
    term = hosts.call(hosts.led(), AssumeStopped(0, "n1")).result
    hosts.call(hosts["n1"], AssumeStopped(0, "n1", term))
    hosts.run(2_000)
    assert len(hosts.starts) == 1 and not hosts["n1"].replica.placement.condition.follower_failure


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("programs", [NEW, leader("/new")], ids=["pair", "job"])
def test_lost_cleanup_that_the_earlier_guard_completes_counts(count, programs):
    hosts = cluster(count)
    restart_with(hosts, programs)
    hosts["n1"].scheduler.cleaned_up_late("follower")
    hosts["n1"].set_check()
    hosts.run(1_000)
    assert len(hosts.starts) == 1 and not hosts["n1"].replica.placement.condition.follower_failure


def test_lost_cleanup_runs_when_its_hook_is_back(hosts):
    restart_with(hosts, NEW)
    reload(hosts, OLD, "n1")
    hosts.run(2_000)
    assert ran(hosts["n1"])[:2] == ["/new-stop", "/stop"] and len(hosts.starts) == 1


def test_reboot_excuses_a_lost_cleanup(hosts):
    restart_with(hosts, leader("/new"), rebooted_term=hosts["n1"].term)
    assert len(hosts.starts) == 1 and not hosts["n1"].replica.placement.condition.follower_failure


def test_cleanup_whose_failures_are_ignored_is_never_lost():
    hosts = cluster(1, leader("/start") | follower("/stop", OnFailure.IGNORE))
    restart_with(hosts, NEW)
    assert hosts.starts == ["n1"]


def test_lost_cleanup_is_recorded_for_the_next_start(hosts):
    restart_with(hosts, NEW)
    ended = [each.data for each in hosts["n1"].events if each.kind == "hook" and each.data["state"] == "ended"]
    assert [cleanup["cleaner"] for cleanup in ended[-1]["owed"]] == ["follower"]


def test_new_job_knows_which_terms_are_served_or_excused(hosts):
    n1 = hosts["n1"]
    term = n1.term
    n1.guard.failing = ("follower",)
    reload(hosts, NEW, "n1")
    hosts.run(1_000)
    hosts.call(n1, AssumeStopped(0, "n1", term))
    assert has_job(n1, NEW)
    assert (n1.scheduler.life.term, n1.replica.placement.condition.excused_term) == (term, term)


def test_repeated_request_retries_the_old_hook_at_once(hosts):
    n1 = hosts["n1"]
    n1.guard.failing = ("follower",)
    reload(hosts, NEW)
    hosts.run(LONG_MS)
    n1.guard.failing = ()
    reload(hosts, NEW, "n1")
    hosts.until(lambda: hosts.starts, "the new job starts", 1_000)


def test_operator_cannot_give_up_a_job_that_is_finishing():
    hosts = cluster(pair=leader("/serve"))
    n1 = hosts["n1"]
    n1.scheduler.settings = replace(n1.scheduler.settings, stop_grace_ms=60_000)
    n1.replica.lease_holder.restart()
    n1.turn()
    reload(hosts, NEW)
    assert hosts.call(n1, AssumeStopped(0, "n1")).message == "the job waits for no node"


def test_earlier_reboot_excuses_no_cleanup_of_a_later_run():
    hosts = cluster(1)
    restart_with(hosts, OLD, rebooted_term=hosts["n1"].term)
    assert hosts.starts == ["n1"]
    hosts["n1"].guard.failing = ("follower",)
    reload(hosts, OLD | follower("/repaired"))
    hosts.run(LONG_MS)
    assert hosts.starts == ["n1"] and hosts["n1"].replica.placement.condition.owes_cleanup
