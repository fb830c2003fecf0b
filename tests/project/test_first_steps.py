"""What a newcomer tries first, with real processes. These tests are quick, so that `scripts/test` shows a working zraft.

They need neither root nor other programs, and no port. On a busy host, a leader may lose its role at any time. So they
wait for events, and never assume that the leader stays the same.
"""

import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.cluster_rig import NODES, Cluster, temporary_cluster
from tests.support.procfile import start_honcho

pytestmark = [pytest.mark.processes, pytest.mark.quick]

PATIENT = ("--timeout", str(2 * PATIENCE_S))


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with temporary_cluster("zf") as made:
        yield made


def lines_of(file: Path) -> list[str]:
    return file.read_text().splitlines() if file.exists() else []


def kill_leader(cluster: Cluster) -> str:
    """Kill the leader; return its name."""
    leader = cluster.leader()
    cluster.control_line("kill", leader)
    return leader


def test_write_survives_a_killed_leader_and_the_monitor_shows_it(cluster: Cluster) -> None:
    cluster.up(*PATIENT)
    cluster.run("kv", "put", "greeting", "hello", *PATIENT)
    cluster.in_foreground([*cluster.command, "monitor", "--brief"])
    cluster.printed("is the leader in term")
    term = max(row["term"] or 0 for row in cluster.status().values())
    killed = kill_leader(cluster)

    assert cluster.run("kv", "get", "greeting", *PATIENT).stdout == "hello"
    eventually(
        lambda: f"the monitor shows a newer leader: {cluster.lines}",
        lambda: any(int(each) > term for each in re.findall(r"elected leader in term (\d+)", "\n".join(cluster.lines))),
    )
    eventually("the killed node is back", lambda: cluster.status()[killed]["role"])
    assert cluster.end(signal.SIGINT) == 0
    cluster.foreground = None
    cluster.stop_and_check(len(NODES))


def test_hooks_follow_the_role(cluster: Cluster) -> None:
    """As in the README, the leader script creates a file, and the follower script removes it."""
    scripts = ("--leader-script", "touch $ZRAFT_NODE.leads", "--follower-script", "rm -f $ZRAFT_NODE.leads")
    cluster.up(*PATIENT, "--leader-mode", "oneshot", *scripts, nodes=3)

    def only_the_leader_has_its_file() -> bool:
        return [file.stem for file in cluster.place.glob("*.leads")] == [cluster.leader()]

    eventually("the leader script has run", only_the_leader_has_its_file)
    cluster.control_line("stop", cluster.leader())
    eventually("another node has taken over", only_the_leader_has_its_file)
    cluster.control("down")


def test_job_moves_when_its_node_is_killed(cluster: Cluster) -> None:
    runs = cluster.place / "runs"
    cluster.up(*PATIENT, "--", "sh", "-c", "echo $$ >> runs; exec sleep 600", nodes=3)

    def running() -> list[int]:
        return [pid for pid in map(int, lines_of(runs)) if alive(pid)]

    (first,) = eventually("the job runs", running)
    kill_leader(cluster)
    eventually("it runs again", lambda: {*running()} - {first})
    assert not alive(first)
    cluster.control("down")
    assert running() == []


def test_honcho_runs_the_procfile(cluster: Cluster) -> None:
    start_honcho(cluster)
    cluster.printed("cluster ready: ")
    assert "monitor" in cluster.printed("leader: n"), "the monitor shows what the leader script prints"
    cluster.run("kv", "put", "greeting", "hello", *PATIENT)
    cluster.end(signal.SIGINT)
    eventually("no process is left", lambda: cluster.left() == [])
