"""A node that restarts without a quorum has what it knew to be committed, and no more."""

from contextlib import closing
from random import Random
from unittest.mock import Mock

import msgspec
import pytest

from tests.replica.replies import value_in
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.machines.kv.commands import Get, encode
from zraft.raft.core import Raft
from zraft.raft.ready import Write
from zraft.raft.state import Settings
from zraft.raft.types import Entry, EntryId, EntryKind, HardState, Membership, Recovered
from zraft.replica.commit_record import CommitRecord
from zraft.storage.filesystem import OsFileSystem
from zraft.storage.wal import Storage
from zraft.wire.requests import BackupPiece, BackupRequest, From, Outcome, Queries, Reply


def stale(cluster: VirtualCluster, node: VirtualNode) -> Reply:
    return cluster.answered(cluster.ask(node, Queries(0, "kv", [encode(Get(b"k"))], From.STALE)))


def backup(cluster: VirtualCluster, node: VirtualNode) -> Reply:
    return cluster.answered(cluster.ask(node, BackupRequest(0, 1, 0, From.ANY, is_stale=True)))


def restart_alone(cluster: VirtualCluster, node: VirtualNode) -> None:
    for each in list(cluster.running):
        each.kill()
    node.start()


def test_stale_read_after_restarts_has_the_last_value(cluster, leader, session) -> None:
    """Users of Consul have reported stale reads that fail after a restart without a leader."""
    for value in (b"old", b"new"):
        cluster.answered(cluster.put(leader, session, b"k", value))
    cluster.run(3_000)
    for node in [*cluster.nodes.values()] * 2:
        restart_alone(cluster, node)
        assert value_in(stale(cluster, node).result[0]) == b"new"


def test_uncommitted_write_is_not_applied_and_a_backup_names_it(cluster, leader, session) -> None:
    cluster.answered(cluster.put(leader, session, b"k", b"committed"))
    committed = leader.replica.raft.log.last
    for node in [each for each in cluster.running if each is not leader]:
        node.kill()
    cluster.put(leader, session, b"k", b"open")
    cluster.run(3_000)
    restart_alone(cluster, leader)
    assert value_in(stale(cluster, leader).result[0]) == b"committed"
    piece = msgspec.convert(backup(cluster, leader).result, BackupPiece)
    assert piece.last == committed and "1 more that may be committed" in piece.warning
    assert leader.replica.status().side.last_write_index == committed.index


def test_stale_reads_wait_for_a_leader_if_the_disk_has_no_commit_index(monkeypatch: pytest.MonkeyPatch) -> None:
    """As with the data of version 0.11."""
    monkeypatch.setattr(Storage, "note_commit", lambda self, committed: None)
    cluster = VirtualCluster().start()
    leader = cluster.led()
    cluster.answered(cluster.put(leader, cluster.open_session(leader), b"k", b"v"))
    restart_alone(cluster, leader)
    assert (stale(cluster, leader).outcome, backup(cluster, leader).outcome) == (Outcome.REFUSED, Outcome.INVALID)
    next(node for node in cluster.nodes.values() if node is not leader).start()
    cluster.run(5_000)
    assert value_in(stale(cluster, leader).result[0]) == b"v"


def test_commit_index_travels_with_the_writes(cluster, leader, session, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Storage, "flush_commit", lambda self: pytest.fail("a sync only for the commit index"))
    for number in range(10):
        cluster.answered(cluster.put(leader, session, b"k", b"%d" % number))
        cluster.run(1_000)
    restart_alone(cluster, leader)
    assert value_in(stale(cluster, leader).result[0]) in (b"8", b"9")


@pytest.mark.parametrize(("stored", "expected"), [(EntryId(1, 2), 2), (EntryId(2, 2), 0), (EntryId(1, 4), 0)])
def test_stored_commit_counts_only_if_the_log_has_that_entry(stored: EntryId, expected: int) -> None:
    """A log that has lost its end may show entries again that a later leader had replaced."""
    entries = [Entry(1, index, EntryKind.TICK, 0, b"") for index in (1, 2, 3)]
    found = Recovered(HardState(2), entries, committed=stored)
    assert Raft(Settings("n1", "d"), found, Membership(("n1", "n2")), Random(0), 0).log.commit_index == expected


def test_stale_reads_wait_for_the_replay() -> None:
    entries = [Entry(1, index, EntryKind.TICK, 0, b"") for index in (1, 2, 3)]
    found = Recovered(HardState(1), entries, committed=EntryId(1, 3))
    raft = Raft(Settings("n1", "d"), found, Membership(("n1", "n2")), Random(0), 0)
    assert CommitRecord(raft, Mock(), 3).refusal() == "is still applying its log"


def test_idle_log_stores_a_commit_index_that_comes_after_its_last_write(tmp_path) -> None:
    def opened(fs: OsFileSystem) -> Storage:
        return Storage.open(fs, cluster_id=1, node="n1", segment_bytes=1 << 16, new_disk_id=lambda: "d" * 32)

    with closing(OsFileSystem(tmp_path)) as fs:
        with closing(opened(fs)) as storage:
            storage.write([Write(1, 1, HardState(1), entries=[Entry(1, 1, EntryKind.TICK, 0, b"")])])
            storage.settle()
            storage.note_commit(EntryId(1, 1))
            storage.flush_commit()
        with closing(opened(fs)) as storage:
            assert storage.recovered.committed == EntryId(1, 1)
