"""What one look-up of the name has shown, and who has answered at its addresses."""

from typing import Any

import msgspec

from zraft.raft.types import NodeId


class Sighting(msgspec.Struct, frozen=True):
    """The answer to a `Hello` at one address."""

    node: NodeId
    cluster_id: int
    """0 for a node that belongs to no cluster yet."""
    hello: dict[str, Any] = {}
    """The whole answer."""


class Survey(msgspec.Struct, frozen=True):
    """The addresses of the name, and who has answered there."""

    number: int
    """Rises with each survey of a process."""
    answers: dict[str, Sighting | None]
    """By address; None where nothing has answered, or the handshake has failed."""
    failure: str = ""
    """Why the look-up has failed; then the addresses are those of the last one that succeeded."""
