"""`zraft elections`, `zraft leaders` and `zraft events` on real nodes."""

import json
import signal
import subprocess
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from tests.cluster.history_commands import NODES, shown, transfer
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.pipes import read_lines
from tests.support.sandbox import ZRAFT
from zraft.client.client import Client

pytestmark = pytest.mark.processes


@pytest.fixture(scope="module")
def handed_over(shared: Cluster) -> tuple[str, str]:
    """Transfer leadership once in the shared cluster; return the old and the new leader."""
    return transfer(shared)


def test_elections_are_listed_by_term(shared: Cluster, handed_over: tuple[str, str]) -> None:
    first, second = handed_over
    found = [election for election in shown(shared, "elections") if election["leader"]]
    assert [election["leader"] for election in found] == [first, second]
    assert [election["term"] for election in found] == sorted(election["term"] for election in found)
    for election in found:
        assert set(election["votes_for"]) >= {election["leader"]}
        assert len(election["votes_for"]) >= 2
        assert election["expected"] == NODES
        assert not set(election["votes_for"]) & set(election["votes_against"])
        assert 0 <= election["duration_ms"] < 60_000
        (won,) = [each for each in election["candidates"] if each["outcome"] == "won"]
        assert {key: won[key] for key in ("votes_for", "cause", "duration_ms", "time")} == {
            key: election[key] for key in ("votes_for", "cause", "duration_ms", "time")
        }
    assert [election["cause"] for election in found] == ["timeout", "transfer"]
    last = found[-1]
    assert shown(shared, f"elections --term {last['term']}") == [last]
    lines = shared.run("elections").stdout.splitlines()
    assert lines[0].split() == ["TERM", "CANDIDATE", "OUTCOME", "FOR", "AGAINST", "EXPECTED", "CAUSE", "TOOK", "TIME"]
    assert any(line.split()[:3] == [str(last["term"]), second, "won"] for line in lines[1:])


def test_leaders_are_listed_by_term(shared: Cluster, handed_over: tuple[str, str]) -> None:
    first, second = handed_over
    before, now = shown(shared, "leaders")
    assert (before["node"], before["ended"], before["to"]) == (first, "transfer", now["from"])
    assert (now["node"], now["ended"], now["to"]) == (second, None, None)
    assert datetime.fromisoformat(before["from"]) < datetime.fromisoformat(before["to"])
    assert abs(datetime.now(UTC) - datetime.fromisoformat(now["from"])) < timedelta(minutes=5)
    assert before["from_time_ms"] <= before["to_time_ms"] == now["from_time_ms"]
    assert shown(shared, f"leaders --term {before['term']}") == [before]
    lines = shared.run("leaders").stdout.splitlines()
    assert lines[1].split() == [
        str(before["term"]),
        first,
        before["from"],
        before["to"],
        "restarted",
        "by",
        "command",
        "handover",
        "to",
        second,
    ]
    assert (before["why"], now["why"]) == ("restarted by command", None)
    assert lines[2].split() == [str(now["term"]), second, now["from"], "-", "-", "-"]


def test_history_is_equal_on_all_nodes(shared: Cluster, handed_over: tuple[str, str]) -> None:
    answers = []
    for node in NODES:
        with Client(endpoints=[f"ipc://{shared.directory}/run/{node}.client"], timeout_s=20) as client:
            answers.append(
                (client.history.elections(), client.history.leaders(), client.history.events(kinds=["vote"]))
            )
    assert answers[0] == answers[1] == answers[2]
    assert answers[0][0]
    assert answers[0][2]


