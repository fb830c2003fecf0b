"""No command of an operator lets two leader scripts run in silence."""

import pytest
from msgspec.structs import replace

from zraft.admin.job.removal import overlap_warning, unbounded_lease
from zraft.replica.requests.successors import pause_refusal
from zraft.simulation.jobs import commands
from zraft.simulation.jobs.commands import CommandTrial
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation
from zraft.wire.requests import HooksPause, Outcome
from zraft.wire.script_lease import LeaseView


def after(steps):
    trial = CommandTrial(draw(14))
    trial.simulation.run_for(3_000)
    (holder,) = (each.id for each in trial.simulation.leaders())
    actions = {
        "pause": lambda: trial.ask(HooksPause(1, True)),
        "resume": lambda: trial.ask(HooksPause(1, False)),
        "cut": lambda: trial.cut(holder),
        "heal": trial.heal,
        "remove": lambda: trial.remove(holder),
        "replace": lambda: trial.remove(holder, is_replaced=True),
        "promote": trial.promote,
    }
    for step in steps.split():
        actions[step]()
        trial.simulation.run_for(5_000)
    return trial, holder


@pytest.mark.parametrize("seed", [14, *(pytest.param(each, marks=pytest.mark.long) for each in range(4))])
def test_drawn_commands_cause_no_overlap(seed):
    trial = CommandTrial(draw(seed))
    trial.run()
    assert trial.context.checker.checked["I23"] > 1


@pytest.mark.medium
@pytest.mark.parametrize(
    "steps", ["pause cut resume remove", "pause cut remove resume", "pause replace cut resume promote"]
)
def test_removal_overlaps_only_if_its_warning_is_ignored(steps, monkeypatch):
    """As in ClusterLabs/PAF#15, where a primary that was cut off and not fenced kept running."""
    after(steps)
    monkeypatch.setattr(commands, "unbounded_lease", lambda *_: None)
    with pytest.raises(Violation, match="I23"):
        after(steps)


def test_no_pause_begins_while_its_holder_is_being_replaced():
    """The simulator found this overlap: the replacement was complete only after the pause and the cut."""
    trial, holder = after("replace pause cut resume promote")
    serving = [each.id for each in trial.simulation.running() if each.scripts.serving_term]
    assert len(serving) == 1 and holder not in serving


@pytest.mark.medium
@pytest.mark.parametrize(
    ("steps", "warns"),
    [
        ("cut", False),
        ("pause cut", True),
        ("pause cut resume", True),
        ("pause resume cut", False),
        ("pause cut resume heal", False),
    ],
)
def test_only_a_silent_holder_without_a_deadline_needs_a_yes(steps, warns):
    trial, holder = after(steps)
    statuses = {id: each for id, each in trial.statuses().items() if each.script_lease and id != holder}
    assert bool(overlap_warning(unbounded_lease(statuses, [holder]), answers=False)) is warns
    assert unbounded_lease(statuses, statuses.keys()) is None


def test_holder_that_may_have_missed_the_resume_needs_a_yes_although_it_has_just_answered():
    waited_for = LeaseView("n1", 1, 0, held=False, unbounded=True)
    assert overlap_warning(waited_for, answers=True)
    assert not overlap_warning(replace(waited_for, paused=True), answers=True)


def test_holder_whose_guard_has_proved_the_end_needs_no_yes():
    trial, holder = after("pause")
    trial.simulation.nodes[holder].stays_down = True
    trial.simulation.nodes[holder].kill()
    trial.simulation.run_for(5_000)
    assert unbounded_lease(trial.statuses(), [holder]) is None


def test_end_of_a_pause_waits_until_the_pause_is_applied():
    trial, holder = after("")
    trial.cut(holder)
    trial.ask(HooksPause(1, True))
    trial.simulation.run_for(100)
    process = trial.simulation.nodes[holder].process
    assert pause_refusal(HooksPause(2, False), process.raft, process.machines).outcome == Outcome.REFUSED
