"""Interfaces of a replica to the outside: clock, randomness, network, disk and guard.

`zraft.replica` uses the outside only through them. The node process supplies the real implementations (`zraft.node`);
tests and the simulator supply virtual ones and run the same code.
"""

import random
from collections.abc import Callable, Iterable
from typing import Any, Protocol

import msgspec

from zraft.discovery.survey import Survey
from zraft.raft.types import Index, NodeId
from zraft.replica.budget import Budget
from zraft.storage.writequeue import WriteQueue
from zraft.wire.comparison import Digests
from zraft.wire.requests import Reply
from zraft.wire.scriptlease import PeerMessage

Random = random.Random
"""A seeded generator. The core and the replica have no other source of randomness."""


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

    def reply(self, client: bytes, reply: Reply) -> None:
        """Send `reply` without blocking. A client repeats its request if the reply is lost."""


class Guard(Protocol):
    """The guard: the process beside the node that runs its scripts."""

    def tell(self, order: dict[str, object]) -> None:
        """Send an order of `zraft.hooks.guard.protocol` without blocking."""

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        """Extend the script lease of the `leader` run `seq` to `deadline_ms`; None means no deadline.

        Parameters
        ----------
        order
            The nodes that should campaign if this node dies, the preferred one first.
        now_ms
            The time of `Clock.now_ms`.
        """


class Digester(Protocol):
    """Makes digests of the state without stopping the event loop."""

    def begin(self, at: Index, make: Callable[[], Digests]) -> None:
        """Call `make` with the state as of this call, which is that after the entry `at`; cancel an earlier call."""

    def take(self) -> Digests | None:
        """Return the result, or why there is none; None if it is not ready. Called until it returns one."""

    def cancel(self) -> None:
        """End the work, if there is any."""


class InstantDigester:
    """A `Digester` for virtual time, in which computing takes none."""

    def __init__(self) -> None:
        self._digests: Digests | None = None

    def begin(self, at: Index, make: Callable[[], Digests]) -> None:
        """Call `make`."""
        self._digests = make()

    def take(self) -> Digests | None:
        """Return its result."""
        return self._digests

    def cancel(self) -> None:
        """Forget it."""
        self._digests = None


class Environment(msgspec.Struct, frozen=True):
    """All interfaces as one value."""

    clock: Clock
    random: Random
    network: Network
    disk: WriteQueue
    guard: Guard
    secrets: Random
    """A generator for secrets, which must be unpredictable."""
    digester: Digester = msgspec.field(default_factory=InstantDigester)
    budget: Budget | None = None
    """Decides when work pauses, if the clock does not."""


class Host(Protocol):
    """Facts that only the node process knows."""

    def hello(self) -> dict[str, Any]:
        """Return what a client must know of the cluster: its name, id, endpoints and limits."""

    def survey(self) -> Survey | None:
        """Return who answers at the addresses of the cluster's name; None without discovery, and before the first look-up."""

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process."""

    def warnings(self) -> list[str]:
        """Return the problems of the process, one sentence each."""

    def unfit(self) -> str:
        """Return the reason why this node should not lead; empty if it may."""
