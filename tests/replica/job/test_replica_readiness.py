"""Ready runs, crash loops, and what waits for them. In virtual time."""

import time
from math import inf

import pytest
from msgspec import to_builtins

from tests.hooks.scheduler_rig import guard_report
from tests.replica.virtual_environment import ListGuard, ended
from tests.replica.virtual_service import FAILS, Service, pair
from zraft.admin.observe.verdict import Level
from zraft.client.observe.ready_wait import await_run, awaited_run, drain_notes, is_standby
from zraft.config.job.definition import Mode
from zraft.errors import ZraftError
from zraft.floating_ip.command_line import Call
from zraft.gateway.metrics import Reading, text_of
from zraft.gateway.ui.scene import script_state
from zraft.hooks.deciding.health_check import CheckContext, CheckSettings, CheckState
from zraft.hooks.deciding.run_history import RunHistory
from zraft.hooks.programs import Program
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event
from zraft.wire.readiness import Course, Crashes, Readiness, RunSummary
from zraft.wire.voter_count import voter_count

pytestmark = pytest.mark.medium


def running(service):
    """Wait until a leader script runs, and return its node."""

    def found():
        return [each for each in service.running if (run := each.replica.status().script) and run.state == "runs"]

    service.until(found, "a script runs", 60_000)
    return found()[0]


def report(node, kind, **fields):
    node.guard.reports.append({"kind": kind, "seq": node.scheduler.leader_hook.last.course.seq, **fields})
    node.turn()


def crash(service, times=1, after_ms=3_000, code=1):
    for _ in range(times):
        node = running(service)
        service.run(after_ms)
        report(node, "output", line="no database", stream="stderr")
        node.guard.leader_ends(code)
        node.turn()


def restart(service, *ids):
    for id in ids:
        service[id].kill()
        service.boot(id)
        service.run(300)


def alone(**programs):
    service = Service(1)
    service.programs |= programs
    restart(service, "n1")
    return service, running(service)


# -- the verdict -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("times", "code"), [(1, 1), (1, 127), (2, 1)])
def test_good_failover_is_ok_at_once(times, code):
    service = Service(1, 1, 1)
    crash(service, times, code=code)
    running(service)
    service.says(Level.OK)


def test_exit_code_75_makes_no_crash_loop():
    service = Service(1)
    crash(service, 4, code=75)
    running(service)
    service.run(1_100)
    service.says(Level.OK)


def test_crash_loop_outlasts_restarts_and_so_does_its_end():
    service = Service(1, 1, 1)
    crash(service, 3)
    holder = running(service)
    restart(service, *(id for id in service.ids if id != holder.id))
    service.run(5_000)
    service.says(Level.FAILING, "3 runs in a row")
    service.run(700)
    service.says(Level.OK)
    restart(service, holder.id)
    running(service)
    service.says(Level.OK)


@pytest.mark.parametrize(("is_only_one", "level"), [(False, Level.FAILING), (True, Level.OK)])
def test_failed_checks_make_a_crash_loop_but_switchovers_do_not(is_only_one, level):
    service = Service(1, 1, 0)
    for _ in range(3):
        holder = running(service)
        service.run(2_000)
        holder.set_check(**FAILS, is_only_one=is_only_one)
        service.run(500)
        holder.set_check()
    service.says(level)


def test_line_of_the_address_holder_is_not_the_last_line_of_the_job():
    service, node = alone(leader=Program(("/ip",), addresses=Call(("10.0.0.9/24",), ("/job",))))
    for line in ("no database", "floating-ip: 10.0.0.9/24 is here again, on eth1"):
        report(node, "output", line=line, stream="stdout")
    report(node, "exited", exit_code=1, left=[7])
    assert service.status(node).script.output == "no database"


def test_late_news_of_an_earlier_crash_counts():
    history, run = RunHistory("n2", has_job=True), Course(4, 1, Readiness.FAILED, lasted_ms=10)
    history.follow(run)
    assert history.heard(RunSummary((3, 9), "n1", False, Crashes(2, 500)))
    history.follow(run)
    assert history.newest.crashes == Crashes(3, 500)


def test_removed_script_leaves_no_crash_loop():
    service = Service(1, 1, 1)
    crash(service, 3)
    service.programs = {event: each for event, each in service.programs.items() if event != "leader"}
    for id in service.ids:
        restart(service, id)
        service.run(2_000)
    service.says(Level.OK)


