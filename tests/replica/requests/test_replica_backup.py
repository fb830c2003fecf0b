"""Backups of the whole state: as of a moment after all acknowledged writes, sent in pieces."""

import hashlib
from collections.abc import Callable, Iterable

import msgspec
import pytest

from tests.replica.replies import journal
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.errors import StorageError
from zraft.machines import snapshot_format
from zraft.machines.kv.commands import Get
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.state import Machines
from zraft.raft.membership import Change
from zraft.raft.messages import Heartbeat
from zraft.raft.types import Endpoints
from zraft.replica.environment import InstantExport
from zraft.replica.requests import backup as copies
from zraft.wire.requests import IN_PROGRESS, BackupPiece, BackupRequest, From, Outcome, Reply

pytestmark = pytest.mark.medium


@pytest.fixture(autouse=True)
def _small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_format, "PIECE_BYTES_MAX", 100)


def piece_of(reply: Reply) -> BackupPiece:
    assert reply.outcome == Outcome.DONE, reply
    return msgspec.convert(reply.result, BackupPiece)


def ask(cluster: VirtualCluster, node: VirtualNode, copy: int, offset: int, source: From = From.LEADER) -> Reply:
    return cluster.call(node, BackupRequest(0, copy, offset, source))


def fetched(cluster: VirtualCluster, node: VirtualNode, copy: int, source: From = From.LEADER) -> list[BackupPiece]:
    """Fetch a copy; each piece is asked for twice, as if its first answer had been lost."""
    pieces: list[BackupPiece] = []
    offset = 0
    while not pieces or pieces[-1].sha256 is None:
        pieces.append(piece_of(ask(cluster, node, copy, offset, source)))
        assert piece_of(ask(cluster, node, copy, offset, source)) == pieces[-1]
        offset += len(pieces[-1].data)
    return pieces


def restored(pieces: list[BackupPiece]) -> tuple[Machines, KeyValueStore]:
    stream = b"".join(piece.data for piece in pieces)
    assert hashlib.sha256(stream).digest() == pieces[-1].sha256
    store = KeyValueStore()
    machines = Machines({"kv": store})
    machines.restore([stream])
    return machines, store


def fill(cluster: VirtualCluster, leader: VirtualNode, session: int, count: int, *, value: bytes = b"v" * 40) -> None:
    for number in range(count):
        assert cluster.answered(cluster.put(leader, session, b"key %d" % number, value)).outcome == Outcome.DONE


