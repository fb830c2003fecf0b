"""A cluster that tests may break. The other tests use the fixtures of the plugin."""

import pytest

from tests.cluster.cluster_rig import lent


@pytest.fixture(scope="module")
def three():
    with lent("zp") as made:
        made.run("cluster", "up", "--nodes", "3", "--detach")
        made.remember()
        made.config = made.directory / "cluster.yaml"
        yield made
        made.run("cluster", "down")
