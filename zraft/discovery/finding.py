"""Interprets a lookup for a client: which cluster is at the DNS name and who its members are, or why there is none.

A *lookup* is one round of discovery: a DNS query, and a `Hello` request to each address. A `Sighting` is the answer at
one address. Its cluster id is 0 if that node has no cluster yet.
"""

import socket
from collections import Counter
from collections.abc import Collection, Iterable
from typing import NamedTuple

import msgspec

from zraft.config import Config, Limits
from zraft.discovery.lookup import Lookup, Sighting
from zraft.discovery.members import node_of
from zraft.discovery.resolver import Resolver, resolver_of
from zraft.errors import ClusterReplaced, KeyRefused, Unavailable
from zraft.raft.types import NodeId
from zraft.text import one_line
from zraft.wire import decoding
from zraft.wire.names import is_member
from zraft.wire.sockets import is_own

_NAMED_MAX = 5
"""How many addresses or nodes a message names."""


class Found(NamedTuple):
    """A cluster, as its leader describes it, or else most of the nodes that answer."""

    cluster_id: int
    name: str
    members: tuple[NodeId, ...]
    limits: Limits
    staying: frozenset[NodeId] | None
    """The members, and any other nodes that answer; None if no leader has confirmed the members."""

    def gone(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Return those of `nodes` to which no connection is needed any more."""
        return [] if self.staying is None else [node for node in nodes if node not in self.staying]


class _Hello(msgspec.Struct, frozen=True):
    """The parts of an answer to `Hello` that describe the cluster."""

    cluster: str = "zraft"
    limits: dict[str, int] = {}


def cluster_in(lookup: Lookup, resolver: Resolver, cluster_id: int = 0) -> Found:
    """Find the cluster with this id in a lookup; for 0, the only cluster, or else the one with a replica on this host.

    Raises
    ------
    ClusterReplaced
        All addresses answer, and for another cluster.
    KeyRefused
        No address lets this process in.
    Unavailable
        It is not there; the message says what is.
    """
    if lookup.refusal:
        raise KeyRefused(lookup.refusal)
    # The nodes that have answered, grouped by the id of their cluster.
    clusters: dict[int, dict[NodeId, Sighting]] = {}
    for each in lookup.answers.values():
        if each is not None and each.cluster_id:
            clusters.setdefault(each.cluster_id, {})[each.node] = each
    if len(clusters) > 1 and not cluster_id:
        cluster_id = _local_cluster(lookup)
    if cluster_id in clusters or (len(clusters) == 1 and not cluster_id):
        return _described(clusters[cluster_id or next(iter(clusters))].values())
    # The cluster is not there, or the choice is ambiguous. The rest finds the right error.
    if not clusters:
        raise Unavailable(_absence(lookup, resolver))
    listed = " and ".join(f"{id:016x} ({_some(nodes)})" for id, nodes in sorted(clusters.items()))
    if not cluster_id:
        raise Unavailable(
            f"the name {resolver.name} leads to {len(clusters)} different clusters: {listed};"
            " stop the nodes of the wrong one, or choose one with ZRAFT_CLUSTER_ID or cluster.id"
        )
    if lookup.failure or None in lookup.answers.values():
        raise Unavailable(f"no node of cluster {cluster_id:016x} answers at the name {resolver.name}; only {listed}")
    raise ClusterReplaced(
        f"the name {resolver.name} leads to cluster {listed}, not to {cluster_id:016x}: that one was replaced;"
        " open a new client, or start the command again, with the configuration of the new cluster"
    )


def _local_cluster(lookup: Lookup) -> int:
    """Return the id of the cluster with a replica in this container or on this host; 0 unless there is exactly one."""
    local = {
        each.cluster_id
        for address, each in lookup.answers.items()
        if each is not None and each.host in ("", socket.gethostname()) and is_own(address.strip("[]"))
    }
    return local.pop() if len(local) == 1 else 0


def _described(sightings: Collection[Sighting]) -> Found:
    """Return the cluster as its leader describes it, or else as most nodes do.

    So the others outvote a node that is joining, or has missed its removal.
    """
    # How many nodes report each set of members.
    counts = Counter(frozenset(each.members) for each in sightings)
    best = max(sightings, key=lambda each: (each.leads, counts[frozenset(each.members)], len(each.members)))
    try:
        hello = decoding.convert(best.hello, _Hello)
        limits = decoding.convert(hello.limits, Limits)
    except msgspec.ValidationError as error:
        raise Unavailable(f"the answer of {best.node} cannot be read: {error}; check its version") from error
    members = tuple(sorted(best.members)) or (best.node,)
    staying = frozenset((*members, *(each.node for each in sightings))) if best.leads else None
    return Found(best.cluster_id, one_line(hello.cluster), members, limits, staying)


def _absence(lookup: Lookup, resolver: Resolver) -> str:
    """Return why a lookup shows no cluster, with advice."""
    name = resolver.name
    empty_nodes = [each for each in lookup.answers.values() if each is not None]
    if empty_nodes:
        return (
            f"the nodes at the name {name} have no cluster yet"
            f"{waiting_for(min(empty_nodes, key=lambda each: each.node).hello)}"
        )
    if lookup.obstacle:
        return f"a node at the name {name} {lookup.obstacle}; see zraft status on a node"
    if lookup.failure:
        return f"the name {name} cannot be looked up: {lookup.failure}; start the nodes, or correct the name"
    return (
        f"no node answers at the name {name} ({_some(lookup.answers)}; port {resolver.port + 1});"
        " start the nodes, or correct discovery.dns and discovery.port"
    )


def waiting_for(hello: object) -> str:
    """Return, after a colon, what a node without a cluster waits for; empty if it does not say."""
    said = hello.get("waiting") if isinstance(hello, dict) else None
    return f": {one_line(str(said))}" if said else ""


def _some(names: Collection[str]) -> str:
    """Return the first few names in order, and the number of the others."""
    more = f" and {len(names) - _NAMED_MAX} more" if len(names) > _NAMED_MAX else ""
    return ", ".join(sorted(names)[:_NAMED_MAX]) + more


def chosen_id(config: Config) -> int:
    """Return the configured cluster id; 0 if any cluster at the DNS name will do."""
    return config.cluster_id if config.cluster.id else 0


def located(config: Config) -> Config:
    """Return the configuration with the id, name, members and limits of the cluster now found at `discovery.dns`.

    Waits for a lookup, unless there is a recent one. Raises like `cluster_in`.
    """
    resolver = resolver_of(config)
    found = cluster_in(resolver.recent(), resolver, chosen_id(config))
    return msgspec.structs.replace(
        config,
        cluster=msgspec.structs.replace(config.cluster, id=f"{found.cluster_id:016x}", name=found.name),
        nodes=tuple(node_of(config, node) for node in found.members),
        limits=found.limits,
    )


def is_located(config: Config) -> bool:
    """Return whether a configuration with `discovery.dns` names a cluster and its members, as after `located`."""
    return bool(config.cluster.id and config.nodes) and all(is_member(node.client) for node in config.nodes)


def relocated(config: Config) -> Config:
    """Refresh a configuration's members by DNS, like `located`, but keep the known members while none answers."""
    try:
        return located(config)
    except Unavailable as error:
        if isinstance(error, ClusterReplaced) or not is_located(config):
            raise
        return config


class LookupReader:
    """Polls a resolver's lookups for a cluster without blocking; `cluster_id` is as for `cluster_in`."""

    def __init__(self, resolver: Resolver, cluster_id: int) -> None:
        self.resolver = resolver
        self.cluster_id = cluster_id
        self.trouble: Unavailable | KeyRefused | None = None
        """Why the cluster was not found in the last lookup that was read."""
        self._read: Lookup | None = None

    @property
    def has_news(self) -> bool:
        """Whether there is a recent lookup that has not been read."""
        return self.resolver.newest is not self._read and self.resolver.is_recent

    def read(self) -> Found | None:
        """Return the cluster in the newest lookup; None if no lookup is new, or on an error, kept in `trouble`."""
        if not self.has_news or (lookup := self.resolver.newest) is None:
            return None
        self._read = lookup
        self.trouble = None
        try:
            return cluster_in(lookup, self.resolver, self.cluster_id)
        except (Unavailable, KeyRefused) as error:
            self.trouble = error.with_traceback(None)
            return None


def lookups_for(config: Config) -> LookupReader:
    """Return a non-blocking reader of the lookups of a configuration's `discovery.dns`."""
    return LookupReader(resolver_of(config), chosen_id(config))