@pytest.mark.parametrize(
    ("crashes", "check", "level", "text"),
    [(3, {}, Level.FAILING, "crash loop"), (0, {"is_unproven": True}, Level.DEGRADED, "is not ready")],
)
def test_status_monitor_page_and_metrics_agree(crashes, check, level, text):
    """Each looks between two crashes, which hid the loop in onyx-dot-app/onyx#13616."""
    service = Service(1, 1, 1, checks=dict.fromkeys(("n1", "n2", "n3"), check))
    crash(service, crashes)
    holder = running(service)
    service.run(4_000)
    service.says(level, text)
    statuses, model = service.statuses(), MonitorModel(service.ids)
    for id, each in statuses.items():
        model.add(Event(1, "zraft", id, "b", 1, 0, each.term, each.role, "status", to_builtins(each)), 0)
    scene = model.scene(0, 0)
    assert scene.verdict.level is level and text in next(row for row in scene.nodes if row.name == holder.id).about
    assert text in script_state(scene.nodes)[1] and script_state(scene.nodes)[2]
    lines = text_of(Reading(None, None, voters=voter_count(statuses))).decode().splitlines()
    (raised,) = [line for line in lines if line.startswith("zraft_service_") and line.endswith(" 1.0")]
    assert level.lower() in raised and text in raised


def test_start_gets_three_seconds_and_one_round_of_the_check():
    service = Service(1, checks={"n1": {"is_unproven": True, "round_ms": 3_000}})
    running(service)
    service.run(5_800)
    service.says(Level.OK, "starting")
    service.run(400)
    service.says(Level.DEGRADED, "its health check has not passed")


def test_second_of_a_run_begins_when_its_address_is_there():
    service = Service(1, checks={"n1": {"lacks_address": True}})
    node = running(service)
    service.run(2_000)
    node.set_check()
    service.run(900)
    assert service.status(node).script.readiness == "starting"
    service.run(200)
    assert service.status(node).script.readiness == "ready"


def test_drain_of_the_only_standby_replaces_its_fault():
    service = pair(checks={"n2": FAILS})
    service.says(Level.DEGRADED)
    service.drain("n2")
    service.says(Level.DEGRADED, "since n2 is drained")


def test_script_that_fails_and_leaves_a_process_has_failed():
    service, node = alone()
    report(node, "exited", exit_code=3, left=[7])
    service.says(Level.FAILING, "exit code 3")


def test_check_that_passes_afterwards_excuses_a_lost_daemon():
    service, node = alone(leader=Program(("/start",), 9, Mode.ONESHOT))
    check = CheckState(CheckSettings(("/check",), "n1", "c", {}, "/", 1, 1, rise=1, fall=1))
    report(node, "exited", exit_code=0, left=[7])
    service.run(100)
    for now, level in enumerate((Level.DEGRADED, Level.OK)):  # The first check begins before the loss.
        check.observe(node.scheduler.node_condition.check_context, now)
        seq = check.tick(now)["seq"]
        report(node, "ended", exit_code=0, reason="exit", daemon_exit=1)
        check.observe(node.scheduler.node_condition.check_context, now)
        check.reported(guard_report(ended(seq, "exit")))
        node.set_check(**check.result._asdict())
        service.says(level)


@pytest.mark.parametrize(
    ("line", "after_ms", "has_mode", "warns"),
    [
        ("job", 11_000, False, True),
        ("job $(date) | tee log", 100, False, True),
        ("job 'a|b' || true", 9_000, False, False),
        ("job | tee log", 11_000, True, False),
    ],
)
def test_exit_with_zero_warns_if_the_script_looks_like_a_service(line, after_ms, has_mode, warns):
    """As in rq/django-rq#184."""
    service, node = alone(leader=Program(("/bin/sh", "-c", line), is_mode_given=has_mode))
    crash(service, after_ms=after_ms, code=0)
    service.says(Level.OK)
    assert ("--leader-mode service" in " ".join(service.status(node).warnings)) is warns


# -- a job that can run does run ---------------------------------------------------------------------------------------


def test_standby_takes_over_after_a_rollback():
    service = Service(1, 1, 0)
    crash(service, 2, after_ms=10, code=127)
    first = running(service)
    service.run(5_000)
    first.kill()
    assert running(service) is not first


@pytest.mark.parametrize(("how", "within_ms"), [("stop", 100), ("loss", 1_100)])
def test_job_that_fails_everywhere_delays_no_election(how, within_ms):
    service = Service(1, 1, 1)
    crash(service, 12, after_ms=10)
    service.run(300)
    leader, began = service.led(), service.now
    assert all(each.condition.declines for each in service.statuses().values())
    assert len(leader.replica.raft.election_order()) == 2
    if how == "stop":
        assert leader.replica.transfer_leadership()
        leader.turn()
    else:
        leader.kill()
    service.led(other_than=leader.id)
    assert service.now - began < within_ms


