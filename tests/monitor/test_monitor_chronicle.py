"""The lines of ``zraft monitor --brief``: each is printed once, also when later events change it on the screen."""

import msgspec
import pytest

from tests.support.statuses import status
from tests.wire.whole_events import whole
from zraft.cli.monitor.printer import brief_text
from zraft.monitor import chronicle as module
from zraft.monitor.chronicle import Chronicle
from zraft.wire.events import Event

NODES = ("n1", "n2", "n3")


class Reader:
    def __init__(self):
        self.chronicle = Chronicle(NODES, 0)
        self.now_ms = 0

    def add(self, node, kind, term=1, /, **data):
        self.now_ms += 1
        self.chronicle.add(
            Event(1, "c", node, "b", self.now_ms, self.now_ms, term, None, kind, whole(kind, data)), self.now_ms
        )

    def after(self, wait_ms):
        """Return the lines of that time; they are asked for as often as the monitor does."""
        lines = self.chronicle.take(self.now_ms)
        for _ in range(wait_ms // 100):
            self.now_ms += 100
            lines += self.chronicle.take(self.now_ms)
        return [f"{line.node} {line.text}" for line in lines]

    def elect(self, node, term):
        self.add(node, "candidacy", term, term=term, outcome="won", votes_for=["n1", "n2"], cause="timeout")

    def lose_quorum(self, node, term):
        self.add(node, "role", term, term=term, role="follower", prev_role="leader", reason="quorum_lost")

    def script(self, state, seq=1, **data):
        if state != "output":  # As in old recordings, whose output has only the time of its event.
            data["at_ms"] = 0
        self.add("n1", "hook", event="leader", seq=seq, state=state, **data)


@pytest.fixture
def reader():
    made = Reader()
    for node in NODES:
        assert made.after(1_000) == [], "one line tells of all starts"
        made.add(node, "started")
    made.elect("n1", 1)
    assert made.after(500) == ["-- 3 nodes started", "n1 elected leader in term 1 with 2 votes"]
    return made


def test_node_that_never_starts_holds_nothing_back():
    reader = Reader()
    reader.add("n1", "started")
    assert reader.after(5_100) == ["n1 started"]


def test_record_of_the_supervisor_does_not_end_the_wait_for_the_nodes():
    reader, lines = Reader(), []
    for node in NODES:
        reader.add(node, "process", what="started")
    for node in NODES:
        lines += reader.after(1_000)
        reader.add(node, "started")
    assert lines + reader.after(1_000) == ["-- 3 nodes started"]


@pytest.mark.parametrize("first_ms", [3_000, 6_000])
def test_slow_start_is_one_line(first_ms):
    reader = Reader()
    reader.add("n1", "process", what="started")
    lines = reader.after(first_ms)
    for node in NODES:
        reader.add(node, "started")
        lines += reader.after(1_500)
    assert lines == ["-- 3 nodes started"]


def test_start_that_is_heard_late_does_not_count_the_others_again():
    reader = Reader()
    reader.add("n1", "started")
    reader.add("n2", "started")
    assert reader.after(6_000) == ["-- 2 nodes started"]
    reader.chronicle.add(Event(1, "c", "n3", "b", 1, 4_000, 1, None, "started", whole("started", {})), reader.now_ms)
    assert reader.after(500) == ["n3 started"]


def test_late_line_has_the_time_at_which_it_was_printed(reader):
    reader.script("output", line="START")
    reader.script("output", line="STOP", printed_ms=7)
    stop, start = reader.chronicle.take(reader.now_ms + 500)
    assert (stop.at_ms, stop.text, start.text) == (7, "STOP  (while n1 was down)", "START")


def test_line_of_a_frozen_node_has_the_time_at_which_it_was_printed(reader):
    reader.script("output", line="STOP", at_ms=7)
    (stop,) = reader.chronicle.take(reader.now_ms + 500)
    assert (stop.at_ms, stop.text) == (7, "STOP")


def test_nodes_that_start_again_are_each_told_once(reader):
    reader.after(10_000)
    for node in ("n2", "n3"):
        reader.add(node, "started")
        assert reader.after(1_000) == [f"{node} started"]


def test_output_comes_before_the_end_of_a_quick_script(reader):
    reader.script("started")
    assert reader.after(500) == []
    reader.script("output", line="hello")
    reader.script("ended", exit_code=0)
    assert reader.after(5_000) == ["n1 hello", "n1 leader hook succeeded"]


def test_output_is_marked_and_events_are_not(reader):
    reader.script("output", line="stopping")
    reader.script("ended", exit_code=0)
    lines = reader.chronicle.take(reader.now_ms) + reader.chronicle.take(reader.now_ms + 5_000)
    assert [brief_text(line, 2, has_clock=False) for line in lines] == ["n1 | stopping", "n1  leader hook succeeded"]


def test_long_script_is_said_to_run_once(reader):
    reader.script("started")
    assert reader.after(3_000) == ["n1 job started"]
    reader.script("ended", exit_code=0)
    assert reader.after(3_000) == ["n1 leader hook succeeded"]


@pytest.mark.parametrize(("wait_ms", "count"), [(500, 0), (3_000, 1)])
def test_only_a_lasting_lack_of_a_leader_is_said(reader, wait_ms, count):
    for term in (1, 2):
        reader.lose_quorum("n1", term)
        lines = reader.after(wait_ms)
        reader.add("n1", "stopping", reason="SIGTERM")  # This changes why and since when there is no leader.
        reader.elect("n1", term + 1)
        lines += reader.after(3_000)
        assert sum("no leader" in line for line in lines) == count
        assert sum("elected leader" in line for line in lines) == 1


def test_old_events_are_forgotten_without_a_repeated_line(reader, monkeypatch):
    monkeypatch.setattr(module, "EVENTS_MAX", 10)
    lines = []
    for term in range(2, 40):
        reader.elect(NODES[term % 3], term)
        lines += reader.after(100)
    lines += reader.after(3_000)
    assert [int(line.split()[5]) for line in lines] == list(range(2, 40))
    assert len(reader.chronicle._events) <= 10


def test_ready_is_said_once_when_all_follow(reader):
    def report(nodes):
        for node in nodes:
            known = status(node, "leader" if node == "n1" else "follower", 1, "n1")
            reader.add(node, "status", **msgspec.to_builtins(known))
        return reader.after(1_000)

    assert report(NODES[:2]) == []
    (line,) = report(NODES)
    assert line.startswith("-- cluster ready: n1 is the leader in term 1 (3 nodes, ")
    assert report(NODES) == []


@pytest.mark.parametrize(("role_s", "end"), [(1.0, " s)"), (600.0, "(3 nodes, already running)")])
def test_ready_has_a_time_only_if_the_monitor_saw_the_election(reader, role_s, end):
    for node in NODES:
        known = status(node, "leader" if node == "n1" else "follower", 1, "n1")
        reader.add(node, "status", **msgspec.to_builtins(known) | {"role_s": role_s})
    (line,) = reader.after(1_000)
    assert line.startswith("-- cluster ready: n1 ") and line.endswith(end)


def test_start_after_an_outage_is_printed_once_although_the_lost_host_corrects_it(reader):
    reader.after(10_000)
    lost = {"node": "n1", "term": 1, "seq": 1, "started_ms": 0, "ready_ms": 0, "until_ms": 2_000, "skew_ms": 0}
    reader.add("n2", "run", **lost)
    reader.add("n2", "run", node="n2", term=2, seq=1, started_ms=9_000, ready_ms=9_000, until_ms=10_000)
    assert reader.after(2_000) == ["n1 job started", "n2 job started; down for at most 7 s (host lost)"]
    reader.add("n1", "run", **lost | {"until_ms": 3_000, "ending": "cut_off", "is_over": True})
    assert reader.after(2_000) == []
