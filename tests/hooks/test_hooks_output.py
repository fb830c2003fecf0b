"""Output of a script as lines, limited in length and number."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zraft.hooks.guard.output import (
    BURST_LINES_MAX,
    LINE_BYTES_MAX,
    LINES_PER_S_MAX,
    Budget,
    Line,
    Lines,
    Output,
    _cost,
)


def as_drawn(line: bytes) -> str:
    *earlier, last = line.split(b"\r")
    drawn = [text.rstrip() for text in earlier if text.strip()]
    return (drawn[-1] if drawn and not last.strip() else last).decode("utf-8", "replace")


@pytest.mark.parametrize("size", [7, 4_096, 1 << 20])
@pytest.mark.parametrize("end", [b"", b"\n", b"\r\n", b"\r    \r"])
@pytest.mark.parametrize("step", [b"copied 10 %\r", b"\rcopied 10 %", b"10 %\b\b\b\b", b"\x1b[1Gcopied 10 %"])
def test_error_after_a_progress_bar_is_kept(step: bytes, end: bytes, size: int) -> None:
    data = step * 2_000 + b"the target is full" + end
    lines = Lines()
    out = [line for at in range(0, len(data), size) for line in lines.feed(data[at : at + size], 9)[0]]
    (line,) = out + lines.last()
    assert line.text.endswith("the target is full") and "\r" not in line.text and not line.cut


@given(st.lists(st.binary(max_size=40) | st.text("a \r\n", max_size=6).map(str.encode), max_size=20))
def test_lines_are_complete_for_any_split_of_bytes(chunks: list[bytes]) -> None:
    lines = Lines()
    out = []
    for chunk in chunks:
        whole, dropped = lines.feed(chunk, 10_000)
        assert dropped == 0
        out += whole
    out += lines.last()
    *whole_lines, rest = b"".join(chunks).split(b"\n")
    expected = whole_lines + ([rest] if rest else [])
    shown = [as_drawn(line) for line in expected]
    if shown and shown[-1] == "" and rest:
        shown.pop()
    assert [line.text for line in out] == shown


@given(st.lists(st.tuples(st.binary(max_size=40), st.integers(0, 3)), max_size=20))
def test_passed_and_dropped_lines_add_up(chunks: list[tuple[bytes, int]]) -> None:
    lines = Lines()
    passed = counted = 0
    for chunk, room in chunks:
        whole, dropped = lines.feed(chunk, room)
        assert len(whole) <= room
        passed += len(whole)
        counted += dropped
    assert passed + counted == b"".join(chunk for chunk, _ in chunks).count(b"\n")


def test_long_line_is_cut_and_cut_bytes_are_counted() -> None:
    lines = Lines()
    assert lines.feed(b"x" * LINE_BYTES_MAX, 1) == ([], 0)
    assert lines.feed(b"yyy", 1) == ([], 0)
    assert lines.feed(b"zz\nnext\n", 2) == ([Line("x" * LINE_BYTES_MAX, 5), Line("next", 0)], 0)


def test_line_after_dropped_lines_is_complete() -> None:
    lines = Lines()
    assert lines.feed(b"a\nb\nc\nd", 1) == ([Line("a", 0)], 2)
    assert lines.feed(b"d\n", 1) == ([Line("dd", 0)], 0)


def test_long_line_counts_as_several_by_its_length_in_the_log() -> None:
    assert [_cost("a"), _cost("a" * 8_000), _cost("\0" * 8_000)] == [1, 32, 126]
    budget = Budget(1_000.0)
    budget.spend(2 * BURST_LINES_MAX)
    assert budget.left(1_000.0) == 0


def test_budget_allows_burst_then_rate() -> None:
    budget = Budget(1_000.0)
    assert budget.left(1_000.0) == BURST_LINES_MAX
    budget.spend(BURST_LINES_MAX)
    assert budget.left(1_000.0) == 0
    assert budget.left(1_500.0) == LINES_PER_S_MAX // 2
    assert budget.left(3_600_000.0) == BURST_LINES_MAX


def test_last_lines_of_a_flood_are_kept_on_both_streams() -> None:
    """As in balena-io-modules/open-balena-base#40, the rate limit must not drop the cause of a crash."""
    output = Output(0)
    passed = []
    for stream, word, count in (("stdout", b"row", 3_000), ("stderr", b"error", 30), ("stdout", b"bye", 5)):
        output.feed(stream, b"".join(b"%s %d\n" % (word, number) for number in range(count)), 0)
        passed += output.take(0)
    texts = [line.text for _, line in passed + output.take_all()]
    assert texts[:BURST_LINES_MAX] == [f"row {number}" for number in range(BURST_LINES_MAX)]
    assert texts[-25:] == [f"error {number}" for number in range(10, 30)] + [f"bye {number}" for number in range(5)]
    assert len(texts) + output.dropped == 3_035


def test_held_lines_pass_when_the_rate_allows() -> None:
    output = Output(0)
    output.feed("stdout", b"x\n" * BURST_LINES_MAX + b"last\n", 0)
    assert len(output.take(0)) == BURST_LINES_MAX and output.is_waiting
    assert (output.take(1_000), output.dropped, output.is_waiting) == ([("stdout", Line("last", 0))], 0, False)
