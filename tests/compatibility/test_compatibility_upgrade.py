"""A cluster of a released version is upgraded while clients write: node by node, and by installing over the running version."""

import asyncio
import json
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.compatibility.released_versions import (
    LATEST,
    NEW,
    ROOT,
    V0_1,
    V0_2,
    V0_3,
    V0_8,
    V0_10,
    install_over,
    mount_tally,
    old_cluster,
    unpack,
)
from tests.compatibility.writer import Writer
from tests.support.awaiting import eventually
from zraft import Client, config, errors
from zraft.gateway import metrics
from zraft.gateway.backend import Backend
from zraft.keys import new_pair

NODES = ("n1", "n2", "n3")


def led(cluster: Cluster) -> list[str]:
    """Return the nodes whose leader script was started, in order."""
    notes = cluster.place / "led"
    return [line.split()[0] for line in notes.read_text().splitlines()] if notes.exists() else []


@pytest.mark.processes
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    "commit", [LATEST, *(pytest.param(each, marks=pytest.mark.thorough) for each in (V0_1, V0_10))]
)
def test_installing_over_a_running_version(commit: str) -> None:
    with old_cluster("zi", commit) as (cluster, code):
        writer = Writer(cluster.directory / "cluster.yaml")
        writer.goes_on()
        eventually("the leader runs its script", lambda: led(cluster))
        install_over(code)
        for _ in range(2):  # The guards of the old version start keepers from the files of the new one.
            before = cluster.leader()
            target = next(node for node in NODES if node != before)
            scripts = len(led(cluster))
            cluster.run("leader", "--transfer", target)
            eventually(f"{target} runs its script", lambda: target in led(cluster)[scripts:])  # noqa: B023
        for node in NODES:
            scripts = len(led(cluster))
            cluster.run("cluster", "restart", node)
            leader = cluster.leader()
            if scripts < len(led(cluster)):
                eventually("the leader runs its script", lambda: led(cluster)[-1] == leader)  # noqa: B023
            writer.goes_on()
        eventually("the leader runs its script", lambda: led(cluster)[-1] == cluster.leader())
        scripts = len(led(cluster))
        cluster.control("kill", "leader")  # The supervisor is still the old one.
        eventually("the script has failed over", lambda: led(cluster)[scripts:])
        cluster.await_leader(3)
        cluster.remember()
        writer.finish()
        cluster.run("cluster", "down")
        assert not cluster.left()


@pytest.mark.processes
def test_metrics_of_a_released_version() -> None:
    """Its nodes do not know the request for their counters; the rest comes from their status."""
    with old_cluster("zm") as (cluster, _):
        cluster.leader()
        backend = Backend(config.load(cluster.directory / "cluster.yaml"))
        reading = asyncio.run(metrics.read(backend))
        backend.close()
        assert reading.status is not None and reading.counters is None
        assert b"\netcd_server_has_leader 1.0\n" in metrics.text_of(reading)
        cluster.run("cluster", "down")


def await_healthy(cluster: Cluster, node: str) -> None:
    """Wait until a node has started, and follows or leads."""

    def healthy() -> bool:
        found = json.loads(cluster.run("status", node, "--json", code=None).stdout or '{"nodes": []}')["nodes"]
        return any(each["healthy"] and (each["leader"] or node == "n1") for each in found)

    eventually(f"{node} is healthy", healthy, 60)


@pytest.mark.processes
@pytest.mark.timeout(400)
@pytest.mark.parametrize(
    ("commit", "last_words"),
    [
        (V0_1, "requires-zraft-0.2"),
        (V0_2, "has feature level 9"),
        (V0_3, "has feature level 9"),
        (V0_8, "has feature level 9"),
    ],
)
@pytest.mark.thorough
def test_upgrade_node_by_node(commit: str, last_words: str) -> None:
    with old_cluster("zu", commit) as (cluster, _):
        cluster.run("cluster", "down")
        mount_tally(cluster)
        config = cluster.directory / "cluster.yaml"
        processes: dict[str, subprocess.Popen[bytes]] = {}

        def start(node: str, code: Path) -> None:
            processes[node] = subprocess.Popen(
                [sys.executable, "-m", "zraft", "node", "run", "--id", node, "--config", str(config)],
                cwd=cluster.place, env=cluster.environment | {"PYTHONPATH": str(code)},
                stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
            )  # fmt: skip
            cluster.pids.add(processes[node].pid)

        for node in NODES:
            start(node, cluster.place / "code")
            await_healthy(cluster, node)
        writer = Writer(config, tallies=True)
        writer.goes_on()
        for upgraded, node in enumerate((*NODES, *NODES)):  # To the new version, and once more, as a later restart.
            fill(config, upgraded)
            if upgraded == 2:
                check_last_node_is_named(cluster, config, commit)
            processes[node].terminate()
            assert processes[node].wait(30) == 0
            writer.goes_on()
            start(node, ROOT)
            await_healthy(cluster, node)
            writer.goes_on()
        check_no_alarm(cluster)
        writer.finish()
        check_new_features(cluster, config)
        processes["n3"].terminate()
        assert processes["n3"].wait(30) == 0
        check_older_version(cluster, last_words)
        for node in ("n1", "n2"):
            processes[node].terminate()
        assert [processes[node].wait(30) for node in ("n1", "n2")] == [0, 0]


