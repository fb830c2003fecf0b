"""The hook files of the manual keep exactly one copy of a real nginx, and of a real Redis, up."""

import shutil
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest

from tests.job.job_trials import job
from tests.job.real_services import NODES, Nginx, Redis, Service, commands_for, copies, observing, save_files, shell
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script
from tests.support.manual import blocks

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]


def needs(*programs: str, packages: str) -> pytest.MarkDecorator:
    is_missing = not all(map(shutil.which, programs))
    return pytest.mark.skipif(is_missing, reason=f"needs {', '.join(programs)}: apt-get install {packages}")


needs_nginx = needs("/usr/sbin/nginx", "/sbin/start-stop-daemon", packages="nginx-light")
needs_redis = needs("redis-server", "redis-cli", "supervisord", packages="redis-server supervisor")


class Copy(NamedTuple):
    node: str
    pid: int


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with temporary_cluster("zr") as made:
        made.environment["TMPDIR"] = str(made.place)  # For the logs of supervisord's programs.
        save_files(made)
        yield made
        # nginx overwrites its environment, so the sandbox cannot find it.
        made.pids |= {int(file.read_text()) for file in made.place.glob("*/nginx.pid")}


def settled(cluster: Cluster, service: Service, *, after_term: int = 0) -> Copy:
    """Wait until zraft says that the job is ready in a later term; check that only that node has a copy."""

    def ready_node() -> str | None:
        for status in cluster.statuses().values():
            runs = status.condition and status.condition.runs
            if status.role == "leader" and runs and runs.is_ready and runs.version[0] == status.term > after_term:
                return status.node
        return None

    node = eventually("the job is ready", ready_node)
    assert copies(service) == [node]
    return Copy(node, service.use(node))


def after(cluster: Cluster, service: Service, *command: str) -> Copy:
    """Run a command that starts a new term; return the copy that is up afterwards."""
    term = max(status.term for status in cluster.statuses().values())
    cluster.run(*command)
    return settled(cluster, service, after_term=term)


def standby_of(copy: Copy) -> str:
    return next(node for node in NODES if node != copy.node)


@pytest.mark.parametrize("kind", [pytest.param(Nginx, marks=needs_nginx), pytest.param(Redis, marks=needs_redis)])
def test_pair_keeps_one_copy_up(cluster: Cluster, kind: Callable[[Cluster], Service]) -> None:
    service = kind(cluster)
    cluster.up(nodes=3)
    with observing(lambda: copies(service)) as seen:
        shell(cluster, commands_for(service.leader_hook))
        started = settled(cluster, service)

        failed_over = after(cluster, service, "cluster", "kill", "leader")
        assert failed_over.pid != started.pid

        cluster.await_leader(3)
        eventually("all nodes are healthy", lambda: cluster.run("status", "--strict", code=None).returncode == 0)
        eventually(
            "no hook runs", lambda: not any(each.condition.runs_role_hook for each in cluster.statuses().values())
        )
        transferred = after(cluster, service, "leader", "--transfer", standby_of(failed_over))
        assert transferred.node == standby_of(failed_over)

        cluster.control("stop", standby_of(transferred))
        assert settled(cluster, service) == transferred
        restarted = after(cluster, service, "job", "restart")
        assert restarted.pid != transferred.pid
        assert job(cluster, "status")["node"] == restarted.node

        cluster.control("down")
        assert copies(service) == []
    assert max(map(len, seen)) == 1, seen


@needs_redis
def test_check_of_the_manual_reports_a_copy_on_a_standby(cluster: Cluster) -> None:
    redis = Redis(cluster)
    (check,) = (block for block in blocks("sh") if "# check-copy.sh" in block)
    write_script(cluster.place / "check-copy.sh", check)
    cluster.up(nodes=3)
    shell(cluster, commands_for(redis.leader_hook))
    shell(cluster, "zraft job set --wait --check check-copy.sh")
    eventually("the status is OK", lambda: cluster.run("status", "--strict", code=None).returncode == 0)
    standby = standby_of(settled(cluster, redis))

    shell(cluster, f"supervisorctl -c supervisord.conf start redis:{standby}")
    eventually("the copy is reported", lambda: f"{standby} is not ready to run the job" in cluster.run("status").stdout)
    status = " ".join(cluster.run("status", "--strict", code=1).stdout.split())
    assert status.startswith("DEGRADED")
    assert "Redis is up on a standby" in status
    assert "Either a copy of the service runs on a standby, or the check can pass only beside the job" in status

    shell(cluster, f"supervisorctl -c supervisord.conf stop redis:{standby}")
    eventually("the status is OK again", lambda: cluster.run("status", "--strict", code=None).returncode == 0)


@needs_redis
def test_redis_hook_waits_for_a_stop_in_progress(cluster: Cluster) -> None:
    """Supervisord calls a program "not running" while it is still stopping (Supervisor/supervisor#734)."""
    redis = Redis(cluster)
    variables = {"ZRAFT_NODE": "n1", "ZRAFT_TERM": "1", "ZRAFT_REASON": "transfer"}
    shell(cluster, "supervisord -c supervisord.conf; sh start-redis.sh", **variables)
    redis.use("n1")
    shell(cluster, "redis-cli -s n1.sock config set rdb-key-save-delay 5000000")
    shell(cluster, "supervisorctl -c supervisord.conf stop redis:n1 > /dev/null 2>&1 &")
    eventually(
        "Redis is stopping", lambda: "STOPPING" in shell(cluster, "supervisorctl -c supervisord.conf status | cat")
    )
    shell(cluster, "sh stop-redis.sh", **variables)
    assert copies(redis) == []


@needs_nginx
def test_nginx_hook_stops_a_server_with_a_broken_configuration(cluster: Cluster) -> None:
    """``nginx -s stop`` fails then (nginx/nginx#1033). This also shows that the observer can see two copies."""
    nginx = Nginx(cluster)
    with observing(lambda: copies(nginx)) as seen:
        for node in ("n1", "n2"):
            shell(cluster, "sh start-nginx.sh", ZRAFT_NODE=node)
        eventually("the observer sees both copies", lambda: ["n1", "n2"] in seen)
    (cluster.place / "n1" / "nginx.conf").write_text("typo")
    for node in NODES:
        shell(cluster, "sh stop-nginx.sh", ZRAFT_NODE=node)
    assert copies(nginx) == []
