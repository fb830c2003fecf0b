"""Backups fetched in pieces from fake nodes whose answers are late, repeated, wrong or missing."""

import hashlib
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
import pytest

from tests.client.fake_cluster import SERVE, SWALLOW, FakeCluster
from zraft.admin import backup as copies
from zraft.admin.backup import BackupLost, fetch_state
from zraft.client.transport.leader_request import LeaderClient
from zraft.client.transport.topology import Topology
from zraft.errors import ConfigError, InvalidRequest, Unavailable
from zraft.raft.types import EntryId, Membership
from zraft.wire import requests
from zraft.wire.requests import BackupPiece, BackupRequest, Outcome, Reply

PIECES = [bytes([number]) * 50 for number in range(1, 6)]
WHOLE = b"".join(PIECES)
MEMBERSHIP = Membership(("n1", "n2", "n3"))
BEING_MADE = Reply(0, Outcome.REFUSED, requests.IN_PROGRESS, None, "in any words")


def piece(offset: int, *, node: str = "n1", sha256: bytes | None = None) -> Reply:
    number = offset // 50
    digest = (sha256 or hashlib.sha256(WHOLE).digest()) if number == len(PIECES) - 1 else None
    result = BackupPiece(node, EntryId(2, 7), 9, MEMBERSHIP, offset, PIECES[number], digest)
    return Reply(0, Outcome.DONE, msgspec.to_builtins(result, builtin_types=(bytes,)))


class Giver:
    """Answers requests for pieces. `faults` replaces some answers, by the number of the request, from 0.

    On a busy machine, the client may repeat a request whose answer is still on its way. Such a repetition gets the same
    answer, and is neither numbered nor listed in `asked`.
    """

    def __init__(self, cluster: FakeCluster, faults: dict[int, Any] | None = None) -> None:
        self.cluster = cluster
        self.faults = faults or {}
        self.asked: list[BackupRequest] = []
        self.answers: dict[tuple[int, int], Reply] = {}
        """The final answers so far, by backup and offset."""
        cluster.behaviour = self

    def __call__(self, name: str, request: Any, batch: requests.Batch | None) -> str | Reply:
        if not isinstance(request, BackupRequest):
            return SERVE
        key = (request.copy, request.offset)
        if key in self.answers:
            return self.answers[key]
        answer = self.answer(name, request)
        if answer not in (SWALLOW, BEING_MADE):
            self.answers[key] = answer
        return answer

    def answer(self, name: str, request: BackupRequest) -> Any:
        self.asked.append(request)
        fault = self.faults.get(len(self.asked) - 1)
        if callable(fault):
            return fault(request)
        return piece(request.offset, node=name) if fault is None else fault

    @property
    def begun(self) -> int:
        """How many backups were started."""
        return len({request.copy for request in self.asked})


def joined(arriving: Iterator[BackupPiece]) -> BackupPiece:
    """Join the pieces of a backup, as a command writes them to a file."""
    parts = []
    for each in arriving:
        parts.append(each.data)
        last = each
    assert b"".join(parts) == WHOLE, "the pieces received differ from those sent"
    return last


@pytest.fixture
def fetch(cluster: FakeCluster, brisk: None) -> Callable[..., BackupPiece]:
    cluster.start()

    def call(*, node: str | None = None, timeout_s: float = 5.0) -> BackupPiece:
        return fetch_state(cluster.config, joined, node=node, timeout_s=timeout_s)

    return call


@pytest.mark.parametrize("leader", ["n1", "n2", "n3"])
def test_backup_fetches_all_pieces_from_the_leader(
    cluster: FakeCluster, fetch: Callable[..., BackupPiece], leader: str
) -> None:
    cluster.leader = leader
    giver = Giver(cluster)
    last = fetch()
    assert (last.node, last.last, last.offset) == (leader, EntryId(2, 7), 200)
    assert [request.offset for request in giver.asked] == [0, 50, 100, 150, 200]
    assert {request.source for request in giver.asked} == {requests.From.LEADER}
    others = [seen for seen in cluster.of(BackupRequest) if seen.node != leader]
    assert {seen.request.offset for seen in others} <= {0}, "only the leader is asked for later pieces"


