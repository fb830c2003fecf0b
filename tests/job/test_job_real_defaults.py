"""With no flag but the hooks or the command, real programs lose nothing at a planned stop, and never run twice."""

import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

import pytest

from tests.job.real_services import BLOCKS, LOOK_EVERY_S, NODES, observing, shell
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script

pytestmark = [pytest.mark.processes, pytest.mark.thorough, pytest.mark.timeout(600)]

REDIS_INIT = Path("/etc/init.d/redis-server")
REDIS_KEYS = 80
SAVE_US_PER_KEY = 100_000
TASKS = """
import os, time
from pathlib import Path
from celery import Celery

here = Path(__file__).parent
if "ZRAFT_NODE" in os.environ:
    os.chdir(here / os.environ["ZRAFT_NODE"])
folders = {f"{kind}_folder{way}": str(here / "queue") for kind, way in (("data", "_in"), ("data", "_out"), ("control", ""))}
app = Celery("tasks", broker="filesystem://")
app.conf.update(broker_transport_options=folders, worker_concurrency=1, worker_enable_remote_control=False)

@app.task
def work():
    Path("began").touch()
    time.sleep(10)
    Path("done").touch()
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with temporary_cluster("zd") as made:
        made.place.chmod(0o755)  # For the servers that change their user.
        for node in NODES:
            (made.place / node).mkdir()
        yield made
        made.pids |= {*processes(made.place)}


def processes(place: Path) -> dict[int, str]:
    """Return the node of each process that works in the directory of a node, by pid."""
    nodes = {str(place.resolve() / node): node for node in NODES}
    found = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):  # It has exited, or is not ours.
            if node := nodes.get(os.readlink(f"/proc/{pid}/cwd")):
                found[int(pid)] = node
    return found


def copies(place: Path) -> frozenset[str]:
    """Return the nodes with a process. This looks twice, so that a quick handover does not look like two copies."""
    return frozenset(processes(place).values()) & frozenset(processes(place).values())


def transfer_and_stop(cluster: Cluster, command: str, working: Callable[[str], AbstractContextManager[None]]) -> None:
    """Set the job, move it, and stop it. `working` gives a node's copy work, and afterwards checks the result."""
    cluster.up(nodes=3)
    with observing(lambda: sorted(copies(cluster.place)), 5 * LOOK_EVERY_S) as seen:
        shell(cluster, command)
        first = cluster.leader()
        second = next(node for node in NODES if node != first)
        eventually("all nodes are fit", lambda: cluster.run("status", "--strict", code=None).returncode == 0)
        with working(first):
            cluster.run("leader", "--transfer", second)
            eventually("the job has moved", lambda: copies(cluster.place) == {second}, 120)
        with working(second):
            cluster.run("job", "stop")
            assert not copies(cluster.place)
    assert max(map(len, seen)) == 1, seen
    assert "SIGKILL" not in cluster.run("job", "history").stdout


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


@pytest.mark.skipif(os.getuid() != 0 or not REDIS_INIT.exists(), reason="needs root: apt-get install redis-server")
def test_redis_with_its_init_script_finishes_a_slow_save(cluster: Cluster) -> None:
    for node in NODES:
        home = cluster.place / node
        script = re.sub(r"(?m)^RUNDIR=.*", f"RUNDIR={home}\nSYSTEMCTL_SKIP_REDIRECT=1", REDIS_INIT.read_text())
        write_script(cluster.place / f"init-{node}", script.replace("/etc/redis/", f"{home}/"))
        settings = f"port 0\nunixsocket {home}/sock\ndir {home}\npidfile {home}/redis-server.pid\ndaemonize yes\n"
        (home / "redis.conf").write_text(f"{settings}rdb-key-save-delay {SAVE_US_PER_KEY}\n")

    @contextmanager
    def working(node: str) -> Iterator[None]:
        eventually("Redis answers", lambda: succeeds("redis-cli", "-s", cluster.place / node / "sock", "ping"))
        shell(cluster, f"seq {REDIS_KEYS} | sed 's/.*/set key& value/' | redis-cli -s {node}/sock")
        yield
        assert f" {REDIS_KEYS} keys read" in shell(cluster, f"redis-check-rdb {node}/dump.rdb")

    hooks = "--leader-script './init-$ZRAFT_NODE start' --follower-script './init-$ZRAFT_NODE stop'"
    transfer_and_stop(cluster, f"zraft job set --wait {hooks}", working)


