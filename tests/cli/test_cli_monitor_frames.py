"""The screen of ``zraft monitor`` in five states, as recorded from real nodes.

To write the frames anew: ``python -m tests.cli.test_cli_monitor_frames``
"""

from collections.abc import Iterator
from pathlib import Path

import pytest

from zraft.cli.monitor.layout import Look, frame
from zraft.cli.monitor.recording import read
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
SIZES = [(80, 24), (120, 40)]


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


def frames(state: str) -> Iterator[tuple[Path, list[str]]]:
    """Yield the file of each frame, and its lines."""
    for columns, height in SIZES:
        lines = frame(scene(state), Look(), columns, height)
        yield FRAMES / f"{state}-{columns}x{height}.txt", [line.rstrip() for line in lines]


@pytest.mark.parametrize("state", STATES)
def test_frame(state: str) -> None:
    for file, lines in frames(state):
        assert lines == file.read_text().splitlines(), file.name


if __name__ == "__main__":
    for name in STATES:
        for path, text in frames(name):
            path.write_text("\n".join(text) + "\n")
