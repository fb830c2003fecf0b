"""Slow is not dead: leaders and elections on slow disks, in virtual time."""

from unittest.mock import Mock

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from tests.replica.virtual_leases import others
from zraft.node.reporting.sync_times import SyncTimes
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.segments import NextSegment
from zraft.system.disk import sync_watcher
from zraft.wire.requests import TransferRequest


def slow(nodes, sync_ms):
    for node in nodes:
        node.disk.sync_ms = sync_ms


@pytest.mark.medium
@pytest.mark.parametrize(("sync_ms", "afterwards"), [(700, "fast"), (1_200, "idle"), (2_500, "fast"), (8_000, "fast")])
def test_leader_stays_while_all_disks_are_slow(sync_ms, afterwards):
    """As in etcd#13587. At the start and at the end, the leader alone has a slow sync in progress."""
    cluster = VirtualCluster(script_lease=True).start()
    leader = cluster.settled()
    term = leader.term
    slow([leader], sync_ms)
    cluster.open_session(leader)
    slow(cluster.running, sync_ms)
    for _ in range(4):
        cluster.open_session(leader)
    slow(others(cluster, leader), 1)
    cluster.open_session(leader)
    slow([leader], 1)
    cluster.run(sync_ms if afterwards == "fast" else 70_000)
    assert cluster.settled() is leader and leader.term == term and leader.guard.told.count("leader") == 1
    if afterwards == "fast":
        cluster.open_session(leader)
    leader.disk.stalled = True
    cluster.open_session(leader)
    cluster.until(lambda: leader.term > term, "a leader whose disk hangs leaves as soon as before", 1_100)


def test_leader_with_a_hung_disk_stays_if_the_others_are_no_majority():
    cluster = VirtualCluster(2, script_lease=True).start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    leader.disk.stalled = True
    cluster.put(leader, session, b"key")
    cluster.run(10_000)
    assert leader.guard.told[-1] == "leader"


def test_idle_leader_does_not_probe_for_ever():
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    slow([leader], 650)
    index = cluster.open_session(leader)
    cluster.run(10_000)
    assert leader.replica.raft.log.last_index == index + 1


@pytest.mark.medium
@pytest.mark.parametrize("count", [3, 5])
@pytest.mark.parametrize("sync_ms", [700, 2_500, 20_000])
def test_election_on_slow_disks_takes_one_term(count, sync_ms):
    """As in etcd#7970 and #9544: the vote's sync outlasts the election timeout."""
    cluster = VirtualCluster(count).start()
    old = cluster.settled()
    slow(cluster.running, sync_ms)
    old.kill()
    cluster.until(
        lambda: any(each.replica.raft.is_established for each in cluster.running), within_ms=2_000 + 5 * sync_ms
    )
    assert cluster.led().term == old.term + 1


def test_rounds_grow_until_a_slow_voter_answers_in_time():
    """The candidates have fast disks, so their own syncs do not tell them how long to wait."""
    cluster = VirtualCluster(5)
    cluster.options = {id: {"raft": {"priority": 0}} for id in ("n4", "n5")}
    old = cluster.start().settled()
    cluster["n4"].kill()
    slow([cluster["n5"]], 3_000)
    old.kill()
    cluster.until(lambda: any(each.replica.raft.is_established for each in cluster.running), within_ms=40_000)
    assert cluster.led().term <= old.term + 5


def test_transfer_waits_for_slow_disks():
    cluster = VirtualCluster().start()
    leader = cluster.settled()
    slow(cluster.running, 2_500)
    cluster.put(leader, cluster.open_session(leader), b"key")
    target = others(cluster, leader)[0]
    cluster.call(leader, TransferRequest(0, target.id))
    assert cluster.led(other_than=leader.id) is target


def test_segment_that_is_needed_at_once_takes_two_syncs(tmp_path):
    segment, watcher = NextSegment(OsFileSystem(tmp_path), 1, 5_000_000), Mock()
    before = sync_watcher.set(watcher)
    segment.finish().close()
    sync_watcher.reset(before)
    assert watcher.ended.call_count == 2 and (tmp_path / segment.name).read_bytes() == bytes(5_000_000)


def test_syncs_that_complete_are_told_from_one_that_hangs():
    times = iter([0, 2_500, 2_500])
    syncs = SyncTimes(lambda: next(times))
    syncs.began()
    syncs.ended()
    assert (syncs.slowest_ms(3_000), syncs.slowest_ms(13_000)) == (2_500, 0)
    syncs.began()
    assert syncs.still_complete(5_400, 1_000) and not syncs.still_complete(9_000, 1_000)
    assert syncs.slowest_ms(9_000) == 6_500


def test_leader_does_not_probe_while_the_others_that_answer_are_no_majority():
    """No majority could store the probe, so it would only add an entry."""
    cluster = VirtualCluster(5).start()
    leader = cluster.settled()
    for node in others(cluster, leader)[:2]:
        cluster.isolate(node.id)
    cluster.run(3_000)
    slow([leader], 900)
    index = cluster.open_session(leader)
    assert leader.replica.raft.log.last_index == index
