"""The liveness phase asks progress of a majority, and of nothing less."""

import pytest

from tests.simulation.established_cluster import established
from zraft.simulation.faults import Nemesis
from zraft.simulation.liveness import Liveness
from zraft.simulation.network import between
from zraft.simulation.violation import Violation


def test_nodes_that_are_no_majority_need_no_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, leader, others = established(4)
    monkeypatch.setattr(Liveness, "_disconnect", lambda self, rest, majority: between(rest, majority))
    Liveness(cluster, Nemesis(cluster), None)._check_majority([leader, others[0]])
    assert not list(cluster.leaders()), "two of four cannot lead"
    assert cluster.run_until(lambda: list(cluster.leaders()), 20_000), "the links are restored"


def test_majority_without_progress_is_a_violation() -> None:
    cluster, leader, others = established(4)
    cluster.context.network.cut(between([leader, others[0]], others[1:]))
    with pytest.raises(Violation, match="make no progress"):
        Liveness(cluster, Nemesis(cluster), None)._check_majority([leader, *others[:2]])


@pytest.mark.parametrize("fault", [{"sync_delay_ms": 2_500}, {"cpu_wait_ms": 500}])
def test_slow_cluster_makes_progress(fault) -> None:
    cluster, _, _ = established(3)
    vars(cluster.context).update(fault)
    terms = len(cluster.context.checker.leaders)
    Liveness(cluster, Nemesis(cluster), None).check_slow_cluster()
    assert len(cluster.context.checker.leaders) > terms
