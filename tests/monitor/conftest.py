"""Fixtures with the fake nodes of tests/client."""

from tests.client.client_fixtures import cluster, cluster_file, connect, start, watched

__all__ = ["cluster", "cluster_file", "connect", "start", "watched"]
