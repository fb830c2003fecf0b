"""A node's process between two states, and the reports of other nodes that such a change outdates.

Nodes notice a start or a stop only after a moment, and a display may have their statuses of a second ago. Taken at
their word, those would blame the network for what the supervisor has done.
"""

from collections.abc import Mapping
from enum import StrEnum, auto

from msgspec.structs import replace

from zraft.raft.types import NodeId
from zraft.wire.requests import StallReason, Status
from zraft.wire.voter_count import ARRIVING, ARRIVING_S

RESUMING_MS = 5_000
"""How long the nodes may need to notice that a paused one is back."""


class Change(StrEnum):
    """What is happening to a process that the supervisor counts as running. The values follow "n1 is"."""

    STARTING = auto()
    """It has not answered yet."""
    RESUMING = auto()
    """It was paused until a moment ago."""
    STOPPING = auto()
    DOWN = auto()
    """Its connection has broken, and the supervisor has not said why yet."""


def is_starting(status: Status) -> bool:
    """Return whether a node is so new that its guard need not answer yet. Until that does, it is not healthy."""
    return status.uptime_s < ARRIVING_S


def excused(statuses: Mapping[NodeId, Status | None], changing: set[NodeId]) -> dict[NodeId, Status | None]:
    """Return the statuses without their complaints about the `changing` nodes."""
    return {name: each and _excused(each, changing) for name, each in statuses.items()}


def _excused(status: Status, changing: set[NodeId]) -> Status:
    if status.node in changing:
        return replace(status, unconnected=[], healthy=True)
    unheard = [name for name in changing if status.hindered.get(name) == StallReason.UNHEARD]
    return replace(
        status,
        unconnected=[name for name in status.unconnected if name not in changing],
        hindered=status.hindered | dict.fromkeys(unheard, ARRIVING),
    )
