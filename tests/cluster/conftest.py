"""Fixtures: clusters of real nodes, and data directories of stopped nodes."""

from collections.abc import Iterator

import pytest

from tests.support.cluster_fixtures import clusters, place
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.stopped_nodes import contents, stopped

__all__ = ["clusters", "contents", "place", "shared", "stopped"]


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """Yield a detached cluster of three nodes for all tests of a module; each test leaves all nodes running."""
    with temporary_cluster("zc") as made:
        ready = made.control_line("up", "--nodes", "3", "--detach")
        assert ready.startswith("cluster ready: n")
        made.remember()
        yield made
        made.stop_and_check(3)