def test_events_are_filtered_by_time_and_kind(shared: Cluster, handed_over: tuple[str, str]) -> None:
    first, second = handed_over
    events = shown(shared, "events")
    assert {event["node"] for event in events} == set(NODES)
    assert {"started", "stopping", "role", "vote", "candidacy", "membership", "transfer", "hook"} <= {
        event["kind"] for event in events
    }
    assert not {"status", "entry", "log", "heartbeat"} & {event["kind"] for event in events}
    assert [event["wall_ms"] for event in events] == sorted(event["wall_ms"] for event in events)
    transfers = [(event["node"], event["data"]) for event in events if event["kind"] == "transfer"]
    assert len(transfers) == 2  # Two nodes write them at the same moment, so their order is open.
    done = {"done": True, "why": "stopping", "reason": "stopping"}
    assert (first, {"target": second, **done}) in transfers
    assert (second, {"leader": first, **done}) in transfers

    def among_known(line: str) -> list[dict]:
        """Leave out newer events: the restarted node may still be running its follower hook."""
        return [event for event in shown(shared, line) if event in events]

    votes = among_known("events --kind vote --kind candidacy")
    assert votes == [event for event in events if event["kind"] in ("vote", "candidacy")]
    assert {vote["data"].get("what") for vote in votes} >= {"requested", "granted"}
    own = shown(shared, f"events --node {first} --kind started")
    assert [event["node"] for event in own] == [first, first]
    moment = events[len(events) // 2]["wall_ms"]
    since = datetime.fromtimestamp(moment / 1_000, UTC).isoformat(timespec="milliseconds")
    assert among_known(f"events --since {since}") == [event for event in events if event["wall_ms"] >= moment]
    assert among_known("events --since 1d") == events
    line = shared.run("events", "--node", second, "--kind", "candidacy").stdout.splitlines()[-1]
    assert f" {second} " in line and " won in term " in line and "; voters: n1 n2 n3" in line


def test_events_says_so_if_none_matches(shared: Cluster) -> None:
    """Empty output leaves open whether nothing happened, or the command did not work."""
    done = shared.run("events", "--kind", "data_lost")
    assert (done.stdout, done.stderr) == ("", "zraft: note: no recorded event matches\n")


@pytest.mark.parametrize(
    ("line", "code", "told"),
    [
        ("elections --term 4711", 1, "term 4711: nothing is known of it"),
        ("leaders --term 4711", 1, "term 4711: nothing is known of it"),
        ("elections --term 0", 2, "--term"),
        ("events --kind foo", 2, "events of kind 'foo' are not recorded; choose from candidacy, "),
        ("events --node n7", 2, "there is no node 'n7'"),
        ("events --since whenever", 2, "'whenever' is no time"),
    ],
)
def test_invalid_history_queries_are_refused(shared: Cluster, line: str, code: int, told: str) -> None:
    assert told in shared.run(*line.split(), code=code).stderr


@pytest.mark.thorough
def test_history_of_stopped_cluster_is_what_is_recorded(clusters: Cluster) -> None:
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    leader = clusters.leader()
    clusters.control_line("down")
    for line in ("elections --timeout 1", "leaders --timeout 1", "events"):
        assert leader in clusters.run(*line.split(), code=3).stdout


def test_history_without_a_majority_is_what_is_left(clusters: Cluster) -> None:
    """The commands that explain an outage work while it lasts."""
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    leader = clusters.leader()
    others = [name for name in NODES if name != leader]
    for node in others:
        clusters.control_line("stop", node)
    eventually("it no longer leads", lambda: "no leader for" in clusters.run("leaders").stdout)
    status = clusters.run("status", "--check", code=3).stdout.splitlines()
    assert status[0].startswith("NO LEADER  ") and "1 of 3 nodes up, 2 needed" in status[0]
    assert f"Run: zraft cluster start {' '.join(sorted(others))}" in status[1]
    for line in ("elections --timeout 1", "leaders --timeout 1", "member list --timeout 1"):
        done = clusters.run(*line.split())
        assert "not confirmed: there is no leader" in done.stderr
        assert leader in done.stdout
    *_, last, gap = clusters.run("leaders", "--last", "1").stdout.splitlines()
    assert last.split()[1] == leader and "  lost quorum " in last
    assert gap.split()[:3] == ["-", "-", "none"]
    clusters.control_line("start", others[0])
    clusters.leader()


class Follower:
    """A running `zraft events -f --json`, and the events that it has printed."""

    def __init__(self, clusters: Cluster, *words: str) -> None:
        self.process = subprocess.Popen(
            [*ZRAFT, "events", "-f", "--json", *words],
            cwd=clusters.place,
            env=clusters.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        clusters.pids.add(self.process.pid)
        self.events: list[dict[str, Any]] = []
        read_lines(clusters.adopt(self.process), lambda line: self.events.append(json.loads(line)))

    def end(self) -> int:
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(PATIENCE_S)


def test_follow_misses_no_event_over_restarts(clusters: Cluster) -> None:
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    follower = Follower(clusters, "--kind", "role", "--kind", "started", "--kind", "candidacy")
    eventually("what has been is shown", lambda: len(follower.events) >= 6)
    old = clusters.leader()
    clusters.control_line("kill", old)
    eventually("another leads", lambda: clusters.leader() != old)
    transfer(clusters)

    def key(event: dict[str, Any]) -> tuple[str, str, int]:
        return event["node"], event["boot_id"], event["seq"]

    def complete() -> bool:
        recorded = shown(clusters, "events --kind role --kind started --kind candidacy")
        return sorted(map(key, recorded)) == sorted(map(key, follower.events))

    eventually("all that is recorded has been shown, and nothing twice", complete)
    for node in NODES:
        own = [event for event in follower.events if event["node"] == node]
        boots = list(dict.fromkeys(event["boot_id"] for event in own))
        assert len(boots) == sum(event["kind"] == "started" for event in own)
        assert [key(event) for event in own] == sorted(map(key, own), key=lambda each: (boots.index(each[1]), each[2]))
    assert follower.end() == 130
    clusters.remember()
    clusters.control_line("down")


@pytest.mark.thorough
def test_heartbeats_are_recorded_if_configured(clusters: Cluster) -> None:
    clusters.run("cluster", "up", "--nodes", "3", "--detach", ZRAFT_EVENTS_HEARTBEATS="true")
    clusters.remember()
    leader = clusters.leader()

    def of_all() -> list[dict[str, Any]]:
        found = shown(clusters, "events --kind heartbeat")
        return found if {beat["node"] for beat in found} == set(NODES) else []

    beats = eventually("all have heard heartbeats", of_all)
    sent = {(beat["data"]["peer"], beat["data"]["round"]) for beat in beats if beat["data"]["what"] == "sent"}
    received = {(beat["node"], beat["data"]["round"]) for beat in beats if beat["data"]["what"] == "received"}
    assert received <= sent
    assert {beat["data"]["peer"] for beat in beats if beat["node"] != leader} == {leader}
    assert {event["kind"] for event in shown(clusters, "events")} > {"heartbeat", "role"}
    clusters.control_line("down")


@pytest.mark.thorough
def test_node_runs_without_writable_event_file(clusters: Cluster) -> None:
    clusters.control_line("up", "--nodes", "3", "--detach")
    clusters.remember()
    clusters.control_line("down")
    events = clusters.directory / "data" / "n1" / "events"
    for file in events.iterdir():
        file.unlink()
    events.rmdir()
    events.write_text("in the way")
    clusters.run("cluster", "up", "--detach")
    clusters.remember()
    clusters.run("kv", "put", "a", "1")
    done = clusters.run("events", "--json")
    assert done.stderr.startswith("zraft: note: n1: the event file can't be read: ")
    assert {event["node"] for event in json.loads(done.stdout) if event["kind"] != "process"} == {"n2", "n3"}
    log = (clusters.directory / "log" / "n1.log").read_text()
    assert log.count("events can't be recorded: ") == 1
    assert [election["leader"] for election in shown(clusters, "elections")][-1] == clusters.leader()
    clusters.control_line("down")
