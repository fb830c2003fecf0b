"""The endpoints of nodes that are discovered by DNS.

Such an endpoint names the node instead of an address, so it never changes. `wire.names` has the current addresses.
"""

from zraft.config import Config, Node
from zraft.raft.types import Endpoints, NodeId
from zraft.wire.names import endpoint_of


def endpoints_of(config: Config, node: NodeId) -> Endpoints:
    """Return the endpoints of a node, for a configuration with `discovery.dns`."""
    name = config.discovery.dns
    port = config.discovery.port
    assert name is not None, "the nodes are listed"
    # The ports for peers, clients and events follow each other.
    return Endpoints(*(endpoint_of(node, name, port + offset) for offset in range(3)))


def node_of(config: Config, node: NodeId, *, join: bool = False) -> Node:
    """Return the configuration entry, with its endpoints, for a node that is discovered by DNS."""
    at = endpoints_of(config, node)
    return Node(node, at.peer, at.client, at.events, join=join)
