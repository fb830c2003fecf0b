"""With a power-off hook, the service is never up twice (I36), and the hook never runs needlessly (I37).

To run more seeds, and to see how often each case has occurred:

    ZRAFT_SEEDS=300 python -m pytest -s tests/simulation/test_simulation_power_off.py
"""

import os
from collections import Counter
from functools import cache

import pytest
from msgspec.structs import replace

from tests.support.measuring import size
from zraft.simulation.clients import Workload
from zraft.simulation.plan import draw
from zraft.simulation.power_off.cluster import PowerOffCluster
from zraft.simulation.power_off.faults import HolderNemesis
from zraft.simulation.run import live, run

pytestmark = pytest.mark.long

SEEDS = int(os.environ.get("ZRAFT_SEEDS", size(6, 300)))
CASES = (
    "wait_ended_by_notice",
    "wait_ended_by_report",
    "wait_ended_by_power_off",
    "power_off",
    "power_off_failed",
    "power_off_killed",
    "stop_failed",
    "signs_of_life",
)


@cache
def counts_of(seed: int) -> Counter[str]:
    """Run the cluster of a seed; return how often each case has occurred, and each invariant was checked."""
    cluster = PowerOffCluster(draw(seed))
    live(cluster, Workload(cluster.context), HolderNemesis)
    return cluster.context.hits + cluster.context.checker.checked


@pytest.mark.soak
@pytest.mark.parametrize("seed", range(SEEDS))
def test_cluster_with_the_hook_keeps_its_invariants(seed: int) -> None:
    assert counts_of(seed)["L1"], "the liveness phase has run"


@pytest.mark.soak
@pytest.mark.timeout(60 + 10 * SEEDS)
def test_seeds_reach_each_case() -> None:
    total = sum(map(counts_of, range(SEEDS)), Counter())
    counts = {name: total[name] for name in (*CASES, "I36", "I37", "L7")}
    print(counts)
    assert all(counts.values()), counts


@pytest.mark.parametrize(("mode", "has_hook"), [("oneshot", True), ("service", False)])
def test_only_a_seed_with_a_pair_gets_the_hook(mode: str, has_hook: bool) -> None:
    report = run(replace(draw(1, nodes=3), faults={"power_off": 1.0}, leader_mode=mode, clients=1, events=500))
    assert not report.violation
    assert ("I36" in report.checked) is has_hook
