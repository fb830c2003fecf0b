"""The monitor's screen at 80x24 and the lines of ``--brief``, from recorded events and from fixed statuses."""

import pytest
from msgspec import to_builtins

from tests.monitor.recorded_scenes import replayed, scene
from tests.replica import job_situations as situations
from tests.replica.finishing_situations import SITUATIONS
from zraft.cli.monitor.layout import Look, frame
from zraft.cli.monitor.printer import brief_text
from zraft.monitor.chronicle import Chronicle
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event

pytestmark = pytest.mark.medium

RECORDED = {
    "healthy": ("idle", "Five nodes are up, and a oneshot leader hook has run."),
    "node-down": ("killed", "The leader n3 was killed a moment ago."),
    "partition": ("cut", "n1 and n2 are partitioned from the others, and n1 was the leader."),
    "no-quorum": ("minority", "Three of five nodes are stopped."),
    "crash-loop": ("failing", "The job fails on every node."),
}
OF_STATUSES = {
    "pair": (situations.running, "A pair with a tie-breaker runs a job."),
    "stopped-job": (situations.stopped, "The job of a pair was stopped for a migration."),
    **{name.replace("_", "-"): (statuses, situation) for name, (situation, statuses) in SITUATIONS.items()},
}
BRIEF = {
    "faults": (0, "Five nodes start. Then the leader is killed, the network is partitioned, and three nodes stop."),
    "failing": (1797783670000, "Five nodes start with a job that fails on every node."),
}
"""For each recording, the time from which its events count, and the situation."""
SETTLED_MS = 2_000


def screen(shown, view=""):
    return "\n".join(frame(shown, Look(view), 80, 24))


@pytest.mark.parametrize("name", RECORDED)
def test_screen_of_a_recording(transcript, name):
    state, situation = RECORDED[name]
    transcript(f"monitor-{name}", situation, "zraft monitor", screen(scene(state)))


@pytest.mark.parametrize("name", OF_STATUSES)
def test_screen_of_statuses(transcript, name):
    make_statuses, situation = OF_STATUSES[name]
    statuses = make_statuses()
    model = MonitorModel([*statuses])
    for each in filter(None, statuses.values()):
        model.add(Event(1, "zraft", each.node, "b", 1, 0, each.term, each.role, "status", to_builtins(each)), 0)
    transcript(f"monitor-{name}", situation, "zraft monitor", screen(model.scene(0, 0)))


@pytest.mark.parametrize(("key", "view"), [("?", "help"), ("v", "votes")])
def test_view(transcript, key, view):
    situation = f"The leader n3 was killed a moment ago, and the user presses {key}."
    transcript(f"monitor-{view}", situation, "zraft monitor", screen(scene("killed"), view))


@pytest.mark.parametrize("recording", BRIEF)
def test_brief(transcript, recording):
    begin_ms, situation = BRIEF[recording]
    nodes, recorded = replayed(recording)
    arrivals = [each for each in recorded if each.event.wall_ms >= begin_ms]
    chronicle = Chronicle(nodes, arrivals[0].now_ms)
    lines = []
    for each in arrivals:
        lines += chronicle.take(each.now_ms)
        chronicle.add(each.event, each.now_ms)
    lines += chronicle.take(arrivals[-1].now_ms)
    lines += chronicle.take(arrivals[-1].now_ms + SETTLED_MS)
    printed = "\n".join(brief_text(line, 2) for line in lines)
    transcript(f"monitor-brief-{recording}", situation, "zraft monitor --brief", printed)
