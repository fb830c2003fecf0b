"""Fixtures that the ``conftest.py`` of several folders import: directories whose processes end with the test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import sandbox


@pytest.fixture
def clusters() -> Iterator[Cluster]:
    """Yield a temporary directory; its processes are killed after the test."""
    with temporary_cluster("zc") as made:
        yield made


@pytest.fixture
def place() -> Iterator[Path]:
    with sandbox("zs") as path:
        yield path
