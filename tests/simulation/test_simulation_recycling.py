"""A worker with ``on_success: restart``: its start period, and the launcher of a daemon that passes for one."""

from math import inf

import pytest

from tests.simulation.job_trials import levels, started
from zraft.admin.observe.verdict import Level
from zraft.client.observe.ready_wait import awaited_run
from zraft.job.state.job_state import Cause, Phase, job_state
from zraft.simulation.jobs.model import Version

SLOW_WORKER = Version(9_000, crash_ms=15_000, exit_code=0)
LAUNCHER = Version(inf, crash_ms=1_500, exit_code=0, leaves_helper=True)


def term(trial):
    return max(each.term for each in trial.statuses().values())


@pytest.mark.parametrize("check", ["plain", "required"])
def test_each_run_of_a_slow_worker_has_its_start_period(check):
    """As in kubernetes/kubernetes#141155, where a restarted container counted as started already."""
    trial = started(SLOW_WORKER, on_success="restart", check=check, start_period_ms=14_000)
    assert Level.FAILING not in levels(trial.watch(40_000))
    assert (term(trial), len(trial.service.runs)) == (1, 3)


def test_runs_that_never_pass_share_one_start_period():
    """As in kunchenguid/firstmate#2921, where runs that were just long enough reset the count of failures for ever."""
    trial = started(Version(crash_ms=3_000, exit_code=0), on_success="restart", check="plain", start_period_ms=10_000)
    trial.watch(6_000)
    trial.deploy(Version(inf, crash_ms=1_200, exit_code=0), job_state(trial.statuses()).node)
    trial.watch(10_000)
    assert term(trial) == 1
    trial.watch(12_000)
    assert term(trial) == 2


@pytest.mark.parametrize("has_address", [False, True])
@pytest.mark.parametrize("repaired", [Version(), Version(crash_ms=1_500, exit_code=0)])
def test_launcher_is_not_well_until_it_stays_in_the_foreground(has_address, repaired):
    """As in Unitech/pm2#5074, the job is a script that returns once it has started the program."""
    trial = started(LAUNCHER, on_success="restart", has_address=has_address)
    trial.watch(6_000)
    verdicts = trial.watch(5_000)
    assert levels(verdicts) == {Level.DEGRADED} and all("in the foreground" in each.advice for each in verdicts)
    job = job_state(trial.statuses())
    assert (job.phase, job.cause) == (Phase.DEGRADED, Cause.DAEMON_LOOP)
    awaited = awaited_run(trial.statuses(), 0)
    assert awaited.readiness == "failed" and "in the foreground" in awaited.text
    trial.deploy(repaired, job.node)
    assert trial.watch(5_000)[-1].level is Level.OK and term(trial) == 1


@pytest.mark.parametrize("start_period_ms", [0, 30_000])
def test_launcher_whose_check_fails_gets_the_same_advice(start_period_ms):
    launcher = LAUNCHER._replace(crash_ms=1_100)
    trial = started(launcher, on_success="restart", check="plain", start_period_ms=start_period_ms)
    trial.watch(6_000)
    assert [each for each in trial.watch(15_000) if "in the foreground" not in each.advice] == []


def test_worker_that_leaves_a_helper_now_and_then_is_ok():
    worker = Version(crash_ms=1_200, exit_code=0)
    trial = started(worker, on_success="restart")
    trial.watch(4_000)
    for _ in range(25):
        trial.deploy(worker._replace(leaves_helper=len(trial.service.runs) % 2 == 0), *trial.context.ids)
        assert trial.watch(1)[-1].level is Level.OK
