"""Data directories and snapshot files of released versions open, with all that is in them."""

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.compatibility.released_versions import unpack_data
from zraft.cli import commands

HERE = Path(__file__).parent
RELEASED = sorted(HERE.glob("data-*.tar.xz"))
"""Each holds the run directory of a stopped cluster of three nodes, and a snapshot file of it. `record.py` makes them."""


@pytest.fixture(params=RELEASED, ids=lambda path: path.name.removesuffix(".tar.xz"))
def old(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Unpack the data of one version."""
    with temporary_cluster("zd") as made:
        unpack_data(request.param, made.directory)
        yield made


@pytest.fixture
def said(old: Cluster, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]) -> Callable[..., str]:
    """Run a command in this process, without the start of Python; return what it prints."""
    monkeypatch.chdir(old.place)
    for name in [name for name in os.environ if name.startswith("ZRAFT_")]:
        monkeypatch.delenv(name)

    def run(*words: str) -> str:
        assert commands.run([*words]) == 0
        return capfd.readouterr().out

    return run


def check_contents(cluster: Cluster, said: Callable[..., str], *where: str) -> None:
    """Read what was written before the cluster of the old version was stopped."""
    keys = said("kv", "list", *where).splitlines()
    assert len(keys) == 322 and {"app/colour", "fence/backup", "key/1", "last", "many/299"} <= set(keys)
    assert "key/3" not in keys
    assert said("kv", "get", "key/20", *where) == "value 20"
    broker = json.loads(said("catalog", "broker", "get", "1", "--json", *where))
    assert (broker["status"], broker["uuid"]) == ("FENCED", "5929f629-fed2-8122-bee4-9577495b592b")
    cluster.run("fence", "backup", "6", *where, "--", "true", code=1)


@pytest.mark.processes
def test_data_directory_opens(old: Cluster, said: Callable[..., str]) -> None:
    for node in ("n1", "n2", "n3"):
        assert "no damage found" in said("log", "verify", f".zraft/data/{node}")
    old.run("cluster", "up", "--detach")
    old.remember()
    check_contents(old, said)
    assert int(said("kv", "put", "next", "1")) > 1_524
    history = json.loads(said("escort", "history", "--json"))
    assert [(step["leader"], step["move"]) for step in history] == [("n1", [3, -1])]
    assert {row["node"] for row in json.loads(said("leaders", "--json"))} >= {"n1", "n2"}
    old.end_whole(3)


@pytest.mark.processes
def test_snapshot_file_opens(old: Cluster, said: Callable[..., str]) -> None:
    assert "machine   kv: " in said("snapshot", "inspect", ".zraft/backup.snap")
    said("snapshot", "restore", ".zraft/backup.snap", "--dir", "restored")
    old.run("cluster", "up", "--dir", "restored", "--detach")
    check_contents(old, said, "--config", "restored/cluster.yaml")
    old.run("cluster", "down", "--dir", "restored")
