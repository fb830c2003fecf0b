"""One encrypted cluster for all tests of a module."""

from collections.abc import Iterator

import pytest

from tests.keys.keyed_cluster import KeyedCluster, keyed_cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[KeyedCluster]:
    with keyed_cluster() as made:
        yield made