@pytest.mark.parametrize(
    ("settings", "too_short_ms", "period_ms"),
    [
        ({}, 5_000, 10_000),
        ({}, 200_000, 300_000),
        ({"start_period_ms": 7}, 5_000, 7),
        ({"is_only_one": True}, 5_000, 0),
    ],
)
def test_earned_start_period(settings, too_short_ms, period_ms):
    check = CheckState(CheckSettings(("/check",), "n1", "c", {}, "/", 1, 1, rise=1, fall=1, **settings))
    for now in (0, max(0, period_ms - 1), period_ms):
        check.observe(CheckContext(leader_run=1, too_short_ms=too_short_ms), now)
        assert check.result.is_starting is (now < period_ms)


@pytest.mark.parametrize("has_passed", [False, True])
def test_only_a_check_that_never_passed_earns_time(has_passed):
    service = pair(checks={"n1": {"is_unproven": not has_passed}})
    service.run(4_700)
    service["n1"].set_check(**FAILS, is_unproven=not has_passed)
    service.served_by("n2")
    assert service["n1"].scheduler.node_condition.check_context.too_short_ms == pytest.approx(
        0 if has_passed else 5_000, abs=200
    )
    service["n1"].set_check()
    service.served_by("n1")
    service.run(1_000)
    crash(service)
    service.served_by("n2")
    assert not service["n1"].scheduler.node_condition.check_context.too_short_ms, (
        "a run that has come up ends the extra time"
    )


def test_cold_start_keeps_its_leader_and_names_the_follower_script(monkeypatch):
    monkeypatch.setattr(ListGuard, "cleaning", True)
    service = Service(1, 1, 1)
    service.programs["follower"] = Program(("/follower",), 60_000)
    leader = service.led()
    term = leader.term
    report(leader, "started", seq=1, pid=1)
    service.run(4_000)
    service.says(Level.DEGRADED, "its follower hook, which must exit; zraft ends that hook in 56 s")
    for node in sorted(service.running, key=lambda each: each is leader):
        report(node, **ended(1, "exit"))
        service.run(400)
    service.run(2_000)
    assert (service.led(), leader.term) == (leader, term)


# -- the wait of a drain -----------------------------------------------------------------------------------------------


def notes(service, waited_ms=inf):
    statuses = service.statuses()
    return [*drain_notes("n1", awaited_run(statuses, waited_ms, "n1"), statuses)]


def test_drain_waits_for_a_ready_run():
    service = pair()
    assert is_standby("n2", service.statuses()) and not is_standby("n1", service.statuses())
    with pytest.raises(ZraftError, match="has not moved"):
        notes(service)
    service.drain("n1")
    service.served_by("n2")
    assert "still starting on n2" in notes(service)[0] and not is_standby("n1", service.statuses())
    service.run(1_000)
    assert notes(service) == []


@pytest.mark.parametrize("fault", ["script", "check"])
def test_drain_fails_with_the_last_line_of_the_new_run(fault):
    """As in oblien/openship#335, where the start alone counted as a success."""
    service = pair()
    service.drain("n1")
    service.served_by("n2")
    if fault == "script":
        crash(service, after_ms=0)
    else:
        report(service["n2"], "output", line="no database", stream="stdout")
        service["n2"].set_check(**FAILS)
    with pytest.raises(ZraftError, match="failed on n2: .*exit code 1.*no database.*zraft member undrain n1"):
        notes(service, 0)


def test_drain_in_a_crash_loop_waits_for_the_end_of_the_loop(monkeypatch):
    service = Service(1, 1, 1)
    crash(service, 3)
    holder, began = running(service), service.now
    monkeypatch.setattr(time, "sleep", lambda seconds: service.run(seconds * 1_000))
    run, _ = await_run(service.statuses, inf, inf, next(id for id in service.ids if id != holder.id))
    assert run.readiness == "ready" and 6_000 <= service.now - began < 6_500


def test_wait_ignores_an_earlier_failure_and_exit_code_75():
    service = Service(1, 1, 1)
    crash(service)
    crash(service, code=75)
    assert awaited_run(service.statuses(), 1_000).readiness == "starting"
    assert awaited_run(service.statuses(), 5_000).readiness == "failed"


@pytest.mark.parametrize(("had_job", "since"), [(False, 60_000), (True, 0)])
def test_time_without_a_job_is_no_outage(had_job, since):
    history = RunHistory("n1", has_job=had_job)
    history.observe(1, 0, has_leader=True, is_paused=False)
    history.job_changed(has_job=True)
    history.observe(1, 60_000, has_leader=True, is_paused=False)
    assert history.unready_since == since