def fill(config: Path, round: int) -> None:
    """Write enough for a snapshot on some node, so that nodes start from the snapshots of older versions, at different entries."""
    with Client(config, timeout_s=30) as client:
        client.catalog.topic.register(f"topic-{round}")
        client.escort.move(1, round)
        for number in range(6):
            client.kv.put(f"filler/{number % 4}", bytes([round]) * 100_000)
        client.kv.delete("filler/1")


def check_no_alarm(cluster: Cluster) -> None:
    """Check that the nodes agree, and that none has ever thought otherwise."""
    assert list(cluster.directory.glob("data/*/*/*.snap")), "there were snapshots"
    assert cluster.run("verify", **NEW).stdout.startswith("all 3 nodes agree")
    assert not cluster.run("events", "--kind", "difference", **NEW).stdout
    assert not any(row["warnings"] for row in json.loads(cluster.run("status", "--json", **NEW).stdout)["nodes"])


def check_last_node_is_named(cluster: Cluster, config: Path, commit: str) -> None:
    eventually("n1 leads", lambda: cluster.run("leader", "--transfer", "n1", code=None, **NEW).returncode == 0)
    if commit == V0_8:
        assert cluster.run("verify", **NEW).stdout.startswith("all 3 nodes agree")
        return
    with Client(config, timeout_s=30) as client, pytest.raises(errors.InvalidRequest, match="needs zraft 0.8 .*n3$"):
        client.keys.add("early", new_pair().public, "read")
    assert "n3 runs a version of zraft before 0.4" in cluster.run("verify", code=3, **NEW).stderr
    if commit == V0_3:
        return
    with Client(config, timeout_s=30) as client, pytest.raises(errors.InvalidRequest, match="need zraft 0.3 .*n3$"):
        client.catalog.topic.register("too early")


def check_new_features(cluster: Cluster, config: Path) -> None:
    """Use what the first version does not have: all nodes know it now."""
    with Client(config, timeout_s=30) as client:
        client.catalog.topic.register("Topic Name -1")
        names = [topic.name for topic in client.catalog.topic.list() if not topic.name.startswith("topic-")]
        assert names == ["Topic Name -1"], "refused, also in a replay"
        assert {status.store_bytes_max for status in client.status().values()} == {1 << 30}
        assert {status.machines["tally"].in_force for status in client.status().values()} == {1}
        assert [client.keys.add("late", new_pair().public, "read")] == client.keys.list()
        before = client.kv.list("written/0")
        with client.lock("job") as lock:
            assert lock.token > before[0].mod_revision, "the numbers of the store go on"
        assert (
            cluster.run("lock", "job", "--ttl", "20", "--config", str(config), "--", "echo", "done", **NEW).stdout
            == "done\n"
        )


def check_older_version(cluster: Cluster, last_words: str) -> None:
    """Start the older version on data of the new one, and let one join: neither takes part, and both cases are explained."""
    code = cluster.environment | {"PYTHONPATH": str(cluster.place / "code")}
    config = cluster.directory / "cluster.yaml"
    words = [sys.executable, "-m", "zraft", "node", "run", "--config"]
    stopped = subprocess.run(
        [*words, str(config), "--id", "n3"],
        cwd=cluster.place,
        env=code,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    # The first version reads the store of a snapshot before it comes to the feature level.
    assert stopped.returncode and (last_words in stopped.stderr or "the snapshot is damaged" in stopped.stderr)
    joining = cluster.directory / "joining.yaml"  # Its endpoints are relative to this directory.
    own = {name: f"ipc://{cluster.place}/n4.{name}" for name in ("peer", "client", "events")}
    known = config_text(config, own)
    joining.write_text(known)
    process = subprocess.Popen(
        [*words, str(joining), "--id", "n4", "--join"],
        cwd=cluster.place, env=code, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL,
    )  # fmt: skip
    cluster.pids.add(process.pid)
    try:
        cluster.run("member", "add", "n4", "--config", str(joining), "--timeout", "20", **NEW)

        def is_refused() -> bool:
            rows = cluster.run("member", "list", "--config", str(config), **NEW).stdout.splitlines()
            return any(row.startswith("n4") and "too old for this cluster" in row for row in rows)

        eventually("the list of members says why it gets nothing", is_refused, 30)
    finally:
        process.kill()
        process.wait()


def config_text(path: Path, own: dict[str, str]) -> str:
    """Return a configuration with one more node, n4."""
    settings = yaml.safe_load(path.read_text())
    settings["nodes"].append({"id": "n4"} | own)
    settings["storage"] = {"directory": str(path.parent / "joining")}
    return yaml.safe_dump(settings)


@pytest.mark.processes
def test_node_without_a_job_rereads_its_files_after_an_installation_over_it() -> None:
    """Only then does it load the preflight check, so that new module meets the old ones."""
    with temporary_cluster("zr") as cluster:
        code = unpack(LATEST, cluster.place / "code")
        cluster.environment["PYTHONPATH"] = str(code)
        cluster.run("cluster", "up", "--nodes", "1", "--detach")
        cluster.remember()
        install_over(code)
        assert cluster.run("hooks", "resume").stderr == ""
