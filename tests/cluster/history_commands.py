"""Hands over the leadership, and reads what the commands on the history print."""

import json
from typing import Any

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster

NODES = ["n1", "n2", "n3"]


def shown(clusters: Cluster, line: str) -> list[dict[str, Any]]:
    """Return what ``zraft LINE --json`` prints."""
    found = json.loads(clusters.run(*line.split(), "--json").stdout)
    assert isinstance(found, list)
    return found


def transfer(clusters: Cluster) -> tuple[str, str]:
    """Restart the leader, so that it transfers leadership; return the old and the new leader."""
    old = clusters.leader()
    clusters.control_line("restart", old)
    return old, eventually("another leads", lambda: (new := clusters.leader()) != old and new)
