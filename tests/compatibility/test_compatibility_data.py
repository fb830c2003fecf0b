"""Data directories and snapshot files of released versions open, with all that is in them."""

import json
from collections.abc import Iterator

import pytest

from tests.compatibility.archives import HERE, version_of
from tests.compatibility.released_versions import unpack_data
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import config
from zraft.cluster import recovery
from zraft.machines.kv.commands import decode_entry

RELEASED = sorted(HERE.glob("data-*.tar.xz"), key=version_of)
"""Each holds the run directory of a stopped cluster of three nodes, and a snapshot file of it. `record.py` makes them."""


@pytest.fixture(params=RELEASED, ids=lambda path: path.name.removesuffix(".tar.xz"))
def old(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Unpack the data of one version."""
    with temporary_cluster("zd") as made:
        unpack_data(request.param, made.directory)
        yield made


def said(cluster: Cluster, *words: str) -> str:
    return cluster.run(*words).stdout


def check_contents(cluster: Cluster, *where: str) -> None:
    """Read what was written before the cluster of the old version was stopped."""
    keys = said(cluster, "kv", "list", *where).splitlines()
    assert len(keys) == 322 and {"app/colour", "fence/backup", "key/1", "last", "many/299"} <= set(keys)
    assert "key/3" not in keys
    assert said(cluster, "kv", "get", "key/20", *where) == "value 20"
    broker = json.loads(said(cluster, "catalog", "broker", "get", "1", "--json", *where))
    assert (broker["status"], broker["uuid"]) == ("FENCED", "5929f629-fed2-8122-bee4-9577495b592b")
    cluster.run("fence", "backup", "6", *where, "--", "true", code=1)


@pytest.mark.processes
def test_data_directory_opens(old: Cluster) -> None:
    for node in ("n1", "n2", "n3"):
        assert "no damage found" in said(old, "log", "verify", f".zraft/data/{node}")
    old.run("cluster", "up", "--detach")
    old.remember()
    check_contents(old)
    assert int(said(old, "kv", "put", "next", "1")) > 1_524
    history = json.loads(said(old, "escort", "history", "--json"))
    assert [(step["leader"], step["move"]) for step in history] == [("n1", [3, -1])]
    assert {row["node"] for row in json.loads(said(old, "leaders", "--json"))} >= {"n1", "n2"}
    old.stop_and_check(3)


@pytest.mark.processes
def test_snapshot_file_is_restored_whole(old: Cluster) -> None:
    """A restore writes today's format, whatever it has read. So the state is read here, without nodes."""
    assert "machine   kv: " in said(old, "snapshot", "inspect", ".zraft/backup.snap")
    old.run("snapshot", "restore", ".zraft/backup.snap", "--dir", "restored")
    settings = config.load(old.place / "restored/cluster.yaml", env={})
    survivors = recovery.find(settings, print)
    states = [recovery.read_state(settings, each) for each in survivors]
    for each in survivors:
        each.fs.close()
    assert states
    for state in states:
        values = {key: decode_entry(entry).value for key, entry in state.space.entries.items()}
        assert len(values) == 322 and b"key/3" not in values
        assert values.keys() >= {b"app/colour", b"fence/backup", b"key/1", b"last", b"many/299"}
        assert (values[b"key/20"], values[b"fence/backup"]) == (b"value 20", b"7")
        assert b"5929f629-fed2-8122-bee4-9577495b592b" in b"".join(state.snapshot()), "the broker of the catalog"


@pytest.mark.processes
@pytest.mark.parametrize("old", [RELEASED[0], RELEASED[-1]], ids=["oldest", "newest"], indirect=True)
def test_restored_cluster_serves(old: Cluster) -> None:
    old.run("snapshot", "restore", ".zraft/backup.snap", "--dir", "restored")
    old.run("cluster", "up", "--dir", "restored", "--detach")
    check_contents(old, "--config", "restored/cluster.yaml")
    old.run("cluster", "down", "--dir", "restored")
