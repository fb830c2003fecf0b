"""Queries of the history and their results, encoded as msgpack. There are no commands.

===========  ===============
`Elections`  `ElectionsPage`
`Leaders`    `LeadersPage`
===========  ===============
"""

import msgspec

from zraft.raft.types import Ballot, NodeId, Term
from zraft.wire.decoding import lazy_decoder

MACHINE = "history"
"""The name under which the history is mounted."""
TERMS_MAX = 10_000
"""Number of elections kept; must be the same on every node."""
PAGE_MAX = 1_000
"""Elections or leaders on one page: about 100 KiB."""


class Elections(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=0, forbid_unknown_fields=True):
    """Reads the elections that were won, oldest first."""

    after: Term = 0
    """Only terms after this one: the last term on the previous page."""
    term: Term | None = None
    """Only this term."""


class Leaders(msgspec.Struct, frozen=True, array_like=True, gc=False, tag=1, forbid_unknown_fields=True):
    """Reads the leaders, oldest first; the fields are those of `Elections`."""

    after: Term = 0
    term: Term | None = None


class Election(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An election whose winner has committed an entry."""

    term: Term
    time_ms: int
    """Cluster time of the no-op entry at the start of the term."""
    ballot: Ballot


class Leadership(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The time of one leader, from its election to the next election."""

    node: NodeId
    term: Term
    from_ms: int
    """Time of its election by its own clock, in milliseconds since 1970."""
    from_time_ms: int
    """Cluster time of its election."""
    to_ms: int | None
    """Time of the next election by the clock of the next leader; None while this one leads."""
    to_time_ms: int | None
    """Cluster time of the next election; None while this one leads."""
    ended: str | None
    """The `Cause` of the next election; None while this one leads."""


class ElectionsPage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Elections`."""

    elections: list[Election]
    more: bool
    """Whether more elections follow; read them with `after`."""


class LeadersPage(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The result of `Leaders`."""

    leaders: list[Leadership]
    more: bool
    """Whether more leaders follow; read them with `after`."""


Query = Elections | Leaders

encode = msgspec.msgpack.Encoder().encode
decode_query = lazy_decoder(Query)
decode_elections = lazy_decoder(ElectionsPage)
decode_leaders = lazy_decoder(LeadersPage)


def describe(command: bytes) -> str:
    """Describe an invalid command, since the history has no valid ones."""
    return f"not a command of {MACHINE} ({len(command)} B)"
