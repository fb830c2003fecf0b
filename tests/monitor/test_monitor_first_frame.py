"""Until the nodes have answered, the monitor raises no alarm."""

import re

from msgspec import to_builtins

from tests.replica import job_situations as situations
from zraft.cli.monitor.layout import Look, frame
from zraft.monitor.cluster_view import DOWN_AFTER_MS
from zraft.monitor.model import ASKING_MS, MonitorModel
from zraft.wire.events import Event

ASKING = "Asking the nodes ..."


def screen(model, now_ms):
    return "\n".join(frame(model.scene(now_ms, now_ms), Look(), 100, 30))


def answer(model, status):
    model.add(Event(1, "zraft", status.node, "boot", 1, 0, status.term, status.role, "status", to_builtins(status)), 0)


def test_healthy_cluster_shows_no_alarm_while_its_nodes_answer():
    statuses = situations.running()
    model = MonitorModel([*statuses])
    for status in statuses.values():
        shown = screen(model, 0)
        assert shown.startswith(ASKING) and not re.search("n. +DOWN|NO LEADER|IN PROGRESS", shown), shown
        answer(model, status)
    assert screen(model, 0).startswith("OK")


def test_silent_node_is_shown_after_a_moment():
    statuses = situations.running()
    model = MonitorModel([*statuses])
    screen(model, 0)
    for name in ("n1", "n2"):
        answer(model, statuses[name])
    assert "2 of 3 nodes up" in screen(model, ASKING_MS)


def test_silent_cluster_is_shown_after_a_longer_wait():
    model = MonitorModel(["n1"])
    assert screen(model, 0).startswith(ASKING) and screen(model, DOWN_AFTER_MS - 1).startswith(ASKING)
    assert screen(model, DOWN_AFTER_MS).startswith("NO LEADER")


def test_node_that_is_known_to_be_gone_is_not_awaited():
    model = MonitorModel(["n1"])
    screen(model, 0)
    model.add(Event(1, "zraft", "n1", "", 0, 0, 0, None, "gone", {}), 0)
    assert not model.scene(0, 0).is_asking
