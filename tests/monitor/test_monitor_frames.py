"""The screen of ``zraft monitor`` in five states, as recorded from real nodes.

To write the frames anew: ``python -m tests.monitor.test_monitor_frames``
"""

from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest

from tests.monitor.recorded_scenes import FRAMES, STATES, scene
from zraft.cli.monitor.layout import Look, frame
from zraft.client.observe.elections import UNKNOWN, Candidacy, ElectionRecord
from zraft.raft.types import Role

SIZES = [(120, 40)]
"""The frames of 80x24 are transcripts in tests/screens."""


def frames(state: str) -> Iterator[tuple[Path, list[str]]]:
    """Yield the file of each frame, and its lines."""
    for columns, height in SIZES:
        lines = frame(scene(state), Look(), columns, height)
        yield FRAMES / f"{state}-{columns}x{height}.txt", [line.rstrip() for line in lines]


@pytest.mark.medium
@pytest.mark.parametrize("state", STATES)
def test_frame(state: str) -> None:
    for file, lines in frames(state):
        assert lines == file.read_text().splitlines(), file.name


@pytest.mark.medium
@pytest.mark.parametrize("host", ["", "a-container"])
def test_narrow_screen_leaves_room_for_the_note(host: str) -> None:
    shown = scene("cut")
    nodes = [node._replace(host=host) for node in shown.nodes]
    lines = frame(shown._replace(nodes=nodes, rows=nodes), Look(), 40, 24)
    assert any(line.startswith("! n1    ISOLATED") and "not serving" in line for line in lines)


@pytest.mark.medium
@pytest.mark.parametrize(("is_up", "verb"), [(True, "asks"), (False, "asked")])
def test_votes_show_only_a_running_candidate_as_asking(is_up: bool, verb: str) -> None:
    shown = scene("minority")
    node = next(node for node in shown.nodes if node.is_up == is_up)
    node = node._replace(status=msgspec.structs.replace(node.status, role=Role.CANDIDATE, term=9))
    election = ElectionRecord(9, None, (Candidacy(node.name, UNKNOWN),))
    text = "\n".join(frame(shown._replace(nodes=[node], rows=[node], elections=[election]), Look("votes"), 120, 40))
    assert f"{node.name} {verb} for votes" in text
    assert (node.name in text.partition("ELECTION TIMERS")[2]) == is_up


if __name__ == "__main__":
    for name in STATES:
        for path, text in frames(name):
            path.write_text("\n".join(text) + "\n")
