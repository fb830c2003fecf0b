"""The job queue of the example goes from version 1 to 2, node by node, under load, while its leader is killed once."""

import os
import runpy
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import ROOT
from zraft import Client, InvalidRequest

EXAMPLE = ROOT / "scripts" / "examples" / "jobs"
OLD, NEW = (runpy.run_path(str(each / "jobs.py"))["Jobs"] for each in (EXAMPLE, EXAMPLE / "version2"))


class Load:
    """Makes the calls of version 1 without a pause, with some class. It adds each task twice, which version 2 treats differently."""

    def __init__(self, cluster: Cluster, kind: type, pool: ThreadPoolExecutor, ends: threading.Event) -> None:
        self.rounds = 0
        self.future = pool.submit(self._run, cluster, kind, ends)

    def _run(self, cluster: Cluster, kind: type, ends: threading.Event) -> list[bool]:
        were_merged = []
        with Client(cluster.directory / "cluster.yaml", timeout_s=60) as client:
            jobs = client.machine(kind)
            for self.rounds in count():
                if ends.is_set():
                    break
                task = f"{kind.version}/{self.rounds}"
                first, second = jobs.add.submit(task), jobs.add.submit(task)
                were_merged.append(first.result() == second.result())
                assert jobs.finish(jobs.take().number) and jobs.count() > 0
        return were_merged

    def goes_on(self) -> None:
        wanted = self.rounds + 20
        eventually("calls go on", lambda: self.rounds >= wanted or (self.future.done() and self.future.result()))


def change_node_by_node(cluster: Cluster, client: Client, loads: list[Load]) -> None:
    shutil.copy(EXAMPLE / "version2" / "jobs.py", cluster.place)
    first = cluster.leader()
    second, third = sorted({"n1", "n2", "n3"} - {first})
    for node, missing in ((second, sorted([first, third])), (first, [third]), (third, [])):
        if node == first:  # The supervisor starts it again, with the new class.
            cluster.run("leader", "--transfer", first)
            os.kill(cluster.status()[first]["pid"], signal.SIGKILL)
        else:
            cluster.run("cluster", "restart", node)
        eventually(f"{node} is back", lambda: (own := client.status()[node]) and own.machines["jobs"].version == 2)  # noqa: B023
        wanted = f"the command cancel of the state machine jobs is not enabled: it is missing on {', '.join(missing)}; restart"
        eventually("the new command", lambda: refusal(client).startswith(wanted) if missing else not refusal(client))  # noqa: B023
        for load in loads:
            load.goes_on()
        assert cluster.run("verify").stdout.startswith("all 3 nodes agree")


def refusal(client: Client) -> str:
    try:
        client.machine(NEW).cancel("never added")
    except InvalidRequest as error:
        return str(error)
    return ""


@pytest.mark.processes
@pytest.mark.timeout(400)
@pytest.mark.thorough
def test_the_example_is_changed_under_load() -> None:
    with temporary_cluster("zv") as cluster, ThreadPoolExecutor() as pool:
        shutil.copy(EXAMPLE / "jobs.py", cluster.place)
        cluster.run("cluster", "up", "--nodes", "3", "--detach", "--machine", "jobs:Jobs")
        cluster.remember()
        ends = threading.Event()
        with Client(cluster.directory / "cluster.yaml", timeout_s=60) as client:
            for number in range(10):  # So that the queue is never empty, and no task is taken between its two calls.
                client.machine(OLD).add(f"early {number}")
            loads = [Load(cluster, kind, pool, ends) for kind in (OLD, NEW)]
            try:
                loads[0].goes_on()
                change_node_by_node(cluster, client, loads)
            finally:
                ends.set()
            for load in loads:
                were_merged = load.future.result()
                assert were_merged == sorted(were_merged) and len(set(were_merged)) == 2, "the meaning changes once"
            waiting = client.machine(NEW).count()
        digests = cluster.run("verify").stdout
        assert not list(cluster.directory.glob("data/*/*/*.snap")), "the next start replays everything"
        cluster.run("cluster", "down")
        cluster.run("cluster", "up", "--detach")
        cluster.remember()
        with Client(cluster.directory / "cluster.yaml", timeout_s=60) as client:
            assert client.machine(NEW).count() == waiting
        assert digests.startswith("all 3 nodes agree") and cluster.run("verify").stdout.startswith("all 3 nodes agree")
        assert not cluster.run("events", "--kind", "difference").stdout

        shutil.copy(EXAMPLE / "jobs.py", cluster.place)
        said = cluster.run("cluster", "restart", "n1", code=None).stderr
        assert "is too old: it has version 1, and version 2 is enabled" in said
        cluster.run("cluster", "down")
