"""From the proof of a stop until a start, no leader script runs (I35), and then the job comes back (L10)."""

import pytest
from msgspec.structs import replace

from zraft.replica.job.lease_holder import LeaseHolder
from zraft.simulation.jobs.model import Setup
from zraft.simulation.jobs.stops import StopTrial
from zraft.simulation.plan import draw
from zraft.simulation.run import run
from zraft.simulation.violation import Violation
from zraft.wire.requests import HooksPause, JobStopRequest

pytestmark = pytest.mark.medium

ALONE = Setup(has_follower_script=False)
PAIR = Setup("oneshot")


def after(setup, steps):
    """Take a step every three seconds. Faults hit the first node of the job."""
    trial = StopTrial(replace(draw(14), priorities=()), setup)
    trial.simulation.run_for(3_000)
    (holder,) = trial.context.checker.scripts.in_effect()
    broken = trial.context.broken[holder]
    actions = {
        "stop": lambda: trial.ask(JobStopRequest(1, True)),
        "start": lambda: trial.ask(JobStopRequest(1, False)),
        "pause": lambda: trial.ask(HooksPause(1, True)),
        "resume": lambda: trial.ask(HooksPause(1, False)),
        "cut": lambda: trial.cut(holder),
        "heal": trial.heal,
        "break": lambda: broken.add("follower"),
        "repair": broken.clear,
        "reboot": lambda: trial.simulation.nodes[holder].lose_power("keep_all"),
        "wait": lambda: trial.simulation.run_for(10_000),
    }
    for step in steps.split():
        actions[step]()
        trial.simulation.run_for(3_000)
    return trial.context


@pytest.mark.parametrize(
    ("setup", "steps", "is_proved"),
    [
        (ALONE, "stop", True),
        (ALONE, "stop cut wait heal", True),
        (ALONE, "pause cut resume stop wait", False),
        (ALONE, "pause cut resume stop heal", True),
        (PAIR, "stop", True),
        (PAIR, "break stop wait", False),
        (PAIR, "break stop cut wait", False),
        (PAIR, "break stop repair wait", True),
    ],
)
def test_stop_is_proved_only_when_the_job_is_gone(setup, steps, is_proved):
    stops = after(setup, steps).stops
    assert stops.is_stopped() and stops.is_promised() is is_proved


@pytest.mark.parametrize(("setup", "is_proved"), [(ALONE, True), (PAIR, False)])
def test_time_proves_the_stop_of_a_silent_holder_only_without_a_follower_hook(setup, is_proved):
    trial = StopTrial(replace(draw(14), priorities=()), setup)
    trial.simulation.run_for(3_000)
    (holder,) = trial.context.checker.scripts.in_effect()
    trial.ask(JobStopRequest(1, True))
    assert trial.simulation.run_until(trial.context.stops.is_stopped, 3_000)
    trial.cut(holder)
    trial.simulation.run_for(30_000)
    assert trial.context.stops.is_promised() is is_proved
    trial.heal()
    assert trial.simulation.run_until(trial.context.stops.is_promised, 10_000)


def test_failed_cleanup_counts_on_a_holder_that_has_lost_the_record_of_its_run():
    assert not after(PAIR, "break stop reboot wait").stops.is_promised()
    assert after(PAIR, "break stop reboot repair wait").stops.is_promised()


@pytest.mark.parametrize("setup", [ALONE, PAIR])
def test_job_comes_back_after_a_start(setup):
    assert after(setup, "stop start").checker.scripts.in_effect()


def test_proof_during_a_script_is_found(monkeypatch):
    monkeypatch.setattr(LeaseHolder, "stopped_from", lambda self: 0)
    with pytest.raises(Violation, match="I35 .* during the script"):
        after(ALONE, "pause cut resume stop")


def test_script_after_the_proof_is_found():
    with pytest.raises(Violation, match="I35 .* starts a script"):
        after(ALONE, "stop").stops.leader_started("n1", needs_cleanup=False)


@pytest.mark.long
@pytest.mark.parametrize("setup", [ALONE, PAIR])
def test_drawn_commands_keep_the_promise_of_a_stop(setup):
    trial = StopTrial(draw(1), setup)
    trial.run()
    assert trial.context.checker.checked["I35"] and trial.context.checker.checked["L10"]


@pytest.mark.long
def test_stops_keep_their_promise_amid_faults():
    faults = {"job_stop": 1_000.0, "isolate": 5_000.0, "kill": 5_000.0, "hook_fails": 0.2}
    report = run(replace(draw(1, nodes=3), faults=faults, clients=1, events=6_000))
    assert not report.violation
    assert report.checked["I35"] and report.checked["L7"]
