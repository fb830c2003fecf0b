"""Which lines ``zraft job logs`` shows, and what it says about the others. Without processes."""

import pytest

from tests.wire.whole_events import whole
from zraft.admin.job.output import BACKLOG_MAX, SILENT_MS, Change, Notice, Output, Position
from zraft.cli.job.logs import notes
from zraft.client.observe.subscriptions import Delivery, News
from zraft.wire.event_types import (
    EntryEvent,
    HookEvent,
)
from zraft.wire.events import RECENT_MAX, Event, Publisher


def line(node, seq, at_ms=0, boot="first", **data):
    return Event(
        1, "zraft", node, boot, seq, at_ms, 1, "leader", "hook", whole("hook", {"state": "output", "line": "x", **data})
    )


def advance(position, events, now_ms=0, **options):
    return list(position.advance([News(events[0].node, Delivery(events, 0, 0))], now_ms, **options))


def test_lines_are_merged_by_the_time_at_which_they_were_printed():
    late = line("a", 1, 900, printed_ms=150)
    others = [line("b", 1, 100), line("b", 2, 200), line("b", 3, 300, is_bundled=True)]
    assert Output({"a": [late], "b": others}, []).lines == [others[0], late, others[1]]


def test_following_does_not_repeat_the_tail():
    """As in ksterx/srunx#19."""
    position = Position(Output({"a": [line("a", 1)]}, []), 0)
    assert advance(position, [line("a", 1), line("a", 2)]) == [line("a", 2)]


def test_restarted_node_counts_from_one_again():
    position = Position(Output({"a": [line("a", 7)]}, []), 0)
    assert advance(position, [line("a", 1, boot="second")]) == [line("a", 1, boot="second")]


def test_silence_and_return_of_a_node_are_told_once():
    position = Position(Output({"a": []}, []), 0)
    assert list(position.advance([], SILENT_MS)) == [Notice(Change.MISSING, "a")]
    assert list(position.advance([], SILENT_MS + 1)) == []
    assert advance(position, [line("a", 1)], SILENT_MS + 2) == [Notice(Change.BACK, "a"), line("a", 1)]


def test_possible_loss_is_told():
    full = [line("a", seq) for seq in range(5, 5 + RECENT_MAX)]
    assert advance(Position(Output({"a": full}, []), 0), full) == []
    assert advance(Position(Output({"a": []}, []), 0), full)[0] == Notice(Change.OVERRUN, "a")


@pytest.mark.parametrize(("is_behind", "count"), [(True, 2), (False, 0)])
def test_reader_that_never_catches_up_hears_of_a_possible_loss(is_behind, count):
    position = Position(Output({"a": []}, []), 0)
    told = []
    for first in range(1, 2 * BACKLOG_MAX, 500):
        told += advance(position, [line("a", seq) for seq in range(first, first + 500)], is_behind=is_behind)
    assert told.count(Notice(Change.OVERRUN, "a")) == count


def test_full_memory_needs_no_note_if_it_has_the_wanted_lines():
    full = [line("a", seq, seq) for seq in range(5, 5 + RECENT_MAX)]
    assert list(notes(Output({"a": full}, []), full[-3:], wants_more=False)) == []


def test_busy_store_displaces_no_line_and_a_full_memory_gets_a_note():
    node = Publisher("zraft", "a", 1, lambda: 1, lambda event: None)
    node.publish(HookEvent(**whole("hook", {"state": "output", "line": "hello"})))
    for index in range(RECENT_MAX):
        node.publish(EntryEvent(**whole("entry", {"index": index})))
    assert len(Output({"a": list(node.recent(RECENT_MAX, only_hooks=True))}, []).lines) == 1
    (note,) = notes(Output({"a": list(node.recent(RECENT_MAX))}, []), [], wants_more=False)
    assert "older lines of a" in note and "zraft cluster logs --scripts" in note
