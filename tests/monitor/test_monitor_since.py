"""``zraft monitor --since``: with nodes whose events are missing, and as lines."""

import json
from types import SimpleNamespace

import pytest

from tests.wire.whole_events import whole
from zraft.admin.observe.verdict import Level
from zraft.cli import monitor as command
from zraft.cli.monitor.playback import past_arrivals
from zraft.errors import ConfigError
from zraft.monitor.model import MonitorModel
from zraft.wire.events import Event

NODES = ["n1", "n2", "n3"]


def event(second, node, kind, /, boot="a", **data):
    at = round(second * 1_000)
    return Event(1, "zraft", node, boot, at, at, data.get("term", 1), None, kind, whole(kind, data))


def follows(second, node, leader, term=1):
    return event(second, node, "role", role="leader" if node == leader else "follower", leader=leader, term=term)


def misses(second, node, term=1):
    return event(second, node, "role", role="pre_candidate", term=term, unheard_ms=1_000)


def scene_at(second, events, nodes=NODES):
    model = MonitorModel(nodes, counts_silence=False)
    for each in past_arrivals([event(0, "n2", "membership", voters=NODES), *events], 0):
        if each.now_ms <= second * 1_000:
            model.add(each.event, each.now_ms)
    return model.scene(second * 1_000, second * 1_000)


@pytest.mark.parametrize("nodes", [NODES, NODES[1:]], ids=["still a member", "removed since"])
def test_lost_leader_leads_while_its_followers_name_it(nodes):
    scene = scene_at(21, [follows(1, "n2", "n1"), follows(1, "n3", "n1")], nodes)
    assert (scene.verdict.level, scene.verdict.advice) == (Level.OK, "")
    assert scene.verdict.text.startswith("Leader: n1 (20 s).")
    assert [(row.state, row.about) for row in scene.nodes if row.name == "n1"] == [
        ("LEADER", "its events of this time are missing")
    ]


def test_replay_shows_the_job_of_a_lost_leader():
    heard = event(2, "n2", "run", node="n1", term=1, seq=1, started_ms=1_500, until_ms=2_000)
    scene = scene_at(21, [follows(1, "n2", "n1"), follows(1, "n3", "n1"), heard])
    assert (scene.verdict.level, scene.verdict.advice) == (Level.OK, "The job has been running on n1 for 19 s.")


def test_lost_follower_has_made_the_quorum():
    events = [follows(1, "n1", "n1"), follows(1, "n2", "n1"), event(5, "n2", "stopping")]
    assert [row.state for row in scene_at(3, events).nodes] == ["LEADER", "follower", "DOWN"]
    assert scene_at(20, events).verdict.level is Level.DEGRADED
    stopped = event(10, "n3", "process", what="stopped")
    assert scene_at(20, [*events, stopped]).verdict.level is Level.NO_LEADER


def test_follower_that_misses_a_lost_leader_alone_is_no_outage():
    assert (
        scene_at(20, [follows(1, "n2", "n1"), follows(1, "n3", "n1"), misses(5, "n3")]).verdict.level is Level.DEGRADED
    )


@pytest.mark.parametrize("own", [[], [follows(1, "n1", "n1")]], ids=["files lost", "files kept"])
def test_real_outage_shows_although_a_dead_follower_still_names_the_leader(own):
    """Both n3 and the leader n1 lose power. Later n1 is elected again."""
    events = [*own, follows(1, "n2", "n1"), follows(1, "n3", "n1"), misses(31, "n2"), follows(90, "n2", "n1", 2)]
    assert scene_at(29, events).verdict.level is Level.OK
    assert scene_at(60, events).verdict.level is Level.NO_LEADER
    assert scene_at(95, events).verdict.level is not Level.NO_LEADER


NIGHT = [
    *(follows(1, node, "n1") for node in NODES),
    misses(31, "n2"),
    misses(31, "n3"),
    event(90, "n2", "candidacy", term=2),
    event(95, "n1", "hook", "b", state="killed", by_guard=True, at_ms=32_000),
    event(96, "n1", "started", "b"),
]


@pytest.fixture
def printed(monkeypatch, capsys):
    config = SimpleNamespace(nodes=[SimpleNamespace(id=name) for name in NODES], source="zraft.yaml")
    monkeypatch.setattr(command, "find_config", lambda _: config)
    monkeypatch.setattr(command, "awaited", lambda found: found)
    monkeypatch.setattr(command, "resolve_roles", lambda _, names: names)
    monkeypatch.setattr(command, "recorded_events", lambda *_: NIGHT)

    def run(since="00:01:00", **options):
        command.monitor(since=f"1970-01-01T{since}Z", **options)
        return capsys.readouterr().out.splitlines()

    return run


def test_pipe_has_nothing_older(printed):
    assert [line[:12] for line in printed()] == ["00:01:30.000", "00:01:36.000"]
    assert [json.loads(line)["node"] for line in printed(json=True, node=["n2"])] == ["n2"]


def test_brief_starts_with_the_outage_of_that_time(printed):
    assert [line[14:] for line in printed(brief=True)] == [
        "--  no leader",
        "n2  elected leader in term 2 (n1 became unreachable)",
        "n1  started",
    ]
    assert printed(brief=True)[0][3:12].endswith(":00.000")
    assert [line[14:] for line in printed("00:01:31", brief=True)] == ["n1  started"]
    assert [line[14:16] for line in printed(brief=True, node=["n1"])] == ["--", "n1"]


@pytest.mark.parametrize("options", [{"node": ["n9"]}, {"once": True}, {"replay": "file"}])
def test_since_refuses_what_it_would_ignore(printed, options):
    with pytest.raises(ConfigError, match=r"no node 'n9'|does not go with"):
        printed(**options)
