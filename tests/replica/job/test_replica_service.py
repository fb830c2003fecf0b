"""A service with a health check and role scripts on a virtual cluster: who runs it, and what the verdict says."""

from math import inf

import pytest

from tests.replica.virtual_leases import runs
from tests.replica.virtual_service import FAILS, REQUIRED, Service, pair
from zraft.admin.observe.verdict import Level
from zraft.config.job.definition import Mode
from zraft.gateway.metrics import Reading, text_of
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.restart_policy import OnFailure
from zraft.job.state.standbys import failback_warning
from zraft.monitor.node_row import Cluster, Seen, node_row
from zraft.wire.requests import HooksPause, MembershipChange, Outcome, TransferRequest
from zraft.wire.voter_count import voter_count

pytestmark = pytest.mark.medium

# -- who runs the script -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("check", [FAILS, {"is_unchecked": True}, {"confirmed_run": -1}])
def test_preferred_node_takes_over_only_after_its_check_has_passed(check):
    """As in keepalived#2379."""
    service = pair()
    service["n1"].kill()
    service.served_by("n2")
    service.checks["n1"] = CheckResult(**check)
    service.boot("n1")
    service.run(10_000)
    assert not runs(service["n1"], "leader")
    service["n1"].set_check()
    service.served_by("n1")


@pytest.mark.parametrize("check", [{}, FAILS])
def test_tie_breaker_with_the_longest_log_is_never_named_or_promoted(check):
    """As in patroni#2780."""
    service = pair(checks={"n2": check})
    service.leave_behind("n2")
    assert service.led().id == "n3"
    service.served_by("n2")
    assert "n3" not in service.named() and service.variables("n3", "leader_changed", "LEADER")[-1] == "n2"


def test_tie_breaker_that_is_the_only_voter_leads_without_delay():
    service = Service(0)
    service.run(1_100)
    assert service["n1"].replica.raft.is_established and not service.holders()


def test_fit_node_goes_before_an_unfit_one_with_a_longer_log():
    service = Service(10, 1, 1, checks={"n3": FAILS})
    service.served_by("n1")
    service.leave_behind("n2")
    assert service.led().id == "n3"
    service.served_by("n2")
    assert "n3" not in service.named()


@pytest.mark.parametrize("late", ["host", "check"])
def test_cold_start_waits_for_a_node_that_may_be_fit(late):
    service = Service(10, 1, 1, checks={"n1": FAILS, "n2": FAILS, "n3": {"is_unchecked": True}})
    service["n3"].paused = late == "host"
    service.run(3_000 if late == "host" else 8_000)
    service["n3"].paused = False
    service["n3"].set_check()
    service.served_by("n3")
    assert service.named() == {"", "n3"}


def test_unfit_node_is_the_last_resort_and_gives_way_to_a_fit_one():
    service = Service(1, 1, 0, checks={"n1": FAILS, "n2": FAILS})
    (first,) = service.until(service.holders, within_ms=3_000)
    service.run(5_000)
    service.says(Level.FAILING, f"The health check fails on the leader {first}")
    other = "n1" if first == "n2" else "n2"
    assert not runs(service[other], "leader")
    service[other].set_check()
    assert service.served_by(other) < 500


def test_required_check_bars_the_script_but_not_the_store():
    """A standby that refuses to be promoted says why; patroni#178 did not."""
    service = pair(checks={"n2": REQUIRED})
    service["n1"].set_check(**REQUIRED)
    service.run(5_000)
    assert service.holders() == ["n1"], "no node could take over"
    service["n1"].kill()
    service.run(70_000)
    service.open_session(service.led())
    assert "n2" not in service.named()
    service.says(Level.FAILING, "No node can run the job.     n2: its health check fails")
    service["n2"].set_check()
    service.served_by("n2")


@pytest.mark.parametrize(("target", "cause"), [("n2", "health check fails"), ("n3", "priority 0")])
def test_refused_transfer_names_the_cause(target, cause):
    service = pair(checks={"n2": FAILS})
    reply = service.call(service["n1"], TransferRequest(0, target))
    assert reply.outcome == Outcome.INVALID and cause in reply.message


def test_planned_handover_has_the_reason_transfer_on_both_sides():
    service = pair()
    service.call(service["n1"], TransferRequest(0, "n2"))
    service.served_by("n2")
    assert "zraft member drain n1" in failback_warning(service.statuses(), "n2")
    service.served_by("n1")
    assert not failback_warning(service.statuses(), "n1")
    reasons = [service.variables(id, event, "REASON")[-1] for id in ("n1", "n2") for event in ("leader", "follower")]
    assert reasons == ["transfer"] * 4


# -- retries -----------------------------------------------------------------------------------------------------------


