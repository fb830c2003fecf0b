"""What one look-up of the name has shown, and who has answered at its addresses."""

import re
from typing import Any

import msgspec

from zraft.raft.types import NodeId

_NODE_ID = re.compile(r"[A-Za-z0-9._-]{1,64}")
_HOST = re.compile(r"[A-Za-z0-9._-]{1,253}")


def is_node_id(value: object) -> bool:
    """Return whether a node can have this id. Anything may answer at an address."""
    return isinstance(value, str) and _NODE_ID.fullmatch(value) is not None


class Sighting(msgspec.Struct, frozen=True):
    """The answer to a `Hello` at one address."""

    node: NodeId
    cluster_id: int
    """0 for a node that belongs to no cluster yet."""
    hello: dict[str, Any] = {}
    """The whole answer."""
    boot_id: int = 0
    """Stands for the process that has answered."""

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
        """The name of its container or pod; empty if it does not say."""
        found = self.hello.get("host")
        return found if isinstance(found, str) and _HOST.fullmatch(found) else ""

    def has_barred(self, node: NodeId) -> bool:
        """Return whether the cluster keeps a node out, since a command has removed it."""
        barred = self.hello.get("barred")
        return isinstance(barred, list | tuple) and node in barred


class Lookup(msgspec.Struct, frozen=True):
    """The addresses of the name, and who has answered there."""

    number: int
    """Rises with each survey of a process."""
    answers: dict[str, Sighting | None]
    """By address; None where nothing has answered, or the handshake has failed."""
    failure: str = ""
    """Why the look-up has failed; then the addresses are those of the last one that succeeded."""
    obstacle: str = ""
    """Why handshakes fail at some address, in words that follow the name of a node."""
    refusal: str = ""
    """The message of `KeyRefused`, if no address lets this process in, and waiting will not help."""
    is_partial: bool = False
    """Whether the name server gives a part of the addresses each time; then these are those of its recent answers."""

    def leader_of(self, cluster_id: int) -> Sighting | None:
        """Return the answer of a node that leads that cluster, if there is one."""
        found = filter(None, self.answers.values())
        return next((each for each in found if each.cluster_id == cluster_id and each.leads), None)

    def warning_for(self, cluster_id: int) -> str:
        """Return what a node of that cluster should say if the name also leads to another one; otherwise an empty text."""
        for address, each in sorted(self.answers.items()):
            if each is not None and each.cluster_id not in (0, cluster_id):
                return (
                    f"{each.node} at {address} belongs to another cluster, {each.cluster_id:016x}; stop the nodes of the"
                    " wrong one, or give each cluster its own discovery.dns"
                )
        return ""
