"""Fixtures: clusters of real nodes, and data directories of stopped nodes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.cluster.stopped_nodes import contents, stopped
from tests.support.sandbox import sandbox

__all__ = ["clusters", "contents", "place", "shared", "stopped"]


@pytest.fixture
def clusters() -> Iterator[Cluster]:
    """Yield a temporary directory; its processes are killed after the test."""
    with temporary_cluster("zc") as made:
        yield made


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """Yield a detached cluster of three nodes for all tests of a module; each test leaves all nodes running."""
    with temporary_cluster("zc") as made:
        ready = made.control_line("up", "--nodes", "3", "--detach")
        assert ready.startswith("cluster ready: n")
        made.remember()
        yield made
        made.stop_and_check(3)


@pytest.fixture
def place() -> Iterator[Path]:
    with sandbox("zs") as path:
        yield path
