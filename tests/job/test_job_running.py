"""A job behind ``zraft cluster up --``: beside honcho itself, and through a deployment."""

import json
import os
import shlex
import shutil
import subprocess
import sys

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_program, write_script
from zraft.hooks.programs import VARIABLES
from zraft.job.script_env import SHIM_DIRECTORY

pytestmark = pytest.mark.processes
PROBE = """#!{python} -S
import json, os, sys, time
name = "{place}/seen/" + os.environ["HONCHO_PROCESS_NAME"] + (".zraft" if "ZRAFT_NODE" in os.environ else ".honcho")
with open(name + "~", "w") as file:
    json.dump([os.getcwd(), sys.argv[1:], dict(os.environ)], file)
os.rename(name + "~", name)
time.sleep(600)
"""
LINES = (
    "./bin/probe",
    "bin/probe --bind 0.0.0.0:$PORT --http --detach -- x",
    "probe -c ${WORKERS:-1} ${MISSING:-4} $MISSING",
    """probe 'a  b' "$GREETING" '' '$PORT' é""",
    "QUEUE=* COUNT='1 2' probe work",
    "env A=$PORT probe",
    "exec probe bin/* ~",
    "probe # a comment",
    "nice -n 1 $PYTHON -S bin/probe",
    "sh -c 'probe $PORT'",
    "cd bin && ./probe $WORKERS",
    "true; probe 2>&1 | cat >log",
)
WORKER = """import os, signal, subprocess
task = subprocess.Popen(["sh", "-c", "read x"], stdin=subprocess.PIPE, process_group=0)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
print("version 1 uses", os.environ["DB"])
signal.sigwait({signal.SIGTERM})
task.communicate(b"go on\\n")
print("the task has ended with", task.returncode)
"""


def test_lines_of_a_procfile_run_as_under_honcho() -> None:
    with temporary_cluster("zp") as cluster:
        place, seen = cluster.place, {}
        for name in ("bin", "seen"):
            (place / name).mkdir()
        write_program(place / "bin/probe", PROBE.format(python=sys.executable, place=place))
        (place / ".env").write_text(f"WORKERS=3\nGREETING='hello there'\nPYTHON={sys.executable}\n")
        jobs = [f"sh -c {shlex.quote(line)}" if {*line} & {*"&|;"} else line for line in LINES]
        up = f"{shlex.join(cluster.command)} cluster up --nodes 1 --quiet"
        for kind, lines in {
            "honcho": LINES,
            "zraft": [f"{up} --dir r{n} -- {job}" for n, job in enumerate(jobs)],
        }.items():
            (place / "Procfile").write_text("".join(f"p{n}: {line}\n" for n, line in enumerate(lines)))
            files = [place / f"seen/p{n}.1.{kind}" for n in range(len(LINES))]
            path = f"{place}/bin:{os.environ['PATH']}"
            with cluster.sandbox.running_command([sys.executable, "-m", "honcho", "start"], place, PATH=path) as honcho:
                eventually("all jobs run", lambda: honcho.poll() is not None or all(map(os.path.exists, files)), 120)  # noqa: B023
                honcho.terminate()
                said = honcho.communicate(timeout=60)[0]
            assert all(map(os.path.exists, files)), said
            seen[kind] = [comparable(*json.loads(each.read_text())) for each in files]
        assert seen["zraft"] == seen["honcho"]


def comparable(directory: str, arguments: list[str], variables: dict[str, str]) -> tuple:
    """Leave out zraft's documented additions, its settings, and what bash says about itself."""
    own = (*VARIABLES, "_ZRAFT_PYTHON", "_ZRAFT_STOP", "_ZRAFT_LOCK", "PYTHONUNBUFFERED", "SHLVL", "_")
    is_job = "ZRAFT_NODE" in variables
    kept = {name: text for name, text in variables.items() if name not in own and (is_job or "ZRAFT_" not in name)}
    return directory, arguments, kept | {"PATH": kept["PATH"].removesuffix(f":{SHIM_DIRECTORY}")}


def test_deployment_is_one_command() -> None:
    """The worker's task has its own process group, and must finish, as in rq/rq#584."""
    with temporary_cluster("zd") as cluster:
        job, variables = cluster.place / "job.py", cluster.place / "vars"
        job.write_text(WORKER)
        variables.write_text("DB=old\n")
        cluster.up("--wait", "--script-env-file", "vars", "--", sys.executable, "job.py", "s3cret", nodes=3)
        led = cluster.await_leader(3)
        job.write_text(WORKER.replace("version 1", "version 2"))
        variables.write_text("DB=new\n")
        assert json.loads(cluster.run("hooks", "restart", "--watch", "0", "--json").stdout) == {
            "node": led.node,
            "term": led.term,
        }
        lines = [line.partition("| ")[2] for line in cluster.control("logs", "--scripts").splitlines()]
        assert lines == ["version 1 uses old", "the task has ended with 0", "version 2 uses new"]
        status = cluster.run("status").stdout
        assert "job.py s3cret (pid " in status and "other variables" not in status and "Failover:" not in status
        job.write_text("print('loading'); raise SystemExit('no database')\n")
        said = cluster.run("hooks", "restart", code=1).stderr
        assert "loading" in said and "no database" in said
        logs = "".join(each.read_text() for each in (cluster.directory / "log").iterdir())
        assert "s3cret" not in logs + cluster.run("events", "--json").stdout


