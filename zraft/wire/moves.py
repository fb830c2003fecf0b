"""The messages with which a member at a new address asks the leader to record that address.

`zraft.replica.membership.moves` has the rules.
"""

import msgspec

from zraft.raft.types import Endpoints, EntryId, Index, Term


class AddressClaim(msgspec.Struct, frozen=True, array_like=True):
    """Tells another node the sender's current address."""

    term: Term
    endpoints: Endpoints
    disk_id: str
    last: EntryId | None = None
    """The sender's last log entry, if its log already lists it at this address."""
    former: tuple[Endpoints, ...] = ()
    """The sender's earlier addresses, according to its log."""
    proof: Index = 0
    """The number from the leader's last `AddressAnswer`. It shows that the leader reaches this address."""


class AddressAnswer(msgspec.Struct, frozen=True, array_like=True):
    """The answer to an `AddressClaim`, which is sent to the claimed address."""

    term: Term
    proof: Index
    """A number for the next `AddressClaim`; 0 from a node that does not lead."""
    refusal: str = ""
    """Why the member is not moved, with the fix; empty while the move is in progress."""


def may_be_clone(message: object) -> bool:
    """Return whether the sender of `message` may be a clone of a member.

    A node that does not know such a sender must not answer it at the address that it claims.
    """
    # A Raft message may have the flag `is_displaced`: its sender's log lists the sender at another address.
    return isinstance(message, AddressClaim | AddressAnswer) or getattr(message, "is_displaced", False)
