"""Features of an escort simulation: one test per feature, through the commands."""

import json
import signal
import subprocess
from typing import Any

import pytest

from tests.awaiting import PATIENCE_S, eventually
from tests.cluster.cluster_rig import ZRAFT, Clusters
from tests.cluster.escort_commands import leader_of, newest, places, shown, table
from tests.cluster.history_commands import NODES, transfer
from tests.cluster.history_commands import shown as listed

pytestmark = [pytest.mark.processes, pytest.mark.thorough]


@pytest.fixture(scope="module")
def started(app: Clusters) -> dict[str, Any]:
    """Return the leader and all positions before the first move."""
    eventually("all have their places", lambda: None not in places(app).values())
    assert newest(app) == 0, "no other test has moved the escort"
    return {"leader": leader_of(app), "places": places(app)}


@pytest.fixture(scope="module")
def marched(app: Clusters, started: dict[str, Any]) -> dict[str, Any]:
    """March to [100, 0], kill the leader on the way, and return the leader and all positions."""
    app.run("escort", "march", "--to", "100", "0", "--every-ms", "50", "--detach")
    app.say("kill", "leader")
    app.leader()
    eventually("it arrives", lambda: any("arrived after 100 steps" in line for line in table(app)))
    return {"leader": leader_of(app), "places": places(app)}


def test_leader_starts_at_origin(started: dict[str, Any]) -> None:
    assert started["places"][started["leader"]] == [0, 0]


def test_march_moves_leader_step_by_step(app: Clusters, marched: dict[str, Any]) -> None:
    """Each of the hundred steps is taken once, although the leader was killed."""
    assert marched["places"][marched["leader"]] == [100, 0]
    rows = shown(app, "history")[:100]
    assert [(row["step"], row["leader_position"]) for row in rows] == [(n, [n, 0]) for n in range(1, 101)]


def test_followers_keep_their_formation(started: dict[str, Any], marched: dict[str, Any]) -> None:
    """The old and the new leader have swapped places; the third node has moved by 100 units."""
    moved = {node: [x + 100, y] for node, (x, y) in started["places"].items()}
    old, new = started["leader"], marched["leader"]
    assert marched["places"] == moved | {old: moved[new], new: moved[old]}


def test_new_leader_continues_the_march(app: Clusters, started: dict[str, Any], marched: dict[str, Any]) -> None:
    assert marched["leader"] != started["leader"]
    leaders = [row["leader"] for row in shown(app, "history")[:100]]
    assert leaders[-1] == marched["leader"]
    terms = [row["term"] for row in shown(app, "history")[:100]]
    assert terms == sorted(terms)


