"""Fixtures: those of the tests of clusters."""

from tests.cluster.conftest import clusters, place

__all__ = ["clusters", "place"]
