"""Logs and snapshots that the last release wrote for a class with four methods open whole.

`test_compatibility_full.py` opens those of the releases before it.
"""

import json

import pytest

from tests.compatibility.released_versions import LATEST, NEW, mount_tally, old_cluster
from tests.support.awaiting import eventually
from zraft import Client, InvalidRequest, MachineFailed


@pytest.mark.processes
def test_data_of_a_class_with_four_methods_opens() -> None:
    with old_cluster("zo", LATEST) as (cluster, _):
        cluster.run("cluster", "down")
        mount_tally(cluster)
        cluster.run("cluster", "up", "--detach")
        config, backup = cluster.directory / "cluster.yaml", str(cluster.place / "old.snap")
        with Client(config, timeout_s=30) as client:
            for number in range(30):
                client.command("tally", b"word %d" % (number % 3))
                client.kv.put("filler", bytes(50_000))
            eventually(
                "all have a snapshot", lambda: len({*map(node_of, cluster.directory.glob("data/*/*/*.snap"))}) == 3
            )
            client.command("tally", b"only in the log")
            with pytest.raises(InvalidRequest):
                client.command("tally", b"raise")
        wanted = {"word 0": 10, "word 1": 10, "word 2": 10, "only in the log": 1, "raise": 1}
        cluster.run("snapshot", "save", backup)
        cluster.run("cluster", "down")

        cluster.environment |= NEW
        for times in (2, 3):  # The second start replays what the first has added to the log.
            cluster.run("cluster", "up", "--detach")
            cluster.remember()
            with Client(config, timeout_s=30) as client:
                assert json.loads(client.query("tally", b"")) == wanted
                eventually(
                    "it is in force", lambda: all(s.machines["tally"].in_force for s in client.status().values())
                )
                with pytest.raises(MachineFailed):
                    client.command("tally", b"raise")
            wanted["raise"] = times
            assert cluster.run("verify").stdout.startswith("all 3 nodes agree")
            cluster.run("cluster", "down")

        restored = ("--dir", "restored")
        cluster.run("snapshot", "restore", backup, *restored, ZRAFT_MODULES_PATH=str(cluster.directory))
        cluster.run("cluster", "up", *restored, "--detach", ZRAFT_MODULES_PATH=str(cluster.directory))
        try:
            with Client(cluster.place / "restored" / "cluster.yaml", timeout_s=30) as client:
                assert json.loads(client.query("tally", b"")) == wanted | {"raise": 1}
        finally:
            cluster.run("cluster", "down", *restored)


def node_of(snapshot) -> str:
    return snapshot.parents[1].name
