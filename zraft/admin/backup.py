"""Fetches the whole replicated state of a cluster from one node, in pieces, for ``zraft snapshot save``."""

import hashlib
import secrets
from collections.abc import Callable, Iterator

import msgspec

from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import InvalidRequest, Unavailable
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.requests import BackupPiece, BackupRequest, From, Outcome

ATTEMPTS_MAX = 5
"""The maximum number of attempts at a backup whose transfer breaks off."""
PIECE_S_MAX = 600.0
"""How long a node may work on one piece of a backup, unless the timeout is longer.

Before the first piece, the node may have to encode a whole state machine.
"""


class BackupLost(Unavailable):
    """The node that sent a backup has stopped or no longer has it. The backup can be started again."""


def fetch_state(
    config: Config,
    write: Callable[[Iterator[BackupPiece]], BackupPiece],
    *,
    node: NodeId | None,
    timeout_s: float,
    is_stale: bool = False,
) -> BackupPiece:
    """Fetch the current state from the leader or from `node`. It contains every write acknowledged before the call.

    `write` stores the pieces in order, and returns the last piece, which holds the checksum and is the result. It is
    called again, from the first piece, if the transfer breaks off. `timeout_s` limits the wait for each piece, or for
    the node's next progress report.

    Any node that reaches the leader can serve the state: it first asks the leader for the index that its state must
    include. With `is_stale`, `node` needs no leader, and its state may lack acknowledged writes.

    Raises
    ------
    ConfigError
        There is no such node.
    InvalidRequest
        A state machine could not write its state.
    Unavailable
        No node answered in time, a piece took longer than PIECE_S_MAX, or the backup was lost ATTEMPTS_MAX times.
    """
    topology = Topology.of(config) if node is None else Topology.of_one(config, node)
    patience_s = config.election.timeout_upper_ms / 1_000
    for attempt in range(ATTEMPTS_MAX):
        client = LeaderClient(topology, patience_s)
        # The random number identifies this backup at the node. The zeros are the request's id and the offset.
        first = BackupRequest(0, secrets.randbits(63), 0, From.LEADER if node is None else From.ANY, is_stale)
        try:
            return write(_pieces(client, first, timeout_s))
        except BackupLost:
            if attempt + 1 == ATTEMPTS_MAX:
                raise
        finally:
            client.close()
    raise AssertionError("an attempt neither succeeded nor failed")


def _pieces(client: LeaderClient, first: BackupRequest, timeout_s: float) -> Iterator[BackupPiece]:
    """Yield the pieces of one backup; check them against the checksum before the last one."""
    digest = hashlib.sha256()
    piece = _fetch_piece(client, first, 0, timeout_s)
    client.stay()  # Only the node that has sent the first piece has the others.
    while True:
        digest.update(piece.data)
        if piece.sha256 is not None:
            break
        yield piece
        piece = _fetch_piece(client, first, piece.offset + len(piece.data), timeout_s)
    if piece.sha256 != digest.digest():
        raise BackupLost(f"the backup from {piece.node} was damaged on the way: its checksum differs; try again")
    yield piece


def _fetch_piece(client: LeaderClient, first: BackupRequest, offset: int, timeout_s: float) -> BackupPiece:
    """Fetch the piece at `offset`. Each progress report of the node extends the wait, up to an overall limit."""
    began = monotonic()
    limit_s = max(PIECE_S_MAX, timeout_s)
    heard_at: float | None = None  # When the node last reported progress.

    def make_request(id: int) -> BackupRequest:
        return msgspec.structs.replace(first, id=id, offset=offset)

    def on_progress() -> float:
        """Return the new deadline. After the overall limit that is the present time, which ends the wait."""
        nonlocal heard_at
        heard_at = monotonic()
        return heard_at + timeout_s if heard_at < began + limit_s else heard_at

    try:
        reply = client.ask(make_request, began + timeout_s, changes=False, on_progress=on_progress)
    except Unavailable as error:
        if heard_at is not None and heard_at >= began + limit_s:
            raise Unavailable(
                f"the node has not made the next piece of the backup within {limit_s:g} s; "
                "check that the snapshot of each state machine ends, or try a node with less load (--node)"
            ) from error
        if offset or heard_at is not None:  # A node had begun this backup, so another attempt may work.
            raise BackupLost(str(error)) from error
        raise
    if reply.outcome != Outcome.DONE:
        error_type = BackupLost if offset else InvalidRequest
        raise error_type(reply.message)
    piece = read_result(reply, BackupPiece)
    if piece.offset != offset or not piece.data:
        raise BackupLost(f"{piece.node} sent data from offset {piece.offset} instead of {offset}; try again")
    return piece
