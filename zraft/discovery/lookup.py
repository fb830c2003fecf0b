"""The result of a lookup: the addresses of the cluster's DNS name, and which node has answered at each."""

import re
from typing import Any

import msgspec

from zraft.raft.types import NodeId

_NODE_ID = re.compile(r"[A-Za-z0-9._-]{1,64}")
_HOST = re.compile(r"[A-Za-z0-9._-]{1,253}")


def is_node_id(value: object) -> bool:
    """Return whether a value is a valid node id. This needs a check, because any program may answer at an address."""
    return isinstance(value, str) and _NODE_ID.fullmatch(value) is not None


class Sighting(msgspec.Struct, frozen=True):
    """A node's answer to the discovery request `Hello`, at one address."""

    node: NodeId
    cluster_id: int
    """The id of the node's cluster; 0 if it belongs to none yet."""
    hello: dict[str, Any] = {}
    """The node's complete answer to `Hello`."""
    boot_id: int = 0
    """Identifies the process that has answered; it changes at each restart."""

    @property
    def leads(self) -> bool:
        """Whether the node says that it is the leader."""
        return self.hello.get("leader") == self.node

    @property
    def members(self) -> dict[NodeId, str]:
        """The members that the node knows, with their client endpoints."""
        found = self.hello.get("nodes")
        listed = found.items() if self.cluster_id and isinstance(found, dict) else ()
        return {node: str(endpoint) for node, endpoint in listed if is_node_id(node)}

    @property
    def host(self) -> str:
        """The name of the node's container or pod; empty if the answer has none."""
        found = self.hello.get("host")
        return found if isinstance(found, str) and _HOST.fullmatch(found) else ""

    def has_barred(self, node: NodeId) -> bool:
        """Return whether the cluster keeps a node out, since a command has removed it."""
        barred = self.hello.get("barred")
        return isinstance(barred, list | tuple) and node in barred


class Lookup(msgspec.Struct, frozen=True):
    """One round of discovery: the addresses of the DNS name, and which node has answered at each."""

    number: int
    """The sequence number of this lookup within the process."""
    answers: dict[str, Sighting | None]
    """The answer at each address; None where nothing has answered, or the handshake has failed."""
    failure: str = ""
    """Why the DNS query has failed; then the addresses are those of the last query that succeeded."""
    obstacle: str = ""
    """Why handshakes fail at some address, worded so that it can follow "a node" in a sentence."""
    refusal: str = ""
    """The message of `KeyRefused`, if no address lets this process in, and waiting will not help."""
    is_partial: bool = False
    """Whether the name server returns only a subset each time, so that its recent answers were merged."""

    def leader_of(self, cluster_id: int) -> Sighting | None:
        """Return the answer of a node that claims to lead the cluster `cluster_id`, if any."""
        found = filter(None, self.answers.values())
        return next((each for each in found if each.cluster_id == cluster_id and each.leads), None)

    def warning_for(self, cluster_id: int) -> str:
        """Return a warning if the DNS name also leads to a cluster other than `cluster_id`; otherwise ""."""
        for address, each in sorted(self.answers.items()):
            if each is not None and each.cluster_id not in (0, cluster_id):
                return (
                    f"{each.node} at {address} belongs to another cluster, {each.cluster_id:016x};"
                    " stop the nodes of the wrong one, or give each cluster its own discovery.dns"
                )
        return ""
