"""A member whose release is too old is shut out: it gets no entries, and never leads."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_members import found, listed
from zraft import __version__
from zraft.admin.observe.verdict import judge
from zraft.raft.messages import HeartbeatResponse
from zraft.raft.types import Role
from zraft.releases import PREVIOUS, is_old_release
from zraft.wire.requests import Outcome, StallReason, TransferRequest

LINE = "is shut out, since zraft 0.20.0 is too old for this cluster; stop it, upgrade it, and start it"


def restart(cluster, node, version, **settings):
    cluster.options[node.id] = {"raft": {"version": version, **settings}}
    node.kill()
    node.start()
    cluster.run(2_000)


@pytest.fixture
def cluster():
    made = VirtualCluster().start()
    made.settled()
    made.run(1_000)
    return made


def follower_of(cluster):
    return next(node for node in cluster.running if node.role is Role.FOLLOWER)


@pytest.mark.parametrize(
    ("version", "is_old"),
    [("0.1.0", True), ("0.9.0", True), ("0.21.7", True), ("0.22.0", False), ("0.100.0", False), ("1.0rc1", False)],
)
def test_versions_are_compared_by_their_numbers(version, is_old):
    assert is_old_release(version) is is_old


def test_previous_release_is_the_one_before_this_version():
    major, minor, _ = __version__.split(".")
    assert f"{major}.{int(minor) - 1}" == PREVIOUS


def test_old_member_gets_no_entries_and_is_named_until_it_is_upgraded(cluster):
    leader = cluster.led()
    old = follower_of(cluster)
    restart(cluster, old, "0.20.0")
    before = old.replica.raft.log.last_index
    assert cluster.answered(cluster.put(leader, cluster.open_session(leader), b"a")).outcome == Outcome.DONE
    cluster.run(2_000)
    assert old.replica.raft.log.last_index == before
    status = leader.replica.status()
    assert (status.hindered, status.warnings) == ({old.id: StallReason.TOO_OLD}, [f"{old.id} {LINE}"])
    assert leader.lines.count(("WARNING", f"{old.id} {LINE}")) == 1
    assert found(listed(cluster), old.id).too_old
    restart(cluster, old, __version__)
    assert old.replica.raft.log.last_index == leader.replica.raft.log.last_index
    assert (leader.replica.status().hindered, leader.replica.status().warnings) == ({}, [])


def test_leader_whose_only_follower_is_shut_out_is_named_with_the_cure(cluster):
    leader = cluster.led()
    old = follower_of(cluster)
    restart(cluster, old, "0.20.0")
    down = next(node for node in cluster.running if node not in (leader, old))
    down.kill()
    cluster.run(3_000)
    verdict = judge({node.id: node.replica.status() for node in (leader, old)} | {down.id: None})
    assert not verdict.serves and verdict.text.startswith(f"{leader.id} was elected, but has no quorum: 1 of 3")
    assert verdict.statements == (
        f"{old.id} {StallReason.TOO_OLD}. Stop it, upgrade it, and start it.",
        f"{down.id} is unreachable. Check its host.",
    )


def test_member_of_the_previous_release_takes_part(cluster):
    leader = cluster.led()
    previous = follower_of(cluster)
    restart(cluster, previous, f"{PREVIOUS}.0")
    cluster.answered(cluster.put(leader, cluster.open_session(leader), b"a"))
    cluster.run(500)
    assert previous.replica.raft.log.last_index == leader.replica.raft.log.last_index


def test_old_member_wins_no_election_although_it_returned_with_the_whole_log(cluster):
    leader = cluster.led()
    old = follower_of(cluster)
    other = next(node for node in cluster.running if node not in (leader, old))
    restart(cluster, old, "0.20.0")
    assert old.replica.raft.log.last_index < other.replica.raft.log.last_index
    leader.kill()
    assert cluster.until(lambda: next((node for node in cluster.running if node.role is Role.LEADER), None)) is other


def test_old_member_gets_no_transfer_whatever_its_priority(cluster):
    leader = cluster.led()
    old = follower_of(cluster)
    restart(cluster, old, "0.20.0", priority=9)
    assert old.id not in leader.replica.raft.role.transfer.heirs()
    assert cluster.call(leader, TransferRequest(0, old.id)).outcome == Outcome.INVALID


def test_answer_to_an_outdated_heartbeat_tells_no_version(cluster):
    leader = cluster.led()
    node = follower_of(cluster)
    disk_id = node.replica.raft.settings.disk_id
    leader.hear(node.id, HeartbeatResponse(leader.term, 0, disk_id))
    leader.turn()
    assert leader.replica.status().hindered == {}
    restart(cluster, node, "0.20.0")
    leader.hear(node.id, HeartbeatResponse(leader.term, 0, disk_id))
    leader.turn()
    assert leader.replica.raft.role.progress[node.id].is_old_release
