"""The removal of the member that has the script in a pause."""

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster

pytestmark = pytest.mark.processes


def test_removal_of_a_silent_holder_needs_a_yes_and_that_of_a_connected_one_waits() -> None:
    with temporary_cluster("zr") as cluster:
        job = "echo $ZRAFT_NODE >> ran; trap 'sleep 1; touch ended; exit' TERM; sleep 600 & wait"
        cluster.up("--wait", "--", "sh", "-c", job, nodes=3)
        holder = cluster.await_leader(3).node
        cluster.run("hooks", "pause")
        cluster.control("isolate", holder)
        for command in ("member remove", "member replace", "cluster remove"):
            said = cluster.run(*command.split(), holder, "--timeout", "20", code=2).stderr
            assert "two instances of the job" in said and "--yes" in said
        cluster.control("heal")
        cluster.await_leader(3)
        assert "instances of the job" not in cluster.run("member", "remove", holder).stderr
        assert (cluster.place / "ended").exists()
        cluster.run("hooks", "resume")
        eventually("another node runs the job", lambda: (cluster.place / "ran").read_text().split()[1:])
