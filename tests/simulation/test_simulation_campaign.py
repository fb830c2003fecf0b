"""Many simulations on several processes within a time limit, and the command `zraft simulate`."""

import itertools
import json
from collections.abc import Iterable, Iterator
from random import Random
from typing import Any

import pytest

from zraft.cli import commands, simulate
from zraft.errors import ConfigError
from zraft.machines.kv.store import KeyValueStore
from zraft.simulation import campaign as campaigns
from zraft.simulation.campaign import Summary, campaign
from zraft.simulation.machines import request_methods
from zraft.simulation.plan import Plan, Recipe
from zraft.simulation.run import Report

BAD_SEED = 16


def run_simulation(plan: Plan) -> Report:
    """Replace `run`: one seed fails if its plan has the fault `loss`."""
    report = Report(
        plan.seed, events=1_000, virtual_ms=36e5, operations=10, judged=9, hits={"loss": 2}, checked={"I5": 3}
    )
    if plan.seed != BAD_SEED or "loss" not in plan.faults:
        return report
    return Report(plan.seed, events=500, broken="I5", violation="I5 does not hold: it changed", where="log.py:7")


@pytest.fixture
def _pretended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(campaigns, "run", run_simulation)
    monkeypatch.setattr(simulate, "run", run_simulation)


def recipes(count: int) -> Iterator[Recipe]:
    return (Recipe(seed, nodes=3, events=300, clients=3) for seed in range(count))


@pytest.mark.usefixtures("_pretended")
def test_summary_adds_reports() -> None:
    summary = Summary()
    for recipe, report in campaign([Recipe(seed) for seed in range(10, 20)], jobs=1):
        summary.add(recipe, report)
    assert (summary.seeds, summary.events, summary.operations, summary.judged) == (10, 9_500, 90, 81)
    assert (summary.hits["loss"], summary.checked["I5"], summary.virtual_ms) == (18, 27, 9 * 36e5)
    assert [recipe.seed for recipe, _ in summary.failures] == [BAD_SEED]


@pytest.mark.usefixtures("_pretended")
def test_no_simulation_starts_after_the_budget() -> None:
    assert not list(campaign(recipes(5), jobs=1, budget_s=0))


@pytest.mark.processes
def test_several_processes_give_the_same_reports() -> None:
    alone = {recipe.seed: report for recipe, report in campaign(recipes(2), jobs=1)}
    together = {recipe.seed: report for recipe, report in campaign(recipes(2), jobs=2)}
    assert together == alone
    assert all(report.events >= 300 and report.trace for report in alone.values())


@pytest.mark.parametrize("given", [["text"], [], None, b"bytes"])
def test_invalid_commands_of_user_machine_are_reported(given: object) -> None:
    machine = KeyValueStore()
    machine.simulated_commands = lambda random: given  # type: ignore[attr-defined]
    commands_of, queries_of = request_methods(machine)
    with pytest.raises(
        ConfigError, match=r"KeyValueStore.simulated_commands\(\) returned .*; it must return a list of bytes"
    ):
        commands_of(Random(1))
    assert queries_of is None


# -- the command -------------------------------------------------------------------------------------------------------


def run(*arguments: str) -> int:
    return commands.run(["simulate", *arguments, "--jobs", "1"])


@pytest.mark.usefixtures("_pretended")
def test_simulate_prints_summary(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "0..10") == 0
    out = capsys.readouterr().out
    assert "10 seeds, 0 failed; 10,000 events, 10.0 simulated hours" in out
    assert "Ran 100 client operations; 90 were checked both" in out
    assert "Reached 1 kind of faults" in out
    assert "Made 30 checks of 1 guarantee." in out


@pytest.mark.usefixtures("_pretended")
def test_simulate_exits_with_1_and_prints_replay_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "10..20") == 1
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "seed 16 fails: I5 does not hold: it changed (log.py:7)"
    assert lines[1] == "  zraft simulate --replay 16"
    assert lines[2] == "smaller: zraft simulate --replay 16 --nodes 1 --clients 1 --events 1 --faults loss"


@pytest.mark.usefixtures("_pretended")
def test_replay_runs_the_printed_recipe(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--replay", "16", "--nodes", "1", "--clients", "1", "--events", "1", "--faults", "loss") == 1
    assert "smaller" not in capsys.readouterr().out
    assert run("--replay", "16", "--faults", "none") == 0


@pytest.mark.usefixtures("_pretended")
def test_interrupted_simulate_prints_summary(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def cut_short(recipes: Iterable[Recipe], **options: Any) -> Iterator[campaigns.Finished]:
        yield from itertools.islice(campaign(recipes, **options), 8)
        raise KeyboardInterrupt

    monkeypatch.setattr("zraft.cli.simulate.campaign", cut_short)
    assert run("--seeds", "10..20") == 1
    lines = capsys.readouterr().out.splitlines()
    assert lines[:2] == ["seed 16 fails: I5 does not hold: it changed (log.py:7)", "  zraft simulate --replay 16"]
    assert lines[2].startswith("8 seeds, 1 failed")
    assert run("--seeds", "0..10") == commands.INTERRUPTED
    assert "8 seeds, 0 failed" in capsys.readouterr().out


@pytest.mark.usefixtures("_pretended")
def test_long_range_of_seeds_ends_with_the_budget(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", f"0..{10**18 - 1}", "--budget-s", "0.001", "--faults", "none") == 0
    assert ", 0 failed; " in capsys.readouterr().out


@pytest.mark.usefixtures("_pretended")
def test_simulate_prints_json(capsys: pytest.CaptureFixture[str]) -> None:
    assert run("--seeds", "16..18", "--json", "--no-shrink") == 1
    found = json.loads(capsys.readouterr().out)
    assert (found["seeds"], found["events"], found["judged"], found["smaller"]) == (2, 1_500, 9, None)
    (failure,) = found["failures"]
    assert (failure["seed"], failure["broken"], failure["replay"]) == (16, "I5", "zraft simulate --replay 16")


@pytest.mark.usefixtures("_pretended")
@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--seeds", "7"], "'7' is not a range of seeds"),
        (["--seeds", "9..9"], "'9..9' is not a range of seeds"),
        (["--seeds", f"0..{10**23}"], f"'0..{10**23}' is not a range of seeds"),
        (["--faults", "loss,rain"], "unknown kind 'rain'"),
        (["--faults", ""], "unknown kind ''"),
        (["--replay", "3", "--seeds", "0..9"], "give one of them"),
        (["--machine", "nowhere:At"], "there is no module nowhere"),
        (["--machine", "nocolon"], "--machine nocolon: must be MODULE:CLASS"),
        (["--nodes", "0"], "--nodes"),
    ],
)
def test_simulate_refuses_invalid_arguments(arguments: list[str], told: str) -> None:
    with pytest.raises(ConfigError, match=told):
        run(*arguments)
