"""Generations of a cluster, as nodes store, send and report them. `zraft.replica.membership.generations` has the rules.

Each ``zraft cluster recover`` begins a *generation*. The nodes of one generation are a *side*. All sides have the same
cluster id and secret, but their logs have diverged and must never mix. A side *serves* while it has a leader. A node
that *stays out* takes no part in its cluster, because another side has served.

A side that serves is a *rival* of every other side. Each data directory has a `Mark`, which is a small file with its
generation and the rivals that the node has seen. Nodes of different sides learn of each other by `Presence`
messages.
"""

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from zraft.raft.types import Endpoints, Index, NodeId, Term
from zraft.wire.decoding import from_json

LEAP_MIN = 1_000_000
"""How far a recovery or a restore advances terms, indexes and revisions at least; see `zraft.machines.leap`."""
HOSTS_MAX = 64
"""How many former members a generation records; the oldest are forgotten first."""


class Generation(NamedTuple):
    """The id of a generation; a newer one is greater."""

    time_us: Index
    """The time of the recovery, in microseconds since 1970; also the term and the index at which its log begins."""
    id: Index
    """A random number."""


ORIGINAL = Generation(0, 0)
"""The generation of a cluster that was never recovered."""


class MemberHost(msgspec.Struct, frozen=True):
    """A member of some generation, with its address and its data directory as far as they are known."""

    node: NodeId
    endpoints: Endpoints | None
    disk_id: str


class Mark(msgspec.Struct, frozen=True):
    """What a data directory records about generations."""

    generation: Generation
    former: tuple[MemberHost, ...]
    """The members of earlier generations."""
    is_survivor: bool = False
    """Whether the recovery has created this data directory."""
    stays_out_for: tuple[NodeId, ...] = ()
    """The members of the side that served when this node began to stay out; empty if this node takes part."""
    rival: Generation = ORIGINAL
    """The newest other generation that this node has seen serving."""
    rival_hosts: tuple[MemberHost, ...] = ()
    """The members of such generations, and of other foundings that this node has met."""
    has_lost_data: bool = False
    """Whether the node has learned, while it was empty, that it is registered with another data directory."""

    @property
    def is_superseded(self) -> bool:
        """Whether another side has replaced this one, so that only another recovery can keep this node's data.

        That holds even if its own side has a quorum.
        """
        return bool(self.stays_out_for) or self.rival > self.generation

    def recovered(self, generation: Generation, members: Iterable[MemberHost]) -> Mark:
        """Return the mark after a recovery from this data directory, whose log has these members."""
        return Mark(generation, newest_hosts((*self.former, *self.rival_hosts, *members)), is_survivor=True)

    def encode(self) -> bytes:
        """Return the content of the generation file."""
        return msgspec.json.format(msgspec.json.encode(self)) + b"\n"

    @classmethod
    def decode(cls, data: bytes) -> Mark:
        """Return the mark in a generation file; raises `msgspec.MsgspecError` or ValueError."""
        return from_json(data, cls)


UNMARKED = Mark(ORIGINAL, ())


def newest_hosts(hosts: Iterable[MemberHost]) -> tuple[MemberHost, ...]:
    """Return the last `HOSTS_MAX` of these hosts, each once."""
    return tuple(dict.fromkeys(hosts))[-HOSTS_MAX:]


class Side(msgspec.Struct, frozen=True):
    """A generation as one of its nodes sees it."""

    generation: Generation
    leader: NodeId | None
    """The leader, if the node hears one: then the side *serves*."""
    members: tuple[NodeId, ...]
    disk_ids: tuple[str, ...] = ()
    """The data directories of its present and former members."""
    commit_index: Index = 0
    """0 if unknown."""
    last_write_index: Index = 0
    """The entry with the last command of a client; 0 if the log has none."""
    last_write_ms: int = 0
    """When that entry was written, in milliseconds since 1970; 0 if unknown."""
    has_joined_hosts: bool = False
    """Whether its nodes are added by ``zraft join``."""
    term: Term = 0
    """The term of its leader. Old data: 0 in generation files up to 0.17."""

    def is_fork_of(self, other: Side) -> bool:
        """Return whether two sides have different leaders in one term of one generation."""
        is_same_term = self.term == other.term and self.term != 0
        return self.generation == other.generation and is_same_term and self.leader != other.leader

    def is_related(self, disk_ids: Iterable[str]) -> bool:
        """Return whether another cluster shares a data directory with this side. Otherwise it is a stranger."""
        return not {*self.disk_ids}.isdisjoint(disk_ids)


class Presence(msgspec.Struct, frozen=True, array_like=True):
    """Describes the sender and its side. It passes between generations, and never reaches the Raft core."""

    term: Term
    side: Side
    address: str
    """The sender's peer endpoint."""
    hosts: tuple[MemberHost, ...] = ()
    """The members of its side."""
    former: tuple[MemberHost, ...] = ()
    """The members of earlier generations."""
    has_had_leader: bool = False
    """Whether the sender has had a leader since its start."""
    stays_out: bool = False
    """Whether the sender takes no part in its cluster, because another side has served."""
    asks: bool = False
    """Whether the receiver should answer with its own `Presence`."""


class NewestSeen(msgspec.Struct):
    """The newest generation that has answered a client; all connections of that client share it."""

    seen: set[Generation] = set()
    """A set, since threads can add to it without a lock."""

    @property
    def generation(self) -> Generation:
        """The newest generation seen."""
        # A copy, since another thread may add to the set meanwhile.
        return max(self.seen.copy()) if self.seen else ORIGINAL

    def accepts(self, generation: Generation) -> bool:
        """Note the generation of an answer; return False if a newer one has answered before."""
        self.seen.add(generation)
        return generation >= self.generation
