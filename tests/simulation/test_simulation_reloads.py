"""Nodes change their jobs amid faults: each run has its own lease (I38), and each change takes effect (L12)."""

from collections import Counter
from functools import cache

import pytest
from msgspec.structs import replace

from tests.planted import old_lease
from tests.support.measuring import size
from zraft.replica.job.lease_holder import LeaseHolder
from zraft.simulation.plan import draw
from zraft.simulation.run import ReloadTrial, run
from zraft.simulation.violation import Violation

pytestmark = pytest.mark.long

SEEDS = size(12, 300)
CASES = ("jobs_changed", "reloads_with_request", "reloads_called_off", "stops_repaired", "long_stops", "I38", "L12")


@cache
def counts_of(seed: int) -> Counter[str]:
    """Run the cluster of a seed; return how often each case has occurred, and each invariant was checked."""
    trial = ReloadTrial(draw(seed))
    trial.run()
    return trial.context.hits + trial.context.checker.checked


def first_violation(*faults: str) -> str:
    """Return the number of the first invariant that is violated, in clusters with only these further faults."""
    with pytest.raises(Violation) as raised:
        for seed in range(SEEDS):
            plan = draw(seed, nodes=3)
            ReloadTrial(replace(plan, faults=dict.fromkeys(faults, plan.election_upper_ms))).run()
    return raised.value.id


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(SEEDS))
def test_cluster_with_reloads_keeps_its_invariants(seed: int) -> None:
    assert counts_of(seed)["L12"], "the liveness phase has run"


@pytest.mark.soak
@pytest.mark.timeout(60 + 10 * SEEDS)
def test_seeds_reach_each_case() -> None:
    total = sum(map(counts_of, range(SEEDS)), Counter())
    assert [name for name in CASES if not total[name]] == []


def test_seed_with_reloads_runs_their_cluster() -> None:
    report = run(replace(draw(1, nodes=3), faults={"job_reload": 1.0}, clients=1, events=500))
    assert not report.violation
    assert report.hits["jobs_changed"] and report.checked["L12"]


def test_planted_use_of_the_old_lease_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    old_lease.plant(monkeypatch)
    assert first_violation() == "I38"


def test_planted_loss_of_a_failed_stop_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zraft.hooks.deciding.retirement.passes_failure_on", lambda old, new: True)
    assert first_violation("role_script_fails") == "I38"


def test_planted_change_that_never_happens_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(LeaseHolder, "is_retiring", False)
    assert first_violation() == "L12"
