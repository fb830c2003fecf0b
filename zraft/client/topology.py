"""The nodes, endpoints and limits of a cluster, and how a client that knows only some endpoints learns them."""

import os

import msgspec

from zraft.client.status import ask
from zraft.config import Config, Limits
from zraft.errors import ConfigError, ProtocolError
from zraft.raft.types import NodeId
from zraft.wire import requests
from zraft.wire.codec import REPLY_KINDS, Codec, cluster_of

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

    @property
    def addressee(self) -> NodeId | None:
        """The node that must get all requests; None if any will do, so that it does not matter who has which address."""
        return next(iter(self.endpoints)) if self.single_node else None

    @classmethod
    def of(cls, config: Config) -> "Topology":
        """Return the topology that a configuration describes."""
        endpoints = {node.id: node.client for node in config.nodes}
        return cls(config.cluster_id, endpoints, config.limits, name=f"{config.cluster.name} ({config.path})")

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
            answers = ask(config.cluster_id, known, requests.Hello, _ASK_S).values()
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


class Discovery:
    """Learns the topology: sends a `requests.Hello` to each known endpoint until one answers.

    Parameters
    ----------
    source, boot_id
        How the client identifies itself in messages.
    patience_s
        How long an endpoint may stay silent before the next hello.
    """

    def __init__(self, source: str, boot_id: int, patience_s: float) -> None:
        self._source = source
        self._boot_id = boot_id
        self._patience_s = patience_s
        self._id = int.from_bytes(os.urandom(4))
        self._sent_at: dict[str, float] = {}

    def frames(self) -> list[bytes]:
        """Return the hello message. Its cluster id is 0, because the real one is not known yet."""
        return Codec(0, self._source, self._boot_id).encode(requests.Hello(self._id))

    def is_due(self, endpoint: str, now: float) -> bool:
        """Whether to send a hello to this endpoint now."""
        sent_at = self._sent_at.get(endpoint)
        return sent_at is None or sent_at + self._patience_s <= now

    def sent(self, endpoint: str, now: float) -> None:
        """Record that a hello was sent."""
        self._sent_at[endpoint] = now

    def wakes_at(self) -> float | None:
        """Return when the next hello is due; None while the first ones wait for a connection."""
        return min(self._sent_at.values()) + self._patience_s if self._sent_at else None

    def read(self, endpoint: str, frames: list[bytes]) -> Topology:
        """Return the topology that an answer from `endpoint` holds.

        For the node that answered, `endpoint` replaces its own entry: it works from here, which the node cannot know.

        Raises
        ------
        ProtocolError
            The message is not an answer to the hello.
        """
        codec = Codec(cluster_of(frames) or 0, self._source, self._boot_id)
        reply = codec.decode(frames, REPLY_KINDS).message
        if reply.id != self._id or reply.outcome != requests.Outcome.DONE:
            raise ProtocolError(f"not an answer to a hello: outcome {reply.outcome}")
        try:
            hello = msgspec.convert(reply.result, _Hello)
            limits = msgspec.convert(hello.limits, Limits)
        except msgspec.ValidationError as error:
            raise ProtocolError(f"not an answer to a hello: {error}") from error
        return Topology(codec.cluster_id, hello.nodes | {hello.node: endpoint}, limits)


def read_endpoints(reply: requests.Reply) -> dict[NodeId, str]:
    """Return the client endpoint of each node from an answer to a hello; empty if it cannot be read."""
    try:
        return msgspec.convert(reply.result, _Hello).nodes
    except msgspec.ValidationError:
        return {}
