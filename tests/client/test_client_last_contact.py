"""A time without a leader stays in the history, and is never shorter than it was."""

import json

import pytest
from msgspec.structs import replace

from tests.replica.virtual_cluster import VirtualCluster
from tests.wire.whole_events import whole
from zraft.cli import leaders
from zraft.client.observe.leader_periods import leader_periods
from zraft.config import Config, Node
from zraft.machines.history.commands import Leadership
from zraft.wire.events import Event


def event(at, node, kind, boot="a", **data):
    return Event(1, "zraft", node, boot, at, at, data.get("term", 1), None, kind, whole(kind, data))


def lost(at, node, unheard_ms=1_000):
    return event(at, node, "role", role="pre_candidate", unheard_ms=unheard_ms)


def back(at, node):
    return [event(at, node, "started", "b"), event(at + 1_500, node, "role", "b", role="pre_candidate")]


LED = [
    event(1_000, "n1", "role", role="leader", leader="n1"),
    event(1_001, "n2", "role", leader="n1"),
    event(1_001, "n3", "role", leader="n1"),
]
ELECTED = [event(90_000, "n2", "candidacy", term=2, votes_for=["n2", "n3"])]
UNREACHABLE = "became unreachable"


@pytest.mark.parametrize(
    ("events", "to_ms", "why"),
    [
        pytest.param([lost(31_000, "n2"), *back(88_000, "n3")], 30_000, UNREACHABLE, id="the leader never returns"),
        pytest.param([lost(31_000, "n2"), *back(88_000, "n1")], 30_000, "process ended", id="the leader returns"),
        pytest.param([lost(31_000, "n2", None)], 31_000, UNREACHABLE, id="events of 0.22"),
        pytest.param([lost(11_000, "n3"), lost(31_000, "n2")], 30_000, UNREACHABLE, id="a follower was cut off before"),
        pytest.param([lost(31_000, "n2"), *back(50_000, "n2")], 30_000, UNREACHABLE, id="the witness restarts"),
        pytest.param(
            [lost(31_000, "n2"), event(80_000, "n1", "process", what="ended", reason="killed")], 30_000, "killed",
            id="the leader was frozen before its exit",
        ),
        pytest.param(
            [lost(11_000, "n3"), event(32_000, "n1", "role", prev_role="leader", reason="quorum_lost", unheard_ms=2_000)],
            30_000, "lost quorum", id="the leader knows best",
        ),
        pytest.param(
            [event(20_000, "n3", "job"), *back(88_000, "n1"), *back(88_000, "n2"), *back(88_000, "n3")],
            20_000, "process ended (time unknown)", id="all hosts lose power",
        ),
        pytest.param(back(88_000, "n2"), 1_001, f"{UNREACHABLE} (time unknown)", id="and the leader never returns"),
    ],
)  # fmt: skip
def test_leadership_ends_at_the_last_contact(events, to_ms, why):
    first, _ = leader_periods([], [*LED, *events, *ELECTED])
    assert (first.to_ms, first.why) == (to_ms, why)


def test_cluster_time_shows_how_long_a_leader_lasted_at_least():
    logged = [
        Leadership("n1", 1, 1_000, 500, 90_000, 40_500, "timeout"),
        Leadership("n2", 2, 90_000, 40_500, None, None, None),
    ]
    assert leader_periods(logged, [*LED, *back(88_000, "n1")])[0].to_ms == 41_000


def test_leader_has_ended_if_restarted_followers_miss_it():
    assert leader_periods([], [*LED[:2], *back(88_000, "n2")])[0].to_ms == 1_001
    assert leader_periods([], [*LED[:2], event(88_000, "n2", "started", "b")])[0].to_ms is None


def test_follower_that_does_not_answer_keeps_no_leadership_alive():
    events = [*LED, lost(31_000, "n2")]
    assert leader_periods([], events)[0].to_ms is None
    assert leader_periods([], events, silent=["n1", "n3"])[0].to_ms == 30_000


@pytest.mark.parametrize("skew_ms", [-60_000, 60_000])
def test_wrong_clock_of_a_follower_changes_no_time(skew_ms):
    own = [
        LED[2],
        lost(31_000, "n3"),
        event(89_999, "n3", "role", term=2),
        event(90_001, "n3", "role", term=2, leader="n2"),
    ]
    shifted = [replace(each, wall_ms=each.wall_ms + skew_ms) for each in own]
    logged = [Leadership("n1", 1, 1_000, 0, 90_000, 0, "timeout"), Leadership("n2", 2, 90_000, 0, None, None, None)]
    assert leader_periods(logged, [LED[0], *shifted, *ELECTED])[0].to_ms == pytest.approx(30_000, abs=1)


@pytest.mark.parametrize("is_leader_lost", [True, False])
def test_nodes_record_their_last_contact(is_leader_lost):
    """Either the followers or the leader are enough to date the end of the quorum."""
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    stamped = {name: [] for name in cluster.nodes}

    def run(for_ms):  # The events of virtual nodes have no time.
        for _ in range(for_ms // 20):
            cluster.run(20)
            for name, events in stamped.items():
                events += [replace(each, wall_ms=int(cluster.now)) for each in cluster[name].events[len(events) :]]

    run(5_000)
    cut_ms = cluster.now
    for name in cluster.nodes:
        cluster.isolate(name)
    run(10_000)
    cluster.heal()
    run(5_000)
    witnesses = [name for name, node in cluster.nodes.items() if (node is leader) != is_leader_lost]
    first, second = leader_periods([], [each for name in witnesses for each in stamped[name]])
    assert cut_ms - 500 < first.to_ms <= cut_ms + 20
    assert second.from_ms >= cut_ms + 10_000


@pytest.fixture
def settings(tmp_path):
    node = Node("n1", *(f"ipc://{tmp_path}/{name}" for name in "pce"))
    return Config(nodes=(node,))


def listed(events, monkeypatch, settings, capsys, **options):
    monkeypatch.setattr(
        "zraft.client.history.HistoryClient.leader_periods", lambda *_, **__: leader_periods([], events)
    )
    monkeypatch.setattr(leaders, "find_config", lambda _: settings)
    monkeypatch.setattr(leaders, "ask_all", lambda _: None)
    leaders.leaders(**options)
    return capsys.readouterr().out


def test_leaders_since_has_the_outage_of_that_time(monkeypatch, settings, capsys):
    events = [*LED, lost(31_000, "n2"), *ELECTED]
    assert "no leader for 1m" in listed(events, monkeypatch, settings, capsys, since="1970-01-01T00:01:00Z")
    rows = json.loads(listed(events, monkeypatch, settings, capsys, since="1970-01-01T00:01:31Z", as_json=True))
    assert [row["term"] for row in rows] == [2]


def test_leaders_marks_an_outage_without_a_known_start(monkeypatch, settings, capsys):
    assert "no leader for at most 1m" in listed([*LED, *back(88_000, "n1"), *ELECTED], monkeypatch, settings, capsys)