def test_node_restarts_after_the_release_of_its_start_is_deleted() -> None:
    with temporary_cluster("zl") as cluster:
        old, new, current = (cluster.place / name for name in ("old", "new", "current"))
        old.mkdir()
        new.mkdir()
        current.symlink_to(old)
        up = [
            "cluster",
            "up",
            "--nodes",
            "1",
            "--dir",
            cluster.directory,
            "-d",
            "--",
            "sh",
            "-c",
            "touch ran; sleep 600",
        ]
        subprocess.run(
            [*cluster.command, *up], cwd=current, env=cluster.environment | {"PWD": str(current)}, check=True
        )
        eventually("the old release runs", (old / "ran").exists)
        current.unlink()
        current.symlink_to(new)
        shutil.rmtree(old)
        cluster.control("restart")
        eventually("the new release runs", (new / "ran").exists)


def test_monitor_in_a_subdirectory_names_the_cluster_above() -> None:
    with temporary_cluster("zm") as cluster:
        for name in (".zraft", "src"):
            (cluster.place / name).mkdir(exist_ok=True)
        (cluster.place / ".zraft/cluster.yaml").touch()
        with cluster.sandbox.running_command([*cluster.command, "monitor"], cluster.place / "src") as monitor:
            assert "add --dir ../.zraft" in monitor.stdout.readline()


def test_no_log_level_writes_the_arguments(clusters: Cluster):
    job = ("sh", "-c", "touch runs; exec sleep 600", "--password", "hunter2")
    clusters.environment |= {"ZRAFT_LOG_LEVEL": "TRACE"}
    clusters.up("--wait", "--check", "true", "--", *job, nodes=1)
    for line in ("status", "hooks restart", "cluster restart", "cluster kill n1"):
        clusters.run(*line.split())
    clusters.await_leader(1)
    events = clusters.run("events", "--json").stdout
    clusters.control("down")
    files = [path for name in ("log", "data") for path in (clusters.directory / name).rglob("*") if path.is_file()]
    assert "order to the guard" in (clusters.directory / "log/n1.log").read_text()
    assert [path for path in files if b"hunter2" in path.read_bytes()] == [] and "hunter2" not in events


@pytest.mark.skipif(not shutil.which("pgrep"), reason="needs pgrep")
def test_check_does_not_find_its_shell_and_is_refused_if_it_finds_a_start_in_the_foreground(clusters: Cluster):
    check = f"pgrep -f absent-{clusters.place.name} >> found; echo $? >> codes"
    start = ("--nodes", "1", "--check", check, "--", "sleep", "600")
    assert "--check: pgrep -f also finds" in clusters.run("cluster", "up", *start, code=2).stderr
    assert not (clusters.directory / "cluster.yaml").exists()
    clusters.up(*start)
    assert "pgrep -f also finds" in clusters.run("job", "set", "--wait", "--check", f"{check} ", code=2).stderr
    codes = clusters.place / "codes"
    eventually("the check finds nothing", lambda: codes.exists() and codes.read_text().split()[-1:] == ["1"])


def test_broken_release_is_refused_or_watched_and_the_verdict_knows_the_standbys(clusters: Cluster):
    """A release that dies while it loads is not ready, as in Unitech/pm2#5013."""
    job = write_script(clusters.place / "job", "echo $$ > pid; exec sleep 600")
    clusters.environment |= {"SHOP_DATABASE": "production"}
    clusters.up("--wait", "--", "./job")
    pid = int((clusters.place / "pid").read_text())
    job.chmod(0o644)
    assert "job: is not executable" in clusters.run("hooks", "restart", code=2).stderr
    eventually(
        "the verdict", lambda: "is not ready to run the job: it cannot start the job" in clusters.run("status").stdout
    )
    os.kill(pid, 0)
    write_script(job, "sleep 2; echo 'no module named shop'; exit 1")
    said = clusters.run("hooks", "restart", code=1).stderr
    assert "watches the new run for 5 s" in said and "no module named shop" in said
    write_script(job, "exec sleep 600")
    clusters.control("down")
    del clusters.environment["SHOP_DATABASE"]
    clusters.up("--wait")
    assert "the job was given with SHOP_DATABASE" in clusters.run("status").stdout
