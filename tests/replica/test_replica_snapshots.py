"""Snapshots: taken as the log grows, used at the start of a node, and sent to followers that need them."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from tests.replica.virtual_state import BYTES, grow, state, unheard_snapshots
from zraft.errors import StorageError
from zraft.raft.membership import Change
from zraft.raft.messages import CHUNK_BYTES_MAX, InstallSnapshot
from zraft.raft.types import Snapshot
from zraft.replica.compaction import RETRY_MS
from zraft.storage import snapshots
from zraft.storage.snapshots import DIRECTORY, file_name
from zraft.storage.wal import Storage
from zraft.storage.write_queue import Draft, State, Unsaved

pytestmark = pytest.mark.long


@pytest.fixture
def cluster() -> VirtualCluster:
    return VirtualCluster(snapshot_bytes=BYTES).start()


def files(node: VirtualNode) -> list[str]:
    return [name for name in node.fs.list(DIRECTORY) if name.endswith(".snap")]


def test_log_is_compacted_on_all_nodes(cluster: VirtualCluster) -> None:
    grow(cluster, 200)
    cluster.settled()
    for node in cluster.nodes.values():
        log = node.replica.raft.log
        assert log.first_index > 50, "the log begins behind a snapshot"
        assert log.base == node.replica.raft.snapshots.kept[0].last
        assert files(node) == [file_name(each.last) for each in node.replica.raft.snapshots.kept]
        assert len(files(node)) == 2


def test_snapshots_of_one_index_are_equal(cluster: VirtualCluster) -> None:
    grow(cluster, 50)
    cluster.settled()
    for node in cluster.nodes.values():
        node.replica._parts.compaction._due_at = 0
        node.replica.turn()
    last = cluster.led().replica.raft.log.last_applied

    def newest() -> list[Snapshot]:
        kept = [node.replica.raft.snapshots.newest for node in cluster.nodes.values()]
        return [each for each in kept if each is not None and each.last.index == last]

    cluster.until(lambda: len(newest()) == 3, "a snapshot of the same entry on every node")
    assert len({each.sha256 for each in newest()}) == 1


@pytest.fixture
def no_stored_commit(monkeypatch: pytest.MonkeyPatch) -> None:
    """Start nodes with only the state of a snapshot, which shows the snapshot that each has chosen."""
    monkeypatch.setattr(Storage, "note_commit", lambda self, committed: None)


@pytest.mark.usefixtures("no_stored_commit")
def test_node_starts_from_newest_snapshot_and_log(cluster: VirtualCluster) -> None:
    grow(cluster, 150)
    cluster.settled()
    node = cluster["n2"]
    before, index = state(node), node.replica.raft.log.last_applied
    node.kill()
    node.start()
    assert node.machines.index == node.replica.raft.snapshots.kept[-1].last.index > 0
    cluster.until(lambda: node.machines.index >= index, "the log behind the snapshot applied")
    assert state(node) == before or node.machines.index > index


@pytest.mark.parametrize("at", [20, 700, 3_000], ids=["head", "membership", "data"])
@pytest.mark.usefixtures("no_stored_commit")
def test_damaged_snapshot_is_replaced_by_older_one(cluster: VirtualCluster, at: int) -> None:
    grow(cluster, 150)
    cluster.settled()
    node = cluster["n2"]
    older, newest = node.replica.raft.snapshots.kept
    node.kill()
    spoil(node, file_name(newest.last), at)
    node.start()
    assert node.machines.index == older.last.index
    assert any("damaged" in line for _, line in node.lines)
    cluster.settled()
    assert state(node) == state(cluster["n1"])


def test_compacted_log_without_snapshot_is_refused(cluster: VirtualCluster) -> None:
    grow(cluster, 150)
    cluster.settled()
    node = cluster["n2"]
    node.kill()
    for name in files(node):
        spoil(node, name, 3_000)
    with pytest.raises(StorageError, match="but no intact snapshot covers it"):
        node.start()


def spoil(node: VirtualNode, name: str, at: int) -> None:
    file = node.fs.open(f"{DIRECTORY}/{name}")
    file.pwritev([bytes([file.pread(1, at)[0] ^ 1])], at)
    file.datasync()


@pytest.mark.parametrize("piece_bytes", [300, CHUNK_BYTES_MAX])
def test_absent_node_gets_snapshot_in_pieces(piece_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "PIECE_BYTES", piece_bytes)
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    away = next(node for node in cluster.nodes.values() if node is not cluster.led())
    away.kill()
    grow(cluster, 200)
    away.start()
    cluster.settled()
    assert state(away) == state(cluster.led())
    assert away.machines.log_bytes > 200 * 200, "what the snapshot stands for is counted too"
    sent = [effect for node in cluster.nodes.values() for effect in node.effects if effect[0] == "send"]
    pieces = [message for _, target, message in sent if isinstance(message, InstallSnapshot) and target == away.id]
    assert all(0 < len(piece.data) <= piece_bytes for piece in pieces)
    assert len(pieces) > 10 if piece_bytes == 300 else pieces
    assert any("installed snapshot from" in line for _, line in away.lines)


def test_transfer_restarts_under_leader_with_other_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "PIECE_BYTES", 300)
    cluster = VirtualCluster(snapshot_bytes=BYTES).start()
    first = cluster.led()
    away, other = (node for node in cluster.nodes.values() if node is not first)
    away.kill()
    grow(cluster, 200)
    cluster.run(500)
    away.start()
    cluster.until(lambda: away.replica.raft.snapshots.offset > 3_000, "a part of the first leader's")
    begun = away.replica.raft.snapshots.incoming
    assert begun == first.replica.raft.snapshots.newest != other.replica.raft.snapshots.newest
    first.kill()
    cluster.until(lambda: away.replica.raft.snapshots.incoming not in (begun, None), "the next leader's")
    cluster.settled()
    assert cluster.led() is other
    assert state(away) == state(other)


def test_damaged_snapshot_does_not_block_follower(cluster: VirtualCluster) -> None:
    away = next(node for node in cluster.nodes.values() if node is not cluster.led())
    away.kill()
    grow(cluster, 200)
    leader = cluster.led()
    newest = leader.replica.raft.snapshots.kept[-1]
    spoil(leader, file_name(newest.last), 3_000)
    away.start()
    cluster.settled()
    assert state(away) == state(leader)
    path = f"{leader.fs}/{DIRECTORY}/{file_name(newest.last)}"
    told = [line for level, line in leader.lines if level == "ERROR"]
    assert told == [f"{path}: damaged snapshot set aside; taking a new one"]
    assert leader.replica.raft.snapshots.kept[-1].last.index > newest.last.index
    leader.kill()
    leader.start()
    cluster.settled()


def with_one_snapshot_that_is_damaged(cluster: VirtualCluster) -> tuple[VirtualNode, VirtualNode, Snapshot]:
    """Return the leader, a node that is away and needs its snapshot, and the older one that is gone."""
    away = next(node for node in cluster.nodes.values() if node is not cluster.led())
    away.kill()
    grow(cluster, 200)
    leader = cluster.led()
    older, newest = leader.replica.raft.snapshots.kept
    leader.replica.raft.snapshots.lost(older)  # As behind one that was another leader's.
    spoil(leader, file_name(newest.last), 3_000)
    return leader, away, older


def test_follower_waits_for_snapshot_after_damage(cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    leader, away, older = with_one_snapshot_that_is_damaged(cluster)
    with unheard_snapshots(leader, monkeypatch) as late:
        away.start()
        cluster.until(lambda: late, "another snapshot")
        assert leader.replica.raft.snapshots.kept == []
        cluster.run(1_000)
        assert cluster.led() is leader
        assert away.machines.index < older.last.index
    cluster.settled()
    assert state(away) == state(leader)


def test_failed_replacement_of_damaged_snapshot_is_retried(
    cluster: VirtualCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader, away, _ = with_one_snapshot_that_is_damaged(cluster)
    save, failed = leader.disk.save, list[float]()

    def fails_twice(draft: Draft, state: State) -> None:
        if len(failed) == 2:
            save(draft, state)
            return
        failed.append(cluster.now)
        leader.disk._news.append(Unsaved("no process can be made for it"))

    monkeypatch.setattr(leader.disk, "save", fails_twice)
    away.start()
    cluster.until(lambda: len(failed) == 2, "another attempt")
    assert failed[1] - failed[0] == pytest.approx(RETRY_MS, abs=5)
    cluster.settled()
    assert state(away) == state(leader)
    told = [line for level, line in leader.lines if level == "WARNING" and "snapshot failed" in line]
    assert len(told) == 2 and told[0].endswith("so trying again in 5 s")


def test_outdated_snapshot_is_ignored_after_restart(cluster: VirtualCluster) -> None:
    """The node ended between beginning its log anew and removing what that has made superfluous."""
    away = next(node for node in cluster.nodes.values() if node is not cluster.led())
    grow(cluster, 100)
    cluster.settled()
    old = {name: away.fs.open(f"{DIRECTORY}/{name}").pread(1 << 20, 0) for name in files(away)}
    away.kill()
    grow(cluster, 500, "later")
    away.start()
    cluster.settled()
    away.kill()
    for name, data in old.items():
        assert name not in files(away)
        away.fs.open(f"{DIRECTORY}/{name}", create=True).pwritev([data], 0)
    away.start()
    raft = away.replica.raft
    assert raft.snapshots.kept[0].last == raft.log.base
    grow(cluster, 1)
    cluster.until(lambda: not old.keys() & files(away), "the old files are removed")
    assert files(away) == [file_name(each.last) for each in raft.snapshots.kept]


def test_client_session_survives_installed_snapshot(cluster: VirtualCluster) -> None:
    """Sessions are in the snapshot: a retry through a new leader is not applied again (thesis §6.3)."""
    away = next(node for node in cluster.nodes.values() if node is not cluster.led())
    away.kill()
    leader = cluster.led()
    session = cluster.open_session(leader)
    for number in range(200):
        cluster.answered(cluster.put(leader, session, b"counted", bytes([number % 251]) * 200))
    away.start()
    cluster.settled()
    assert len(away.machines.sessions) == len(leader.machines.sessions) == 1
    assert away.machines.store.revision == leader.machines.store.revision == 201


def test_snapshot_has_committed_membership_and_time(cluster: VirtualCluster) -> None:
    """A membership that is in the log and not committed may yet be rolled back, and time may have gone on behind it."""
    leader = cluster.led()
    cluster.settled()
    raft, compaction = leader.replica.raft, leader.replica._parts.compaction
    applied = raft.log.entry(raft.log.last_applied)
    before = raft.memberships.at(applied.index)
    cluster.run(500)
    cluster.isolate(leader.id)
    other = next(id for id in cluster.ids if id != leader.id)
    raft.change_membership(Change(remove=(other,)), cluster.now)
    assert raft.memberships.current != before
    assert raft.log.last_time_ms > applied.time_ms
    compaction._due_at = 0
    compaction.after_heartbeat = True
    assert compaction.is_due()
    list(compaction.take(lambda: False))
    ((_, draft),) = [effect for effect in leader.effects if effect[0] == "save"]
    assert draft == Draft(applied.id, applied.time_ms, before)
