"""A job with a stop grace finishes under its lease, a fault cuts that short, and the job always comes back."""

from collections import Counter

import pytest
from msgspec.structs import replace

from zraft.simulation import guard
from zraft.simulation.jobs.long_stops import STOP_GRACE_MS, LongStopTrial, long_stop_plan
from zraft.simulation.jobs.model import Setup
from zraft.simulation.plan import draw
from zraft.simulation.run import run
from zraft.wire.requests import DrainRequest, HooksPause, JobStopRequest, TransferRequest

pytestmark = pytest.mark.medium

STEP_MS = 5_000
"""Longer than an election and the handover time together."""


@pytest.fixture
def trial(monkeypatch):
    """Return a cluster whose job works until it is killed."""
    monkeypatch.setattr(guard, "STUBBORN_SHARE", 1)
    made = LongStopTrial(replace(draw(14), priorities=()), Setup())
    made.simulation.run_for(STEP_MS)
    return made


def take(trial, steps):
    """Take the steps at the job's node, and return its process."""
    (holder,) = trial.context.checker.scripts.in_effect()
    process = trial.simulation.nodes[holder].process
    commands = {
        "restart": trial.restart_script,
        "transfer": lambda: trial.ask(TransferRequest(1, None)),
        "drain": lambda: trial.ask(DrainRequest(1, holder, True)),
        "stop": lambda: trial.ask(JobStopRequest(1, True)),
        "start": lambda: trial.ask(JobStopRequest(1, False)),
        "pause": lambda: trial.ask(HooksPause(1, True)),
        "cut": lambda: trial.cut(holder),
    }
    for step in steps.split():
        if step in commands:
            commands[step]()
        else:
            trial.harm(holder, step, STOP_GRACE_MS)
        trial.simulation.run_for(STEP_MS)
    return process


@pytest.mark.parametrize(
    ("steps", "moves"),
    [
        ("restart", False),
        ("transfer", True),
        ("drain", True),
        ("clean_stop", True),
        ("stop start", False),
        ("restart pause", False),
        ("transfer pause", False),
    ],
)
def test_job_gets_the_whole_stop_grace_and_comes_back(trial, steps, moves):
    first = take(trial, steps)
    assert first.guard.is_finishing and first.raft.is_established
    trial.simulation.run_for(STOP_GRACE_MS)
    assert trial.context.hits["long_stops"] == trial.context.hits["long_stop_used_up"] == 1
    (holder,) = trial.context.checker.scripts.in_effect()
    assert (holder != first.id) is moves


def test_job_that_was_drained_before_a_pause_runs_elsewhere_after_it(trial):
    first = take(trial, "drain pause")
    trial.simulation.run_for(STOP_GRACE_MS)
    trial.ask(HooksPause(1, False))
    trial.simulation.run_for(STEP_MS)
    (holder,) = trial.context.checker.scripts.in_effect()
    assert holder != first.id


def test_stop_is_proved_only_after_the_job_has_finished(trial):
    take(trial, "stop")
    assert not trial.context.stops.is_promised()
    trial.simulation.run_for(STOP_GRACE_MS)
    assert trial.context.stops.is_promised()


@pytest.mark.parametrize("cause", ["restart", "transfer", "clean_stop"])
@pytest.mark.parametrize("fault", ["cut", "freeze", "kill", "link"])
def test_fault_moves_a_finishing_job_in_the_usual_time(trial, cause, fault):
    first = take(trial, f"{cause} {fault}")
    assert any(kind.startswith("long_stop_cut") for kind in trial.context.hits)
    assert not first.guard.is_finishing
    assert len(trial.service.runs) == 2


@pytest.mark.long
def test_drawn_commands_reach_long_stops_and_each_cut():
    """Each change of timing changes which seeds reach a rare cut, so the search goes on until all are reached."""
    missing = {"finished", "cut_deadline", "cut_node_died", "cut_fault", "cut_replaced"}
    for seed in range(60):
        drawn = LongStopTrial(draw(seed))
        drawn.run()
        missing = {end for end in missing if not drawn.context.hits[f"long_stop_{end}"]}
        if seed >= 11 and not missing:
            break
    assert not missing


@pytest.mark.long
def test_long_stops_end_amid_faults():
    hits = Counter()
    for seed in range(5):
        report = run(long_stop_plan(replace(draw(seed, nodes=3), faults={"isolate": 5_000.0, "kill": 5_000.0})))
        assert not report.violation
        hits.update(report.hits)
    assert hits["long_stop_finished"]
    assert any(kind.startswith("long_stop_cut") for kind in hits)


@pytest.mark.long
def test_seed_with_long_stops_runs_both_clusters():
    report = run(replace(draw(1, nodes=3), faults={"long_stops": 1.0}, clients=1, events=500))
    assert not report.violation
    assert report.hits["operator_commands"] and report.checked["L11"]
