"""Interfaces of a replica to the outside: clock, randomness, network, disk and guard.

`zraft.replica` uses the outside only through them. The node process supplies the real implementations (`zraft.node`);
tests and the simulator supply virtual ones and run the same code.
"""

import random
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Protocol

import msgspec

from zraft.errors import StorageError
from zraft.hooks.deciding.health_check import CheckResult
from zraft.machines.failures import describe_error
from zraft.raft.types import Index, NodeId
from zraft.replica.budget import Budget
from zraft.storage.write_queue import WriteQueue
from zraft.wire.comparison import Digests
from zraft.wire.events import Publisher
from zraft.wire.generations import Generation
from zraft.wire.last_stop import LastStop
from zraft.wire.requests import Reply
from zraft.wire.script_lease import PeerMessage

Random = random.Random
"""A seeded generator. The core and the replica have no other source of randomness."""
EXPORT_PIECE_BYTES_MAX = 256 << 10


class Clock(Protocol):
    """Measures durations; gives wall time for display."""

    def now_ms(self) -> float:
        """Return milliseconds of a clock that never jumps and includes time while suspended."""

    def wall_ms(self) -> int:
        """Return milliseconds since 1970, for display and for the end of tokens; Raft never depends on them."""


class Network(Protocol):
    """Unreliable links to each peer and each client."""

    def send(self, target: NodeId, message: PeerMessage) -> bool:
        """Send `message` without blocking; return False if it was refused, or if earlier ones may be lost."""

    def send_to(self, address: str, target: NodeId, message: PeerMessage) -> bool:
        """Send `message` to `address` instead of the member's known address; return False if it was not sent."""

    def set_generation(self, generation: Generation, *, has_served: bool) -> None:
        """Mark later messages to peers with this generation; with `has_served`, also the replies to clients."""

    def reply(self, client: bytes, reply: Reply) -> None:
        """Send `reply` without blocking. A client repeats its request if the reply is lost."""


class Guard(Protocol):
    """The guard: the process beside the node that runs its job and its hooks."""

    def tell(self, order: Mapping[str, object]) -> None:
        """Send an order of `zraft.hooks.guard.protocol` without blocking."""

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Extend the script lease of the job's run `seq` to `deadline_ms`; None means no deadline.

        `order` has the nodes that should campaign if this node dies, the preferred one first.
        """


class Digester(Protocol):
    """Makes digests of the state without stopping the event loop."""

    def begin(self, at: Index, make: Callable[[], Digests]) -> None:
        """Start computing digests by `make`, on the current state, which is at entry `at`. Cancel an earlier run."""

    def take(self) -> Digests | None:
        """Return the digests or their failure; None if they are not ready. The result stays until `cancel`."""

    def cancel(self) -> None:
        """Stop computing the digests, and discard any result."""


class InstantDigester:
    """A `Digester` that computes synchronously, for simulations in virtual time."""

    def __init__(self) -> None:
        self._digests: Digests | None = None

    def begin(self, at: Index, make: Callable[[], Digests]) -> None:
        """Compute the digests at once by calling `make`."""
        self._digests = make()

    def take(self) -> Digests | None:
        """Return the digests that `begin` has computed."""
        return self._digests

    def cancel(self) -> None:
        """Discard the digests."""
        self._digests = None


class Export(Protocol):
    """Hands out the state of one moment in pieces, without stopping the event loop."""

    def take(self) -> bytes | None:
        """Return the next piece, of at most `EXPORT_PIECE_BYTES_MAX`; empty at the end; None if it is not ready yet.

        Raises
        ------
        StorageError
            Making it has failed; `zraft.machines.user.chunks.SnapshotFailed` if that is the mistake of a
            user's machine.
        """

    def close(self) -> None:
        """Stop the export, and release its resources."""


Exporter = Callable[[Callable[[], Iterable[bytes]]], Export]
"""Starts an `Export` of the chunks that a function yields from the current state. Only `Export.take` raises."""


def export_pieces(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the pieces of an export: long chunks are cut, and empty ones left out."""
    for chunk in chunks:
        for start in range(0, len(chunk), EXPORT_PIECE_BYTES_MAX):
            yield chunk[start : start + EXPORT_PIECE_BYTES_MAX]


class InstantExport:
    """An `Export` in memory, for virtual time."""

    def __init__(self, make: Callable[[], Iterable[bytes]]) -> None:
        self._pieces: deque[bytes] = deque()
        self._failure: StorageError | None = None
        try:
            self._pieces.extend(export_pieces(make()))
        except StorageError as error:
            self._failure = error
        except Exception as error:  # noqa: BLE001 - it would only end a forked child
            self._failure = StorageError(f"cannot write a snapshot: {describe_error(error)}")

    def take(self) -> bytes | None:
        """Return the next piece; raise after the last one if the function has raised."""
        if self._pieces:
            return self._pieces.popleft()
        if self._failure is not None:
            raise self._failure
        return b""

    def close(self) -> None:
        """Forget the pieces."""
        self._pieces.clear()


class Host(Protocol):
    """Facts that only the node process knows."""

    def hello(self) -> dict[str, Any]:
        """Return what a client must know of the cluster: its name, id, endpoints and limits."""

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process."""

    def conflicts(self) -> list[str]:
        """Return the address conflicts, such as another cluster at a member's address, each with its fix."""

    def warnings(self) -> list[str]:
        """Return the problems of the process other than `conflicts`, one sentence each."""

    def why_slow(self) -> str:
        """Return how its disk or a lack of CPU has slowed the node lately; see `describe_slowness`."""

    def check_result(self) -> CheckResult:
        """Return what the health check has found so far."""


class Environment(msgspec.Struct, frozen=True):
    """Bundles a replica's interfaces to the outside."""

    clock: Clock
    random: Random
    network: Network
    disk: WriteQueue
    guard: Guard
    secrets: Random
    """A generator for secrets, which must be unpredictable."""
    publisher: Publisher
    host: Host
    log: Callable[[str, str], None]
    """Called with level and line, for the node's log."""
    digester: Digester = msgspec.field(default_factory=InstantDigester)
    budget: Budget | None = None
    """A custom time budget for work on the state; None to use the clock."""
    export: Exporter = InstantExport
    replay_digester: Digester = msgspec.field(default_factory=InstantDigester)
    """A second digester for the replay check, which may run at the same time as a comparison of states."""
    on_refusal: Callable[[str], None] = lambda reason: None
    """Called with the reason for which a client key was refused, for the log."""
    drop_subscribers: Callable[[], None] = lambda: None
    """Called when a key that may have subscribed to events is revoked."""
    store_last_stop: Callable[[LastStop | None], None] = lambda stop: None
    """Begins to store what the next process gets as `Stored.last_stop`."""
    log_at: Callable[[str, str, int], None] | None = None
    """Like `log`, for a line that has its own time, in milliseconds since 1970; None to use `log`."""
