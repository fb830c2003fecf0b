"""What the monitor showed in five states, as recorded from real nodes."""

from pathlib import Path

from zraft.cli.common.recording import read
from zraft.monitor.model import MonitorModel, Scene

FRAMES = Path(__file__).parent / "frames"
STATES = {
    "idle": ("faults", 1797783635351),
    "killed": ("faults", 1797783636951),
    "cut": ("faults", 1797783645091),
    "minority": ("faults", 1797783655191),
    "failing": ("failing", 1797783680389),
}
"""For each state, the recording and the time at which it was looked at."""


def scene(state: str) -> Scene:
    """Return what the screen showed."""
    recording, until_ms = STATES[state]
    _, nodes, arrivals = read(FRAMES / f"{recording}.jsonl")
    model = MonitorModel(nodes)
    shown = model.scene(0.0, 0)
    for each in arrivals:
        if each.wall_ms <= until_ms:
            model.add(each.event, each.now_ms, is_past=each.is_past)
            shown = model.scene(each.now_ms, each.wall_ms)  # As the live screen, which is drawn all the time.
    return shown
