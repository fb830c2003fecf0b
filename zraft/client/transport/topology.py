"""The nodes, endpoints and limits of a cluster, and how a client that knows only some endpoints learns them.

A *hello* is the request to which a node answers with the cluster's nodes and limits. With DNS discovery, only the peer
port is configured, and a node's client port is the next one.
"""

from collections.abc import Iterable, Mapping

import msgspec

from zraft.client.transport.own_nodes import use_own_nodes
from zraft.client.transport.status import ask, refreshed
from zraft.config import Config, Limits
from zraft.config.members import with_members
from zraft.config.secret import keyring_of
from zraft.errors import ClusterReplaced, ConfigError, ProtocolError, Unavailable
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.wire import names, requests
from zraft.wire.decoding import convert
from zraft.wire.generations import NewestSeen
lazy from zraft.discovery.finding import Found, chosen_id, cluster_in, is_located, waiting_for
lazy from zraft.discovery.resolver import Resolver, resolver_at, resolver_of

_ASK_S = 0.8
"""How long to wait for nodes to list the others."""


class Topology(msgspec.Struct, frozen=True):
    """What a client must know about a cluster before it can send a request."""

    cluster_id: int
    endpoints: dict[NodeId, str]
    """The client endpoint of each node."""
    limits: Limits
    single_node: bool = False
    """Whether to ask only this one node, although the cluster has others."""
    name: str = ""
    """The cluster's name and configuration file, for error messages; empty when only endpoints are known."""
    keyring: Keyring | None = None
    """The keys with which to connect; None for plain text."""
    resolver: Resolver | None = None
    """The resolver of DNS discovery, if used. Until it finds nodes, there are no endpoints, and the id may be 0."""
    shortcuts: dict[str, str] = {}
    """The listen addresses of this host's nodes, by advertised endpoint. A pickled client takes them along."""
    newest: NewestSeen = msgspec.field(default_factory=NewestSeen)
    """The newest generation that has answered. Topologies that derive from this one share it."""

    @property
    def addressee(self) -> NodeId | None:
        """The node that must get all requests; None if any node may answer, at whichever address."""
        return next(iter(self.endpoints)) if self.single_node else None

    @classmethod
    def of(cls, config: Config) -> Topology:
        """Return the topology that a configuration describes."""
        endpoints = {node.id: node.client for node in with_members(config).nodes}
        listed = cls(
            config.cluster_id,
            endpoints,
            config.limits,
            name=f"{config.cluster.name} ({config.source})",
            keyring=keyring_of(config),
            shortcuts=use_own_nodes(config),
        )
        if config.discovery.dns is None:
            return listed
        known = endpoints if is_located(config) else {}
        return msgspec.structs.replace(
            listed, cluster_id=chosen_id(config), endpoints=known, resolver=resolver_of(config)
        )

    def endpoints_of(self, nodes: Iterable[NodeId]) -> dict[NodeId, str]:
        """Return the client endpoints of nodes that `resolver` finds."""
        resolver = self.resolver
        assert resolver is not None, "the nodes are listed"
        return {node: names.endpoint_of(node, resolver.name, resolver.port + 1) for node in nodes}

    def with_found(self, found: Found) -> Topology:
        """Return this topology with the cluster id, members and limits that a DNS lookup has found."""
        assert self.resolver is not None, "the nodes are listed"
        return msgspec.structs.replace(
            self,
            cluster_id=found.cluster_id,
            endpoints=self.endpoints if self.single_node else self.endpoints_of(found.members),
            limits=found.limits,
            name=f"{found.name} (the name {self.resolver.name})",
        )

    def present(self) -> Topology:
        """Return this topology with the current members, if DNS discovery finds any. May block for a lookup."""
        if self.resolver is not None:
            try:
                return self.with_found(cluster_in(self.resolver.recent(), self.resolver, self.cluster_id))
            except Unavailable as error:
                if isinstance(error, ClusterReplaced):
                    raise
        return self

    @classmethod
    def of_one(cls, config: Config, node: NodeId) -> Topology:
        """Return the topology for a client that asks only `node`.

        A configuration need not name a node that joined later. Then this asks the nodes that it names.

        Raises
        ------
        ConfigError
            Neither the configuration nor its nodes know a node of that name.
        """
        config = refreshed(config)
        whole = cls.of(config)
        known = whole.endpoints
        if node not in known:
            answers = ask(config.cluster_id, known, requests.Hello, _ASK_S, keyring=whole.keyring, is_all=True).values()
            reported: dict[NodeId, str] = {}
            for reply in answers:
                if reply is not None:
                    reported |= read_endpoints(reply)
            known = reported | known
        if node not in known:
            raise ConfigError(f"{node}: no such node; there are {', '.join(sorted(known))}")
        return msgspec.structs.replace(whole, endpoints={node: known[node]}, single_node=True)


