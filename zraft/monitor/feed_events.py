"""The kinds of events that the monitor makes itself, because no node can publish them, and how a feed is decoded."""

from collections.abc import Mapping

import msgspec

from zraft.raft.types import Index, NodeId, Term
from zraft.wire.event_reading import body_of, data_as
from zraft.wire.event_types import Body, ViolationEvent
from zraft.wire.events import Event
from zraft.wire.requests import EntryView

LOGS = "logs"
"""The kind of the events whose data is a `LogPart`."""


class GoneEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The connection to a node has broken, or another node answers at its address."""

    reached: NodeId = ""
    """That other node; empty for a broken connection."""


class SupervisorEvent(msgspec.Struct, frozen=True, kw_only=True):
    """The supervisor on this host has been found running, or not running."""

    runs: bool
    """Whether it runs. If not, no node is started again."""


class LogPart(msgspec.Struct, frozen=True):
    """What one node has said of its log."""

    last_index: Index = 0
    """The index of its newest entry."""
    term: Term = 0
    """The current term of the node."""
    entries: list[EntryView] = []
    """The entries that were asked for, oldest first."""
    refusal: str = ""
    """Why the node does not show its log."""


OwnBody = GoneEvent | SupervisorEvent | LogPart
FeedBody = Body | ViolationEvent | OwnBody
OWN_TYPES: Mapping[str, type[OwnBody]] = {"gone": GoneEvent, "supervisor": SupervisorEvent, LOGS: LogPart}
"""The struct for each of the monitor's own kinds."""
OWN_KIND_OF: Mapping[type, str] = {struct: kind for kind, struct in OWN_TYPES.items()}


def feed_body(event: Event) -> FeedBody | None:
    """Return the typed data of an event from a feed or a recording; None for an unknown kind or invalid data."""
    if event.kind in OWN_TYPES:
        return data_as(event, OWN_TYPES[event.kind])
    if event.kind == "violation":
        return data_as(event, ViolationEvent)
    return body_of(event)
