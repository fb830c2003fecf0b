"""`ClusterView`: the rows after a sequence of events, above all the leader."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.wire.whole_events import whole
from zraft.monitor.cluster_view import DOWN_AFTER_MS, ClusterView
from zraft.wire.event_reading import body_of
from zraft.wire.events import Event

NODES = ("n1", "n2", "n3")


def event(node: str, kind: str, boot: str = "b1", /, **data: Any) -> Event:
    return Event(1, "c", node, boot, 1, 0, data.get("term", 0), data.get("role"), kind, whole(kind, data))


def update(view: ClusterView, told: Event, now_ms: float) -> None:
    view.update(told, body_of(told), now_ms)


def status(node: str, role: str, term: int, leader: str | None = None, boot: str = "b1", **more: Any) -> Event:
    data = {
        "voted_for": leader, "commit_index": 5, "last_applied": 4, "last_index": 6, "healthy": True,
        "role": role, "term": term, "leader": leader, **more,
    }  # fmt: skip
    return event(node, "status", boot, **data)


def leaders(view: ClusterView, now: float = 0) -> list[str]:
    return [row.node for row in view.rows(now) if row.role == "leader"]


@pytest.fixture
def view() -> ClusterView:
    return ClusterView(NODES)


def test_view_lists_nodes_before_their_first_event(view):
    assert [(row.node, row.state, row.role, row.age_ms) for row in view.rows(0)] == [
        (name, "down", None, None) for name in NODES
    ]


def test_status_event_fills_row(view):
    update(view, status("n2", "follower", 3, "n1"), 100)
    row = view.rows(350)[1]
    assert (row.state, row.role, row.age_ms) == ("up", "follower", 250)


def test_silent_node_is_shown_as_down_with_its_age(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    assert leaders(view, DOWN_AFTER_MS) == ["n1"]
    row = view.rows(DOWN_AFTER_MS + 1)[0]
    assert (row.state, row.role, row.age_ms) == ("down", None, DOWN_AFTER_MS + 1)


def test_stopping_node_is_shown_as_stopped(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    update(view, event("n1", "stopping", reason="SIGTERM"), 10)
    assert (view.rows(10)[0].state, leaders(view, 10)) == ("stopped", [])
    update(view, status("n1", "follower", 1, boot="b2"), 20)
    assert view.rows(20)[0].state == "up"


def test_paused_leader_is_hidden_by_new_leader(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    update(view, event("n2", "role", role="leader", term=2, leader="n2"), 500)
    assert leaders(view, 500) == ["n2"]
    # It resumes, and still claims to lead term 1.
    update(view, status("n1", "leader", 1, "n1"), 600)
    assert leaders(view, 600) == ["n2"]
    assert view.rows(600)[0].role is None
    update(view, event("n1", "role", role="follower", term=2, leader="n2"), 700)
    assert view.rows(700)[0].role == "follower"


def test_event_of_follower_reveals_new_leader(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    update(view, event("n3", "role", role="follower", term=2, leader="n2"), 10)
    assert leaders(view, 10) == []
    update(view, event("n2", "role", role="leader", term=2, leader="n2"), 20)
    assert leaders(view, 20) == ["n2"]


def test_candidate_of_newer_term_does_not_hide_leader(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    update(view, event("n2", "role", role="candidate", term=2, leader=None), 10)
    assert leaders(view, 10) == ["n1"]
    assert view.rows(10)[1].role == "candidate"


def test_second_leader_of_same_term_is_not_shown(view):
    update(view, status("n1", "leader", 1, "n1"), 0)
    update(view, status("n2", "leader", 1, "n2"), 10)
    assert leaders(view, 10) == ["n1"]


def test_events_of_earlier_process_are_ignored(view):
    update(view, status("n1", "follower", 4, "n2", boot="b1"), 0)
    update(view, status("n1", "follower", 5, "n3", boot="b2"), 10)
    update(view, status("n1", "leader", 9, "n1", boot="b1"), 20)
    assert (view.rows(20)[0].role, leaders(view, 20)) == ("follower", [])


def test_late_event_of_older_term_is_ignored(view):
    update(view, status("n1", "leader", 4, "n1"), 0)
    update(view, event("n1", "role", role="follower", term=3, leader="n2"), 10)
    assert leaders(view, 10) == ["n1"]


def test_new_cluster_with_same_names_shows_its_leader(view):
    update(view, status("n1", "leader", 9, "n1"), 0)
    for name in NODES[1:]:
        update(view, status(name, "follower", 9, "n1"), 0)
    # One node comes back empty: it has lost its data, and the cluster goes on.
    update(view, status("n3", "follower", 0, boot="b2"), 10)
    assert leaders(view, 10) == ["n1"]
    update(view, status("n2", "leader", 1, "n2", boot="b2"), 20)
    assert leaders(view, 20) == ["n2"]
    update(view, status("n1", "follower", 1, "n2", boot="b2"), 30)
    assert leaders(view, 30) == ["n2"]


def test_unknown_nodes_and_invalid_values_are_ignored(view):
    update(view, status("n9", "leader", 3, "n9"), 0)
    update(view, event("n1", "status", role=["leader"], term="7", leader=4, healthy="yes", commit_index=-1), 0)
    update(view, event("n2", "entry", index=None), 0)
    update(view, event("n3", "unheard-of", term=5, role="leader"), 0)
    assert leaders(view) == []
    assert [row.role for row in view.rows(0)] == [None, None, None]
    assert [row.node for row in view.rows(0)] == list(NODES)


def events_of(*boots: str) -> st.SearchStrategy[Event]:
    """Draw role and status events of nodes with these boot ids."""
    return st.builds(
        lambda node, kind, boot, role, term, leader: event(node, kind, boot, role=role, term=term, leader=leader),
        st.sampled_from(NODES),
        st.sampled_from(["role", "status"]),
        st.sampled_from(boots),
        st.sampled_from(["leader", "follower", "candidate"]),
        st.integers(0, 5),
        st.sampled_from([None, *NODES]),
    )


@given(st.lists(st.tuples(events_of("b1", "b2"), st.integers(0, DOWN_AFTER_MS)), max_size=40))
def test_view_shows_at_most_one_leader(history):
    view, now = ClusterView(NODES), 0
    for item, pause in history:
        now += pause
        update(view, item, now)
        rows = view.rows(now)
        shown = [row for row in rows if row.role == "leader"]
        assert len(shown) <= 1


@given(st.lists(events_of("b1"), max_size=30))
def test_view_shows_leader_of_newest_term_with_a_leader(history):
    view = ClusterView(NODES)
    newest = 0
    own_terms = dict.fromkeys(NODES, -1)
    for item in history:
        update(view, item, 0)
        term = item.data["term"]
        if term >= own_terms[item.node]:
            own_terms[item.node] = term
            if item.data["role"] == "leader" or item.data["leader"] is not None:
                newest = max(newest, term)
        assert all(own_terms[node] == newest for node in leaders(view))
