"""All kinds of data that a release could store open with their values, from its data directories and from its backup."""

import json
import time
from collections.abc import Iterator

import pytest

from tests.compatibility import contents
from tests.compatibility.archives import HERE, unpack_project, version_of
from tests.compatibility.contents import CENTURY_S, PARTS, Version
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import Client, MachineFailed
from zraft.machines.kv.commands import Range

pytestmark = pytest.mark.processes
ARCHIVES = {version_of(archive): archive for archive in HERE.glob("full-*.tar.xz")}
"""`record_full.py` makes them."""


@pytest.fixture(params=sorted(ARCHIVES), ids=lambda version: ".".join(map(str, version)))
def version(request: pytest.FixtureRequest) -> Version:
    return request.param


@pytest.fixture
def old(version: Version) -> Iterator[Cluster]:
    """Unpack the project of one release."""
    with temporary_cluster("zf") as cluster:
        unpack_project(ARCHIVES[version], cluster.place)
        yield cluster


def test_data_directories_open_with_all_values(old: Cluster, version: Version) -> None:
    """The second start replays the old log together with the entries that have upgraded it."""
    values = json.loads((old.place / "values.json").read_text())
    for _ in range(2):
        old.run("cluster", "up", "--detach")
        with old.client() as client:
            check_values(client, version, values)
            check_history(client, version)
            check_job(old, version)
            eventually("the user's machines are enabled", lambda: are_enabled(client))
            with pytest.raises(MachineFailed):  # Before level 5, as in the old log, it was an `InvalidRequest`.
                client.command("tally", b"raise")
            values["tally"]["raise"] += 1
        assert old.run("verify").stdout.startswith("all 3 nodes agree")
        assert not old.run("events", "--kind", "difference").stdout
        old.stop_and_check(3)
    if version >= contents.STOPS:
        old.run("cluster", "up", "--detach")
        old.run("job", "start")
        assert job_nodes(old) == {"n1"}


def test_backup_is_restored_with_all_values(old: Cluster, version: Version) -> None:
    values = json.loads((old.place / "values.json").read_text())
    old.environment |= {"ZRAFT_MODULES_PATH": str(old.directory)}
    printed = json.loads(old.run("snapshot", "restore", "backup.snap", "--dir", "restored", "--json").stdout)
    dropped = [(key["name"], key["role"], key["prefix"]) for key in printed["dropped_keys"]]
    assert dropped == [(name, role, prefix) for name, _, role, prefix in values.get("client keys", ())]
    if version >= contents.CLIENT_KEYS:
        assert dropped
        values["client keys"] = []
    restored = Cluster(old.sandbox, old.place / "restored")
    restored.control("up", "--detach")
    with restored.client() as client:
        leapt = client.catalog.fetch().revision  # A restore lets revisions leap, so that none is given out twice.
        assert leapt > values["catalog"]["revision"]
        values["catalog"]["revision"] = leapt
        check_values(client, version, values)
    if version >= contents.STOPS:
        check_stop(restored)
    restored.control("down")


def check_values(client: Client, version: Version, values: dict) -> None:
    """Compare with what the release has read, and check the times that are left."""
    assert contents.read(client, version) == values
    for part in PARTS:
        if version >= contents.LEASES:
            key = f"leased/{part}"
            lease = client.leases.view(values["leases"][key])
            assert (lease.ttl_s, lease.keys) == (CENTURY_S, [key.encode()])
        if version >= contents.TTLS:
            assert CENTURY_S - time.time() < client.kv.time_left(f"{part}/expiring") < CENTURY_S
    assert sorted(client.leases.numbers()) == sorted(values.get("leases", {}).values())


def check_history(client: Client, version: Version) -> None:
    """Read a value that was replaced."""
    if version >= contents.TRANSACTIONS:
        for part in PARTS:
            now = client.kv.entry(f"{part}/changed")
            (first,) = client.kv.read(Range(now.key, revision=now.create_revision)).entries
            assert first.value == b"first"


def check_job(cluster: Cluster, version: Version) -> None:
    """Check the drains, and that the saved job runs unless it was stopped."""
    drained = {"n2", "n3"} if version >= contents.DRAINS else set()
    assert {*cluster.statuses(wait_s=30)[cluster.leader()].drained} == drained
    if version >= contents.STOPS:
        check_stop(cluster)
        assert not (cluster.place / "ran").exists()
    else:
        assert job_nodes(cluster).isdisjoint(drained)


def check_stop(cluster: Cluster) -> None:
    assert "for the archive" in cluster.run("status", "--config", cluster.file, code=None).stdout


def job_nodes(cluster: Cluster) -> set[str]:
    """Wait until the job has run; return the nodes on which it has."""
    ran = cluster.place / "ran"
    return eventually("the job runs", lambda: ran.exists() and {*ran.read_text().split()})


def are_enabled(client: Client) -> bool:
    return all(status and status.machines["tally"].in_force for status in client.status().values())