def test_postgresql_shuts_down_cleanly_with_a_connected_client(cluster: Cluster) -> None:
    found = shutil.which("pg_ctl") or next(Path("/usr/lib/postgresql").glob("*/bin/pg_ctl"), None)
    if found is None:
        pytest.skip("needs pg_ctl: apt-get install postgresql")
    programs = Path(found).resolve().parent
    wrappers = cluster.place / "bin"
    wrappers.mkdir()
    as_user = "setpriv --reuid 65534 --clear-groups" if os.getuid() == 0 else ""  # PostgreSQL refuses to run as root.
    for name in ("initdb", "pg_ctl"):
        write_script(wrappers / name, f'exec {as_user} {programs / name} "$@"')
    cluster.environment["PATH"] = f"{wrappers}:{cluster.environment['PATH']}"
    for node in NODES:
        if as_user:
            shell(cluster, f"touch {node}.log; chown 65534 {node} {node}.log")
        shell(cluster, f"initdb -D {node} -U test -A trust --no-sync")
        with (cluster.place / node / "postgresql.conf").open("a") as file:
            file.write(f"listen_addresses = ''\nunix_socket_directories = '{cluster.place / node}'\n")

    @contextmanager
    def working(node: str) -> Iterator[None]:
        home = cluster.place / node
        eventually("PostgreSQL answers", lambda: succeeds(programs / "pg_isready", "-h", home, "-U", "test"))
        psql = [programs / "psql", "-h", home, "-U", "test", "postgres"]
        with subprocess.Popen(psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as client:
            # After a crash, an unlogged table is empty.
            client.stdin.write("create unlogged table kept as select 'the row';\n")
            assert client.stdout.readline() == "SELECT 1\n"
            yield
        assert "received fast shutdown request" in (cluster.place / f"{node}.log").read_text()
        assert re.search(r"state: +shut down\n", shell(cluster, f"LC_ALL=C {programs}/pg_controldata {node}"))
        assert any(b"the row" in file.read_bytes() for file in home.glob("base/*/*"))

    (block,) = (each for each in BLOCKS if "pg_ctl" in each)
    transfer_and_stop(cluster, re.sub(r"\\\n +--leader-check .*", "", block), working)


@pytest.mark.skipif(not shutil.which("/usr/sbin/nginx"), reason="needs nginx: apt-get install nginx-light")
def test_nginx_is_stopped_by_the_kill_of_its_follower_hook(cluster: Cluster) -> None:
    paths = "".join(f"{each}_temp_path .; " for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    for node in NODES:
        server = f"server {{ listen unix:{cluster.place / node}/sock; return 200; }}"
        logs = "access_log access.log combined buffer=64k;"  # Only an orderly exit writes this buffer.
        (cluster.place / node / "nginx.conf").write_text(f"pid pid; events {{}} http {{ {logs} {paths} {server} }}\n")
    write_script(
        cluster.place / "start", 'cd "$ZRAFT_NODE" && exec /usr/sbin/nginx -p "$PWD" -c nginx.conf -e error.log'
    )
    stop = """
        pid=$(cat "$ZRAFT_NODE/pid" 2> /dev/null) || exit 0
        kill "$pid" && touch "$ZRAFT_NODE/killed"
        while kill -0 "$pid" 2> /dev/null; do sleep 0.1; done
    """
    write_script(cluster.place / "stop", stop)

    @contextmanager
    def working(node: str) -> Iterator[None]:
        home = cluster.place / node
        eventually("nginx has started", (home / "pid").exists)
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(home / "sock"))
            client.sendall(b"GET /kept HTTP/1.0\r\n\r\n")
            assert b" 200 " in client.recv(1024)
        yield
        assert (home / "killed").exists()
        assert "GET /kept" in (home / "access.log").read_text()

    transfer_and_stop(cluster, "zraft job set --wait --leader-script start --follower-script stop", working)


def test_celery_worker_finishes_a_task_of_ten_seconds(cluster: Cluster) -> None:
    pytest.importorskip("celery")
    (cluster.place / "tasks.py").write_text(TASKS)
    (cluster.place / "queue").mkdir()
    cluster.environment["PATH"] = f"{Path(sys.executable).parent}:{cluster.environment['PATH']}"

    @contextmanager
    def working(node: str) -> Iterator[None]:
        shell(cluster, "python -c 'import tasks; tasks.work.delay()'")
        eventually("the task has begun", (cluster.place / node / "began").exists, 120)
        yield
        assert (cluster.place / node / "done").exists(), cluster.run("job", "logs").stdout

    transfer_and_stop(cluster, "zraft job set --wait -- celery -A tasks worker", working)
