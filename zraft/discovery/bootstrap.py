"""How empty nodes that know only a name found one cluster, or join the one that exists. No I/O.

There are no requests for this. A node that waits shows its `Standing` in its answer to `Hello`, and reads those of the
others in each `Lookup`. It shows only what it has stored.

1. A node that hears of a cluster records its id, and never founds one. It is a founder if it has pledged itself to just
   that cluster; otherwise it joins.
2. Otherwise it needs a *list*: a look-up that includes itself, in which every address answers and is empty, with at least
   `expect` ids, one process for each, and the same `expect` everywhere.
3. The lowest id of its list proposes that list, with a random cluster id. Its proposal is its own pledge.
4. A node without a pledge pledges itself to a proposal of the very list that it sees.
5. With the pledges of the whole list, the proposer records the cluster. If it sees another list, has waited too long or was
   restarted, it *gives up* instead.
6. Only that frees a pledge: never a timeout, since the proposer may have founded the cluster.

So a pledge counts for at most one founding. Among fewer than twice `expect` nodes any two lists share a node, so there is
at most one cluster. An answer may be late by any time: a pledge that the proposer sees stands until the proposer itself
gives up, and a proposal that was given up stays so. None of this needs all addresses of the name, or addresses from one
look-up; so recent look-ups may count together (`answers`).
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace

from zraft.discovery.lookup import Lookup, Sighting
from zraft.raft.types import NodeId

PATIENCE_MS = 10_000.0
"""How long a proposer waits for the pledges."""
_NAMED_MAX = 5
ClusterId = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{16}\Z")]
"""As `cluster.id` of a configuration."""
RandomId = Annotated[NodeId, msgspec.Meta(pattern=r"^[0-9a-f]{8}\Z")]


class Proposal(msgspec.Struct, frozen=True):
    """A cluster that a node wants to found."""

    initial_voters: Annotated[tuple[RandomId, ...], msgspec.Meta(min_length=1)] = msgspec.field(name="founders")
    """Sorted; the first one is the proposer."""
    number: int
    """Counts the proposals of the proposer, from 1."""
    cluster: ClusterId

    @property
    def proposer(self) -> NodeId:
        """The node that decides whether the cluster is founded."""
        return self.initial_voters[0]


class Identity(msgspec.Struct, frozen=True):
    """What a node stores about itself."""

    node: RandomId
    cluster: ClusterId | None = None
    """The cluster that it belongs to. Once it is set, it never changes."""
    pledge: Proposal | None = None
    given_up: int = 0
    """The number of the last proposal of its own that it has given up."""
    has_log: bool = False
    """Its directory has had a log, so one that is missing is lost."""

    @property
    def initial_voters(self) -> tuple[NodeId, ...]:
        """The first voters of its cluster, if it is one of them."""
        return self.pledge.initial_voters if self.pledge is not None and self.pledge.cluster == self.cluster else ()


class Standing(msgspec.Struct, frozen=True):
    """What a node without a cluster shows to the others."""

    expect: int
    pledge: Proposal | None
    given_up: int


class Terms(msgspec.Struct, frozen=True):
    """What the configuration says of the cluster."""

    dns: str
    expect: int
    name: str
    """Nodes with another `cluster.name` are strangers."""
    cluster: ClusterId | None = None
    """With `cluster.id`, a node joins that cluster or none."""
    join: bool = False
    """The node never founds a cluster."""


class Bootstrap:
    """One node without a cluster, from the start of its process until `identity.cluster` is set.

    After each `step`, the caller must store `identity` durably before it shows `hello` to anybody.

    Parameters
    ----------
    identity
        As it was stored.
    terms
        From the configuration.
    random_bits
        Returns so many random bits.
    """

    def __init__(self, identity: Identity, terms: Terms, random_bits: Callable[[int], int]) -> None:
        self.identity = identity
        self.waiting = f"waiting for the first look-up of {terms.dns}"
        """For what, as a sentence."""
        self._terms = terms
        self._random_bits = random_bits
        self._pledged: set[NodeId] = set()
        """The nodes that were seen with a pledge to this node's proposal."""
        self._give_up_at = -inf
        """So a proposal of an earlier process is given up at once."""
        self._missed_since = inf
        """Since when the proposer has not answered."""

    def hello(self) -> dict[str, Any]:
        """Return the answer to a `Hello`."""
        me, terms = self.identity, self._terms
        standing = msgspec.to_builtins(Standing(terms.expect, me.pledge, me.given_up))
        return {
            "node": me.node,
            "leader": None,
            "cluster": terms.name,
            "cluster_id": 0,
            "nodes": {},
            "discovery": terms.dns,
            "waiting": self.waiting,
            "founding": standing,
        }

    def step(self, lookup: Lookup, now_ms: float) -> None:
        """Decide what follows from a survey."""
        seen = [each for each in lookup.answers.values() if each is not None and not self._is_stranger(each)]
        if clusters := {f"{each.cluster_id:016x}" for each in seen if each.cluster_id}:
            self._enter(clusters)
            return
        standings = {each.node: standing for each in seen if (standing := _standing_of(each)) is not None}
        obstacle = self._obstacle(lookup, standings)
        listed = () if obstacle else tuple(sorted(standings))
        self._follow_pledge(listed, standings, now_ms)
        if listed and self.identity.pledge is None:
            self._pledge(listed, standings[listed[0]].pledge, now_ms)
        if self._proposes():
            self._count(standings)
        self.waiting = f"waiting {self._awaited(obstacle, listed, standings, now_ms)}"

    # -- the rules -----------------------------------------------------------------------------------------------------

    def _enter(self, clusters: set[str]) -> None:
        """Record the cluster that was heard of, unless it is unclear which one is meant."""
        pledge = self.identity.pledge
        if pledge is not None and pledge.cluster in clusters:
            clusters = {pledge.cluster}
        if len(clusters) == 1:
            self.identity = replace(self.identity, cluster=min(clusters))
        else:
            self.waiting = (
                f"waiting until {self._terms.dns} leads to one cluster, not to {_some(clusters)}; stop the nodes of"
                " the wrong one, or set cluster.id"
            )

    def _obstacle(self, lookup: Lookup, standings: dict[NodeId, Standing]) -> str:
        """Return what a survey lacks to be a list; empty if it is one."""
        dns = self._terms.dns
        if lookup.failure:
            return f"for a look-up of {dns} that succeeds: {lookup.failure}"
        for address, each in sorted(lookup.answers.items()):
            if each is not None and (self._is_stranger(each) or each.node not in standings):
                return f"until {dns} no longer leads to {each.node} at {address}, which belongs to another cluster"
        if twins := _twins_in(lookup):
            return f"until one process runs as {twins}; stop the copy, and delete its directory"
        if self._terms.cluster is not None or self._terms.join:
            return f"for a node of the cluster at {dns}; with {'--join' if self._terms.join else 'cluster.id'}, none is bootstrapped"
        if silent := [address for address, each in lookup.answers.items() if each is None]:
            why = f"a node there {lookup.obstacle}" if lookup.obstacle else f"every address of {dns} must run a node"
            return f"for an answer from {_some(silent)}: {why}"
        return self._shortage(standings)

    def _shortage(self, standings: dict[NodeId, Standing]) -> str:
        """Return why these empty nodes are not enough; empty if they are."""
        dns, expect = self._terms.dns, self._terms.expect
        if others := [f"{node} has {each.expect}" for node, each in standings.items() if each.expect != expect]:
            return f"until all nodes have the same discovery.expect: this one has {expect}, {_some(others)}"
        if self.identity.node not in standings:
            return f"until {dns} leads to this node too; give the name its address, also while it is not ready"
        if len(standings) < expect:
            return f"for {expect} nodes at {dns} (discovery.expect); it leads to {len(standings)}"
        return ""

    def _follow_pledge(self, listed: tuple[NodeId, ...], standings: dict[NodeId, Standing], now_ms: float) -> None:
        """Give up this node's own proposal if it is hopeless, or free a pledge that its proposer has given up."""
        pledge = self.identity.pledge
        if pledge is None:
            return
        if self._proposes():
            if now_ms >= self._give_up_at or listed not in ((), pledge.initial_voters):
                self.identity = replace(self.identity, pledge=None, given_up=pledge.number)
        elif pledge.proposer in standings and standings[pledge.proposer].given_up >= pledge.number:
            self.identity = replace(self.identity, pledge=None)

    def _pledge(self, listed: tuple[NodeId, ...], proposal: Proposal | None, now_ms: float) -> None:
        """Propose the list, or pledge this node to the `proposal` that the lowest id shows."""
        me = self.identity
        if listed[0] == me.node:
            cluster = f"{self._random_bits(64) or 1:016x}"  # On the wire, 0 means any cluster.
            self.identity = replace(me, pledge=Proposal(listed, me.given_up + 1, cluster))
            self._pledged, self._give_up_at = {me.node}, now_ms + PATIENCE_MS
        elif proposal is not None and proposal.initial_voters == listed:
            self.identity = replace(me, pledge=proposal)

    def _count(self, standings: dict[NodeId, Standing]) -> None:
        """Found the cluster once its whole list is pledged to it."""
        proposal = self.identity.pledge
        assert proposal is not None
        self._pledged |= {node for node, each in standings.items() if each.pledge == proposal}
        if self._pledged.issuperset(proposal.initial_voters):
            self.identity = replace(self.identity, cluster=proposal.cluster)

    def _proposes(self) -> bool:
        return self.identity.pledge is not None and self.identity.pledge.proposer == self.identity.node

    def _is_stranger(self, seen: Sighting) -> bool:
        """Return whether a node has another name or id of its cluster, or is in one whose nodes are listed."""
        if seen.hello.get("cluster") != self._terms.name:
            return True
        is_wanted = self._terms.cluster in (None, f"{seen.cluster_id:016x}")
        return seen.cluster_id != 0 and not (is_wanted and "discovery" in seen.hello)

    # -- what people are told ------------------------------------------------------------------------------------------

    def _awaited(
        self, obstacle: str, listed: tuple[NodeId, ...], standings: dict[NodeId, Standing], now_ms: float
    ) -> str:
        pledge = self.identity.pledge
        if pledge is None:
            return obstacle or f"for {listed[0]} to propose a cluster of {_some(listed)}"
        if self._proposes():
            return obstacle or f"for the pledges of {_some(set(pledge.initial_voters) - self._pledged)}"
        self._missed_since = inf if pledge.proposer in standings else min(self._missed_since, now_ms)
        if now_ms < self._missed_since + PATIENCE_MS:
            return f"for {pledge.proposer} to bootstrap the cluster of {_some(pledge.initial_voters)}"
        return (
            f"for an answer from {pledge.proposer}, which may have bootstrapped a cluster with this node; if it is gone for"
            " good, stop all nodes and empty their storage.directory"
        )


def _standing_of(seen: Sighting) -> Standing | None:
    """Return None for an answer that no node of this kind gives."""
    try:
        msgspec.convert(seen.node, RandomId)
        return msgspec.convert(seen.hello.get("founding"), Standing)
    except msgspec.ValidationError:
        return None


def _twins_in(lookup: Lookup) -> str:
    """Return an id under which several processes answer, and their addresses; empty if there is none. Each could pledge."""
    processes: dict[NodeId, dict[int, str]] = {}
    for address, each in sorted(lookup.answers.items()):
        if each is not None:
            processes.setdefault(each.node, {}).setdefault(each.boot_id, address)
    return next((f"{node}, not those at {_some(at.values())}" for node, at in processes.items() if len(at) > 1), "")


def _some(names: Iterable[str]) -> str:
    ordered = sorted(names)
    more = f" and {len(ordered) - _NAMED_MAX} more" if len(ordered) > _NAMED_MAX else ""
    return ", ".join(ordered[:_NAMED_MAX]) + more
