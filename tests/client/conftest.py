"""Fixtures: fake nodes that serve clients, publish events or record events."""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

import zraft.client.client as client_module
from tests.client.client_fixtures import cluster, cluster_file, record, start, watched
from tests.client.fake_cluster import FakeCluster
from zraft.client.client import Client
from zraft.config import Election

__all__ = ["brisk", "cluster", "cluster_file", "connect", "record", "start", "watched"]

BRISK_MS = 100


@pytest.fixture
def brisk(cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make clients of that cluster ask another node after 0.1 s without an answer."""
    monkeypatch.setattr(client_module, "PATIENCE_LOWER_S", BRISK_MS / 1_000)
    cluster.config = msgspec.structs.replace(
        cluster.config, election=Election(timeout_lower_ms=BRISK_MS // 2, timeout_upper_ms=BRISK_MS)
    )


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
        client.close()