def test_failed_leader_changed_is_repeated_with_a_backoff_and_when_the_check_recovers():
    """As in redis#2988."""
    service = pair()
    service["n2"].kill()
    service.boot("n2", failing=("leader_changed",))
    service.run(10_000)
    assert service.variables("n2", "leader_changed", "LEADER") == ["n1"] * 6  # After 0.25, 0.5, 1, 2 and 4 s.
    service.says(Level.DEGRADED, "n2 is not ready to run the job: its leader_changed hook failed")
    service["n2"].guard.failing = ()
    service["n2"].set_check(recoveries=1)
    service.run(200)
    service.says(Level.OK)


@pytest.mark.parametrize("is_required", [True, False])
def test_database_that_has_restarted_is_repointed(is_required):
    """As in redis#1297: the restarted replica has forgotten its primary, and its check passes again."""
    service = pair()
    before = len(runs(service["n2"], "leader_changed"))
    service["n2"].set_check(is_required=is_required, confirmed_run=-1)
    service["n2"].set_check(is_required=is_required, recoveries=1)
    service.run(1_000)
    assert service.variables("n2", "leader_changed", "LEADER")[before:] == ["n1"] * is_required


def test_daemon_that_does_not_come_up_is_tried_on_each_node():
    service = Service(1, 1, 1)
    tried = service.until(service.holders)
    for _ in range(2):
        service[tried[-1]].set_check(**FAILS)
        service.run(1_000)
        service[tried[-1]].set_check()
        tried += service.holders()
        service[tried[-1]].set_check(is_unproven=True)
        service.run(300)
        service.says(Level.FAILING, f"check failed on {tried[-2]}, and has not passed on the new leader {tried[-1]}")
    assert sorted(tried) == service.ids
    service[tried[-1]].set_check()
    service.says(Level.OK)


def test_election_does_not_clear_a_failed_leader_changed():
    service = pair(checks={"n2": {"is_required": True}})
    service["n2"].kill()
    service.boot("n2", failing=("leader_changed",))
    service.run(4_500)
    service["n1"].kill()
    service["n2"].guard.failing = ()
    service.run(40_000)
    assert service.led().id == "n2" and not service.holders()


def test_leader_changed_that_fails_on_the_new_leader_does_not_bar_it():
    service = pair(checks={"n2": {"is_required": True}})
    service["n2"].guard.failing = ("leader_changed",)
    service["n1"].kill()
    service.served_by("n2")
    assert service.variables("n2", "leader_changed", "LEADER")[-1] == "n2"


def test_leader_script_is_not_retried_while_a_required_check_fails():
    service = pair(checks={"n2": REQUIRED})
    service["n1"].guard.leader_ends(75)
    service["n1"].set_check(**REQUIRED)
    service.run(5_000)
    assert len(runs(service["n1"], "leader")) == 1
    service["n1"].set_check()
    assert len(runs(service["n1"], "leader")) == 2


def test_failed_cleanup_is_repeated_with_the_current_leader():
    service = pair()
    service["n1"].guard.failing = ("follower",)
    service.call(service["n1"], TransferRequest(0, "n2"))
    service.run(5_000)
    told = [service.variables("n1", "follower", name)[-1] for name in ("LEADER", "PREV_ROLE", "REASON")]
    assert told == ["n2", "leader", "transfer"] and service.holders() == ["n2"]
    service.says(Level.FAILING, "keeps failing on the former leader n1")
    service["n1"].guard.failing = ()
    service.served_by("n1")
    service.says(Level.OK)


def test_last_line_of_a_failed_cleanup_is_private():
    service = pair()
    node = service["n1"]
    node.guard.slow = ("follower",)
    service.call(node, TransferRequest(0, "n2"))
    service.until(lambda: node.guard.running == "follower", "the cleanup runs")
    (seq,) = [seq for seq, run in node.scheduler.runs.active.items() if run.event == "follower"]
    node.guard.reports.append({"kind": "output", "seq": seq, "stream": "stderr", "line": "hunter2"})
    node.guard.script_ends(1)
    service.run(100)
    assert node.replica.status().follower_output == "hunter2"
    assert "hunter2" not in str(node.replica.status(with_private=False))
    assert node.replica.raft.policy.report["follower_failure"] and "hunter2" not in str(node.replica.raft.policy.report)


def test_ignored_failures_are_not_repeated():
    service = pair(failing=("follower", "leader_changed"), on_failure=OnFailure.IGNORE)
    service.run(5_000)
    assert len(runs(service["n3"], "follower")) == 1
    service.says(Level.OK)


