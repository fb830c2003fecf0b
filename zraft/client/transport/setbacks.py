"""Why a node has not served a client's request, and the error that follows if none has."""

from collections.abc import Mapping
from enum import Enum, auto
from typing import NamedTuple

from zraft.errors import Unavailable
from zraft.raft.types import NodeId
from zraft.wire.names import present

NO_MAJORITY_ADVICE = "is a majority of the nodes up? zraft status"
_OR_TRANSFERS = ", or is transferring leadership"
"""The end of a node's refusal. It is left out of messages unless the node names itself as the leader."""


class Setback(Enum):
    """How the last attempt to send a request to a node has failed."""

    NOT_CONNECTED = auto()
    NAME_UNRESOLVED = auto()
    KEY_UNCHECKED = auto()
    """The node has no majority, so it cannot tell whether the client's key is valid."""
    CONNECTION_LOST = auto()
    SILENT = auto()
    SLOW_NETWORK = auto()
    REFUSED = auto()
    INVALID_ANSWER = auto()


UNCONNECTED = (Setback.NOT_CONNECTED, Setback.NAME_UNRESOLVED, Setback.KEY_UNCHECKED)
_UNREACHED = (*UNCONNECTED, Setback.CONNECTION_LOST, Setback.SILENT)
_WORDS = {
    **dict.fromkeys(UNCONNECTED, "not connected"),
    Setback.CONNECTION_LOST: "connection lost",
    Setback.SILENT: "silent",
    Setback.SLOW_NETWORK: "is behind a slow network and needs a longer timeout",
    Setback.REFUSED: "refused",
    Setback.INVALID_ANSWER: "sent an invalid answer",
}


class Reason(NamedTuple):
    """Why a node has not served a request. `detail` comes from the node or the socket, and is only displayed."""

    setback: Setback
    detail: str = ""

    def __str__(self) -> str:
        if not self.detail:
            return _WORDS[self.setback]
        return self.detail if self.setback is Setback.REFUSED else f"{_WORDS[self.setback]} ({self.detail})"


def grouped_reasons(named: Mapping[NodeId, NodeId | None], reasons: Mapping[NodeId, Reason]) -> str:
    """Return each reason once, after its nodes: ``n1 n2: not connected; n3: does not lead``.

    `named` has the leader in each node's last refusal, and `reasons` why each node did not serve.
    """
    nodes_by_reason: dict[str, list[NodeId]] = {}
    for node, reason in sorted(reasons.items()):
        short = str(reason) if named.get(node) == node else str(reason).removesuffix(_OR_TRANSFERS)
        nodes_by_reason.setdefault(short.removeprefix("this node "), []).append(node)
    return "; ".join(f"{' '.join(nodes)}: {reason}" for reason, nodes in nodes_by_reason.items())


def about_unreached_leader(
    named: Mapping[NodeId, NodeId | None], reasons: Mapping[NodeId, Reason], endpoints: Mapping[NodeId, str]
) -> str:
    """Return advice if the client reaches only followers, and not the leader that they name; otherwise ""."""
    unreached = {node for node, reason in reasons.items() if reason.setback in _UNREACHED}
    # The leaders that the answering nodes name. Advice is given only if they agree on one.
    leaders = {named.get(node) for node in reasons.keys() - unreached} - {None}
    leader = leaders.pop() if len(leaders) == 1 else None
    if leader is None or leader not in unreached or leader not in endpoints:
        return ""
    is_silent = reasons[leader].setback is Setback.SILENT
    advice = "it is slow or cut off: zraft status" if is_silent else "check that address and firewalls"
    return f"this client reaches only followers, not their leader {leader} at {present(endpoints[leader])}; {advice}"


def unserved_error(of_cluster: str, reasons: str, advice: str) -> Unavailable:
    """Return the error for a request that has had no effect. Without other `advice`, a majority may be missing."""
    what = f"no node{of_cluster} served the request in time ({reasons})"
    error = Unavailable(f"{what}; nothing happened; {advice or NO_MAJORITY_ADVICE}")
    error._may_lack_majority = not advice  # Read by `may_lack_majority`.
    return error


def may_lack_majority(error: Unavailable) -> bool:
    """Return whether the likely cause of an error is that too few nodes are up."""
    return error._may_lack_majority
