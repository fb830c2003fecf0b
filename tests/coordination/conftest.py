"""A cluster of three nodes for all tests here, and a client for each."""

from collections.abc import Iterator

import pytest

from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import Client


@pytest.fixture(scope="package")
def app() -> Iterator[Cluster]:
    """Start the nodes."""
    with temporary_cluster("zk") as made:
        made.run("cluster", "up", "--nodes", "3", "--detach")
        made.remember()
        yield made
        made.run("cluster", "down")


@pytest.fixture
def client(app: Cluster) -> Iterator[Client]:
    """Open a client, and delete all keys."""
    with Client(app.directory / "cluster.yaml", timeout_s=20) as made:
        for entry in made.kv.list():
            made.kv.delete(entry.key)
        yield made