def test_backup_is_not_changed_by_later_writes(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    fill(cluster, leader, session, 12)
    before = leader.machines.index
    first = piece_of(ask(cluster, leader, 7, 0))
    fill(cluster, leader, session, 12, value=b"another")
    pieces = [first]
    while pieces[-1].sha256 is None:
        pieces.append(piece_of(ask(cluster, leader, 7, pieces[-1].offset + len(pieces[-1].data))))
    machines, store = restored(pieces)
    assert len(pieces) > 5
    assert {(piece.node, piece.last, piece.time_ms) for piece in pieces} == {(leader.id, first.last, first.time_ms)}
    assert (machines.term, machines.index) == first.last
    assert first.last.index == before
    assert store.query(msgspec.msgpack.encode(Get(b"key 3"))) != leader.machines.store.query(
        msgspec.msgpack.encode(Get(b"key 3"))
    )
    assert store.revision == 13


@pytest.mark.parametrize("source", [From.LEADER, From.ANY])
def test_backup_contains_acknowledged_writes(
    cluster: VirtualCluster, leader: VirtualNode, session: int, source: From
) -> None:
    node = leader if source == From.LEADER else next(each for each in cluster.running if each is not leader)
    for number in range(4):
        fill(cluster, leader, session, number + 1)
        _, store = restored(fetched(cluster, node, number, source))
        assert store.revision == leader.machines.store.revision


def test_replaced_leader_gives_no_backup(cluster: VirtualCluster, leader: VirtualNode) -> None:
    cluster.isolate(leader.id)
    asked = cluster.ask(leader, BackupRequest(0, 1))
    cluster.run(200)
    assert cluster.answer(asked) is None
    reply = cluster.answered(asked)
    assert (reply.outcome, reply.message) == (Outcome.REFUSED, "leadership moved")
    assert leader.replica.pending.count == 0


def test_follower_gives_backup_only_if_allowed(cluster: VirtualCluster, leader: VirtualNode) -> None:
    follower = next(node for node in cluster.running if node is not leader)
    reply = ask(cluster, follower, 1, 0)
    assert (reply.outcome, reply.leader) == (Outcome.REFUSED, leader.id)
    cluster.isolate(follower.id)
    asked = cluster.ask(follower, BackupRequest(0, 1, 0, From.ANY))
    assert cluster.answered(asked).outcome == Outcome.REFUSED


def test_backup_starts_after_its_index_is_applied() -> None:
    """A node alone confirms a read at once, while what it must see is committed and not applied: that comes bit by bit."""
    cluster = VirtualCluster(1).start()
    leader = cluster.settled()
    session = cluster.open_session(leader)
    for number in range(20):
        cluster.put(leader, session, b"k%d" % number, bytes(100_000))
    cluster.until(lambda: leader.replica.busy, "more is committed than one turn applies")
    wanted = leader.replica.raft.log.commit_index
    assert leader.replica.raft.log.last_applied < wanted
    leader.effects.clear()
    asked = cluster.ask(leader, BackupRequest(0, 1))
    leader.turn()
    assert cluster.answer(asked) is None
    assert piece_of(cluster.answered(asked)).last.index >= wanted
    assert f"apply {wanted}" in journal(leader, asked)


def test_backup_has_committed_membership() -> None:
    """A node alone confirms a read at once, and has a change of membership in its log that its disk has not."""
    cluster = VirtualCluster(1).start()
    leader = cluster.settled()
    raft = leader.replica.raft
    before = raft.memberships.current
    raft.change_membership(Change(add={"n2": Endpoints("p", "c", "e")}), cluster.now)
    asked = cluster.ask(leader, BackupRequest(0, 1))
    leader.turn()
    assert raft.log.last_applied < raft.memberships.changed_at
    assert piece_of(cluster.answered(asked)).membership == before


def test_backup_can_only_be_read_forwards(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    fill(cluster, leader, session, 12)
    for offset in (0, 100, 200):
        assert piece_of(ask(cluster, leader, 1, offset)).offset == offset
    for copy, offset, why in (
        (1, 100, "backup 1 can only be read forwards: it is at byte 200, not at 100; start again"),
        (1, 400, "it is at byte 200, not at 400"),
        (2, 100, "this node has no backup 2; start again"),
    ):
        reply = ask(cluster, leader, copy, offset)
        assert reply.outcome == Outcome.INVALID
        assert why in reply.message
    assert piece_of(ask(cluster, leader, 1, 300)).offset == 300, "it has not suffered from that"


def test_nothing_follows_last_piece(cluster: VirtualCluster, leader: VirtualNode) -> None:
    last = fetched(cluster, leader, 1)[-1]
    assert ask(cluster, leader, 1, last.offset + len(last.data)).outcome == Outcome.INVALID


def test_unused_backups_are_dropped(cluster: VirtualCluster, leader: VirtualNode) -> None:
    for copy in range(copies.BACKUPS_MAX):
        piece_of(ask(cluster, leader, copy, 0))
    reply = ask(cluster, leader, 99, 0)
    assert (reply.outcome, "busy: 4 backups" in reply.message) == (Outcome.REFUSED, True)
    cluster.run(copies.IDLE_MS_MAX * 0.75)
    assert piece_of(ask(cluster, leader, 0, 0)).offset == 0
    cluster.run(copies.IDLE_MS_MAX * 0.5)
    assert [ask(cluster, leader, copy, 100).outcome for copy in (0, 1)] == [Outcome.DONE, Outcome.INVALID]
    assert piece_of(ask(cluster, leader, 99, 0)).offset == 0


def test_complete_backups_make_room_for_others(cluster: VirtualCluster, leader: VirtualNode) -> None:
    for copy in range(3 * copies.BACKUPS_MAX):
        assert fetched(cluster, leader, copy)[-1].sha256 is not None


def test_repeated_request_starts_one_backup(cluster: VirtualCluster, leader: VirtualNode) -> None:
    first = cluster.ask(leader, BackupRequest(0, 5))
    second = cluster.ask(leader, BackupRequest(0, 5))
    assert cluster.answered(second).outcome == Outcome.REFUSED
    assert piece_of(cluster.answered(first)).offset == 0
    assert len(leader.replica.pending._backups._backups) == 1


def test_backup_continues_after_leadership_is_lost(cluster: VirtualCluster, leader: VirtualNode, session: int) -> None:
    fill(cluster, leader, session, 12)
    first = piece_of(ask(cluster, leader, 1, 0))
    cluster.isolate(leader.id)
    cluster.led(other_than=leader.id)
    second = piece_of(ask(cluster, leader, 1, len(first.data)))
    assert second.last == first.last


def test_backup_waits_for_later_heartbeat_round(cluster: VirtualCluster, leader: VirtualNode) -> None:
    leader.effects.clear()
    asked = cluster.ask(leader, BackupRequest(0, 1))
    cluster.answered(asked)
    sent = [effect for effect in leader.effects if effect[0] == "send" and isinstance(effect[2], Heartbeat)]
    assert sent, "no heartbeat round was started for it"


class Paced(InstantExport):
    """Has as many pieces ready as a test allows."""

    ready, is_closed, is_killed = 0, False, False

    def take(self) -> bytes | None:
        if self.is_killed:
            raise StorageError("the snapshot process was killed by SIGKILL")
        if not self.ready:
            return None
        self.ready -= 1
        return super().take()

    def close(self) -> None:
        self.is_closed = True


@pytest.fixture
def exports(cluster: VirtualCluster) -> list[Paced]:
    def export(make: Callable[[], Iterable[bytes]]) -> Paced:
        made.append(Paced(make))
        return made[-1]

    made: list[Paced] = []
    cluster.export = export
    return made


def test_piece_that_is_not_ready_is_refused_as_in_progress(
    cluster: VirtualCluster, leader: VirtualNode, session: int, exports: list[Paced]
) -> None:
    fill(cluster, leader, session, 12)
    pieces: list[BackupPiece] = []
    while not pieces or pieces[-1].sha256 is None:
        offset = sum(len(piece.data) for piece in pieces)
        reply = ask(cluster, leader, 1, offset)
        assert (reply.outcome, reply.result, reply.leader) == (Outcome.REFUSED, IN_PROGRESS, None)
        fill(cluster, leader, session, 1)
        exports[0].ready += 1
        if (reply := ask(cluster, leader, 1, offset)).outcome == Outcome.DONE:
            pieces.append(piece_of(reply))
    assert restored(pieces)[1].revision == 13
    assert [export.is_closed for export in exports] == [True]


def test_export_lasts_as_long_as_its_client_asks(
    cluster: VirtualCluster, leader: VirtualNode, exports: list[Paced]
) -> None:
    for _ in range(3):
        assert ask(cluster, leader, 1, 0).result == IN_PROGRESS
        cluster.run(copies.IDLE_MS_MAX * 0.6)
    assert [export.is_closed for export in exports] == [False]
    cluster.run(copies.IDLE_MS_MAX * 0.6)
    assert exports[0].is_closed


def test_failure_of_the_export_ends_the_backup(
    cluster: VirtualCluster, leader: VirtualNode, exports: list[Paced]
) -> None:
    ask(cluster, leader, 1, 0)
    exports[0].is_killed = True
    reply = ask(cluster, leader, 1, 0)
    assert reply.outcome == Outcome.INVALID and "killed by SIGKILL" in reply.message and exports[0].is_closed


class Stubborn(KeyValueStore):
    """Tells half of its state."""

    def snapshot(self):
        yield b"half"
        raise OSError("the other half")


def test_failing_machine_ends_backup_not_node() -> None:
    cluster = VirtualCluster(3, mount=lambda: {"zz": Stubborn()}).start()
    leader = cluster.settled()
    reply = ask(cluster, leader, 1, 0)
    while reply.outcome == Outcome.DONE:
        reply = ask(cluster, leader, 1, piece_of(reply).offset + len(piece_of(reply).data))
    assert reply.outcome == Outcome.INVALID
    assert (
        "the state machine zz cannot write its snapshot: OSError: the other half (test_replica_backup.py, line "
        in reply.message
    )
    assert cluster.answered(cluster.put(leader, cluster.open_session(leader), b"k")).outcome == Outcome.DONE
