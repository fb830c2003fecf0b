"""Fixtures: fake nodes that serve clients, publish events or record events."""

import msgspec
import pytest

import zraft.client.client as client_module
from tests.client.client_fixtures import cluster, cluster_file, connect, record, start, watched
from tests.client.fake_cluster import FakeCluster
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
