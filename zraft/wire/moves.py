"""The messages by which a member at a new address asks for its move; see `zraft.replica.membership.moves`."""

import msgspec

from zraft.raft.types import Endpoints, EntryId, Index, Term


class AddressClaim(msgspec.Struct, frozen=True, array_like=True):
    """Says where the sender is."""

    term: Term
    endpoints: Endpoints
    disk_id: str
    last: EntryId | None = None
    """The end of its log, if that log has it at this address."""
    former: tuple[Endpoints, ...] = ()
    """From where its log has moved it."""
    proof: Index = 0
    """From the leader's last `AddressAnswer`. It shows that the leader reaches this address."""


class AddressAnswer(msgspec.Struct, frozen=True, array_like=True):
    """Is sent to the claimed address."""

    term: Term
    proof: Index
    """A number for the next `AddressClaim`; 0 from a node that does not lead."""
    refusal: str = ""
    """Why the member is not moved, with the fix; empty while the move is on its way."""


def may_be_clone(message: object) -> bool:
    """Return whether the sender of `message` may be a clone of a member.

    A node that does not know such a sender must not answer it at the address that it claims.
    """
    return isinstance(message, AddressClaim | AddressAnswer) or getattr(message, "is_displaced", False)
