"""The nodes, endpoints and limits of a cluster, and how a client that knows only some endpoints learns them."""

import msgspec

from zraft.client.status import ask
from zraft.config import Config, Limits
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, ProtocolError
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.wire import requests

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

    @property
    def addressee(self) -> NodeId | None:
        """The node that must get all requests; None if any will do, so that it does not matter who has which address."""
        return next(iter(self.endpoints)) if self.single_node else None

    @classmethod
    def of(cls, config: Config) -> "Topology":
        """Return the topology that a configuration describes."""
        endpoints = {node.id: node.client for node in config.nodes}
        return cls(
            config.cluster_id,
            endpoints,
            config.limits,
            name=f"{config.cluster.name} ({config.path})",
            keyring=keyring_of(config),
        )

    @classmethod
    def of_one(cls, config: Config, node: NodeId) -> "Topology":
        """Return the topology for a client that asks only `node`.

        A configuration need not name a node that joined later. Then this asks the nodes that it names.

        Raises
        ------
        ConfigError
            Neither the configuration nor its nodes know a node of that name.
        """
        whole = cls.of(config)
        known = whole.endpoints
        if node not in known:
            answers = ask(config.cluster_id, known, requests.Hello, _ASK_S, keyring=whole.keyring, is_all=True).values()
            known = {
                name: at for reply in answers if reply is not None for name, at in read_endpoints(reply).items()
            } | known
        if node not in known:
            raise ConfigError(f"{node}: no such node; there are {', '.join(sorted(known))}")
        return msgspec.structs.replace(whole, endpoints={node: known[node]}, single_node=True)


class _Hello(msgspec.Struct, frozen=True):
    """The result of `requests.Hello`; unknown keys are ignored."""

    node: NodeId
    nodes: dict[NodeId, str]
    limits: dict[str, int] = {}


def read_topology(cluster_id: int, endpoint: str, reply: requests.Reply) -> Topology:
    """Return the topology that the answer to a hello holds; raise `ProtocolError` if it is none.

    For the node that answered, `endpoint` replaces its own entry: it works from here, which the node cannot know.
    """
    if reply.outcome != requests.Outcome.DONE:
        raise ProtocolError(f"not an answer to a hello: outcome {reply.outcome}")
    try:
        hello = msgspec.convert(reply.result, _Hello)
        limits = msgspec.convert(hello.limits, Limits)
    except msgspec.ValidationError as error:
        raise ProtocolError(f"not an answer to a hello: {error}") from error
    return Topology(cluster_id, hello.nodes | {hello.node: endpoint}, limits)


def read_endpoints(reply: requests.Reply) -> dict[NodeId, str]:
    """Return the client endpoint of each node from an answer to a hello; empty if it cannot be read."""
    try:
        return msgspec.convert(reply.result, _Hello).nodes
    except msgspec.ValidationError:
        return {}
