"""Chooses the node to send a request to: the leader if it is known, otherwise each node in turn."""

import logging
from collections.abc import Iterable, Mapping

from zraft.client.transport.setbacks import UNCONNECTED, Reason, Setback, about_unreached_leader, grouped_reasons
from zraft.raft.types import NodeId
from zraft.text import one_line

_log = logging.getLogger("zraft.client")


class Route:
    """Tracks the leader and each node's recent failures, to choose the node for a client's next request.

    A node that did not answer is avoided for `suspicion_s`, even if others name it as leader: they may not know yet.
    `cluster` is the cluster's name, for error messages.
    """

    def __init__(self, nodes: Iterable[NodeId], suspicion_s: float, cluster: str = "") -> None:
        self._nodes = list(nodes)
        """All nodes, the least recently asked first."""
        self.of_cluster = f" of {cluster}" if cluster else ""
        """The text " of CLUSTER" to put after a node in messages; empty if the cluster's name is unknown."""
        self._suspicion_s = suspicion_s
        self.leader: NodeId | None = None
        """The leader, according to the newest answer."""
        self.absence = ""
        """Why DNS discovery has not found the cluster; empty if it has, or is not used."""
        self._suspected_until: dict[NodeId, float] = {}
        """For each node that has left a request unanswered: until when it is avoided."""
        self._unreachable_since: dict[NodeId, float] = {}
        """For each node that was not connected when last tried: since when."""
        self._reasons: dict[NodeId, Reason] = {}
        """Why each node did not serve its last request; absent if it did."""
        self._logged: dict[NodeId, str] = {}
        """The last trouble of each node that was logged. It is not logged again under the same leader."""
        self._named: dict[NodeId, NodeId | None] = {}
        """The leader that each node has named in its last refusal."""
        self.endpoints: Mapping[NodeId, str] = {}
        """The address of each node, for error messages."""
        self._served_by: NodeId | None = None
        """The last leader that has served a request, so that a change of leader is logged once."""
        self._led_in: dict[NodeId, int] = {}
        """The last term in which each node is known to have led."""
        self._busy: tuple[NodeId, float] | None = None
        """The leader whose last answer left this client's calls queued, and until when that explains a timeout."""

    def order(self, now: float, avoid: NodeId | None) -> list[NodeId]:
        """Return all nodes, best first: the leader, then the others in turn, then `avoid`, then suspected nodes."""
        return sorted(self._nodes, key=lambda node: self._rank(node, now, avoid))

    def order_for_any(self, now: float, avoid: NodeId | None) -> list[NodeId]:
        """Return all nodes for a read that any may answer, best first. Followers precede the leader, to relieve it."""
        # The leader's rank 0 becomes 1.5: after the other nodes, but before `avoid`.
        return sorted(self._nodes, key=lambda node: (self._rank(node, now, avoid) or 1.5, node == avoid))

    def _rank(self, node: NodeId, now: float, avoid: NodeId | None) -> int:
        """Return a node's place in `order`: 0 for the leader, 1 for others, 2 for `avoid`, and 3 if it is suspected."""
        if self._suspected_until.get(node, 0.0) > now:
            return 3
        if node == avoid:
            return 2
        return 0 if node == self.leader else 1

    def add(self, node: NodeId) -> None:
        """Add a node that joined later. It is asked first as long as no leader is known."""
        self._nodes.insert(0, node)

    def remove(self, node: NodeId) -> None:
        """Forget a node that has left the cluster."""
        self._nodes.remove(node)
        for table in (self._suspected_until, self._unreachable_since, self._reasons, self._logged, self._led_in):
            table.pop(node, None)

    def asked(self, node: NodeId) -> None:
        """Record that `node` was asked, which moves it to the end of the round-robin order."""
        self._nodes.remove(node)
        self._nodes.append(node)

    def served(self, node: NodeId, term: int = 0) -> None:
        """Record that `node` served a request for the leader, and so is the leader."""
        self.leader = node
        self.absence = ""
        self._led_in[node] = term
        self._named.pop(node, None)
        if node != self._served_by:
            after = f", after {self._served_by}" if self._served_by else ""
            _log.info("%s%s leads%s", node, self.of_cluster, after)
            self._served_by = node
            self._logged.clear()
        if self._reasons.pop(node, None) and self._logged.pop(node, None):
            _log.info("%s%s serves requests again", node, self.of_cluster)
        self._suspected_until.pop(node, None)

    def replaces(self, silent: NodeId, leader: NodeId, term: int, now: float) -> bool:
        """Record that `leader` leads in `term`; return whether that leader has replaced the node `silent`.

        A node that is cut off may name a leader of the past, which is no reason to leave a slow leader.
        """
        if leader not in self._nodes or term < max(self._led_in.values(), default=0):
            return False
        self._led_in[leader] = term
        if term <= self._led_in.get(silent, 0) or self.is_suspected(leader, now):
            return False
        self.silent(silent, now)
        self.leader = leader
        return True

    def is_suspected(self, node: NodeId, now: float) -> bool:
        """Return whether `node` has recently left a request unanswered."""
        return self._suspected_until.get(node, 0.0) > now

    def note_backlog(self, node: NodeId, now: float, *, has_backlog: bool) -> None:
        """Record whether calls still wait after an answer of the leader."""
        self._busy = (node, now + 2 * self._suspicion_s) if has_backlog else None

    def busy_leader(self, now: float) -> NodeId | None:
        """Return the leader if it is working through the calls of this client."""
        node, until = self._busy or (None, now)
        return node if now < until and node not in self._unreachable_since else None

    def refused(self, node: NodeId, leader: NodeId | None, reason: str, now: float) -> bool:
        """Record that `node` refused and named `leader`; return whether this hint is new, to be followed at once."""
        self._reasons[node] = Reason(Setback.REFUSED, reason)
        self._tell(logging.INFO, node, "has refused a request", reason)
        self._suspected_until.pop(node, None)
        self._named[node] = leader
        if leader is None or leader == node or leader not in self._nodes:
            self._forget_leader(node)
            return False
        is_new = leader != self.leader and self._suspected_until.get(leader, 0.0) <= now
        self.leader = leader
        return is_new

    def knows_no_leader(self, node: NodeId) -> bool:
        """Return whether `node` has named no leader in its last answer."""
        return node in self._named and self._named[node] is None

    def refused_any(self, node: NodeId, reason: str) -> None:
        """Record that `node` refused a read that any node may answer. The leader stays as it is."""
        self._reasons[node] = Reason(Setback.REFUSED, reason)
        self._tell(logging.INFO, node, "has refused a request", reason)
        self._suspected_until.pop(node, None)

    def silent(self, node: NodeId, now: float) -> None:
        """Record that `node` did not answer in time."""
        self._reasons[node] = Reason(Setback.SILENT)
        self._tell(logging.WARNING, node, "is silent")
        self._suspected_until[node] = now + self._suspicion_s
        self._forget_leader(node)

    def greeted(self, endpoint: str) -> None:
        """Record that a new client has asked `endpoint` for the list of nodes. It counts as silent until it answers."""
        self._reasons[endpoint] = Reason(Setback.SILENT)
        self.connected(endpoint)

    def transferring(self, node: NodeId) -> None:
        """Note for the error message of a timeout that `node` is behind a slow network."""
        self._reasons[node] = Reason(Setback.SLOW_NETWORK)

    def disconnected(self, node: NodeId, now: float) -> None:
        """Record that the connection to `node` broke."""
        self._reasons[node] = Reason(Setback.CONNECTION_LOST)
        self._tell(logging.WARNING, node, "is not connected", "the connection was lost")
        self._unreachable_since.setdefault(node, now)
        self._forget_leader(node)

    def unreachable(self, node: NodeId, now: float, why: str = "", setback: Setback = Setback.NOT_CONNECTED) -> None:
        """Record that the local socket refused a message because `node` is not connected."""
        self._reasons[node] = Reason(setback, why)
        self._unreachable_since.setdefault(node, now)
        if node == self._served_by or self.is_unreachable(node, now):  # A new client needs a moment to connect.
            self._tell(logging.WARNING, node, "is not connected", why)

    def connected(self, node: NodeId) -> None:
        """Record that the local socket accepted a message for `node`."""
        self._unreachable_since.pop(node, None)

    def is_unreachable(self, node: NodeId, now: float) -> bool:
        """Whether every attempt to send to `node` has failed for at least `suspicion_s`."""
        return now - self._unreachable_since.get(node, now) >= self._suspicion_s

    def answered_invalid(self, node: NodeId, reason: str) -> None:
        """Record that `node` sent a message that is not a valid answer."""
        self._reasons[node] = Reason(Setback.INVALID_ANSWER, reason)
        self._tell(logging.WARNING, node, "has sent an invalid answer", reason)

    def _tell(self, level: int, node: NodeId, trouble: str, why: str = "") -> None:
        """Log why requests are repeated: once, and not for each attempt."""
        if self._logged.get(node) != trouble:
            self._logged[node] = trouble
            detail = f" ({one_line(why)})" if why else ""
            _log.log(level, "%s%s %s%s; trying again", node, self.of_cluster, trouble, detail)

    def _forget_leader(self, node: NodeId) -> None:
        if self.leader == node:
            self.leader = None

    @property
    def is_disconnected(self) -> bool:
        """Whether none of the nodes that were tried was connected."""
        return bool(self._reasons) and self.setbacks.issubset(UNCONNECTED)

    @property
    def setbacks(self) -> set[Setback]:
        """What has become of the last attempts with the nodes that have not served."""
        return {reason.setback for reason in self._reasons.values()}

    def unreached_leader(self) -> str:
        """Return the advice if only followers answer; otherwise empty."""
        return about_unreached_leader(self._named, self._reasons, self.endpoints)

    def reasons(self) -> str:
        """Return why each node did not serve the request, for error messages."""
        return grouped_reasons(self._named, self._reasons) or "no node was asked yet"
