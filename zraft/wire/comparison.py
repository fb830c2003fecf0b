"""The messages with which nodes compare their states and report differences; see `replica.divergence.node`.

The leader compares in two ways. Each node keeps a short *checksum* of its answers to every log entry. And when a
TICK entry orders it, each node makes a *digest* of the whole state of its machines. The leader collects both with an
`Inquiry`, and each node answers with a `Report`.
"""

from typing import Annotated

import msgspec

from zraft.raft.types import Index, NodeId, Term

ANSWERS = "answers"
"""What is compared: the answers of a machine to one log entry."""
STATE = "state"
"""What is compared: the whole state of a machine after one log entry."""


class Difference(msgspec.Struct, frozen=True):
    """Nodes whose copies of a state machine differ; an item of ``differences`` in ``zraft status`` and ``verify``."""

    machine: str
    seen_in: str
    """`ANSWERS` or `STATE`."""
    after: Index
    """The last entry at which the nodes are known to have agreed; 0 if they were never compared before."""
    at: Index
    """The entry at which they differ."""
    groups: tuple[tuple[NodeId, ...], ...]
    """The nodes that were compared, in groups that agree; the largest first."""
    majority: tuple[NodeId, ...]
    """The group that is a majority of the voters; empty if none is."""
    cure: str
    """What to do about it."""

    @property
    def nodes(self) -> list[NodeId]:
        """The nodes that differ from the majority; all of them if there is none."""
        return sorted(node for group in self.groups for node in group if node not in self.majority)

    def outvotes(self, node: NodeId) -> bool:
        """Return whether `node` differs from a majority that agrees."""
        return bool(self.majority) and node in self.nodes

    @property
    def text(self) -> str:
        """One sentence that names the nodes, the machine and the entries."""
        what = f"in the {self.seen_in} of the state machine {self.machine}"
        when = f"it began between entries {self.after} and {self.at}"
        if not self.majority:
            groups = " | ".join(map(" ".join, self.groups))
            return f"{groups} have diverged {what}, and no majority agrees; {when}"
        verb = "has diverged" if len(self.nodes) == 1 else "have diverged"
        return f"{' '.join(self.nodes)} {verb} from {' '.join(self.majority)} {what}; {when}"

    @property
    def advice(self) -> str:
        """The fix, as it follows `text`."""
        return f"fix: {self.cure}"


class DigestOrder(msgspec.Struct, frozen=True, array_like=True):
    """The data of a TICK entry at which each node makes digests of its state."""

    within_ms: Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
    """How long the leader waits for the digests."""
    machines: tuple[str, ...] = ()
    """The machines to digest; empty for all."""


class Digests(msgspec.Struct, frozen=True, array_like=True):
    """The digests of one node after one log entry."""

    at: Index
    machines: dict[str, bytes] = {}
    failure: str = ""
    """Why some or all are missing."""


class Finding(msgspec.Struct, frozen=True, array_like=True):
    """What the leader has found when it compared one machine; the other fields are those of `Difference`."""

    machine: str
    seen_in: str
    after: Index
    at: Index
    values: dict[NodeId, bytes]
    """The checksum or digest of each node."""
    majority: tuple[NodeId, ...]


class Inquiry(msgspec.Struct, frozen=True, array_like=True):
    """The leader asks a node for a `Report`, and tells it the findings from earlier reports."""

    term: Term
    compared: Index
    """The checksums up to this entry need not be sent again."""
    disputed: tuple[Index, ...]
    """Entries whose checksums are wanted nevertheless, because two nodes differ there."""
    digests_at: Index
    """The entry whose digests are wanted; 0 for none."""
    findings: tuple[Finding, ...]


class Report(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """Answers `Inquiry`."""

    term: Term
    first: Index
    checksums: bytes
    """Four bytes for each entry that the node has applied, from `first` on."""
    disputed: dict[Index, bytes]
    """The checksums of the disputed entries that the node has passed; empty for one that it does not know."""
    digests: Digests | None
    """None if they are not wanted, or not ready."""
    differences: tuple[Difference, ...]
    """The machines in which the node is known to differ."""
    verified: dict[str, Index]
    """By machine: the last entry at which its state was that of a majority."""
    is_fresh: bool
    """Whether the node has started, or got a snapshot, since its last report."""
    used: tuple[str, ...] = ()
    """The users' machines that the node has used since their states were last compared."""


class Verification(msgspec.Struct, frozen=True):
    """The result of `requests.VerifyRequest`."""

    index: Index
    """The log entry after which the states were compared."""
    nodes: tuple[NodeId, ...]
    """All members."""
    digests: dict[str, dict[NodeId, str]]
    """By machine and node: the digest of the state, in hexadecimal."""
    differences: tuple[Difference, ...]
    not_compared: dict[NodeId, str]
    """For each node of which a digest is missing: why."""


_decode_order = msgspec.msgpack.Decoder(DigestOrder).decode


def read_order(data: bytes) -> DigestOrder | None:
    """Decode the data of a TICK entry; None if it orders nothing."""
    try:
        return _decode_order(data) if data else None
    except msgspec.MsgspecError, ValueError:
        return None
