"""The logs side by side, and the keys for faults: the model without processes, and the tutorial in a terminal."""

import re
import threading
from contextlib import closing
from types import SimpleNamespace

import msgspec
import pytest

from tests.cli.command_process import Terminal
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.shownlogs import await_same_as_log_show, cut_off_with_a_lost_entry, log_of
from zraft.admin.observe.roles import role_word
from zraft.cli.common.recording import Player
from zraft.cli.common.screen import Screen
from zraft.cli.monitor.interactive import MonitorApp
from zraft.cluster import faults
from zraft.monitor.drill import offers
from zraft.monitor.feed import Arrival
from zraft.monitor.feed_events import LOGS, LogPart, feed_body
from zraft.monitor.log_feed import LogFeed
from zraft.monitor.logs import MARKED_MS, LogTable
from zraft.monitor.node_row import NodeRow
from zraft.wire.events import Event
from zraft.wire.requests import EntryView

UP, DOWN, LEFT = "\x1b[A", "\x1b[B", "\x1b[D"


def told(node, term, *entries, text="x"):
    """Return the answer of a node; each entry is index, term, and whether it is committed."""
    views = [
        EntryView(index, its_term, "command", text, bool(is_committed)) for index, its_term, is_committed in entries
    ]
    data = msgspec.to_builtins(LogPart(max(each.index for each in views), term, views))
    return Event(1, "zraft", node, "", 0, 0, 0, None, LOGS, data)


def add(table, event, now_ms):
    table.add(event, feed_body(event), now_ms)


def row(name, state="follower", mark=" ", *, is_up=True):
    return NodeRow(name, mark, state, 0, 0.0, None, "", is_up=is_up)


def test_hollow_entry_stays_in_view_until_after_it_is_replaced():
    table, nodes = LogTable(), [row("a"), row("b")]
    add(table, told("a", 1, (6, 1, 1), (7, 1, 0)), 0)
    add(table, told("b", 2, (900, 2, 1)), 0)
    assert table.grid(nodes, 0).columns(8) == [6, 7, None, 896, 897, 898, 899, 900]
    add(table, told("a", 2, (900, 2, 1)), 1)
    assert table.grid(nodes, 1).foci == [7] and not table.happened, "nothing is known of index 7 yet"
    add(table, told("a", 2, (7, 2, 1), (900, 2, 1)), 2)
    grid = table.grid(nodes, 3)
    assert (grid.foci, grid.rows[0].boxes[7].replaced) == ([7], 1)
    assert [(each.node, each.text[:26]) for each in table.happened] == [("a", "REPLACED entry 7 of term 1")]
    grid = table.grid(nodes, 2 + MARKED_MS)
    assert (grid.foci, grid.rows[0].boxes[7].replaced) == ([], 0)


def test_entries_that_are_committed_later_or_out_of_sight_are_not_replaced():
    table = LogTable()
    for at, entry in enumerate([(7, 1, 0), (7, 1, 1), (500, 1, 0), (900, 1, 0)]):
        add(table, told("a", 1, entry), at)
    assert not table.happened and not table.grid([row("a")], 4).foci


def test_node_that_is_down_keeps_its_row_and_says_how_far_it_is_behind():
    table, nodes = LogTable(), [row("a", "stopped", is_up=False), row("b"), row("c")]
    for node, index in (("a", 7), ("b", 5_007), ("c", 5_006)):
        add(table, told(node, 1, (index, 1, 1)), 0)
    grid = table.grid(nodes, 0)
    assert [grid.note(each) for each in grid.rows] == ["5,000 behind", "", ""] and 7 in grid.columns(9)


@pytest.mark.parametrize("size", [(80, 24), (40, 10), (20, 5), (10, 1), (200, 60)])
def test_view_fits_any_terminal_and_keeps_text_as_text(size):
    """Other tools have crashed after a resize, or let a long line widen the view: rancher/dashboard#7148 and #1599."""
    names, term = [f"node-{'x' * 20}{number}" for number in range(9)], 10**15 + 7
    events = [told(name, term, (term, term, 1), text="\x1b[2J\n" + "y" * 300) for name in names]
    app = MonitorApp(Player([]), Screen(), names, refresh_ms=250, colour=False)
    app.take([Arrival(0.0, 0, each) for each in events])
    for key in ("e", "left", "K", "W"):
        app.press(key)
    lines = app.lines(*size)
    assert len(lines) <= size[1] and all(len(each) <= size[0] and each.isprintable() for each in lines)
    assert size[0] < 80 or (sum("[07]" in each for each in lines) == 9 and "[2J" in "".join(lines))


