"""What the monitor showed in five states, as recorded from real nodes.

The recordings are stored data of an early release, and stay as they are. `replayed` gives their statuses today's words.
"""

import re
from pathlib import Path

from msgspec.structs import replace

from zraft.cli.common.recording import read
from zraft.monitor.feed import Arrival
from zraft.monitor.model import MonitorModel, Scene
from zraft.wire.events import Event

FRAMES = Path(__file__).parent / "frames"
STATES = {
    "idle": ("faults", 1797783635351),
    "killed": ("faults", 1797783636951),
    "cut": ("faults", 1797783645091),
    "minority": ("faults", 1797783655191),
    "failing": ("failing", 1797783680389),
}
"""For each state, the recording and the time at which it was looked at."""


def replayed(recording: str) -> tuple[list[str], list[Arrival]]:
    """Return the nodes of a recording, and its events in today's form."""
    _, nodes, arrivals = read(FRAMES / f"{recording}.jsonl")
    return nodes, [each._replace(event=replace(each.event, data=_current_data(each.event))) for each in arrivals]


def _current_data(event: Event) -> dict:
    if event.kind != "status":
        return event.data
    status = dict(event.data)
    status["warnings"] = [each.replace("cut off from", "partitioned from") for each in status["warnings"]]
    if lease := status.get("office"):
        status["office"] = lease | _current_wait(lease["waits_for"])
    return status


def _current_wait(text: str) -> dict:
    if found := re.match(r"the script of (\S+) .* to end, ([\d.]+) s at most", text):
        node, seconds = found.groups()
        waits_for = f"the job to stop on {node}, {seconds} s at most"
        return {"waits_for": waits_for, "free_in_ms": round(float(seconds) * 1_000)}
    return {"waits_for": text.replace("script, which has failed", "hook, which failed")}


def scene(state: str) -> Scene:
    """Return what the screen showed."""
    recording, until_ms = STATES[state]
    nodes, arrivals = replayed(recording)
    model = MonitorModel(nodes)
    shown = model.scene(0.0, 0)
    for each in arrivals:
        if each.wall_ms <= until_ms:
            model.add(each.event, each.now_ms, is_past=each.is_past)
            shown = model.scene(each.now_ms, each.wall_ms)  # As the live screen, which is drawn all the time.
    return shown
