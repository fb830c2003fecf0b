"""Real programs as the job: a worker of rq that recycles itself, a cron daemon, and nginx."""

import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from tests.support.ports import free_port

pytestmark = pytest.mark.processes
NGINX = """daemon off; pid {place}/nginx.pid; error_log stderr; user root;
events {{}}
http {{
    access_log off;
    client_body_temp_path {place}; proxy_temp_path {place}; fastcgi_temp_path {place};
    uwsgi_temp_path {place}; scgi_temp_path {place};
    server {{ listen 127.0.0.1:{port}; root {place}; limit_rate 100k; }}
}}
"""


def needs(*programs):
    return pytest.mark.skipif(not all(map(shutil.which, programs)), reason=f"needs {', '.join(programs)}")


@needs("rq", "redis-server")
def test_rq_with_max_jobs_empties_its_queue_in_one_term(clusters: Cluster):
    port, tasks = str(free_port()), 50
    url, queue = f"redis://127.0.0.1:{port}", redis.Redis("127.0.0.1", int(port))
    server = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--save", ""]
    with clusters.sandbox.running_command(server, clusters.place) as running:
        eventually("Redis is up", lambda: "Ready to accept" in running.stdout.readline())
        python = Path(shutil.which("rq")).with_name("python3")
        fill = f"import redis, rq; q = rq.Queue(connection=redis.from_url({url!r}))\n"
        fill += f"for _ in range({tasks}): q.enqueue('time.sleep', 0.25)"
        subprocess.run([python, "-c", fill], check=True)
        clusters.up("--on-success", "restart", "--", "rq", "worker", "--url", url, "--max-jobs", "5")
        led = clusters.await_leader()
        eventually("all tasks are done", lambda: queue.zcard("rq:finished:default") == tasks, 200)
        eventually("the last worker is replaced", lambda: clusters.statuses()[led.node].script.restarts == tasks // 5)
        assert clusters.await_leader() == led
        assert "10 automatic restarts" in clusters.run("status", "--strict").stdout
        clusters.control("down")
        running.terminate()


def test_worker_restarts_in_a_pause_and_moves_with_a_drain(clusters: Cluster):
    runs = clusters.place / "runs"
    clusters.up("--wait", "--on-success", "restart", "--", "sh", "-c", "echo $ZRAFT_NODE $ZRAFT_TERM >>runs; sleep 1.1")
    led = clusters.await_leader()
    clusters.run("hooks", "pause")
    clusters.transfer(led)
    before = len(runs.read_text().splitlines())
    eventually("two more runs", lambda: len(runs.read_text().splitlines()) >= before + 2)
    assert {*runs.read_text().splitlines()} == {f"{led.node} {led.term}"}
    clusters.run("hooks", "resume")
    holder = eventually("the job moves", lambda: {*runs.read_text().split()[::2]} - {led.node}).pop()
    clusters.run("member", "drain", holder)
    before = len(runs.read_text().splitlines())
    eventually("two more runs", lambda: len(runs.read_text().splitlines()) >= before + 2)
    assert holder not in runs.read_text().split()[2 * before - 2 :: 2]


@pytest.mark.thorough
@needs("busybox")
def test_task_of_a_cron_daemon_cleans_up_at_a_restart(clusters: Cluster):
    """Cron starts a task only at a full minute."""
    if "crond" not in subprocess.check_output(["busybox", "--list"], text=True).split():
        pytest.skip("needs a busybox with crond; on Debian, that is the package busybox-static")
    place = clusters.place
    task = write_script(place / "backup", f"cd {place}; trap 'rmdir lock; exit' TERM; mkdir lock; sleep 600 & wait")
    (place / "tabs").mkdir()
    (place / "tabs" / subprocess.check_output(["id", "-un"], text=True).strip()).write_text(f"* * * * * {task}\n")
    clusters.up("--wait", "--", "busybox", "crond", "-f", "-c", place / "tabs", nodes=1)
    eventually("the task runs", (place / "lock").exists, 130)
    clusters.run("hooks", "restart", "--watch", "0")
    assert not (place / "lock").exists()


@needs("nginx")
def test_nginx_finishes_a_download_with_its_stop_signal(clusters: Cluster):
    place, port, size = clusters.place, free_port(), 400_000
    (place / "big").write_bytes(b"x" * size)
    (place / "nginx.conf").write_text(NGINX.format(place=place, port=port))
    job = ("nginx", "-e", "stderr", "-c", place / "nginx.conf")
    clusters.up("--wait", "--grace", "20", "--stop-signal", "QUIT", "--", *job, nodes=1)
    with socket.create_connection(("127.0.0.1", port), 30) as download, ThreadPoolExecutor(1) as thread:
        download.sendall(b"GET /big HTTP/1.0\r\n\r\n")
        first = download.recv(1_000)
        rest = thread.submit(download.makefile("rb").read)
        clusters.run("hooks", "restart", "--watch", "0")
        assert len((first + rest.result()).partition(b"\r\n\r\n")[2]) == size
