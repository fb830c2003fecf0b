"""Fixtures: a cluster with a gateway."""

from collections.abc import Iterator

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.support.cluster_rig import Cluster, temporary_cluster


@pytest.fixture(scope="package")
def cluster() -> Iterator[Cluster]:
    """Yield a cluster of three nodes for all tests; it stays as it is."""
    with temporary_cluster("zg") as made:
        made.control_line("up", "--nodes", "3", "--detach")
        made.remember()
        yield made
        made.stop_and_check(3)


@pytest.fixture(scope="package")
def gateway(cluster: Cluster) -> Iterator[Gateway]:
    """Yield a gateway of that cluster, which speaks for the leader."""
    made = Gateway(cluster)
    yield made
    assert made.end() == 0