@pytest.mark.parametrize("cause", ["host", "check", "script", "stop", "transfer", "drain"])
def test_follower_script_that_always_fails_stops_no_failover(cause):
    service = Service(1, 1, 0, failing=("follower",), mode=Mode.SERVICE)
    service.run(6_000)
    (first,) = service.holders()
    old, other = service[first], "n1" if first == "n2" else "n2"
    {
        "host": old.kill,
        "check": lambda: old.set_check(**FAILS),
        "script": lambda: old.guard.leader_ends(1),
        "stop": old.replica.transfer_leadership,
        "transfer": lambda: service.call(old, TransferRequest(0, other)),
        "drain": lambda: service.drain(first),
    }[cause]()
    service.served_by(other, within_ms=4_000 if cause == "host" else 600)
    told = service[other].guard.told
    service.run(40_000)
    assert service[other].guard.told == told, "no retry follows the leader script"


# -- maintenance -------------------------------------------------------------------------------------------------------


def test_drain_lasts_across_snapshots_and_restarts():
    service = pair()
    assert service.drain("n1").outcome == Outcome.DONE
    service.served_by("n2")
    for _ in range(60):
        service.open_session(service["n2"])
    service.run(1_000)
    for id in service.ids:
        assert service[id].replica.raft.log.first_index > 10
        service[id].kill()
        service.boot(id)
    service.run(15_000)
    assert service.named() == {"", "n2"}
    service.says(Level.DEGRADED, "n1 is drained")
    service.drain("n1", False)
    service.served_by("n1")


@pytest.mark.parametrize("cause", ["drained", "does not answer", "check fails", "paused"])
def test_drain_that_would_leave_no_service_is_refused(cause):
    service = pair()
    {
        "drained": lambda: service.drain("n2"),
        "does not answer": service["n2"].kill,
        "check fails": lambda: service["n2"].set_check(**REQUIRED),
        "paused": lambda: service.call(service["n1"], HooksPause(0, True)),
    }[cause]()
    service.run(1_500)
    reply = service.drain("n1")
    assert reply.outcome == Outcome.INVALID and cause in reply.message


def test_removal_ends_a_drain():
    service = pair()
    service.drain("n2")
    service.call(service["n1"], MembershipChange(0, remove=("n2",)))
    assert service.statuses()["n1"].drained == ()
    assert "not a member" in service.drain("n2").message


@pytest.mark.parametrize("fault", ["check", "link"])
@pytest.mark.parametrize(("configured", "first_ms"), [(None, 2_000), (5_000, 5_000)])
def test_flapping_node_waits_longer_each_time(fault, configured, first_ms):
    """As in openshift/baremetal-runtimecfg#198. The standbys take turns, so each must know the count."""
    service = Service(10, 1, 1, failback_after_ms=configured)
    service.served_by("n1")
    waits = []
    for standby in ("n2", "n3", "n2"):
        service.isolate("n1") if fault == "link" else service["n1"].set_check(**FAILS)
        service.run(5_000)
        service.call(service.led(), TransferRequest(0, standby))
        service.run(1_500)
        service.heal()
        service["n1"].set_check()
        waits.append(service.served_by("n1", 30_000))
    assert waits == pytest.approx([first_ms, 2 * first_ms, 4 * first_ms], abs=300)


def test_without_failback_a_failed_check_still_moves_the_script():
    """As in kube-keepalived-vip#72, where nopreempt kept a failed master."""
    service = Service(10, 1, 0, checks={"n1": FAILS}, failback_after_ms=inf)
    service.served_by("n2")
    service["n1"].set_check()
    service.run(20_000)
    assert not runs(service["n1"], "leader") and not failback_warning(service.statuses(), "n2")
    service["n2"].set_check(**FAILS)
    assert service.served_by("n1") < 500


def test_holder_that_stops_in_a_pause_is_failing():
    service = pair()
    service.call(service["n1"], HooksPause(0, True))
    service.run(300)
    service.says(Level.DEGRADED, "paused")
    service["n1"].kill()
    service.run(3_000)
    service.says(Level.FAILING, "its node n1 is unreachable")
    service.boot("n1")
    service.run(5_000)
    service.says(Level.FAILING, "job stopped on n1")


# -- displays ----------------------------------------------------------------------------------------------------------


def test_failing_check_of_a_tie_breaker_is_harmless():
    pair(checks={"n3": FAILS}).says(Level.OK)


def test_monitor_and_metrics_name_the_unfit_node_and_the_cause():
    statuses = pair(checks={"n2": FAILS}).statuses()
    count = voter_count(statuses)
    row = node_row("n2", Seen(0, 0, statuses["n2"], False), Cluster(statuses, {}, [], [], count))
    assert (row.mark, row.about) == ("!", "priority 1; not ready: health check fails: exit code 1")
    assert {
        'zraft_voter_unfit{reason="its health check fails: exit code 1",voter="n2"} 1.0',
        'zraft_voter_priority{voter="n1"} 10.0',
        'zraft_service_failing{reason=""} 0.0',
    } <= {*text_of(Reading(None, None, voters=count)).decode().splitlines()}
