"""What the monitor and the live page show while the network is cut and healed, after each single event."""

from itertools import count, permutations

import msgspec
import pytest
from msgspec.structs import replace

from tests.monitor.monitor_rig import other
from zraft.monitor.drill import is_target
from zraft.monitor.model import CUTTING_MS, MonitorModel, Scene
from zraft.wire.events import Event
from zraft.wire.requests import Status
from zraft.wire.voter_count import voter_count

NODES = ("n1", "n2", "n3", "n4", "n5")
ORDERS = list(permutations(NODES))[::7]


def status_of(name: str) -> Status:
    role = "leader" if name == "n2" else "follower"
    return Status(name, "", role, 4, "n2", None, 9, 9, 9, 1, 900, True, 50.0, 1, voters=list(NODES))


class Watched:
    """The model of five nodes, of which n2 leads."""

    def __init__(self) -> None:
        self.model = MonitorModel(NODES)
        self._times = count(10_000)
        for name in NODES:
            self.tell(name, "status", **msgspec.to_builtins(status_of(name)))

    def tell(self, name: str, kind: str, /, **data: object) -> Scene:
        at = next(self._times)
        self.model.add(Event(1, "zraft", name, "b" * 16, at, at, 4, None, kind, data), at)
        return self.model.scene(at, at)

    def cut(self, name: str, alone: str) -> Scene:
        lost = [each for each in NODES if each != name] if name == alone else [alone]
        return self.tell(name, "fault", lost_to=lost, deaf_to=lost)

    def role(self, name: str, role: str, term: int, leader: str | None) -> Scene:
        return self.tell(name, "role", role=role, term=term, leader=leader, reason="election", prev_role="follower")


def marked(scene: Scene) -> dict[str, str]:
    return {node.name: node.state for node in scene.nodes if node.mark == "!"}


@pytest.mark.parametrize("order", ORDERS, ids="".join)
def test_isolated_leader_leaves_four_nodes_that_elect(order: tuple[str, ...]) -> None:
    watched = Watched()
    *before, cut = [watched.cut(name, "n2") for name in order]
    assert all(scene.verdict.level == "OK" and not marked(scene) for scene in before)
    electing = [cut, watched.role("n1", "pre_candidate", 4, None), watched.role("n2", "follower", 4, None)]
    for scene in electing:
        assert scene.verdict.text.startswith("Election pending: 4 of 5 nodes up")
        assert scene.verdict.advice.startswith("n2 is partitioned by fault injection")
    elected = [watched.role(name, "leader" if name == "n1" else "follower", 5, "n1") for name in order if name != "n2"]
    *healing, healed = [watched.tell(name, "fault", lost_to=[], deaf_to=[]) for name in order]
    for scene in (*electing, *elected, *healing):
        assert marked(scene) == {"n2": "ISOLATED"} and "4 of 5 nodes" in scene.verdict.text
    assert not healed.groups


def test_isolated_node_is_not_up_while_the_leader_changes() -> None:
    statuses = {name: status_of(name) for name in NODES}
    statuses["n4"] = replace(statuses["n4"], cut_off_from=["n1", "n2", "n3", "n5"])
    statuses["n3"] = replace(statuses["n3"], term=5, leader="n1")
    assert voter_count(statuses).up == ["n1", "n2", "n3", "n5"]


def test_cut_that_only_one_end_reports_is_shown_after_a_moment() -> None:
    watched = Watched()
    at = watched.cut("n3", "n3").wall_ms + CUTTING_MS
    assert marked(watched.model.scene(at, at)) == {"n3": "ISOLATED"}


def test_node_that_the_supervisor_adds_later_is_a_target_of_faults() -> None:
    model = MonitorModel(["n1", "n2", "n3"])
    model.add(other(1, "process", "n2", what="started").event, 1)
    nodes = model.scene(1, 1).nodes
    assert [is_target(node, ["n1"]) for node in nodes] == [True, True, False]
    assert not is_target(nodes[1], []), "faults are disabled"