def test_backup_from_a_named_node_asks_no_other(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    giver = Giver(cluster)
    assert fetch(node="n1").node == "n1"
    assert {seen.node for seen in cluster.of(BackupRequest)} == {"n1"}
    assert {request.source for request in giver.asked} == {requests.From.ANY}
    with pytest.raises(ConfigError, match="n9: no such node"):
        fetch(node="n9")


@pytest.mark.parametrize("question", [0, 2, 4])
def test_lost_piece_is_requested_again(cluster: FakeCluster, fetch: Callable[..., BackupPiece], question: int) -> None:
    giver = Giver(cluster, {question: SWALLOW})
    fetch()
    assert giver.begun == 1
    offsets = [request.offset for request in giver.asked]
    assert offsets == sorted([0, 50, 100, 150, 200, question * 50])


@pytest.mark.parametrize(
    "fault",
    [
        Reply(0, Outcome.INVALID, None, None, "this node has no backup 7; start again"),
        lambda request: piece(0 if request.offset else 50),
        lambda request: piece((request.offset + 50) % 250),
    ],
)
def test_lost_backup_is_started_again(cluster: FakeCluster, fetch: Callable[..., BackupPiece], fault: Any) -> None:
    giver = Giver(cluster, {2: fault})
    fetch()
    assert giver.begun == 2


def test_wrong_checksum_starts_the_backup_again(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    giver = Giver(cluster, {4: piece(200, sha256=b"x" * 32)})
    fetch()
    assert giver.begun == 2


@pytest.mark.medium
def test_backup_continues_with_the_next_leader(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    def dies(request: BackupRequest) -> str:
        cluster.leader = "n2"
        return SWALLOW

    Giver(cluster, {2: dies})
    assert fetch(timeout_s=1.0).node == "n2"


def test_backup_gives_up_after_the_last_attempt(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    giver = Giver(cluster)
    giver.faults = {number: Reply(0, Outcome.INVALID, None, None, "gone") for number in range(1, 40, 2)}
    with pytest.raises(BackupLost, match="gone"):
        fetch()
    assert giver.begun == copies.ATTEMPTS_MAX


def test_failing_state_machine_ends_the_backup(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    giver = Giver(cluster, {0: Reply(0, Outcome.INVALID, None, None, "a state machine failed to return its state")})
    with pytest.raises(InvalidRequest, match="a state machine failed"):
        fetch()
    assert giver.begun == 1


def test_backup_without_a_leader_is_unavailable(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    cluster.leader = "none of them"
    with pytest.raises(Unavailable, match="no node served the request in time"):
        fetch(timeout_s=0.3)


@pytest.mark.parametrize("first", [0, 2])
@pytest.mark.long
def test_timeout_counts_from_the_last_sign_of_progress(
    cluster: FakeCluster, fetch: Callable[..., BackupPiece], first: int
) -> None:
    giver = Giver(cluster, dict.fromkeys(range(first, 150), BEING_MADE))
    fetch(timeout_s=1.0)
    assert giver.begun == 1
    assert len([seen for seen in cluster.of(BackupRequest) if seen.node != "n1"]) < 10, "it stays with its node"


@pytest.mark.medium
def test_backup_starts_again_if_its_node_goes_before_the_first_piece(
    cluster: FakeCluster, fetch: Callable[..., BackupPiece]
) -> None:
    def dies(request: BackupRequest) -> str:
        cluster.leader = "n2"
        return SWALLOW

    giver = Giver(cluster, {0: BEING_MADE, 1: dies})
    assert (fetch(timeout_s=1.0).node, giver.begun) == ("n2", 2)


@pytest.mark.medium
def test_wait_for_one_piece_has_a_limit(
    cluster: FakeCluster, fetch: Callable[..., BackupPiece], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(copies, "PIECE_S_MAX", 1.2)
    giver = Giver(cluster, dict.fromkeys(range(1, 10_000), BEING_MADE))
    with pytest.raises(Unavailable, match=r"not made the next piece of the backup within 1\.2 s"):
        fetch(timeout_s=1.0)
    assert giver.begun == 1


def test_caller_that_expects_no_progress_just_asks_again(
    cluster: FakeCluster, fetch: Callable[..., BackupPiece]
) -> None:
    Giver(cluster, dict.fromkeys(range(3), BEING_MADE))
    client = LeaderClient(Topology.of(cluster.config), 1.0)
    try:
        assert client.ask(lambda id: BackupRequest(id, 1), time.monotonic() + 5, changes=False).outcome == Outcome.DONE
    finally:
        client.close()


def test_late_answer_does_not_repeat_a_piece(cluster: FakeCluster, fetch: Callable[..., BackupPiece]) -> None:
    """The leader answers so late that the same piece is requested twice, and arrives twice."""
    node = cluster.nodes["n1"]
    giver = Giver(cluster)
    came: list[int] = []

    def wakes() -> None:
        cluster.wait_for(lambda: [request.offset for _, request, _ in node.kept].count(50) >= 2)
        node.hold = False

    def written(arriving: Iterator[BackupPiece]) -> BackupPiece:
        for each in arriving:
            came.append(each.offset)
            if each.offset == 0:
                node.hold = True
                sleeper.start()
            last = each
        return last

    sleeper = threading.Thread(target=wakes)
    fetch_state(cluster.config, written, node=None, timeout_s=5.0)
    sleeper.join()
    assert came == [0, 50, 100, 150, 200]
    assert [seen.request.offset for seen in cluster.of(BackupRequest)].count(50) >= 2
    assert giver.begun == 1
