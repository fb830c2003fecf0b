"""Processes of the last release go on working when this version is installed over them, and new files meet old modules."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.compatibility.released_versions import LATEST, NEW, install_over, loaded_modules, record_loading, unpack
from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.executables import write_script

pytestmark = pytest.mark.processes

FILE = """\
nodes:
  - {id: n1, peer: "ipc://peer.sock", client: "ipc://client.sock", events: "ipc://events.sock"}
storage: {directory: data}
log: {directory: log}
supervisor: {control: "ipc://run/supervisor.sock"}
hooks: {kill_margin_ms: 2000}
"""
JOB = ("--grace", "1.5", "--script-env-file", "job.env", "--leader-check", "true", "--", "./job.sh", "a b")
UNREACHED = (
    *(f"zraft.cli.cluster.{command}:" for command in ("down", "stop", "recover", "restart", "add", "remove")),
    "zraft.cli.main._run_command:",
    "zraft.cluster.launch.await_script:",
)
"""Functions of other commands, which these processes load but never call.

The last is the wait of ``cluster up --detach --wait``. That command can fail if zraft is replaced while it starts the nodes.
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Yield an old node that is not started yet. It has a file of its own, so flags reach it in ``_ZRAFT_UP``."""
    with temporary_cluster("zi") as made:
        made.directory = made.place
        made.file = made.place / "own.yaml"
        made.file.write_text(FILE)
        made.environment |= NEW | {"ZRAFT_CONFIG": str(made.file)}
        unpack(LATEST, made.place / "code")
        write_script(made.place / "job.sh", 'echo "$$ $RELEASE $1" >> runs\nexec sleep 1000')
        (made.place / "job.env").write_text("RELEASE=1\n")
        (made.place / "runs").touch()
        yield made


def start(cluster: Cluster, *flags: str) -> None:
    cluster.run("cluster", "up", "--detach", "--config", cluster.file, *flags, PYTHONPATH=str(cluster.place / "code"))
    cluster.remember()


def running_job(cluster: Cluster, *, release: int, after: int | None = None) -> int:
    """Wait for a run other than the process `after`; check its variable and its argument, and return its process."""

    def newest() -> list[str]:
        lines = (cluster.place / "runs").read_text().splitlines()
        return [line for line in lines[-1:] if not line.startswith(f"{after} ")]

    pid, given = eventually("the job starts", newest)[0].split(" ", 1)
    assert given == f"{release} a b"
    assert after is None or not alive(after)
    return int(pid)


def settings(cluster: Cluster) -> str:
    return cluster.run("config", "show").stdout


def kill(cluster: Cluster, column: str) -> None:
    """Kill the process in this column of the status, and wait for its successor."""
    old = cluster.status()["n1"][column]
    os.kill(old, signal.SIGKILL)
    eventually(f"there is a new {column}", lambda: cluster.status()["n1"][column] not in (None, old))
    cluster.await_leader(1)


def reload(cluster: Cluster) -> None:
    cluster.file.write_text(FILE.replace("2000", "2001"))
    assert "hooks.kill_margin_ms" in cluster.control("restart")
    assert "2001" in settings(cluster)


def end_without_errors(cluster: Cluster) -> None:
    cluster.remember()
    cluster.control("down")
    assert cluster.left() == []
    for name in ("n1.log", "supervisor.log"):
        log = (cluster.place / "log" / name).read_text()
        assert not any(sign in log for sign in ("Traceback", "cannot import", "No module", "has no attribute")), log


def test_old_processes_keep_a_job_running(cluster: Cluster) -> None:
    start(cluster, "--wait", *JOB)
    job = running_job(cluster, release=1)
    node = cluster.status()["n1"]["pid"]
    install_over(cluster.place / "code")

    (cluster.place / "job.env").write_text("RELEASE=2\n")
    cluster.run("job", "restart", "--watch", "0")
    job = running_job(cluster, release=2, after=job)

    (cluster.place / "job.env").write_text("RELEASE=3\n")
    os.kill(job, signal.SIGKILL)
    job = running_job(cluster, release=3, after=job)
    of_flags = {" ".join(line.split()) for line in settings(cluster).splitlines() if " --" in line}
    assert any("hooks.grace_ms 1500" in line for line in of_flags), of_flags
    assert cluster.reports().keys() == {"n1"}
    assert cluster.status()["n1"]["pid"] == node

    for column in ("guard_pid", "pid"):
        kill(cluster, column)
        job = running_job(cluster, release=3, after=job)
    assert of_flags <= {" ".join(line.split()) for line in settings(cluster).splitlines()}

    reload(cluster)
    running_job(cluster, release=3, after=job)
    end_without_errors(cluster)


def test_old_guard_runs_a_pair_with_new_keepers_as_before(cluster: Cluster) -> None:
    """The old guard would fail on a report of the crashed daemon, or of the program that the follower hook leaves."""
    leader = write_script(cluster.place / "start.sh", 'setsid sleep 1000 >/dev/null 2>&1 & echo "$! 1 a b" >> runs')
    pair = ("--leader-script", str(leader), "--follower-script", "sleep 0.3 &", "--leader-mode", "oneshot")
    start(cluster, "--wait", "--cwd", ".", *pair)
    daemon = running_job(cluster, release=1)
    guard = cluster.status()["n1"]["guard_pid"]
    install_over(cluster.place / "code")
    for is_killed in (False, True, False):  # The first restart still uses a keeper that was started in advance.
        if is_killed:
            os.kill(daemon, signal.SIGKILL)
        cluster.run("job", "restart", "--watch", "0")
        daemon = running_job(cluster, release=1, after=daemon)
    assert cluster.status()["n1"]["guard_pid"] == guard
    end_without_errors(cluster)


def test_old_processes_go_on_without_a_job(cluster: Cluster) -> None:
    start(cluster)
    node = cluster.status()["n1"]["pid"]
    install_over(cluster.place / "code")
    assert cluster.run("hooks", "resume").stderr == ""
    assert "hooks.kill_margin_ms" in settings(cluster)
    assert cluster.reports().keys() == {"n1"}
    assert cluster.status()["n1"]["pid"] == node
    kill(cluster, "guard_pid")
    reload(cluster)
    end_without_errors(cluster)


@pytest.mark.parametrize("flags", [JOB, ()], ids=["job", "no job"])
def test_late_imports_of_old_processes_succeed(cluster: Cluster, flags: tuple[str, ...]) -> None:
    code = cluster.place / "code"
    record_loading(code)
    start(cluster, *flags)
    records = {int(path.stem): loaded_modules(path) for path in code.glob("*.loaded")}
    loaded = {
        "node": records.pop(cluster.status()["n1"]["pid"]),
        "supervisor": records.pop(cluster.supervisor()),
        "cluster up": next(modules for modules in records.values() if "zraft.cluster.launch" in modules),
        "guard": ["zraft.hooks.guard.guard"],
    }
    cluster.control("down")
    with ExitStack() as stack:
        probes = {}
        for name, modules in loaded.items():
            probe = subprocess.Popen(
                [sys.executable, "-P", Path(__file__).with_name("late_imports.py"), *modules],
                env=cluster.environment | {"PYTHONPATH": str(code)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            probes[name] = stack.enter_context(probe)
            assert int(probe.stdout.readline()) > 0
        install_over(code)
        failures = []
        for name, probe in probes.items():
            lines = probe.communicate(timeout=PATIENCE_S)[0].splitlines()
            failures += [f"{name}: {line}" for line in lines if not line.startswith(UNREACHED)]
            assert probe.returncode == 0
    assert not failures, "\n".join(failures)
