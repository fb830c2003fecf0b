"""What the page shows of recorded clusters, and of single events."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.wire.whole_events import whole
from zraft.cli.common.recording import read
from zraft.config import Config
from zraft.config.schema import Node
from zraft.gateway.ui.scene import Picture, move_of
from zraft.monitor.feed import Arrival
from zraft.wire.event_reading import body_of
from zraft.wire.events import Event

FRAMES = Path(__file__).parents[1] / "monitor" / "frames"
HEARTBEAT_MS = 100


def picture_of(recording: str, until: int | None = None) -> dict[str, Any]:
    """Return all parts of the scene at the end of a recording, or when that many events had arrived."""
    _, names, arrivals = read(FRAMES / recording)
    picture = Picture(Config(tuple(Node(name, "", "", "") for name in names)))
    for arrival in arrivals[:until]:
        picture.add(arrival)
    return {name: json.loads(part) for name, part in picture.parts(arrival.now_ms, arrival.wall_ms).items()}


def event(kind: str, node: str = "n1", **data: Any) -> Event:
    return Event(1, "zraft", node, "b" * 16, 1, 10_000, 1, None, kind, whole(kind, data))


def test_failing_script_is_told_with_its_last_words() -> None:
    scene = picture_of("failing.jsonl")
    assert scene["verdict"]["level"] == "FAILING"
    assert scene["script"]["is_bad"] and "exit code 32" in scene["script"]["text"]
    assert "mount: /srv/data: special device /dev/sdb1 does not exist" in scene["script"]["output"]
    assert scene["elections"][-1]["why"] == "the job failed on n3: exit code 32"


def test_each_part_is_there_after_each_event() -> None:
    """Also while little is known of the cluster."""
    _, _, arrivals = read(FRAMES / "faults.jsonl")
    for count in range(1, len(arrivals), 101):
        scene = picture_of("faults.jsonl", count)
        assert [node["name"] for node in scene["nodes"]] == ["n1", "n2", "n3", "n4", "n5"]


@pytest.mark.parametrize(
    ("told", "move"),
    [
        (event("vote", what="requested", term=2, pre=False), ("asks", "n1", "")),
        (event("vote", what="granted", term=2, pre=False, candidate="n2"), ("yes", "n1", "n2")),
        (event("vote", what="refused", term=2, pre=True, candidate="n2"), ("no", "n1", "n2")),
        (event("status", role="follower", leader="n3", election_timer_ms=40), ("heartbeat", "n3", "n1")),
        (event("status", role="follower", leader="n3", election_timer_ms=400), None),
        (event("status", role="leader", leader="n1", election_timer_ms=40), None),
        (event("role", role="follower", leader="n3"), None),
    ],
)
def test_events_tell_what_travels(told: Event, move: tuple[str, str, str] | None) -> None:
    found = move_of(told, body_of(told), HEARTBEAT_MS)
    assert (found and (found["what"], found["from"], found["to"])) == move


def test_old_votes_do_not_travel_again() -> None:
    """A node that is met first tells what it did before."""
    picture = Picture(Config((Node("n1", "", "", ""),)))
    vote = event("vote", what="granted", term=2, pre=False, candidate="n2")
    picture.add(Arrival(0.0, vote.wall_ms + 60_000, vote))
    assert picture.take_moves() == []
    picture.add(Arrival(0.0, vote.wall_ms + 10, vote))
    assert len(picture.take_moves()) == 1
    assert picture.take_moves() == []


def output(picture: Picture, node: str, term: int, line: str, *, is_past: bool = False) -> list[str]:
    told = event("hook", node, event="leader", state="output", line=line, term=term, hook="lead")
    picture.add(Arrival(0.0, told.wall_ms, msgspec.structs.replace(told, seq=ord(line[0])), is_past))
    return [each.text for name in ("n1", "n2") for each in picture._run.lines_on(name)]


def test_output_is_that_of_the_newest_run() -> None:
    """A deposed leader may tell of its script after the next one has begun; and a page may be opened later."""
    picture = Picture(Config((Node("n1", "", "", ""), Node("n2", "", "", ""))))
    assert output(picture, "n1", 1, "a", is_past=True) == ["a"]
    assert output(picture, "n2", 2, "b") == ["b"]
    assert output(picture, "n1", 1, "late") == ["b"]
    assert output(picture, "n2", 2, "c") == ["b", "c"]


def test_winner_that_was_removed_is_known_from_the_others() -> None:
    picture = Picture(Config((Node("n2", "", "", ""),)))
    for told in (
        event("vote", "n2", what="granted", term=4, pre=False, candidate="n1"),
        event("role", "n2", role="follower", term=4, leader="n1", reason="election", prev_role="follower"),
    ):
        picture.add(Arrival(0.0, told.wall_ms, told))
    (election,) = json.loads(picture.parts(0.0, 20_000)["elections"])
    assert election["leader"] == "n1"


def test_time_without_a_leader_counts_from_its_end() -> None:
    """And not from when the page was opened."""
    picture = Picture(Config((Node("n1", "", "", ""),)))
    for told in (
        event("role", role="leader", term=1, leader="n1", reason="election", prev_role="candidate"),
        msgspec.structs.replace(
            event("role", role="follower", term=1, leader=None, reason="quorum_lost", prev_role="leader"), seq=2
        ),
    ):
        picture.add(Arrival(0.0, told.wall_ms, told))
    verdict = json.loads(picture.parts(0.0, 10_000 + 67_000)["verdict"])
    assert verdict["level"] == "NO LEADER"
    assert "67 s" in verdict["text"] or "1 min" in verdict["text"], verdict
