"""``zraft hooks`` and ``zraft fence`` on real nodes that run real scripts."""

import json
import re
from typing import Any

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_program, write_script

pytestmark = pytest.mark.processes

SCRIPT = '#!/bin/sh\necho "$ZRAFT_EVENT $ZRAFT_NODE $ZRAFT_TERM $*" >> told\n'


def runs(clusters: Cluster, *words: str) -> list[dict[str, Any]]:
    return json.loads(clusters.run("hooks", "history", *words, "--json").stdout)


def leaders(clusters: Cluster) -> list[str]:
    """Return the nodes whose leader script has ended, in that order."""
    return [run["node"] for run in runs(clusters) if run["event"] == "leader" and run["ended"] is not None]


@pytest.fixture
def scripted(clusters: Cluster) -> Cluster:
    """Start three nodes with programs, configured by variables, that write a line into `told` for each run."""
    script = write_program(clusters.place / "script.sh", SCRIPT)
    program = f"{{run: [{script}, own], cwd: {clusters.place}, env: {{A: b}}}}"
    names = ("LEADER", "FOLLOWER", "STOP", "LEADER_CHANGED")
    clusters.environment |= {f"ZRAFT_HOOKS_{name}": program for name in names}
    clusters.ready("--nodes", "3")
    return clusters


def test_every_configured_event_runs_and_is_recorded(scripted: Cluster) -> None:
    leader = scripted.leader()
    eventually("the leader script has run", lambda: leaders(scripted) == [leader])
    run = next(run for run in runs(scripted) if run["event"] == "leader")
    assert [*run] == ["node", "seq", "event", "term", "started", "ended", "exit_code", "signal", "reason", "output"]
    assert (run["node"], run["exit_code"], run["signal"], run["reason"]) == (leader, 0, None, "exit")
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT[\d:.]+Z", run["started"]) and run["started"] <= run["ended"]
    told = scripted.place / "told"
    line = f"leader {leader} {run['term']} own leader leader {leader} {run['term']}"
    assert line in told.read_text().splitlines()
    eventually("all nodes hear of the leader", lambda: told.read_text().count("leader_changed n") >= 3)
    assert {each["node"] for each in runs(scripted, leader)} == {leader}
    header, *rows = scripted.run("hooks", "history").stdout.splitlines()
    assert header.split() == ["NODE", "SEQ", "EVENT", "TERM", "STARTED", "ENDED", "EXIT", "REASON"]
    assert len(rows) >= 4 + 3
    scripted.end()
    assert sum(line.startswith("stop ") for line in told.read_text().splitlines()) == 3


def test_dry_run_shows_current_term_and_leader(shared: Cluster) -> None:
    leader = shared.leader()
    term = shared.status()[leader]["term"]
    words = ("hooks", "run", "follower", "--dry-run", "--json")
    order = json.loads(shared.run(*words, ZRAFT_HOOKS_FOLLOWER="/bin/true").stdout)
    assert order["argv"] == ["/bin/true", "follower", "follower", leader, str(term)]
    assert order["env"]["ZRAFT_LEADER_ENDPOINT"].endswith(f"/run/{leader}.client")
    order = json.loads(shared.run(*words, "--node", "n2", ZRAFT_HOOKS_FOLLOWER="/bin/true").stdout)
    assert (order["env"]["ZRAFT_NODE"], order["env"]["ZRAFT_LEADER"]) == ("n2", leader)
    assert "there is no node 'n9'" in shared.run("hooks", "history", "n9", code=2).stderr


def test_paused_scripts_start_after_resume(scripted: Cluster) -> None:
    first = scripted.leader()
    eventually("the leader script has run", lambda: leaders(scripted) == [first])
    scripted.run("hooks", "pause")
    scripted.control_line("kill", first)
    second = eventually("another leads", lambda: next((n for n in [scripted.leader()] if n != first), None))
    # A script of that leader would have its entry in the log before this one.
    scripted.run("kv", "put", "a", "b")
    assert leaders(scripted) == [first]
    scripted.run("hooks", "resume")
    eventually("its script has run", lambda: leaders(scripted) == [first, second])


def test_fence_refuses_outdated_token(shared: Cluster) -> None:
    assert shared.run("fence", "job", "2", "--", "echo", "two").stdout == "two\n"
    shared.run("cluster", "kill", "leader")
    shared.leader()
    assert shared.run("fence", "job", "3", "--timeout", "20", "--", "echo", "three").stdout == "three\n"
    refused = shared.run("fence", "job", "2", "--", "echo", "two", code=1)
    assert (refused.stdout, "3 is the highest shown" in refused.stderr) == ("", True)
    assert shared.run("kv", "get", "fence/job").stdout == "3"


def test_history_ends_a_script_that_outlives_the_restart_of_its_node(clusters: Cluster) -> None:
    """The old guard finishes only after the next process of the node has started."""
    gate = clusters.place / "go"
    cleanup = f'[ "$ZRAFT_REASON" != node_died ] || until [ -e {gate} ]; do sleep 0.05; done'
    clusters.up("--leader-script", "sleep 1000", "--follower-script", cleanup, nodes=1)
    eventually("the leader script runs", lambda: any(run["event"] == "leader" for run in runs(clusters)))
    term = clusters.status()["n1"]["term"]
    clusters.run("cluster", "kill", "n1")
    eventually("the next process serves", lambda: any(each.term > term for each in clusters.statuses().values()))
    gate.touch()
    eventually("the next script runs", lambda: [run["event"] for run in runs(clusters)].count("leader") == 2)
    assert [run["event"] for run in runs(clusters) if run["ended"] is None] == ["leader"]


@pytest.mark.thorough
def test_history_has_runs_of_guard_after_node_was_killed(clusters: Cluster) -> None:
    script = write_script(clusters.place / "script.sh", '[ "$ZRAFT_EVENT" != leader ] || exec sleep 1000')
    clusters.environment |= {f"ZRAFT_HOOKS_{name}": str(script) for name in ("LEADER", "FOLLOWER")}
    clusters.ready("--nodes", "3")
    node = clusters.leader()
    eventually("the leader script runs", lambda: [run for run in runs(clusters, node) if run["event"] == "leader"])
    clusters.control_line("kill", node)
    eventually("the node answers again", lambda: clusters.statuses(node))

    def told() -> list[dict[str, Any]]:
        found = runs(clusters, node)
        number = [run["event"] for run in found].index("leader")
        return [run for run in found[number:] if run["ended"] is not None]

    # The restarted node reports what its old guard has done in the meantime.
    led, followed, *_ = eventually("its next life tells of both", lambda: len(told()) >= 2 and told())
    assert (led["event"], led["reason"]) == ("leader", "node_died")
    assert (followed["event"], followed["exit_code"], followed["term"]) == ("follower", 0, led["term"])
    assert led["started"] <= led["ended"] <= followed["started"] <= followed["ended"]
    clusters.end()
