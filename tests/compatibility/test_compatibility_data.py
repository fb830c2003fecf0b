"""Data directories and snapshot files of released versions open, with all that is in them."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.compatibility.released_versions import unpack_data

HERE = Path(__file__).parent
RELEASED = sorted(HERE.glob("data-*.tar.xz"))
"""Each holds the run directory of a stopped cluster of three nodes, and a snapshot file of it. `record.py` makes them."""


@pytest.fixture(params=RELEASED, ids=lambda path: path.name.removesuffix(".tar.xz"))
def old(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Unpack the data of one version."""
    with temporary_cluster("zd") as made:
        unpack_data(request.param, made.directory)
        yield made


def check_contents(cluster: Cluster, *where: str) -> None:
    """Read what was written before the cluster of the old version was stopped."""
    keys = cluster.run("kv", "list", *where).stdout.splitlines()
    assert len(keys) == 322 and {"app/colour", "fence/backup", "key/1", "last", "many/299"} <= set(keys)
    assert "key/3" not in keys
    assert cluster.run("kv", "get", "key/20", *where).stdout == "value 20"
    broker = json.loads(cluster.run("catalog", "broker", "get", "1", "--json", *where).stdout)
    assert (broker["status"], broker["uuid"]) == ("FENCED", "5929f629-fed2-8122-bee4-9577495b592b")
    cluster.run("fence", "backup", "6", *where, "--", "true", code=1)


@pytest.mark.processes
def test_data_directory_opens(old: Cluster) -> None:
    for node in ("n1", "n2", "n3"):
        assert "no damage found" in old.run("log", "verify", f".zraft/data/{node}").stdout
    old.run("cluster", "up", "--detach")
    old.remember()
    check_contents(old)
    assert int(old.run("kv", "put", "next", "1").stdout) > 1_524
    history = json.loads(old.run("escort", "history", "--json").stdout)
    assert [(step["leader"], step["move"]) for step in history] == [("n1", [3, -1])]
    assert {row["node"] for row in json.loads(old.run("leaders", "--json").stdout)} >= {"n1", "n2"}
    old.end_whole(3)


@pytest.mark.processes
def test_snapshot_file_opens(old: Cluster) -> None:
    assert "machine   kv: " in old.run("snapshot", "inspect", ".zraft/backup.snap").stdout
    old.run("snapshot", "restore", ".zraft/backup.snap", "--dir", "restored")
    old.run("cluster", "up", "--dir", "restored", "--detach")
    check_contents(old, "--config", "restored/cluster.yaml")
    old.run("cluster", "down", "--dir", "restored")
