"""What scripts print after their node has died reaches the node's next process."""

import json
import os
import time

import pytest

from tests.wire.whole_events import whole
from zraft.client.history import hook_runs
from zraft.hooks.deciding.previous_runs import ORPHAN, read_previous_runs, take_orphan_reports
from zraft.hooks.guard.held_lines import BYTES_MAX, LINES_MAX
from zraft.hooks.guard.protocol import REPORTS, Writer, flaw
from zraft.hooks.guard.reports import Reporter
from zraft.wire.event_reading import in_order_of_time
from zraft.wire.events import Event


@pytest.fixture
def reporter(tmp_path):
    """Return the reporter of a guard whose node has died."""
    reading, writing = os.pipe()
    os.close(reading)
    alone = Reporter(Writer(writing, 1 << 10), str(tmp_path / ORPHAN))
    alone.continue_alone()
    yield alone
    os.close(writing)


def run(reporter, seq, event, lines, exit_code=0):
    reporter.begin({"seq": seq, "event": event, "env": {"ZRAFT_TERM": "4"}, "argv": ["./script"]})
    reporter.put({"kind": "started", "seq": seq, "pid": 7})
    for line in lines:
        assert reporter.offer({"kind": "output", "seq": seq, "stream": "stdout", "line": line, "cut": 0})
    reporter.put({"kind": "ended", "seq": seq, "exit_code": exit_code, "signal": None, "reason": "exit"})
    reporter.write_journal()


def story(directory):
    return [report.event.line or report.event.state for report in take_orphan_reports(directory)]


def test_lines_come_back_inside_their_runs(reporter, tmp_path):
    run(reporter, 1, "leader", ["\x1b[31mbye\x1b[0m"])
    run(reporter, 2, "follower", ["stopping", "stopped"])
    reporter.write_output()
    assert story(tmp_path) == ["started", "bye", "ended", "started", "stopping", "stopped", "ended"]


def test_lines_are_written_only_at_the_end_and_once(reporter, tmp_path):
    run(reporter, 2, "follower", ["stopped"])
    assert story(tmp_path) == ["started", "ended"]
    reporter.write_output()
    reporter.write_output()
    assert story(tmp_path) == ["stopped"]


def test_line_has_the_time_at_which_it_was_printed(reporter, tmp_path):
    """Without it, a line cannot be related to those of other processes (Supervisor/superlance#71)."""
    before_ms = time.time_ns() // 1_000_000
    run(reporter, 2, "follower", ["stopped"])
    reporter.write_output()
    _, line, end = take_orphan_reports(tmp_path)
    assert before_ms <= line.event.printed_ms <= end.event.at_ms


@pytest.mark.parametrize("length", [5, 8_000])
def test_flood_leaves_its_last_lines_and_a_count(reporter, tmp_path, length):
    """Output that is kept for after a crash needs a bound (microsoft/onefuzz#1108)."""
    lines = [f"{number:0{length}}" for number in range(500)]
    run(reporter, 2, "follower", lines)
    reporter.write_output()
    _, count, *kept, _ = story(tmp_path)
    assert kept == lines[-len(kept) :]
    assert count == f"({len(lines) - len(kept)} lines of output dropped)"
    assert len(kept) <= LINES_MAX and len("".join(kept)) <= BYTES_MAX


def test_failed_run_has_its_own_last_line(reporter, tmp_path):
    """An exit code alone does not say why a program has failed (Supervisor/superlance#134)."""
    run(reporter, 1, "leader", ["bye"])
    run(reporter, 2, "follower", ["umount: busy", " "], exit_code=32)
    run(reporter, 2, "follower", [], exit_code=1)
    ends = [report.event for report in take_orphan_reports(tmp_path) if report.event.state == "ended"]
    assert [end.output for end in ends] == ["", "umount: busy", ""]


def test_second_crash_keeps_the_lines_of_the_first(reporter, tmp_path):
    """A quick restart overwrote the log of the crash in datastax-archive/kaskada#432."""
    for life in ("first", "second"):
        reporter.life = life
        run(reporter, 2, "follower", [life])
        reporter.write_output()
    assert story(tmp_path) == ["started", "first", "ended", "started", "second", "ended"]


def test_output_of_a_check_is_not_kept(reporter, tmp_path):
    run(reporter, 1, "check", ["password"])
    reporter.write_output()
    assert not (tmp_path / ORPHAN).exists()


def test_lines_decide_nothing(reporter, tmp_path):
    run(reporter, 1, "leader", ["bye"])
    (tmp_path / ORPHAN).unlink()
    reporter.write_output()
    assert "at_ms" not in json.loads((tmp_path / ORPHAN).read_text()), "a node of 0.16 would take it for a run"
    past = read_previous_runs([], tmp_path)
    assert (past.interrupted, past.alone, len(past.late)) == (False, [], 1)


def started(node, wall_ms, seq, **data):
    return Event(
        1, "c", node, "boot", seq, wall_ms, 1, None, "hook", whole("hook", {"seq": seq, "state": "started", **data})
    )


@pytest.mark.parametrize("event", ["follower", "check"])
def test_living_node_gets_the_time_of_a_line(tmp_path, event):
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0) as pipe, open(writing, "wb"):
        writer = Writer(writing, 1 << 10)
        run(Reporter(writer, str(tmp_path / ORPHAN)), 1, event, ["hello"])
        writer.flush()
        line = json.loads(pipe.read(1 << 10).splitlines()[1])
    assert "at_ms" in line
    assert flaw(line, REPORTS) is None


@pytest.mark.parametrize("by_guard", [True, False], ids=["dead node", "frozen node"])
def test_history_lists_a_late_run_at_its_time(by_guard):
    events = [started("n1", 10, 1), started("n2", 60, 5), started("n1", 900, 2, by_guard=by_guard, at_ms=50)]
    assert [(run.node, run.started) for run in hook_runs(events)] == [("n1", 10), ("n1", 50), ("n2", 60)]


def test_clock_that_was_set_back_reorders_nothing():
    """Clocks do go back under a supervisor (Supervisor/supervisor#1047)."""
    events = [started("n1", 500, 1, at_ms=500), started("n1", 100, 2, at_ms=100)]
    assert in_order_of_time(events) == events


def test_journal_names_the_target_of_a_power_off(reporter, tmp_path):
    reporter.begin({"seq": 1, "event": "power_off", "env": {"ZRAFT_TARGET": "n2"}, "argv": ["./off"]})
    reporter.put({"kind": "started", "seq": 1, "pid": 7})
    reporter.write_journal()
    assert [report.event.target for report in take_orphan_reports(tmp_path)] == ["n2"]
