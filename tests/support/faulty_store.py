"""Gives the node n1 of a cluster a bug in its store."""

import os

from tests.support.cluster_rig import Cluster

BUG = """
import os, sys

if os.path.exists("faulty") and "--id n1" in " ".join(sys.orig_argv):
    from zraft.machines.kv.keyspace import KeySpace

    replace = KeySpace._replace
    KeySpace._replace = lambda self, key, value, *others: replace(
        self, b"lost" if key == b"loud" else key, b"wrong" if key == b"quiet" else value, *others
    )
"""
"""Stores the key ``loud`` under another name, which shows in the answer to its removal, and ``quiet`` with another value."""


def plant_bug(clusters: Cluster) -> None:
    """Have n1 start with the bug, as long as the file ``faulty`` is there."""
    (clusters.place / "faulty").touch()
    (clusters.place / "sitecustomize.py").write_text(BUG)
    clusters.environment["PYTHONPATH"] += f"{os.pathsep}{clusters.place}"