def test_positions_are_drawn_or_printed_at_each_change(app: Clusters, marched: dict[str, Any]) -> None:
    """The output is read from a pipe; tests/cluster tests the map."""
    watch = subprocess.Popen(
        [*ZRAFT, "escort", "positions", "--watch"],
        cwd=app.place,
        env=app.environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        assert watch.stdout is not None
        first = next(line for line in watch.stdout if marched["leader"] in line.split())
        assert first.split(maxsplit=2)[1] == "leader"
        app.run("escort", "move", "0", "3")
        assert next(line for line in watch.stdout if "leader" in line.split()) != first
    finally:
        watch.send_signal(signal.SIGTERM)
        watch.communicate()
    assert watch.returncode == 0


def test_history_has_each_position(app: Clusters, marched: dict[str, Any]) -> None:
    x, y = places(app)[leader_of(app)]
    app.run("escort", "move", "--", "-1", "0.5")
    row = shown(app, "history")[-1]
    assert (row["move"], row["leader_position"]) == ([-1, 0.5], [x - 1, y + 0.5])
    assert row["step"] == newest(app)


def test_placement_is_random_within_50_units(app: Clusters, started: dict[str, Any]) -> None:
    """The random places are in the log, so all nodes have the same."""
    found = started["places"]
    assert len({tuple(place) for place in found.values()}) == 3
    assert all(abs(along) <= 50 for place in found.values() for along in place)

    def drawn(node: str) -> list[dict[str, Any]]:
        entries = json.loads(app.run("log", "show", node, "--json").stdout)
        return [entry for entry in entries if "escort place " in entry["text"] and entry["applied"]]

    assert drawn(NODES[0])
    for node in NODES[1:]:
        eventually(f"{node} has the same", lambda: drawn(node) == drawn(NODES[0]))  # noqa: B023


def test_status_shows_uptime_and_address(app: Clusters) -> None:
    leader = app.leader()
    rows = {row["node"]: row for row in json.loads(app.run("status", "--json").stdout)["nodes"]}
    assert list(rows) == NODES
    assert [name for name, row in rows.items() if row["role"] == "leader"] == [leader]
    for name, row in rows.items():
        assert row["endpoint"].endswith(f"{name}.client")
        assert row["uptime_s"] > 0


def won(app: Clusters) -> list[dict[str, Any]]:
    return [election for election in listed(app, "elections") if election["leader"]]


def test_elections_are_kept_by_term(app: Clusters) -> None:
    before = won(app)
    _, new = transfer(app)
    after = won(app)
    assert after[: len(before)] == before
    last = after[-1]
    assert (last["leader"], last["cause"]) == (new, "transfer"), "not by timeout"
    assert new in last["votes_for"]
    assert {"candidates", "votes_against"} <= last.keys()
    assert last["expected"] == NODES
    assert listed(app, f"elections --term {last['term']}") == [last]


def test_leaders_are_kept_by_term(app: Clusters) -> None:
    *before, last = listed(app, "leaders")
    old, new = transfer(app)
    after = listed(app, "leaders")
    assert after[: len(before)] == before
    assert (last["node"], last["ended"]) == (old, None)
    ended, now = after[-2:]
    assert (ended["term"], ended["node"], ended["ended"]) == (last["term"], old, "transfer")
    assert (now["node"], now["ended"]) == (new, None)
    assert listed(app, f"leaders --term {now['term']}") == [now]


def test_logs_print_all_nodes_or_one(app: Clusters) -> None:
    """``cluster logs`` prints log files, also live; ``log show`` prints the replicated log."""
    said = app.run("cluster", "logs", "--tail", "5").stdout.splitlines()
    assert {line.split()[0] for line in said} == {*NODES}
    assert len(app.run("cluster", "logs", "n2", "--tail", "5").stdout.splitlines()) == 5
    follower = next(node for node in NODES if node != app.leader())
    following = subprocess.Popen(
        [*ZRAFT, "cluster", "logs", follower, "-f", "--tail", "0"],
        cwd=app.place,
        env=app.environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    try:
        app.say("restart", follower)
        assert following.stdout is not None
        assert json.loads(following.stdout.readline())["node"] == follower
    finally:
        following.send_signal(signal.SIGINT)
        following.communicate()
    assert following.returncode == 130
    app.leader()
    app.run("kv", "put", "logged", "1")
    eventually("its log shows it", lambda: "kv put logged" in app.run("log", "show", follower).stdout)


def test_node_is_added_stopped_and_restarted(app: Clusters) -> None:
    """At the end the node is removed."""
    assert "n4 has caught up and is a voter" in app.run("cluster", "add").stdout.splitlines()
    assert app.say("stop", "n4").startswith("n4 (pid ")
    assert app.status()["n4"]["state"] == "stopped"
    assert app.say("start", "n4").startswith("n4 started")
    eventually("it follows", lambda: app.status()["n4"]["role"] == "follower")
    app.say("restart", "n4")
    eventually("it follows again", lambda: app.status()["n4"]["role"] == "follower")
    assert "n4 is no longer a member" in app.say("remove", "n4")
    assert list(app.status()) == NODES


def test_cluster_survives_loss_of_any_node(app: Clusters) -> None:
    """Each node is stopped once; the others still know all positions."""
    before = {node: place for node, place in places(app).items() if node in NODES}
    for node in NODES:
        leader = app.leader()
        app.say("stop", node)
        after = eventually("the others answer", lambda: places(app))
        if node == leader:
            new = leader_of(app)
            before |= {node: before[new], new: before[node]}
        assert after == before
        app.say("start", node)
        app.leader()


def test_slow_node_does_not_delay_requests(app: Clusters) -> None:
    """Commands succeed while a node is paused; tests/promises measures their latency."""
    paused = next(node for node in NODES if node != app.leader())
    app.say("pause", paused)
    try:
        app.run("kv", "put", "unhindered", "1", "--timeout", str(PATIENCE_S / 2))
        assert app.run("kv", "get", "unhindered").stdout == "1"
        assert app.status()[paused]["state"] == "paused"
    finally:
        app.say("resume", paused)
    eventually("it follows again", lambda: app.status()[paused]["role"] == "follower")
