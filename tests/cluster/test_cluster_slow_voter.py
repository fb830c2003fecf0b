"""The first start of real nodes, one of which has a slow disk, and so is registered late."""

import os

import pytest

from tests.support.awaiting import eventually

pytestmark = pytest.mark.processes

SLOW_DISK = """
import os, sys, threading, time

def slow(sync):
    def call(descriptor):
        while threading.current_thread() is not threading.main_thread() and os.path.exists("slow"):
            time.sleep(0.02)
        sync(descriptor)
    return call

if "--id n1" in " ".join(sys.orig_argv):
    os.fsync = slow(os.fsync)
    if hasattr(os, "fdatasync"):
        os.fdatasync = slow(os.fdatasync)
"""
"""Holds up the syncs of n1's disk thread for as long as the file ``slow`` exists."""


@pytest.fixture
def cluster(clusters):
    (clusters.place / "slow").touch()
    (clusters.place / "sitecustomize.py").write_text(SLOW_DISK)
    clusters.environment["PYTHONPATH"] += f"{os.pathsep}{clusters.place}"
    return clusters


def test_ready_cluster_survives_the_loss_of_its_leader(cluster):
    cluster.up_in_foreground("--nodes", "3")
    eventually("the cluster has a configuration", cluster.file.exists)
    cluster.run("kv", "put", "a", "0", "--timeout", "30")
    eventually("n1 follows the leader", lambda: cluster.reports()["n1"].get("leader"))
    status = cluster.run("status", "--strict", code=1).stdout
    assert "2 of 3 nodes up; one more failure loses quorum" in status
    assert not [line for line in cluster.lines if "cluster ready" in line]
    (cluster.place / "slow").unlink()
    cluster.printed("cluster ready: ")
    cluster.control("stop", "leader")
    cluster.run("kv", "put", "a", "1", "--timeout", "30")
