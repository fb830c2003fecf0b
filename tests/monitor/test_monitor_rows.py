"""The row of a node in each special state, and the events that carry log entries."""

import time

import pytest
from msgspec.structs import replace

from zraft.cli.monitor import log_view
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.monitor import log_feed, model, node_row, timeline
from zraft.monitor.feed_events import LogPart, feed_body
from zraft.monitor.logs import Box, LogRow
from zraft.monitor.unrecorded import blank_status
from zraft.wire.comparison import Difference
from zraft.wire.event_types import HookEvent, HookState
from zraft.wire.fitness import Condition
from zraft.wire.requests import EntryView

NODES = ("n1", "n2", "n3")


def status_of(node, role="follower", **fields):
    return replace(blank_status(node), role=role, last_index=5, voters=list(NODES), **fields)


def summary(status, *, groups=(), members=NODES):
    statuses = dict.fromkeys(NODES) | {status.node: status}
    cluster = node_row.Cluster(statuses, {}, groups, members, model.voter_count(statuses, members))
    row = node_row.node_row(status.node, node_row.Seen(0, 0.0, status, False), cluster)
    return row.mark, row.state, row.about


def test_row_of_a_former_member_says_that_it_can_be_stopped():
    assert summary(status_of("n4")) == (" ", "removed", "no longer a member; it can be stopped")


def test_row_of_an_isolated_node_is_bad():
    groups = [["n1"], ["n2", "n3"]]
    assert summary(status_of("n1"), groups=groups) == ("!", "ISOLATED", "not serving; reaches no other node")


def test_row_of_a_candidate_counts_the_votes_that_it_can_get():
    assert summary(status_of("n1", "candidate")) == ("?", "candidate", "needs 2 votes, can get 1")


def test_row_of_a_diverged_node_names_the_machine():
    status = status_of("n1", differences=[Difference("kv", "state", 1, 2, (("n2", "n3"), ("n1",)), ("n2", "n3"), "")])
    assert summary(status) == ("!", "follower", "DIVERGED in kv")


def test_row_of_a_node_that_stays_out_is_bad():
    assert summary(status_of("n1", stays_out="why")) == ("!", node_row.STAYS_OUT, "not serving; see zraft status")


def test_row_of_a_node_in_another_generation_is_bad(monkeypatch):
    monkeypatch.setattr(node_row, "main_side", lambda statuses: [])
    assert summary(status_of("n1")) == ("!", "follower", node_row.OTHER_GENERATION)


def test_row_in_a_split_brain_names_its_side(monkeypatch):
    monkeypatch.setattr(node_row, "rival_sides", lambda statuses: True)
    assert summary(status_of("n1", leader="n2")) == ("!", "follower", f"{node_row.SPLIT_BRAIN}: side of n2")


@pytest.mark.parametrize(("lost", "groups"), [([], []), (["n2"], []), (["n2", "n3"], [["n1"], ["n2", "n3"]])])
def test_cut_links_are_a_partition_only_if_they_separate_nodes(lost, groups):
    found = model._partition(frozenset(NODES), {"n1": status_of("n1", cut_off_from=lost)})
    assert sorted(found) == groups


def test_box_names_the_entry_that_it_has_replaced():
    box = Box(EntryView(7, 3, "noop", "text", True, 0), replaced=2)
    assert "(committed, in place of an entry of term 2)" in box.line


def test_planned_end_says_that_the_stop_was_called_off():
    run = HookEvent(
        hook="", event="leader", seq=1, term=1, state=HookState.ENDED, planned_stop="transfer", called_off=True
    )
    assert timeline._planned_end(run).endswith(", which was called off")


def test_log_feed_delivers_a_repeated_refusal_once(monkeypatch):
    feed = log_feed.LogFeed(Config(nodes=()))
    feed._wanted_until = time.monotonic() + 60
    asked = []

    def refuse(node):
        asked.append(node)
        if len(asked) == 2:
            feed._wanted_until = 0.0
        raise ZraftError("no")

    monkeypatch.setattr(feed, "_read", refuse)
    monkeypatch.setattr(log_feed, "REFUSED_S", 0.0)
    feed._follow("n1")
    assert [(event.node, feed_body(event)) for event in feed.take()] == [("n1", LogPart(refusal="no"))]


def test_scene_has_the_lines_about_replaced_entries():
    monitor = model.MonitorModel(NODES)
    line = timeline.Happening(1, "n1", "REPLACED entry 7", "replaced")
    monitor._logs.happened.append(line)
    assert monitor.scene(0.0, 2).happened == [line]


@pytest.mark.parametrize(("drained", "fitness"), [(("n1",), "drained"), (("n2",), "")])
def test_row_of_a_drained_node_says_so(drained, fitness):
    status = status_of("n1", condition=Condition(), drained=drained)
    statuses = dict.fromkeys(NODES) | {"n1": status}
    cluster = node_row.Cluster(statuses, {}, (), NODES, model.voter_count(statuses, NODES))
    assert node_row.node_row("n1", node_row.Seen(0, 0.0, status, False), cluster).fitness == fitness


@pytest.mark.parametrize(
    ("is_committed", "replaced", "shown"),
    [(True, 0, " [2] filled 2"), (False, 0, " (2) hollow 2"), (True, 1, " <2> filled 2"), (False, 1, " <2> hollow 2")],
)
def test_box_of_an_entry_shows_its_state_by_its_brackets(is_committed, replaced, shown):
    node = node_row.NodeRow("n1", " ", "follower", 0, 0.0, None, "")
    row = LogRow(node, {5: Box(EntryView(5, 2, "noop", "", is_committed), replaced)}, 5)
    assert log_view._box(row, 5, 4, lambda text, style: f"{text} {style}", is_chosen=False) == shown