@pytest.mark.parametrize(
    ("state", "groups", "verbs"),
    [
        ("follower", [], "kill stop pause isolate"),
        ("ISOLATED", [["a"], ["b"]], "kill stop pause reconnect"),
        ("LEADER", [["a", "b"], ["c"]], "kill stop pause isolate"),
        ("paused", [], "kill resume"),
        ("stopped", [], "start"),
    ],
)
def test_each_fault_is_offered_with_its_end(state, groups, verbs):
    assert [each.verb for each in offers(row("a", state), groups, 3)] == verbs.split()


def test_single_cut_link_can_be_healed():
    """It is left if a node was paused while the others were reconnected."""
    node = row("a")._replace(status=SimpleNamespace(cut_off_from=["b"]))
    assert offers(node, [], 3)[-1].verb == "reconnect"


def test_help_returns_to_the_view_before():
    app = MonitorApp(Player([]), Screen(), ["a"], refresh_ms=250, colour=False)
    for key in "e??":
        app.press(key)
    assert "INDEX" in "".join(app.lines(80, 24))


def test_pre_candidate_is_shown_as_a_candidate():
    assert [role_word(each) for each in ("pre_candidate", "candidate", "learner")] == [
        "candidate",
        "candidate",
        "learner",
    ]


class Monitor(Terminal):
    def do(self, node, verb):
        before, after = ("isolate", "reconnect") if verb == "isolate" else ("reconnect", "isolate")
        self.press(UP * 3 + DOWN * (int(node[1]) - 1))
        self.shows(f"{node}: K kill  S stop  P pause  C {before}")
        self.press("C")
        self.shows(f"C {after}")

    def boxes(self):
        lines = self.screen()
        top = next((at for at, line in enumerate(lines) if "INDEX" in line), None)
        labels = [] if top is None else [(each.start(), int(each[0])) for each in re.finditer(r"\d+", lines[top])]
        found = {}
        for line in (each for each in lines if labels and re.match(r". n\d ", each) and ":" not in each):
            for box in re.finditer(r"([(\[<])(\d)[)\]>]", line):
                start, index = max(each for each in labels if each[0] <= box.start())
                found.setdefault(line[2:4], {})[index + (box.start() - start) // 4] = int(box[2]), box[1] != "("
        return found


@pytest.mark.processes
def test_tutorial_by_keys():
    nodes = ("n1", "n2", "n3")
    with temporary_cluster("zm") as cluster:
        cluster.control_line("up", "--nodes", "3", "--detach")
        config = str(cluster.file)
        with closing(Monitor("--config", config, NO_COLOR="1")) as monitor:
            monitor.shows("W write demo keys")
            monitor.shows("TERM")
            monitor.press("eW")
            eventually("a write", lambda: cluster.run("kv", "get", "demo/write-2", code=None).stdout)
            leader, index = cut_off_with_a_lost_entry(cluster, monitor.do)
            monitor.shows(f"votes ({leader}")
            monitor.shows("behind")
            monitor.press("W")
            await_same_as_log_show(cluster, nodes, monitor.boxes)
            entry = log_of(cluster, leader)[index]
            monitor.press(LEFT)
            monitor.shows("(not known to be committed)")
            monitor.press("C")
            monitor.shows(f"REPLACED entry {entry['index']} of term {entry['term']}")
            await_same_as_log_show(cluster, nodes, monitor.boxes)
            monitor.press("S")
            monitor.shows("S start")
            assert cluster.status()[leader]["state"] == "stopped"
        with closing(Monitor("--config", config, ZRAFT_CLUSTER_FAULTS="disabled")) as monitor:
            monitor.shows("LEADER")
            monitor.press(DOWN * int(leader[1]) + "S?")
            monitor.shows("KEYS")
            assert "write demo keys  " not in monitor.text and cluster.status()[leader]["state"] == "stopped"


@pytest.mark.processes
def test_each_node_is_cut_off_by_itself_and_is_asked_only_while_a_view_is_open():
    with temporary_cluster("zc") as cluster:
        cluster.control_line("up", "--nodes", "5", "--detach")
        config = faults.load(cluster.directory / "cluster.yaml")
        steps = [("isolate", "n1"), ("isolate", "n2"), ("reconnect", "n1"), ("reconnect", "n2")]
        said = [faults.carry_out(config, *step).split(";")[0] for step in steps]
        assert said[1:] == [
            "partitioned: n2 | n3, n4, n5 | n1",
            "partitioned: n1, n3, n4, n5 | n2",
            "all links restored",
        ]
        before, feed = set(threading.enumerate()), LogFeed(config)
        feed.want([])
        started = set(threading.enumerate()) - before
        eventually("the feed has stopped asking", lambda: not any(each.is_alive() for each in started))
        assert {each.node for each in feed.take()} == {"n1", "n2", "n3", "n4", "n5"}
