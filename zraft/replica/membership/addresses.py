"""Finds each member's endpoints: from the log, unless the configuration or the operator overrides them."""

from collections.abc import Callable, Collection, Mapping

import msgspec

from zraft.config.endpoints import url_for_others
from zraft.raft.moves import move_of
from zraft.raft.types import Endpoints, Membership, NodeId, Order


class Addresses:
    """Finds the endpoints of each node, from the log, the configuration and the operator's moves.

    The first source that applies wins:

    1. `ahead`: where a newer log than this node's has the member.
    2. `orders`: what ``zraft member move`` was told on this host.
    3. The entry in the configuration, which the operator has written, unless the log has moved the member away from it.
    4. The membership. It has the nodes that have joined or moved.
    5. What this node has recorded before it had a log.

    Parameters
    ----------
    listed
        The nodes of the configuration.
    joined
        Nodes that the configuration marks as joined. For these, the configuration overrules the log. If a node has
        joined without this mark, its entry is older than the join, so the log applies.
    http
        The URLs of the gateways that the configuration names.
    recorded
        The members' endpoints that this node has recorded in its data directory; see `zraft.config.members`.
    """

    def __init__(
        self,
        listed: Mapping[NodeId, Endpoints],
        joined: Collection[NodeId] = (),
        http: Mapping[NodeId, str] | None = None,
        recorded: Mapping[NodeId, Endpoints] | None = None,
    ) -> None:
        self.listed = dict(listed)
        self._joined = frozenset(joined)
        self._http = dict(http or {})
        self._recorded = dict(recorded or {})
        self.ahead: Mapping[NodeId, Endpoints] = {}
        """The endpoints that members with a newer log than this node's have claimed; see `moves`."""
        self.orders: Mapping[NodeId, Order] = {}
        """The moves ordered by ``zraft member move``. Like `ahead`, the mapping is replaced, never mutated."""

    def of(self, membership: Membership) -> dict[NodeId, Endpoints]:
        """Return the endpoints of all members, or of all configured nodes while there are no members.

        Nodes without a known endpoint are missing.
        """
        nodes = membership.members or self._recorded | self.listed
        found = {node: self.one(node, membership) for node in nodes}
        return {node: at for node, at in found.items() if at is not None}

    def shown(self, membership: Membership) -> dict[NodeId, Endpoints]:
        """Return the members' endpoints as clients and operators should see them."""
        return self.of(membership)

    def logged(self, membership: Membership) -> dict[NodeId, Endpoints]:
        """Return the members' endpoints, preferring those in the log to any override."""
        return {node: membership.endpoints.get(node, at) for node, at in self.of(membership).items()}

    def former(self, membership: Membership) -> dict[NodeId, tuple[Endpoints, ...]]:
        """Return the previous endpoints of members that have moved. A clone may still answer there."""
        # A move has `to` only while it is in progress.
        return {node: move.former for node, move in (membership.moves or {}).items() if move.to is None}

    def http_of(self, node: NodeId, membership: Membership) -> str | None:
        """Return where the gateway of a node can be reached, if that is known, and holds for other hosts too."""
        listed = self._http.get(node)
        at = self.one(node, membership)
        url = listed if node in self._joined else (membership.http or {}).get(node, listed)
        return url if at is None else url_for_others(url, at.peer)

    def ordered(self, node: NodeId, membership: Membership) -> Endpoints | None:
        """Return where the operator has moved a member, until the log has a move of that member."""
        order = self.orders.get(node)
        logged = membership.endpoints.get(node, self._recorded.get(node))
        if order is None or logged == order.to:
            return None
        # An order without old endpoints is for the node of this host, and lasts while the configuration agrees.
        still_applies = self.listed.get(node) == order.to if order.old is None else logged == order.old
        return order.to if still_applies else None

    def one(self, node: NodeId, membership: Membership) -> Endpoints | None:
        """Return the endpoints of a node, if they are known."""
        if (override := self.ahead.get(node) or self.ordered(node, membership)) is not None:
            return override
        listed = self.listed.get(node)
        move = move_of(membership, node)
        if self.is_listed_anew(node, move.former if move else ()):
            return listed
        return membership.endpoints.get(node, listed or self._recorded.get(node))

    def is_listed_anew(self, node: NodeId, former: Collection[Endpoints]) -> bool:
        """Return whether the configuration overrules the log, in which the node has left the `former` endpoints.

        It does if it lists the node elsewhere. For a node that has never moved, it does if it marks the node as joined.
        """
        if node not in self.listed:
            return False
        if former:
            return self.listed[node] not in former
        return node in self._joined


class FoundAddresses(Addresses):
    """Endpoints of nodes under DNS discovery. They follow from the node id, whatever the membership says.

    `present` resolves an endpoint to its current address.
    """

    def __init__(
        self,
        listed: Mapping[NodeId, Endpoints],
        endpoints_of: Callable[[NodeId], Endpoints],
        present: Callable[[str], str],
    ) -> None:
        super().__init__(listed)
        self._endpoints_of = endpoints_of
        self._present = present

    def shown(self, membership: Membership) -> dict[NodeId, Endpoints]:
        """Return the members' endpoints, resolved to their current addresses."""
        found = self.of(membership).items()
        return {node: Endpoints(*map(self._present, msgspec.structs.astuple(at))) for node, at in found}

    def one(self, node: NodeId, membership: Membership) -> Endpoints | None:
        """Return the endpoints of a node."""
        return self._endpoints_of(node)
