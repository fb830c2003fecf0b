"""What the monitor and the page say of a node while it stops, starts or resumes, and of its log while it is down."""

import json
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.wire.whole_events import whole
from zraft.admin.observe.process_changes import RESUMING_MS
from zraft.config import Config
from zraft.config.schema import Node
from zraft.gateway.ui.scene import Picture, paragraph
from zraft.monitor.feed import PAST_MS, Arrival, LiveFeed
from zraft.monitor.feed_events import LOGS, OWN_KIND_OF, GoneEvent, LogPart
from zraft.wire.events import Event
from zraft.wire.generations import Generation, Side
from zraft.wire.readiness import START_WITHIN_MS, Outage
from zraft.wire.requests import EntryView, StallReason, Status
from zraft.wire.script_lease import ScriptRun

NODES = ["n1", "n2", "n3"]


class Watched:
    """Three supervised nodes, of which n1 leads. Each event takes a millisecond."""

    def __init__(self) -> None:
        self.picture = Picture(Config(tuple(Node(name, "", "", "") for name in NODES)))
        self.now = 0
        for name in NODES:
            self.process(name, "started")
            self.status(name)

    def add(self, node: str, kind: str, data: Any, boot: str = "b") -> None:
        self.now += 1
        event = Event(1, "zraft", node, boot, self.now, self.now, 1, None, kind, msgspec.to_builtins(data))
        self.picture.add(Arrival(self.now, self.now, event))

    def process(self, node: str, what: str) -> None:
        self.add(node, "process", {"what": what})

    def status(self, node: str, index: int = 2, boot: str = "b", **more: Any) -> None:
        role = "leader" if node == "n1" else "follower"
        usual = Status(node, "", role, 1, "n1", None, index, index, index, 1, 900, True, 50.0, 1, role_s=50.0)
        self.add(node, "status", msgspec.structs.replace(usual, voters=NODES, **more), boot)

    def log(self, node: str, last: int, *, committed: int, term: int = 1) -> None:
        entries = [EntryView(index, term, "command", "", index <= committed) for index in range(1, last + 1)]
        self.add(node, LOGS, LogPart(last, term, entries))

    def part(self, name: str) -> Any:
        return json.loads(self.picture.parts(self.now, self.now)[name])

    @property
    def advice(self) -> str:
        return self.part("verdict")["advice"]


def test_stop_and_start_are_told_before_the_supervisor_and_the_node_confirm_them() -> None:
    watched = Watched()
    watched.add("n2", "stopping", whole("stopping", {}))
    assert watched.advice == "n2 is stopping."
    watched.process("n2", "stopped")
    watched.process("n2", "started")
    assert watched.advice == "n2 is starting."
    watched.add("n2", "started", whole("started", {}), boot="new")
    assert (watched.advice, watched.part("nodes")[1]["state"]) == ("n2 is starting.", "starting")
    watched.status("n2", boot="new")
    assert watched.part("verdict")["level"] == "OK"


def test_killed_leader_is_not_taken_for_an_unreachable_one() -> None:
    watched = Watched()
    watched.add("n1", OWN_KIND_OF[GoneEvent], GoneEvent())
    assert watched.advice.endswith("Run: zraft events\nn1 is down.")


@pytest.mark.parametrize("is_recorded", [True, False])
def test_resumed_node_is_excused_for_a_while(is_recorded: bool) -> None:
    watched = Watched()
    watched.process("n2", "paused")
    if is_recorded:
        watched.process("n2", "resumed")
    for advice in ("n2 has not reached the leader yet.", "n2 does not answer the leader. Run: zraft status n2"):
        watched.status("n1", hindered={"n2": StallReason.UNHEARD})
        watched.status("n2")
        watched.status("n3")
        assert watched.advice == advice
        watched.now += RESUMING_MS


@pytest.mark.parametrize(("ago_ms", "is_bad"), [(100, False), (START_WITHIN_MS, True)])
def test_job_that_has_just_started_after_a_long_wait_is_not_red(ago_ms: int, is_bad: bool) -> None:
    watched = Watched()
    run = ScriptRun("runs", 1, ago_ms, readiness="starting")
    watched.status("n1", has_job=True, script=run, outage=Outage(60_000, START_WITHIN_MS))
    assert (watched.part("script")["phase"], watched.part("script")["is_bad"]) == ("starting", is_bad)
    assert watched.part("nodes")[0]["mark"] == ("!" if is_bad else "*")
    assert watched.advice.startswith("The job is not ready on n1" if is_bad else "The job is starting on n1.")


@pytest.mark.parametrize(("acknowledged", "note"), [(42, ""), (30, "12 behind"), (45, "")])
def test_log_of_a_stopped_node_has_what_it_has_acknowledged(acknowledged: int, note: str) -> None:
    watched = Watched()
    watched.log("n2", 2, committed=2)
    watched.process("n2", "stopped")
    watched.status("n1", 42, replicated={"n2": acknowledged})
    watched.status("n1", 42, replicated={"n2": 0})  # As after an election.
    watched.log("n1", 42, committed=42)
    grid = watched.picture.logs(watched.now, watched.now)
    assert (grid.note(grid.rows[1]), max(grid.rows[1].boxes)) == (note, min(acknowledged, 42))
    assert watched.part("nodes")[1]["last_index"] == min(acknowledged, 42), "only committed entries are certain"


def test_log_of_a_stopped_node_lacks_what_a_later_term_may_have_replaced() -> None:
    watched = Watched()
    watched.log("n2", 9, committed=2)
    watched.status("n2", 2, term=2)
    watched.process("n2", "stopped")
    row = watched.picture.logs(watched.now, watched.now).rows[1]
    assert (sorted(row.boxes), row.last_index) == ([1, 2], 2)


def test_log_of_a_stopped_node_takes_nothing_from_another_generation() -> None:
    watched = Watched()
    watched.process("n2", "stopped")
    watched.status("n1", 42, replicated={"n2": 42}, side=Side(Generation(10**15, 1), "n1", ("n1",), ("disk",)))
    watched.log("n1", 42, committed=42)
    row = watched.picture.logs(watched.now, watched.now).rows[1]
    assert (row.boxes, row.last_index) == ({}, 2)


def test_supervisors_newest_event_of_a_node_counts_however_old_it_is() -> None:
    recorded = [
        Event(1, "zraft", node, "", at, at, 0, None, "process", {}) for at, node in enumerate(["n1", "n2", "n1"])
    ]
    feed = SimpleNamespace(_processes=SimpleNamespace(new=lambda: recorded))
    assert LiveFeed._process_events(feed, 2 * PAST_MS) == recorded[1:]


def test_command_ends_its_line_without_a_full_stop() -> None:
    assert paragraph(["One.", "", "Run: zraft cluster heal", "Two."]) == "One. Run: zraft cluster heal\nTwo."
