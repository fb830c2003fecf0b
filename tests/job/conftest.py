"""Fixtures: those of the tests of clusters."""

from tests.support.cluster_fixtures import clusters, place

__all__ = ["clusters", "place"]
