"""What ``zraft monitor --since`` says of a time of which only recorded events are left."""

from typing import Any

from tests.wire.whole_events import whole
from zraft.admin.observe.verdict import Level
from zraft.monitor.model import MonitorModel, Scene
from zraft.supervisor.process_log import LOST
from zraft.wire.events import Event

NODES = ("n1", "n2", "n3")


class Past:
    """A model that is given recorded events, one a second."""

    def __init__(self) -> None:
        self.model = MonitorModel(NODES, counts_silence=False)
        self.now = 0
        for node in NODES:
            self.add(node, "role", role="leader" if node == "n1" else "follower", term=1, leader="n1")

    def add(self, node: str, kind: str, **data: Any) -> Scene:
        self.now += 1_000
        event = Event(1, "zraft", node, "b" * 16, self.now, self.now, 1, None, kind, whole(kind, data))
        self.model.add(event, float(self.now))
        return self.model.scene(float(self.now), self.now)


def test_failure_of_the_leader_script_is_in_the_verdict() -> None:
    past = Past()
    run = {"event": "leader", "seq": 1, "term": 1, "hook": "lead"}
    assert past.add("n1", "hook", state="started", **run).verdict.level is Level.OK
    scene = past.add("n1", "hook", state="ended", exit_code=7, reason="exit", output="no disk", **run)
    assert scene.verdict.level is Level.FAILING and "exit code 7" in scene.verdict.text
    assert scene.verdict.advice.startswith("Last output: no disk.")


def test_leader_that_was_killed_leads_no_more() -> None:
    past = Past()
    assert past.add("n1", "process", what="ended", reason="killed by SIGKILL").verdict.level is Level.NO_LEADER
    scene = past.add("n1", "process", what="started")
    assert [row.state for row in scene.nodes] == ["starting", "follower", "follower"]


def test_nobody_starts_the_nodes_of_a_killed_supervisor() -> None:
    past = Past()
    for node in NODES:
        scene = past.add(node, "process", what="ended", reason=LOST)
    assert "zraft cluster up" in scene.verdict.advice


def test_removed_node_is_not_shown() -> None:
    past = Past()
    past.add("n3", "process", what="stopped")
    assert [row.name for row in past.add("n1", "membership", index=9, voters=["n1", "n2"]).nodes] == ["n1", "n2"]


def test_node_that_restarts_by_command_is_no_alarm_until_it_fails() -> None:
    past = Past()
    rows = [
        past.add("n2", "process", what=what, **more).nodes[1]
        for what, more in (("ended", {"planned": True}), ("started", {}), ("ended", {"reason": "exit code 1"}))
    ]
    assert [(row.mark, row.state) for row in rows] == [(" ", "restarting"), (" ", "starting"), ("!", "DOWN")]
