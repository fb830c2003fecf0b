"""The example cluster under honcho, with the Procfile of the checkout."""

import json
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.support import example
from tests.support.awaiting import eventually
from tests.support.cluster_rig import NODES, Cluster
from tests.support.executables import write_script
from tests.support.procfile import ENDS, start_honcho
from tests.support.sandbox import ROOT

pytestmark = pytest.mark.processes


def test_client_in_the_procfile_of_the_manual_survives_the_first_start(clusters: Cluster):
    """Honcho starts all lines at once, and ends all with the first that exits: nickstenning/honcho#175."""
    page = (ROOT / "zraft/docs/operate/clusters.md").read_text()
    place = clusters.place
    (place / "Procfile").write_text(re.search(r"```text\n(cluster: [^`]*app\.py\n)```", page)[1])
    (place / "app.py").write_text(
        "import signal, zraft\n"
        "with zraft.Client('.zraft', timeout_s=30) as client:\n"
        "    client.kv.put('greeting', 'hello')\n"
        "print('the app has written', flush=True)\n"
        "signal.pause()\n"
    )
    (place / "bin").mkdir()
    write_script(place / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')
    write_script(place / "bin/python3", f'exec {sys.executable} "$@"')
    clusters.in_foreground(
        [sys.executable, "-m", "honcho", "start"], PATH=f"{place}/bin:{clusters.environment['PATH']}"
    )
    clusters.printed("the app has written")
    assert clusters.run("kv", "ls").stdout == "greeting\n"
    clusters.end(signal.SIGINT)


def test_hooks_of_the_examples_comment_follow_the_leader_under_honcho(clusters: Cluster):
    def edit(place):
        example.write_hooks(place)
        _give_variable(place, "start.sh", "stop.sh")
        hooks = yaml.safe_load(example.hooks_section())
        clusters.file.write_text(json.dumps(json.loads(clusters.file.read_text()) | hooks))

    def only_the_leader_has_its_file():
        return [file.stem for file in clusters.place.glob("*.leads")] == [clusters.leader()]

    start_honcho(clusters, edit)
    clusters.printed("leader hook succeeded")
    eventually("the leader hook has run", only_the_leader_has_its_file)
    clusters.control_line("stop", "leader")
    eventually("the file has moved", only_the_leader_has_its_file)
    assert _seen(clusters) == {"leader blue", "follower blue"}
    clusters.end(signal.SIGINT)


def test_edited_samples_get_the_variables_of_honcho(clusters: Cluster):
    def edit(place):
        subprocess.run(["chmod", "-R", "go-w", place / "scripts"], check=True)
        _give_variable(place, "scripts/leader.sh", "scripts/follower.sh")

    start_honcho(clusters, edit)
    eventually("both hooks have the variable", lambda: _seen(clusters) == {"leader blue", "follower blue"})
    clusters.end(signal.SIGINT)


def _give_variable(place: Path, *hooks: str) -> None:
    """Put a variable into ``.env``, and let the hooks write down its value."""
    (place / ".env").write_text("COLOUR=blue\n")
    (place / "seen").touch()
    for hook in hooks:
        with (place / hook).open("a") as file:
            file.write(f'echo "$ZRAFT_EVENT $COLOUR" >> {place}/seen\n')


def _without_numbers(line: str) -> str:
    return re.sub(r"\d+", "N", " ".join(line.split()))


def _seen(clusters: Cluster) -> set[str]:
    return {*(clusters.place / "seen").read_text().splitlines()}


def test_honcho_shows_each_failover_once_and_ends(clusters: Cluster):
    start_honcho(clusters)
    eventually("one node leads and four follow", lambda: roles(clusters) == ["follower"] * 4 + ["leader"])
    assert "(5 nodes, " in clusters.printed("cluster ready: ")
    clusters.printed("leader: n")
    eventually(
        lambda: f"all follower scripts have run: {clusters.lines}",
        lambda: len({*re.findall(r"follower: n. ", str(clusters.lines))}) == 5,
    )
    shown = re.findall(r"^\S+ monitor\.1 .*", example.README.read_text(), re.MULTILINE)
    assert shown and {*map(_without_numbers, shown)} <= {*map(_without_numbers, list(clusters.lines))}
    clusters.run("kv", "put", "greeting", "hello")
    assert len(clusters.lines) < 27, clusters.lines
    for fault, undo in (("kill", ()), ("pause", ("resume",)), ("isolate", ("heal",)), ("partition", ("heal",))):
        before = clusters.await_leader()
        assert before.node in clusters.control_line(fault, "leader")
        after = clusters.led(before)
        clusters.printed(f"{after.node}  elected leader in term {after.term} with ")
        if undo:
            clusters.control_line(*undo, *([before.node] if fault == "pause" else []))
    clusters.await_leader()
    clusters.up(nodes=1)
    harmed = clusters.run("cluster", "down").stderr
    assert "two clusters run here; this command acts on that of .zraft/cluster.yaml" in harmed
    lines = [line for line in list(clusters.lines) if " system " not in line and "cluster still starting" not in line]
    texts = [line.split("| ", 1)[1] for line in lines]
    assert [text for text in texts if not re.match(r"(n.|--)  |n. \| ", text)] == [], (
        "no log line, and only honcho's time"
    )
    once = [
        text.partition(" with ")[0]
        for text in texts
        if re.search("elected leader|DOWN|paused by command$|nodes started", text)
    ]
    assert len({*once}) == len(once) >= 8, lines
    repeated = [line for line in lines if lines.count(line) > 1]
    assert [line for line in repeated if "network healed" not in line] == [], "only two heals can share a second"
    assert not [text for text in texts if re.search("Job:|Leader hook:|job started", text)], "the user has given none"
    assert sum("cluster ready" in text for text in texts) == 1
    assert "started" in (clusters.place / ".data/log/n1.log").read_text()
    clusters.end(signal.SIGINT)
    eventually("nothing is left", lambda: clusters.left() == [], 5)
    assert all(any((clusters.place / ".data" / node).iterdir()) for node in NODES)


def test_nodes_without_a_supervisor_are_not_called_stopped(clusters: Cluster):
    clusters.file = clusters.place / "config/cluster.yaml"
    clusters.file.parent.mkdir(mode=0o700)
    clusters.file.write_text(json.dumps({"nodes": [{"id": "n1", **{end: f"ipc://{end}" for end in ENDS}}]}))
    assert "this cluster is not running" in clusters.run("cluster", "kill", "n1", code=3).stderr
    with clusters.sandbox.running_command([*clusters.command, "node", "run", "--quiet"], clusters.place):
        clusters.await_leader(1)
        for verb in ("kill", "isolate"):
            assert "its nodes run without a supervisor" in clusters.run("cluster", verb, "n1", code=3).stderr


def roles(clusters: Cluster) -> list[str]:
    answer = json.loads(clusters.run("status", "--json", code=None).stdout)
    return sorted(str(row["role"]) for row in answer["nodes"])
