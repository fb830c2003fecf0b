"""Fixtures: three nodes that publish or record events, and their configuration file."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.client.fake_cluster import FakeCluster
from tests.client.publishing_node import FakeNode
from tests.client.recorder import Recorder
from tests.support.node_sockets import starting, written_cluster_file
from zraft import config
from zraft.client.client import Client
from zraft.config import Config


@pytest.fixture
def cluster_file() -> Iterator[Path]:
    """Write the configuration file of three nodes."""
    with written_cluster_file("monitor: {refresh_ms: 50}\n") as file:
        yield file


@pytest.fixture
def watched(cluster_file: Path) -> Config:
    """Return the configuration in that file."""
    return config.load(cluster_file, env={})


@pytest.fixture
def start(watched: Config) -> Iterator[Callable[[str], FakeNode]]:
    """Start nodes that publish events on request. They are closed after the test."""
    with starting(FakeNode, watched) as start:
        yield start


@pytest.fixture
def record(watched: Config) -> Iterator[Callable[[str], Recorder]]:
    """Start nodes that record events. They are closed after the test."""
    with starting(Recorder, watched) as start:
        yield start


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    """Three nodes that are not started; n1 is the leader."""
    cluster = FakeCluster()
    yield cluster
    cluster.close()


@pytest.fixture
def connect(cluster: FakeCluster) -> Iterator[Callable[..., Client]]:
    """Create clients of that cluster, from its configuration unless endpoints are given."""
    clients: list[Client] = []

    def make(**options: Any) -> Client:
        options.setdefault("timeout_s", 5.0)
        client = Client(**options) if "endpoints" in options else Client(cluster.config, **options)
        clients.append(client)
        return client

    yield make
    cluster.serve()
    for client in clients:
        client._caller.close()  # A test may leave writes that the cluster never answers.
