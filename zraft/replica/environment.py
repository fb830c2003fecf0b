"""Interfaces of a replica to the outside: clock, randomness, network, disk and guard.

`zraft.replica` uses the outside only through them. The node process supplies the real implementations (`zraft.node`);
tests and the simulator supply virtual ones and run the same code.
"""

import random
from collections.abc import Iterable
from typing import Any, Protocol

import msgspec

from zraft.raft.types import NodeId
from zraft.storage.writequeue import WriteQueue
from zraft.wire.requests import Reply
from zraft.wire.scriptlease import PeerMessage

Random = random.Random
"""A seeded generator. The core and the replica have no other source of randomness."""


class Clock(Protocol):
    """Measures durations; gives wall time for display."""

    def now_ms(self) -> float:
        """Return milliseconds of CLOCK_BOOTTIME, which never jumps and includes time while suspended."""

    def wall_ms(self) -> int:
        """Return milliseconds since 1970, for display only; no decision depends on them."""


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


class Environment(msgspec.Struct, frozen=True):
    """All interfaces as one value."""

    clock: Clock
    random: Random
    network: Network
    disk: WriteQueue
    guard: Guard
    secrets: Random
    """A generator for secrets, which must be unpredictable."""


class Host(Protocol):
    """Facts that only the node process knows."""

    def hello(self) -> dict[str, Any]:
        """Return what a client must know of the cluster: its name, id, endpoints and limits."""

    def health(self) -> dict[str, Any]:
        """Return the fields of `Status` that concern the process."""

    def warnings(self) -> list[str]:
        """Return the problems of the process, one sentence each."""

    def unfit(self) -> str:
        """Return the reason why this node should not lead; empty if it may."""
