"""The verdict beside a job whose true state is known (V1, V2)."""

from math import inf

import pytest
from msgspec.structs import replace

from tests.simulation.job_trials import levels, started
from zraft.admin.observe.verdict import Level, Verdict, judge
from zraft.client.observe.ready_wait import awaited_run
from zraft.simulation.jobs.model import MISSING, Version
from zraft.simulation.jobs.trial import JobTrial
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation


@pytest.mark.medium
@pytest.mark.parametrize("seed", [13, *(pytest.param(each, marks=pytest.mark.long) for each in (34, 45, 81, 143))])
def test_verdict_is_true_for_a_drawn_job(seed):
    """In these seeds the leader changes or restarts during an outage, which must not count as an ordinary start."""
    trial = JobTrial(draw(seed))
    trial.run()
    assert trial.context.checker.checked["V1"] > 50 and trial.context.checker.checked["V2"] >= 2


@pytest.mark.parametrize(("version", "found"), [(Version(crash_ms=3_000), "crash loop"), (Version(inf), "down for")])
def test_verdict_that_is_always_ok_fails_truth(version, found):
    with pytest.raises(Violation, match=f"V1.*the service is (in a )?{found}"):
        started(version, judge=lambda statuses: Verdict(Level.OK, "")).watch(20_000)


@pytest.mark.medium
def test_verdict_that_is_never_ok_is_a_false_alarm():
    with pytest.raises(Violation, match="V2.*the service is up"):
        started(nodes=1, judge=lambda statuses: Verdict(Level.DEGRADED, "")).expect_ok()


def test_check_that_passes_does_not_hide_a_crash_loop():
    """As in Yelp/pgctl#208. Nor does the verdict flicker between the crashes, as in vtmocanu/uzi#145."""
    trial = started(Version(crash_ms=3_000), check="plain")
    trial.watch(14_000)
    assert levels(trial.watch(15_000)) == {Level.FAILING}


@pytest.mark.parametrize("has_address", [False, True])
def test_oneshot_is_ready_only_at_its_exit(has_address):
    trial = started(Version(8_000), mode="oneshot", has_address=has_address)
    assert "the oneshot has not exited" in trial.watch(7_000)[-1].advice
    assert trial.watch(4_000)[-1].level is Level.OK


def test_slow_service_comes_up_and_the_verdict_names_the_start_period():
    """As in acassen/keepalived#731."""
    trial = started(Version(9_000), nodes=2, check="plain")
    assert any("--start-period" in each.advice for each in trial.watch(10_000))
    trial.expect_ok()
    assert len(trial.service.runs) <= 5


def test_required_check_earns_no_more_time():
    trial = started(Version(9_000), nodes=2, check="required")
    trial.watch(25_000)
    assert len(trial.service.runs) > 4 and all(each.lasted_ms(trial.context.now) < 6_000 for each in trial.service.runs)


def test_start_period_keeps_the_run_and_is_not_ok():
    trial = started(Version(9_000), check="plain", start_period_ms=15_000)
    verdict = trial.watch(9_000)[-1]
    assert verdict.level is Level.DEGRADED and "--start-period" in verdict.advice
    assert trial.watch(5_000)[-1].level is Level.OK and len(trial.service.runs) == 1


def test_run_on_an_unfit_node_is_starting_until_its_own_check_decides():
    trial, seen = started(nodes=1, check="only_one"), []
    for _ in range(20):
        trial.watch(1)
        seen.append(awaited_run(trial.statuses(), inf).readiness)
    assert [*dict.fromkeys(filter(None, seen))] == ["starting", "ready"]


@pytest.mark.parametrize("has_address", [False, True])
def test_crashed_daemon_of_a_start_script_is_degraded_and_nothing_moves(has_address):
    trial = started(Version(forks=True), mode="oneshot", has_address=has_address)
    assert trial.watch(12_000)[-1].level is Level.OK
    assert "are gone" in trial.watch(8_000)[-1].advice
    assert levels(trial.watch(5_000)) == {Level.DEGRADED} and len(trial.service.runs) == 1


def test_ignored_failure_behind_an_address_is_told():
    trial = started(Version(inf, 100), mode="oneshot", on_failure="ignore", has_address=True)
    assert "exit code 1" in trial.watch(6_000)[-1].text and len(trial.service.runs) == 1


def test_node_with_the_address_takes_the_script_back():
    trial = started(has_address=True, without_address=("n2", "n3"))
    trial.expect_ok()
    trial.restart_leader()
    assert trial.watch(8_000)[-1].lines()[0].startswith("OK  Leader: n1")


def test_loss_of_the_only_node_with_a_script_is_failing():
    trial = started(without_script=("n2", "n3"))
    assert "No other node has the job" in trial.watch(6_000)[-1].advice
    trial.simulation.nodes["n1"].stays_down = True
    trial.simulation.nodes["n1"].kill()
    assert trial.watch(3_000)[-1][:2] == (Level.FAILING, "No node can run the job.")


