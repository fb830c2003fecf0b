"""A cluster of the last release, with every kind of process, finds its modules after this version is installed over it."""

import json
import os
import shutil
import signal
import urllib.request
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import temporary_cluster
from tests.compatibility import agenda
from tests.compatibility.late_set import STARTED_BY_PATH, file_of, late_set, loaded_with
from tests.compatibility.released_versions import LATEST, install_over, loaded_modules, record_loading, unpack
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ROOT, children, proc_file

UNREACHED = (
    *(f"zraft.cli.cluster.{command}" for command in ("down", "stop", "restart", "add", "remove", "recover")),
    "zraft.cli.main._run_command",
    "zraft.node.identical",
    "zraft.cluster.launch.await_script",
)
"""Functions of other commands, and what is imported only while a process starts."""
JOB = (
    *("--cwd", ".", "--leader-mode", "oneshot", "--grace", "1", "--check", "true"),
    *("--leader-script", "touch $ZRAFT_NODE.up", "--follower-script", "rm -f $ZRAFT_NODE.up"),
)


@pytest.fixture
def cluster():
    """Yield a cluster whose commands and processes run the code in ``code``."""
    with temporary_cluster("zl") as made:
        made.environment["PYTHONPATH"] = str(unpack(LATEST, made.place / "code"))
        made.environment["ZRAFT_HOOKS_KILL_MARGIN_MS"] = "5000"  # The tests may share the machine with others.
        yield made


def test_late_set_follows_imports_until_they_reach_a_loaded_module(tmp_path):
    sources = {
        "__init__": "",
        "node": "import zraft.base\ndef rare():\n    from zraft import late\ndef never():\n    import zraft.other",
        "late": "from zraft.base import Thing\nif TYPE_CHECKING:\n    import zraft.other\ndef f():\n    import zraft.later",
        "base": "import zraft.below",
        "below": "",
        "later": "",
        "other": "",
    }
    (tmp_path / "zraft").mkdir()
    for name, text in sources.items():
        (tmp_path / f"zraft/{name}.py").write_text(text)
    loaded = loaded_with(tmp_path, "zraft.node")
    assert loaded == {"zraft.node", "zraft.base", "zraft.below"}
    assert late_set(tmp_path, loaded, ["zraft.node.never"]) == {"zraft", "zraft.late", "zraft.later", "zraft.base"}


@pytest.mark.processes
def test_late_set_of_the_last_release_keeps_its_names(cluster):
    """Without a job, the processes load the fewest modules at their start, so their late set is the largest."""
    code = cluster.place / "code"
    record_loading(code)
    cluster.up("--http", str(free_ports_in_a_row(1)), nodes=1)
    supervisor = cluster.supervisor()
    processes = [loaded_modules(code / f"{pid}.loaded") for pid in (supervisor, *children(supervisor))]
    assert len(processes) == 3, "the supervisor, the node and the gateway"
    processes.append(loaded_with(code, "zraft.hooks.guard.guard"))
    names = set(STARTED_BY_PATH).union(*(late_set(code, {*loaded}, UNREACHED) for loaded in processes))
    assert {"zraft.node.preflightwatch", "zraft.hooks.guard.notices"} <= names
    assert sorted(name for name in names if file_of(ROOT, name) is None) == []


def holders(cluster):
    return [path.stem for path in cluster.place.glob("*.up")]


def get(port, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=PATIENCE_S) as answer:
        return answer.read()


@pytest.mark.processes
def test_old_cluster_with_all_parts_works_after_the_installation(cluster):
    code = cluster.place / "code"
    shutil.copy(Path(agenda.__file__), code)
    cluster.environment["ZRAFT_STORAGE_SNAPSHOT_BYTES"] = str(1 << 20)
    port = free_ports_in_a_row(3)
    cluster.up("--wait", "--http", str(port), "--machine", "agenda=agenda:Agenda", *JOB, nodes=3)
    cluster.remember()
    old = cluster.status()
    (holder,) = holders(cluster)
    install_over(code)

    os.kill(old[holder]["pid"], signal.SIGKILL)
    eventually("the job has moved", lambda: holders(cluster) not in ([], [holder]))
    survivors = [node for node in old if node != holder]
    with cluster.client() as client:
        client.machine(agenda.Agenda, "agenda").book(agenda.meeting(0, 0))
        for number in range(40):
            client.kv.put(f"filler{number}", bytes(100_000))
        # Only the second snapshot shortens the log, and when that is due depends on the size of the first.
        eventually(
            "the old nodes have shortened their logs",
            lambda: all(cluster.statuses()[node].first_index > 1 for node in survivors),
            step=lambda: client.kv.put("filler0", bytes(500_000)),
        )
    cluster.run("snapshot", "save", "backup.snap")
    for number in range(3):  # The first gateway is old, and the old supervisor starts the others only now.
        assert json.loads(get(port + number, "/version"))
        assert all(get(port + number, path) for path in ("/", "/metrics", "/openapi.json"))
    assert [cluster.status()[node]["pid"] for node in survivors] == [old[node]["pid"] for node in survivors]
    gateways = [pid for pid in children(cluster.supervisor()) if b"gateway" in proc_file(pid, "cmdline")]
    assert {*gateways} & cluster.pids

    cluster.control("restart")
    eventually("all is well", lambda: cluster.run("status", "--strict", code=None).returncode == 0)
    with cluster.client() as client:
        assert len(client.machine(agenda.Agenda, "agenda").every()[0]) == 1
    cluster.control("down")
    for log in (cluster.directory / "log").iterdir():
        text = log.read_text(errors="replace")
        assert not any(sign in text for sign in ("Traceback", "cannot import", "No module", "has no attribute")), text
