"""A majority loses its data in virtual time, and the simulator finds the mistakes that would cost the survivor's."""

from collections import Counter

import pytest

from tests.planted.planted_bug import FOLDER, ROOT, read
from zraft.replica import assembly
from zraft.replica.membership.foundings import Foundings
from zraft.simulation.plan import draw
from zraft.simulation.violation import Violation
from zraft.simulation.wipes import FATES, Wipes

pytestmark = pytest.mark.long
SEEDS = range(24)


def wiped(seed: int) -> Wipes:
    wipes = Wipes(draw(seed, nodes=(3, 5)[seed % 2]))
    wipes.run()
    return wipes


def test_emptied_majorities_leave_the_survivors_their_data() -> None:
    runs = [each for each in map(wiped, SEEDS) if each.context.hits["wipe_majority"]]
    assert {(each.fate, len(each.context.ids)) for each in runs} == {(fate, n) for fate in FATES for n in (3, 5)}
    checked = sum((each.checker.checked for each in runs), Counter())
    assert all(checked[id] for id in ("I39", "I40", "I41", "L13"))


def test_same_seed_gives_the_same_run() -> None:
    assert wiped(0).context.timeline.trace == wiped(0).context.timeline.trace


def broken_invariants():
    """Yield the invariant that each failing seed violates."""
    for seed in SEEDS:
        try:
            wiped(seed)
        except Violation as violation:
            yield violation.id


@pytest.mark.parametrize(
    ("name", "invariant"),
    [("empty_node_forgets_that_it_lost_its_data", "I40"), ("survivor_follows_another_founding", "I39")],
)
def test_simulator_finds_a_planted_bug(monkeypatch, name: str, invariant: str) -> None:
    bug = read(FOLDER / f"{name}.txt")
    planted = {"__name__": Foundings.__module__}
    exec(bug.planted((ROOT / bug.file).read_text()), planted)
    monkeypatch.setattr(assembly, "Foundings", planted["Foundings"])
    assert invariant in broken_invariants()


def test_simulator_finds_a_job_of_the_first_founding() -> None:
    wipes = next(each for each in map(wiped, SEEDS) if each.checker.checked["L13"])
    survivor = next(filter(wipes.checker.is_outsider, wipes.simulation.running()))
    with pytest.raises(Violation, match="I41"):
        wipes.checker.scripts.started(survivor.guard, survivor.id, 1, lasting=False)
