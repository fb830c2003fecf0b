"""The example cluster under honcho, with the Procfile of the checkout."""

import json
import re
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest

from tests.awaiting import eventually
from tests.cluster.cluster_rig import Cluster
from tests.executables import write_script
from tests.sandbox import ROOT
from zraft import config

pytestmark = pytest.mark.processes

PROCFILE = ROOT / "Procfile"
ENDS = ("peer", "client", "events")


def test_procfile_runs_all_nodes_and_monitor():
    entries = dict(line.split(": ", 1) for line in PROCFILE.read_text().splitlines())
    nodes = [node.id for node in config.load(ROOT / "config/cluster.yaml", env={}).nodes]
    assert entries == {
        **{node: f"zraft node run --id {node} --config config/cluster.yaml --quiet" for node in nodes},
        "monitor": "zraft monitor --brief --config config/cluster.yaml",
    }


def example(place: Path) -> None:
    """Create the Procfile and a configuration with sockets instead of fixed ports."""
    shutil.copy(PROCFILE, place / "Procfile")
    names = [f"n{number}" for number in range(1, 6)]
    (place / "config").mkdir(mode=0o700)
    (place / "config/cluster.yaml").write_text(
        json.dumps(
            {
                "nodes": [{"id": name, **{end: f"ipc://{name}.{end}" for end in ENDS}} for name in names],
                "storage": {"directory": "../.data"},
                "log": {"directory": "../.data/log"},
                "hooks": {"leader": "../scripts/leader.sh", "follower": "../scripts/follower.sh"},
            }
        )
    )
    shutil.copytree(ROOT / "scripts", place / "scripts")
    subprocess.run(["chmod", "-R", "a+w", place / "scripts"], check=True)  # As in a clone with umask 000.
    (place / "bin").mkdir()
    write_script(place / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')


def test_honcho_says_each_thing_once_and_ends(clusters: Cluster):
    example(clusters.place)
    path = f"{clusters.place}/bin:{clusters.environment['PATH']}"
    clusters.foreground = subprocess.Popen(
        [sys.executable, "-m", "honcho", "start"],
        cwd=clusters.place,
        env=clusters.environment | {"PATH": path},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    threading.Thread(target=clusters._read, daemon=True).start()
    eventually("one node leads and four follow", lambda: roles(clusters) == ["follower"] * 4 + ["leader"])
    assert "(5 nodes, " in clusters.printed("cluster ready: ")
    clusters.printed("leader: n")
    eventually("all follower scripts have run", lambda: len({*re.findall(r"follower: n. ", str(clusters.lines))}) == 5)
    clusters.run("kv", "put", "greeting", "hello")
    lines = [line.split("| ", 1)[1] for line in list(clusters.lines) if " system " not in line]
    assert all(re.match(r"[0-9:]{8}  (n.|--)  ", line) for line in lines), "no log line of a node"
    texts = [line.split("  ", 1)[1] for line in lines]
    assert len({*texts}) == len(texts) < 25, lines
    assert not [text for text in texts if "leader script" in text], "the user has given none"
    assert sum("cluster ready" in text for text in texts) == 1
    assert "started" in (clusters.place / ".data/log/n1.log").read_text()
    clusters.end(signal.SIGINT)
    eventually("nothing is left", lambda: clusters.left() == [], 5)


def roles(clusters: Cluster) -> list[str]:
    answer = json.loads(clusters.run("status", "--json", code=None).stdout)
    return sorted(str(row["role"]) for row in answer["nodes"])
