"""The shrinker makes a failure smaller, and keeps it the same failure. A recipe replays it."""

import shlex
from collections.abc import Callable

import msgspec
import pytest

from zraft.errors import ConfigError
from zraft.simulation.campaign import SHRINK_RUNS_MAX, Shrinker
from zraft.simulation.plan import Plan, Recipe
from zraft.simulation.run import Report

pytestmark = pytest.mark.medium

SEED = 11
FAILED = Report(SEED, events=5_000, broken="I5", violation="I5 does not hold")


def drawn() -> tuple[str, ...]:
    return tuple(Recipe(SEED).plan().faults)


def shrunk(fails: Callable[[Plan], str], has_time: Callable[[], bool] = lambda: True) -> tuple[Recipe, int]:
    """Shrink a failure, for which `fails` returns the invariant. Return the recipe and the number of runs."""
    plans: list[Plan] = []

    def attempt(plan: Plan) -> Report:
        plans.append(plan)
        broken = fails(plan)
        return Report(plan.seed, events=plan.events // 2 if broken else plan.events, broken=broken)

    return Shrinker(Recipe(SEED), FAILED, attempt, has_time).run(), len(plans)


def test_shrinker_removes_what_is_not_needed() -> None:
    kinds = drawn()
    needed = {kinds[1], kinds[-2]}

    def fails(plan: Plan) -> str:
        return "I5" if needed <= {*plan.faults} and plan.events >= 700 and plan.clients >= 2 and plan.nodes >= 3 else ""

    recipe, _ = shrunk(fails)
    assert {*(recipe.faults or ())} == needed
    assert (recipe.events, recipe.clients, recipe.nodes) == (700, 2, 3)


def test_permanent_failure_shrinks_to_the_minimum() -> None:
    recipe, _ = shrunk(lambda plan: "I5")
    assert recipe == Recipe(SEED, nodes=1, faults=(), clients=1, events=1)


def test_shrinker_keeps_the_same_failure() -> None:
    kinds = drawn()
    recipe, _ = shrunk(lambda plan: "I5" if kinds[0] in plan.faults else "L1")
    assert recipe.faults == (kinds[0],)


def test_shrinker_keeps_what_is_needed() -> None:
    whole = Recipe(SEED).plan()
    recipe, attempts = shrunk(lambda plan: "I5" if plan == whole else "")
    assert recipe.plan() == whole
    assert attempts <= SHRINK_RUNS_MAX


def test_shrinker_stops_when_time_is_up() -> None:
    left = iter([True] * 5)
    _, attempts = shrunk(lambda plan: "I5", lambda: next(left, False))
    assert attempts < 5


def test_recipe_line_has_all_options() -> None:
    recipe = Recipe(3, nodes=5, faults=("loss", "kill"), clients=2, events=77, machine="a.b:C d")
    assert shlex.split(recipe.line) == [
        *("zraft", "simulate", "--replay", "3", "--nodes", "5", "--clients", "2", "--events", "77"),
        *("--faults", "loss,kill", "--machine", "a.b:C d"),
    ]
    assert Recipe(3).line == "zraft simulate --replay 3"
    assert Recipe(3, faults=()).line == "zraft simulate --replay 3 --faults none"


def test_recipe_changes_only_its_fields() -> None:
    plain = Recipe(SEED).plan()
    changed = Recipe(SEED, nodes=plain.nodes, faults=drawn()[:3], clients=1, events=5).plan()
    assert changed == msgspec.structs.replace(plain, faults=changed.faults, clients=1, events=5)
    assert changed.faults == {kind: plain.faults[kind] for kind in drawn()[:3]}


def test_recipe_refuses_unknown_fault() -> None:
    with pytest.raises(ConfigError, match="no such fault: rain"):
        Recipe(1, faults=("rain",)).plan()
