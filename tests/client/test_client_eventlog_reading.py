"""Positions in event files, and the merge of the events of several nodes."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.client.recorder import event
from tests.wire.whole_events import whole
from zraft.client.observe.event_log import Reading, merged, readings
from zraft.wire import events
from zraft.wire.requests import Outcome, PastEvents, Reply


def page(*found: Any, more: bool = False, serial: int = 1, offset: int = 0) -> Reply:
    lines = [each if isinstance(each, bytes) else events.as_json(each) for each in found]
    return Reply(1, Outcome.DONE, {"events": lines, "serial": serial, "offset": offset, "more": more})


def test_each_question_continues_after_the_previous_page() -> None:
    reading = Reading("n1", heartbeats=False, kinds=["role"], since_ms=7)
    assert reading.question() == PastEvents(0, False, ("role",), 7, 0, 0)
    assert reading.take(page(event("n1", 1), more=True, serial=3, offset=40)) == [event("n1", 1)]
    assert reading.more
    assert reading.question() == PastEvents(0, False, ("role",), 7, 3, 40)
    assert reading.take(page(serial=3, offset=90)) == []
    assert not reading.more
    assert reading.question() == PastEvents(0, False, ("role",), 7, 3, 90)


def test_refusal_keeps_the_position() -> None:
    reading = Reading("n1", heartbeats=False)
    reading.take(page(event("n1", 1), more=True, serial=3, offset=40))
    assert reading.take(Reply(1, Outcome.REFUSED, message="busy")) == []
    assert (reading.more, reading.problem) == (True, "")
    assert reading.question() == PastEvents(0, False, (), 0, 3, 40)


@pytest.mark.parametrize("reply", [Reply(1, Outcome.INVALID, message="no file"), Reply(1, Outcome.DONE, {"events": 7})])
def test_invalid_answer_ends_the_reading_with_a_reason(reply: Reply) -> None:
    reading = Reading("n1", heartbeats=False)
    assert reading.take(reply) == []
    assert not reading.more
    assert ("no file" in reading.problem) or ("cannot be decoded" in reading.problem)


def test_file_read_again_returns_only_new_events() -> None:
    reading = Reading("n1", heartbeats=False)
    first, second = event("n1", 1), event("n1", 2)
    assert reading.take(page(first, second)) == [first, second]
    reborn = event("n1", 1, boot="00aa")
    assert reading.take(page(first, second, reborn)) == [reborn]


def test_lines_that_are_not_events_of_the_node_are_skipped() -> None:
    reading = Reading("n1", heartbeats=False)
    assert reading.take(page(b"{}", b"\xff", event("n2", 1), event("n1", 2))) == [event("n1", 2)]


def test_reading_selects_published_events() -> None:
    reading = Reading("n1", heartbeats=False, kinds=["hook", "role"], since_ms=10)
    assert reading.selects(event("n1", 1, "role", wall_ms=10))
    assert not reading.selects(event("n1", 1, "role", wall_ms=9))
    assert not reading.selects(event("n2", 1, "role", wall_ms=10))
    assert not reading.selects(event("n1", 1, "vote", wall_ms=10))
    printed = whole("hook", {"state": "output"})
    assert not reading.selects(replace(event("n1", 1, "hook", wall_ms=10), data=printed))
    assert not Reading("n1", heartbeats=False).selects(event("n1", 1, "status"))
    assert not Reading("n1", heartbeats=False).selects(event("n1", 1, "heartbeat"))
    assert Reading("n1", heartbeats=True).selects(event("n1", 1, "heartbeat"))


@pytest.mark.parametrize(
    ("kinds", "sorts"),
    [([], [False, True]), (["role"], [False]), (["heartbeat"], [True]), (["role", "heartbeat"], [False, True])],
)
def test_readings_cover_the_files_of_the_kinds(kinds: list[str], sorts: list[bool]) -> None:
    assert [reading.heartbeats for reading in readings("n1", kinds, 0)] == sorts


STREAM = st.lists(st.integers(0, 50), max_size=12)


@given(st.lists(STREAM, max_size=4))
def test_merge_sorts_by_time_and_keeps_each_nodes_order(clocks: list[list[int]]) -> None:
    streams = [
        [event(f"n{number}", seq, wall_ms=ms) for seq, ms in enumerate(stream, 1)]
        for number, stream in enumerate(clocks)
    ]
    found = merged(streams)
    for stream in streams:
        assert [each for each in found if stream and each.node == stream[0].node] == stream
    if all(stream == sorted(stream) for stream in clocks):
        assert [each.wall_ms for each in found] == sorted(ms for stream in clocks for ms in stream)
    assert merged(reversed(streams)) == found
