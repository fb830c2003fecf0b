"""How empty nodes that know only a DNS name bootstrap one cluster, or join the one that exists. No I/O.

The protocol has no messages of its own. A waiting node publishes its state, a `Standing`, in its answer to `Hello`, and
reads the states of the others in each `Lookup`. It publishes only what it has stored durably. A *pledge* is a node's
promise to be an initial voter of one proposed cluster, and of no other. `expect` is the configured number of nodes.

1. A node that hears of a cluster records its id, and never bootstraps one. It is an initial voter if it has pledged
   itself to just that cluster; otherwise it joins.
2. Otherwise it needs a *list*: a lookup that includes itself, in which every address answers and is empty, with at
   least `expect` ids, one process for each, and the same `expect` everywhere.
3. The lowest id of its list proposes that list, with a random cluster id. Its proposal is its own pledge.
4. A node without a pledge pledges itself to a proposal of the very list that it sees.
5. With the pledges of the whole list, the proposer records the cluster. If it sees another list, has waited too long or
   was restarted, it *gives up* instead.
6. Only that frees a pledge: never a timeout, since the proposer may have bootstrapped the cluster.

So a pledge counts for at most one bootstrap. Among fewer than twice `expect` nodes any two lists share a node, so there
is at most one cluster. An answer may be late by any time: a pledge that the proposer sees stands until the proposer
itself gives up, and a proposal that was given up stays so. None of this needs all addresses of the name, or addresses
from one lookup; so recent DNS answers may be merged (`answers`).

In the code, `standings` are the states of the empty nodes in a lookup, by id, and `listed` is the list of rule 2,
sorted; it is empty while there is no list. A `Sighting` is the answer at one address. A *stranger* is a node that
belongs to another cluster, and *twins* are two processes with one node id.
"""

from collections.abc import Callable, Iterable
from math import inf
from typing import Annotated, Any

import msgspec
from msgspec.structs import replace

from zraft.discovery.lookup import Lookup, Sighting
from zraft.raft.types import NodeId
from zraft.wire import decoding

PATIENCE_MS = 10_000.0
"""How long a node that proposes a new cluster waits for the others to accept."""
_NAMED_MAX = 5
ClusterId = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{16}\Z")]
"""A cluster's id: 16 hex digits, as in the option `cluster.id`."""
RandomId = Annotated[NodeId, msgspec.Meta(pattern=r"^[0-9a-f]{8}\Z")]
"""The id that a replica draws for itself: 8 hex digits."""


class Proposal(msgspec.Struct, frozen=True):
    """A cluster that a node proposes to bootstrap."""

    initial_voters: Annotated[tuple[RandomId, ...], msgspec.Meta(min_length=1)] = msgspec.field(name="founders")
    """The ids of the new cluster's voters, sorted; the first is the proposer."""
    number: int
    """The sequence number among the proposer's proposals, from 1."""
    cluster: ClusterId

    @property
    def proposer(self) -> NodeId:
        """The node that decides whether the cluster is bootstrapped."""
        return self.initial_voters[0]


class Identity(msgspec.Struct, frozen=True):
    """What a node stores about itself: its id, its cluster, and its bootstrap state."""

    node: RandomId
    cluster: ClusterId | None = None
    """The id of the node's cluster. Once set, it never changes."""
    pledge: Proposal | None = None
    given_up: int = 0
    """The number of the node's last own bootstrap proposal that it has abandoned."""
    has_log: bool = False
    """Whether the node's directory has ever had a log, so that a missing log means data loss."""

    @property
    def initial_voters(self) -> tuple[NodeId, ...]:
        """The initial voters of the node's cluster; empty unless the node is one of them."""
        return self.pledge.initial_voters if self.pledge is not None and self.pledge.cluster == self.cluster else ()


class Standing(msgspec.Struct, frozen=True):
    """The bootstrap state that a node without a cluster publishes in its answer to `Hello`."""

    expect: int
    pledge: Proposal | None
    given_up: int


class Terms(msgspec.Struct, frozen=True):
    """The configuration options that decide which cluster a node bootstraps or joins."""

    dns: str
    expect: int
    name: str
    """The configured `cluster.name`. Nodes with another name belong to another cluster."""
    cluster: ClusterId | None = None
    """The configured `cluster.id`. If set, the node joins that cluster or none."""
    join: bool = False
    """Whether the node only joins an existing cluster, and never bootstraps one."""


