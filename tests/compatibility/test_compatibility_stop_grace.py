"""A job with a stop grace on a host of this version, while other hosts or its supervisor run an older one."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster.cluster_rig import temporary_cluster
from tests.compatibility.released_versions import NEW, V0_18, V0_19, unpack
from tests.job.finishing_worker import FLAGS, GRACE_S, FinishingWorker
from tests.support.awaiting import eventually
from tests.support.ports import free_ports_in_a_row
from zraft.client.observe.leader import TRANSFER_S

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]


class Hosts:
    """`new`, which has the key and at first the job, and `old` and `third` with version 0.18."""

    def __init__(self, cluster):
        self._cluster = cluster
        old_code = {"PYTHONPATH": str(unpack(V0_18, cluster.place / "code"))}
        self._code = {"new": NEW, "old": old_code, "third": old_code}
        self.worker = FinishingWorker(cluster.place)

    def on(self, host, *words, code=0):
        done = self._cluster.run(*words, code=code, ZRAFT_DIR=host, **self._code[host])
        assert "Traceback" not in done.stderr
        return done.stdout

    def start(self):
        port = free_ports_in_a_row(3)
        job = ("--", *self.worker.command)
        said = self.on("new", "init", "--json", "--id", "new", "--listen", f"tcp://127.0.36.1:{port}", *FLAGS, *job)
        token = json.loads(said[said.index("{") :])["token"]
        for number, host in enumerate(("old", "third"), start=2):
            place = ("--id", host, "--listen", f"tcp://127.0.36.{number}:{port}")
            self.on(host, "join", token, *place, "--grace", str(GRACE_S), *job)
        eventually("all are voters", lambda: "3 of 3" in self.on("new", "status", code=None))

    def finish_during(self, run, host, words, seconds=4 * GRACE_S):
        """Check that a command waits for the run and succeeds, and that 0.18 sees no failure meanwhile."""
        assert run.node == "new"
        with ThreadPoolExecutor() as pool:
            command = pool.submit(self.on, host, *words.split())
            self.worker.keeps_working(run, seconds)
            assert "FAILING" not in self.on("old", "status")
            assert json.loads(self.on("old", "job", "status", "--json", code=1))["phase"] in ("waiting", "stopped")
            assert not command.done()
            self.worker.finish(run)
            command.result()


def test_job_finishes_among_nodes_of_0_18():
    with temporary_cluster("zy") as cluster:
        hosts = Hosts(cluster)
        hosts.start()
        worker = hosts.worker
        run = worker.started()
        hosts.finish_during(run, "old", "job restart --watch 0")
        run = worker.started(run)
        hosts.finish_during(run, "new", "leader --transfer old", seconds=TRANSFER_S + 1)
        run = worker.started(run)
        hosts.on("old", "leader", "--transfer", "new")
        run = worker.started(run)
        hosts.finish_during(run, "old", "job stop")
        hosts.on("old", "leader", "--transfer", "new")
        hosts.on("old", "job", "start", "--watch", "0")
        run = worker.started(run)
        hosts.finish_during(run, "old", "member drain new")
        assert worker.started(run).node != "new"

        causes = {
            host: [each["cause"] for each in json.loads(hosts.on(host, "job", "history", "--json"))]
            for host in ("new", "old")
        }
        assert causes["new"] == ["restart", "transfer", "transfer", "stopped", "drain", None]
        assert len(causes["old"]) == len(causes["new"]) and "crash" not in causes["old"]
        for words in ("status", "hooks history", "leaders", "events"):
            assert "failed" not in hosts.on("old", *words.split()).lower()


def test_stop_of_a_majority_lets_the_job_finish_under_a_supervisor_of_0_19():
    """That supervisor cannot bar nodes, and calls a stopping node running."""
    with temporary_cluster("zy") as cluster, ThreadPoolExecutor() as pool:
        old_code = str(unpack(V0_19, cluster.place / "code"))
        worker = FinishingWorker(cluster.place)
        cluster.run("cluster", "up", "--detach", "--nodes", "3", *FLAGS, "--", *worker.command, PYTHONPATH=old_code)
        cluster.remember()
        run = worker.started()
        standby = "n2" if run.node == "n1" else "n1"
        stop = pool.submit(cluster.run, "cluster", "stop", standby, run.node, **NEW)
        worker.keeps_working(run)
        assert "is still stopping" in cluster.run("cluster", "start", run.node, code=3, **NEW).stderr
        worker.finish(run)

        def has_stopped():
            for later in worker.runs("start"):
                (cluster.place / f"finish-{later.pid}").touch()
            return stop.done()

        eventually("both nodes have stopped", has_stopped)
        assert stop.result().stdout.startswith(f"{run.node} ")
        assert "the supervisor runs an older release" in stop.result().stderr