@pytest.mark.parametrize("has_address", [False, True])
def test_service_that_exits_with_0_and_leaves_a_helper_is_started_again(has_address):
    """As in Supervisor/supervisor#1387, a process that is left must not pass for the service."""
    trial = started(Version(crash_ms=6_000, exit_code=0, leaves_helper=True), has_address=has_address)
    verdict = trial.watch(22_000)[-1]
    assert len(trial.service.runs) == 4
    assert (
        "run the program in the foreground" in verdict.advice.lower() and "--on-success restart" not in verdict.advice
    )


@pytest.mark.parametrize("has_address", [False, True])
def test_service_that_goes_into_the_background_runs_on_and_is_degraded(has_address):
    trial = started(Version(crash_ms=200, exit_code=0, leaves_helper=True), has_address=has_address)
    verdict = trial.watch(8_000)[-1]
    assert (verdict.level, len(trial.service.runs)) == (Level.DEGRADED, 1)
    assert "in the foreground" in verdict.advice


@pytest.mark.parametrize(("has_address", "leaves_helper"), [(False, False), (False, True), (True, True)])
def test_worker_that_recycles_itself_is_ok_and_stays_in_its_term(has_address, leaves_helper):
    worker = Version(crash_ms=1_200, exit_code=0, leaves_helper=leaves_helper)
    trial = started(worker, on_success="restart", has_address=has_address, check="plain" if leaves_helper else "")
    trial.watch(4_000)
    assert levels(trial.watch(8_000)) == {Level.OK}
    (leader,) = [each for each in trial.statuses().values() if each.role == "leader"]
    assert (leader.term, leader.script.restarts) == (1, len(trial.service.runs) - 1)
    assert leader.script.restarts >= 8


def test_sick_worker_that_recycles_itself_fails_over():
    trial = started(Version(crash_ms=1_200, exit_code=0), on_success="restart", check="plain")
    trial.watch(4_000)
    (sick,) = [each.id for each in trial.simulation.leaders()]
    trial.deploy(Version(inf, crash_ms=1_200, exit_code=0), sick)
    trial.watch(8_000)
    assert [each.id != sick for each in trial.simulation.leaders()] == [True]


@pytest.mark.medium
@pytest.mark.parametrize("healthy", ["n1", "n2", "n3"])
def test_two_broken_nodes_do_not_starve_the_healthy_one(healthy):
    """Each run outlasts the backoff, so a broken node is always ready to lead again."""
    trial = started()
    trial.expect_ok()
    trial.repair_only(healthy, Version(crash_ms=12_000))
    trial.watch(40_000)
    assert [each.id for each in trial.simulation.leaders()] == [healthy] and trial.watch(1)[-1].level is Level.OK


@pytest.mark.parametrize("check", ["", "required"])
def test_standby_without_the_program_is_unfit_and_is_passed_over(check):
    trial = started(check=check)
    trial.watch(6_000)
    (old,) = trial.simulation.leaders()
    broken, able = sorted({*trial.context.ids} - {old.id})
    trial.deploy(MISSING, old.id, broken)
    verdict = trial.watch(5_000)[-1]
    assert (
        verdict.level is Level.DEGRADED
        and f"{broken} is not ready to run the job: it cannot start the job" in " ".join(verdict.lines())
    )
    assert len(trial.service.runs) == 1, "the check never ends a running job"
    trial.restart_leader()
    trial.watch(4_000)
    assert [each.id for each in trial.simulation.leaders()] == [able] and len(trial.service.runs) == 2


def test_verdict_that_misses_a_standby_without_the_program_fails_truth():
    trial = started(judge=lambda statuses: Verdict(Level.OK, ""))
    trial.deploy(MISSING, "n2", "n3")
    with pytest.raises(Violation, match="V1.*without its program"):
        trial.watch(1_000)


def test_check_that_passes_only_beside_the_job_gets_the_advice_of_the_flag():
    trial = started(check="only_one")
    trial.watch(10_000)
    statuses = trial.statuses()
    plain = {
        id: replace(each, condition=replace(each.condition, is_check_only_one=False)) for id, each in statuses.items()
    }
    assert "--leader-check" in " ".join(judge(plain).lines()) and judge(statuses).level is Level.OK


def test_restart_does_not_bring_back_the_verdict_of_an_old_failover():
    trial = started(check="plain", start_period_ms=15_000)
    trial.deploy(Version(hang_ms=3_000), *trial.context.ids)
    trial.watch(3_000)
    (old,) = trial.simulation.leaders()
    trial.deploy(Version(start_ms=2_000), *trial.context.ids)
    assert trial.watch(20_000)[-1].level is Level.OK
    (new,) = trial.simulation.leaders()
    new.replica.placement.restart_script()
    assert new is not old and Level.FAILING not in levels(trial.watch(10_000))
    assert len(trial.service.runs) == 3