class Bootstrap:
    """Runs the bootstrap protocol for a node without a cluster, from its start until `identity.cluster` is set.

    After each `step`, the caller must store `identity` durably before it shows `hello` to anybody.
    """

    def __init__(self, identity: Identity, terms: Terms, random_bits: Callable[[int], int]) -> None:
        self.identity = identity
        self.waiting = f"waiting for the first look-up of {terms.dns}"
        """A status message that says what the node is waiting for."""
        self._terms = terms
        self._random_bits = random_bits
        self._pledged: set[NodeId] = set()
        """The nodes that are known to have accepted this node's proposal."""
        self._give_up_at = -inf
        """The deadline of this node's proposal. It starts in the past, so a restart gives a proposal up at once."""
        self._missed_since = inf
        """Since when the proposer has not answered."""

    def hello(self) -> dict[str, Any]:
        """Return this node's answer to a `Hello` request, with its id and its bootstrap state."""
        me = self.identity
        terms = self._terms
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
        """Advance the protocol with a new lookup: join a cluster, or propose, accept or complete a bootstrap."""
        seen = [each for each in lookup.answers.values() if each is not None and not self._is_stranger(each)]
        if clusters := {f"{each.cluster_id:016x}" for each in seen if each.cluster_id}:
            self._enter(clusters)  # Rule 1.
            return
        standings = {each.node: standing for each in seen if (standing := _standing_of(each)) is not None}
        obstacle = self._obstacle(lookup, standings)  # Rule 2.
        listed = () if obstacle else tuple(sorted(standings))
        self._follow_pledge(listed, standings, now_ms)  # Giving up, in rules 5 and 6.
        if listed and self.identity.pledge is None:
            lowest = listed[0]
            self._pledge(listed, standings[lowest].pledge, now_ms)  # Rules 3 and 4.
        if self._proposes():
            self._count(standings)  # Rule 5.
        self.waiting = f"waiting {self._awaited(obstacle, listed, standings, now_ms)}"

    # -- the rules -----------------------------------------------------------------------------------------------------

    def _enter(self, clusters: set[str]) -> None:
        """Adopt the id of the existing cluster that other nodes report, unless it is ambiguous."""
        pledge = self.identity.pledge
        if pledge is not None and pledge.cluster in clusters:
            clusters = {pledge.cluster}
        if len(clusters) == 1:
            self.identity = replace(self.identity, cluster=min(clusters))  # The only one.
        else:
            self.waiting = (
                f"waiting until {self._terms.dns} leads to one cluster, not to {_some(clusters)}; stop the nodes of"
                " the wrong one, or set cluster.id"
            )

    def _obstacle(self, lookup: Lookup, standings: dict[NodeId, Standing]) -> str:
        """Return why the nodes of a lookup cannot bootstrap a cluster yet; empty if they can."""
        dns = self._terms.dns
        if lookup.failure:
            return f"for a look-up of {dns} that succeeds: {lookup.failure}"
        for address, each in sorted(lookup.answers.items()):
            if each is not None and (self._is_stranger(each) or each.node not in standings):
                return f"until {dns} no longer leads to {each.node} at {address}, which belongs to another cluster"
        if twins := _twins_in(lookup):
            return f"until one process runs as {twins}; stop the copy, and delete its directory"
        if self._terms.cluster is not None or self._terms.join:
            return (
                f"for a node of the cluster at {dns};"
                f" with {'--join' if self._terms.join else 'cluster.id'}, none is bootstrapped"
            )
        if silent := [address for address, each in lookup.answers.items() if each is None]:
            why = f"a node there {lookup.obstacle}" if lookup.obstacle else f"every address of {dns} must run a node"
            return f"for an answer from {_some(silent)}: {why}"
        return self._shortage(standings)

    def _shortage(self, standings: dict[NodeId, Standing]) -> str:
        """Return why these empty nodes are not enough; empty if they are."""
        dns = self._terms.dns
        expect = self._terms.expect
        if others := [f"{node} has {each.expect}" for node, each in standings.items() if each.expect != expect]:
            return f"until all nodes have the same discovery.expect: this one has {expect}, {_some(others)}"
        if self.identity.node not in standings:
            return f"until {dns} leads to this node too; give the name its address, also while it is not ready"
        if len(standings) < expect:
            return f"for {expect} nodes at {dns} (discovery.expect); it leads to {len(standings)}"
        return ""

    def _follow_pledge(self, listed: tuple[NodeId, ...], standings: dict[NodeId, Standing], now_ms: float) -> None:
        """Abandon this node's proposal if it is expired or outdated, or drop a pledge to an abandoned proposal."""
        pledge = self.identity.pledge
        if pledge is None:
            return
        if self._proposes():
            if now_ms >= self._give_up_at or listed not in ((), pledge.initial_voters):
                self.identity = replace(self.identity, pledge=None, given_up=pledge.number)
        elif pledge.proposer in standings and standings[pledge.proposer].given_up >= pledge.number:
            self.identity = replace(self.identity, pledge=None)

    def _pledge(self, listed: tuple[NodeId, ...], proposal: Proposal | None, now_ms: float) -> None:
        """Propose a cluster of `listed` if this node has the lowest id; otherwise accept a matching `proposal`."""
        me = self.identity
        if listed[0] == me.node:
            cluster = f"{self._random_bits(64) or 1:016x}"  # On the wire, 0 means any cluster.
            self.identity = replace(me, pledge=Proposal(listed, me.given_up + 1, cluster))
            self._pledged = {me.node}
            self._give_up_at = now_ms + PATIENCE_MS
        elif proposal is not None and proposal.initial_voters == listed:
            self.identity = replace(me, pledge=proposal)

    def _count(self, standings: dict[NodeId, Standing]) -> None:
        """Bootstrap the proposed cluster once all its initial voters have accepted the proposal."""
        proposal = self.identity.pledge
        assert proposal is not None
        self._pledged |= {node for node, each in standings.items() if each.pledge == proposal}
        if self._pledged.issuperset(proposal.initial_voters):
            self.identity = replace(self.identity, cluster=proposal.cluster)

    def _proposes(self) -> bool:
        """Return whether this node has a proposal of its own open."""
        return self.identity.pledge is not None and self.identity.pledge.proposer == self.identity.node

    def _is_stranger(self, seen: Sighting) -> bool:
        """Return whether a node has another cluster name or id, or belongs to a cluster without DNS discovery."""
        if seen.hello.get("cluster") != self._terms.name:
            return True
        is_wanted = self._terms.cluster in (None, f"{seen.cluster_id:016x}")
        return seen.cluster_id != 0 and not (is_wanted and "discovery" in seen.hello)

    # -- status messages -----------------------------------------------------------------------------------------------

    def _awaited(
        self, obstacle: str, listed: tuple[NodeId, ...], standings: dict[NodeId, Standing], now_ms: float
    ) -> str:
        """Return what this node waits for, as the words that follow "waiting" in its status."""
        pledge = self.identity.pledge
        if pledge is None:
            return obstacle or f"for {listed[0]} to propose a cluster of {_some(listed)}"
        if self._proposes():
            return obstacle or f"for the pledges of {_some(set(pledge.initial_voters) - self._pledged)}"
        self._missed_since = inf if pledge.proposer in standings else min(self._missed_since, now_ms)
        if now_ms < self._missed_since + PATIENCE_MS:
            return f"for {pledge.proposer} to bootstrap the cluster of {_some(pledge.initial_voters)}"
        return (
            f"for an answer from {pledge.proposer}, which may have bootstrapped a cluster with this node;"
            " if it is gone for good, stop all nodes and empty their storage.directory"
        )


def _standing_of(seen: Sighting) -> Standing | None:
    """Parse the bootstrap state in a node's answer; None if it is missing or invalid."""
    try:
        decoding.convert(seen.node, RandomId)
        return decoding.convert(seen.hello.get("founding"), Standing)
    except msgspec.ValidationError:
        return None


def _twins_in(lookup: Lookup) -> str:
    """Return a node id that several processes use, with their addresses; empty if there is none.

    That prevents a bootstrap, because each of the processes could pledge itself to another proposal.
    """
    # For each node id, one address of each of its processes, by the boot id of that process.
    processes: dict[NodeId, dict[int, str]] = {}
    for address, each in sorted(lookup.answers.items()):
        if each is not None:
            processes.setdefault(each.node, {}).setdefault(each.boot_id, address)
    return next(
        (
            f"{node}, not those at {_some(addresses.values())}"
            for node, addresses in processes.items()
            if len(addresses) > 1
        ),
        "",
    )


def _some(names: Iterable[str]) -> str:
    """Return the first few names in order, and the number of the others."""
    ordered = sorted(names)
    more = f" and {len(ordered) - _NAMED_MAX} more" if len(ordered) > _NAMED_MAX else ""
    return ", ".join(ordered[:_NAMED_MAX]) + more