class _Hello(msgspec.Struct, frozen=True):
    """The result of `requests.Hello`; unknown keys are ignored."""

    node: NodeId
    nodes: dict[NodeId, str]
    limits: dict[str, int] = {}
    discovery: str | None = None
    former: dict[NodeId, list[str]] = {}
    """The client endpoints that each node has left."""
    refusal: str = ""


def read_topology(cluster_id: int, endpoint: str, reply: requests.Reply, keyring: Keyring | None = None) -> Topology:
    """Parse the topology from a node's answer to a hello; raise `ProtocolError` if the answer is invalid.

    For the node that answered, `endpoint` replaces its own entry: it works from here, which the node cannot know. But
    if `endpoint` has a host name, and the cluster uses DNS discovery, all nodes are discovered through that name.
    """
    if reply.outcome != requests.Outcome.DONE:
        raise ProtocolError(f"not an answer to a hello: outcome {reply.outcome}")
    if not cluster_id:  # The node has no cluster yet.
        return _found_by_name(endpoint, reply, keyring)
    try:
        hello = convert(reply.result, _Hello)
        limits = convert(hello.limits, Limits)
    except msgspec.ValidationError as error:
        raise ProtocolError(f"not an answer to a hello: {error}") from error
    if hello.refusal:  # Its members are not those of the cluster that serves.
        raise ProtocolError(f"it {hello.refusal}")
    if hello.discovery is not None and names.host_name(endpoint):
        return _found_by_name(endpoint, reply, keyring)
    return Topology(cluster_id, hello.nodes | {hello.node: endpoint}, limits, keyring=keyring)


def _found_by_name(endpoint: str, reply: requests.Reply, keyring: Keyring | None) -> Topology:
    """Return an empty topology whose resolver discovers the cluster through the host name in `endpoint`."""
    name = names.host_name(endpoint)
    if name is None:
        raise ProtocolError(f"it has no cluster yet{waiting_for(reply.result)}")
    # The resolver needs the peer port, which is the one before the client port in `endpoint`.
    return Topology(
        0, {}, Limits(), keyring=keyring, resolver=resolver_at(name, int(endpoint.rpartition(":")[2]) - 1, keyring)
    )


def read_endpoints(reply: requests.Reply) -> dict[NodeId, str]:
    """Return the client endpoint of each node from an answer to a hello; empty if it cannot be read."""
    try:
        return convert(reply.result, _Hello).nodes
    except msgspec.ValidationError:
        return {}


def read_term(reply: requests.Reply) -> int:
    """Return the term in the answer to a hello; 0 from a node that has no cluster yet."""
    term = reply.result.get("term") if isinstance(reply.result, dict) else None
    return term if type(term) is int else 0


def read_moved(reply: requests.Reply, known: Mapping[NodeId, str]) -> set[NodeId]:
    """Return the nodes that have moved from their `known` client endpoint, according to the answer to a hello.

    A stale copy of such a node may still answer at the old endpoint.
    """
    try:
        former = convert(reply.result, _Hello).former
    except msgspec.ValidationError:
        return set()
    return {node for node, left in former.items() if known.get(node) in left}
