"""The manual's lines stop a real Celery worker and a real PostgreSQL cleanly, and a failed start is noticed."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.job.job_trials import job
from tests.job.real_services import BLOCKS, shell
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.manual import PAGE_OF

pytestmark = [pytest.mark.processes, pytest.mark.timeout(600)]

TASKS = """
import os, time
from pathlib import Path
from celery import Celery, signals

here = Path(__file__).parent
folders = {f"{kind}_folder{way}": str(here / "queue") for kind, way in (("data", "_in"), ("data", "_out"), ("control", ""))}
app = Celery("tasks", broker="filesystem://")
app.conf.update(broker_transport_options=folders, worker_concurrency=1, worker_enable_remote_control=False)

@signals.worker_shutting_down.connect
def stopping(**_):
    (here / "stopping").touch()

@app.task
def work(name):
    (here / f"{name}.began").touch()
    while not (here / "stopping").exists():
        time.sleep(0.05)
    time.sleep(2)  # Longer than the grace period.
    (here / f"{name}.done").touch()
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with temporary_cluster("zc") as made:
        yield made


def test_celery_worker_finishes_its_task_at_a_restart_and_at_a_drain(cluster: Cluster) -> None:
    pytest.importorskip("celery")
    place = cluster.place
    (place / "tasks.py").write_text(TASKS)
    (place / "queue").mkdir()
    cluster.environment["PATH"] = f"{Path(sys.executable).parent}:{cluster.environment['PATH']}"
    cluster.up(nodes=3)
    (line,) = re.findall(r"^zraft job set .* celery .*$", PAGE_OF["run-a-job"].read_text(), re.MULTILINE)
    shell(cluster, line)
    for name in ("restart", "drain"):
        shell(cluster, f"python -c 'import tasks; tasks.work.delay(\"{name}\")'")
        eventually("the task has begun", (place / f"{name}.began").exists, 120)
        words = ("job", "restart", "--watch", "0") if name == "restart" else ("member", "drain", cluster.leader())
        cluster.run(*words)
        assert (place / f"{name}.done").exists(), cluster.run("job", "logs").stdout
        (place / "stopping").unlink()


def postgresql_programs() -> Path:
    """Return the directory of PostgreSQL 18 or later; skip the test without it."""
    found = shutil.which("pg_ctl")
    version = subprocess.run([found, "--version"], capture_output=True, text=True, check=True).stdout if found else "0"
    if found is None or int(re.findall(r"\d+", version)[0]) < 18:
        pytest.skip("NOT RUN: needs PostgreSQL 18 on the PATH: micromamba create -p DIR -c conda-forge postgresql")
    return Path(found).parent


@pytest.mark.thorough
def test_postgresql_shuts_down_cleanly_under_write_load(cluster: Cluster) -> None:
    """A signal to all of its processes spoiled the orderly stop in patroni/patroni#167."""
    programs = postgresql_programs()
    place = cluster.place
    if os.getuid() == 0:  # PostgreSQL refuses to run as root.
        place.chmod(0o755)
        (place / "bin").mkdir()
        for name in ("initdb", "pg_ctl"):
            write_script(place / "bin" / name, f'exec setpriv --reuid 65534 --clear-groups {programs / name} "$@"')
        cluster.environment["PATH"] = f"{place / 'bin'}:{cluster.environment['PATH']}"
        shell(cluster, "mkdir n1; touch n1.log; chown 65534 n1 n1.log")
    shell(cluster, "initdb -D n1 -U test -A trust --no-sync")
    with (place / "n1" / "postgresql.conf").open("a") as file:
        file.write(f"listen_addresses = ''\nunix_socket_directories = '{place / 'n1'}'\n")
    cluster.up(nodes=1)
    (line,) = (each for each in BLOCKS if "pg_ctl" in each)
    shell(cluster, line)
    pgbench = [programs / "pgbench", "-h", place / "n1", "-U", "test", "postgres"]
    subprocess.run([*pgbench, "-i", "-q"], capture_output=True, check=True)
    for stops in range(1, 11):
        with subprocess.Popen(
            [*pgbench, "-c3", "-T60", "-P1"], stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        ) as load:
            assert any(line.startswith(b"progress") for line in load.stderr)
            cluster.run("job", "restart")
            load.communicate()
        log = (place / "n1.log").read_text()
        assert "PANIC" not in log and "not properly shut down" not in log, log
        assert log.count("database system is shut down") == stops, log


def test_hook_that_fails_after_starting_a_daemon_lets_another_node_take_over(cluster: Cluster) -> None:
    start = "setsid sleep 600 >/dev/null 2>&1 & ! mkdir failed-once"
    cluster.up("--leader-script", start, "--follower-script", "true", nodes=3)

    def has_taken_over() -> bool:
        causes = [each["cause"] for each in job(cluster, "history")]
        return causes == ["crash", None]

    eventually("a second node has the job", has_taken_over)


def test_daemon_that_crashes_at_its_start_fails_the_restart_and_degrades_the_status(cluster: Cluster) -> None:
    start = "setsid sh -c 'while [ ! -e broken ]; do sleep 0.1; done; sleep 1; exit 3' >/dev/null 2>&1 &"
    hooks = ("--leader-script", start, "--follower-script", "[ ! -e deployed ] || touch broken")
    cluster.up("--wait", "--leader-mode", "oneshot", *hooks, nodes=1)
    (cluster.place / "deployed").touch()
    assert "crashed (exit code 3)" in cluster.run("job", "restart", "--watch", "30", code=1).stderr
    status = cluster.run("status").stdout
    assert status.startswith("DEGRADED") and "crashed (exit code 3)" in status


def test_start_that_waits_fails_if_the_daemon_crashes_soon(cluster: Cluster) -> None:
    start = "setsid sh -c 'sleep 1; exit 3' >/dev/null 2>&1 &"
    words = cluster.up_words("--detach", "--wait", "--leader-script", start, nodes=1)
    assert "crashed (exit code 3)" in cluster.run(*words, code=1).stderr


def test_restart_retries_a_failed_follower_hook_on_a_single_node(cluster: Cluster) -> None:
    stop = "[ ! -e up ] || ! mkdir failed-once || exit 1; rm -f up"
    start = "[ ! -e up ] || touch twice; touch up"
    cluster.up("--wait", "--leader-mode", "oneshot", "--leader-script", start, "--follower-script", stop, nodes=1)
    cluster.run("job", "restart")
    assert (cluster.place / "failed-once").exists()
    assert not (cluster.place / "twice").exists()
