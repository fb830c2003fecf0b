"""Fixtures: a cluster with a gateway."""

from collections.abc import Iterator

import pytest

from tests.cluster.cluster_rig import Clusters, lent
from tests.gateway.gateway_rig import Gateway


@pytest.fixture(scope="package")
def cluster() -> Iterator[Clusters]:
    """Yield a cluster of three nodes for all tests; it stays as it is."""
    with lent("zg") as made:
        made.say("up", "--nodes", "3", "--detach")
        made.remember()
        yield made
        made.end_whole(3)


@pytest.fixture(scope="package")
def gateway(cluster: Clusters) -> Iterator[Gateway]:
    """Yield a gateway of that cluster, which speaks for the leader."""
    made = Gateway(cluster)
    yield made
    assert made.end() == 0
