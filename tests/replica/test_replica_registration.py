"""A voter of a new cluster counts only once the leader has registered it, since it refuses its vote until then."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.replica.virtual_cluster import VirtualCluster
from zraft.admin.observe.verdict import Level, judge
from zraft.supervisor.node_state import Backoff, ManagedNode, State
from zraft.supervisor.status import diagnosis, ready_leader
from zraft.wire.requests import StallReason


@pytest.fixture
def cluster():
    """n3 follows the first leader, but cannot answer it before its disk has stored the term."""
    made = VirtualCluster(3).start()
    made["n3"].disk.stalled = True
    leader = made.led()
    made.until(lambda: leader.replica.raft.log.commit_index and made["n3"].replica.raft.leader)
    return made


def statuses(cluster):
    return {node.id: cluster.status(node) for node in cluster.running}


def managed(cluster):
    nodes = {}
    for name in cluster.ids:
        nodes[name] = ManagedNode(name, None, Backoff(0, 0, Random()), hung_after_ms=0, stop_ms=0, log=str)
        nodes[name].state = State.RUNNING
    return nodes


def test_cluster_is_ready_only_when_the_last_voter_is_registered(cluster):
    nodes = managed(cluster)
    assert ready_leader(nodes, statuses(cluster)) is None
    assert diagnosis(nodes, statuses(cluster)).endswith("has not registered n3 as a voter yet")
    cluster["n3"].disk.stalled = False
    cluster.until(lambda: ready_leader(nodes, statuses(cluster)))
    cluster.run(10)
    first = cluster.led()
    first.kill()
    assert cluster.led(other_than=first.id)


def test_status_tolerates_no_failure_while_a_voter_is_unregistered(cluster):
    verdict = judge(statuses(cluster))
    assert verdict.level is Level.DEGRADED
    assert "2 of 3 nodes up; one more failure loses quorum" in verdict.text
    cluster["n3"].disk.stalled = False
    cluster.until(lambda: "tolerates 1 failure" in judge(statuses(cluster)).text)


def test_first_leader_reports_no_voter_at_the_moment_of_its_election():
    """The monitor would show that status as a warning, at every first start."""
    made = VirtualCluster(3).start()
    made["n3"].disk.stalled = True
    leader = made.until(lambda: next((node for node in made.running if node.role == "leader"), None))
    assert (made.status(leader).commit_index, made.status(leader).hindered) == (0, {})


def test_start_does_not_wait_for_a_voter_that_was_restarted(cluster):
    nodes = managed(cluster)
    nodes["n3"].restarts = 1
    assert ready_leader(nodes, statuses(cluster)) is not None


@pytest.mark.parametrize("reason", [StallReason.LOST_DATA, StallReason.LACKS_MACHINE, None])
def test_start_does_not_wait_for_the_entries_of_a_registered_voter(cluster, reason):
    """Such a node may never get any, or may need a large snapshot first."""
    found = statuses(cluster)
    leader = cluster.led().id
    found[leader] = replace(found[leader], hindered={"n3": reason} if reason else {})
    assert ready_leader(managed(cluster), found) is not None


def test_start_does_not_wait_for_a_learner(cluster):
    found = statuses(cluster)
    leader = cluster.led().id
    found[leader] = replace(found[leader], voters=["n1", "n2"])
    assert ready_leader(managed(cluster), found) is not None


def test_start_does_not_wait_for_an_unheard_voter_that_has_entries(cluster):
    found = statuses(cluster)
    found["n3"] = replace(found["n3"], last_index=1)
    assert ready_leader(managed(cluster), found) is not None
