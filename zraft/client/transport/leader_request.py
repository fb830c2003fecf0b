"""Requests that only the leader answers and that may safely be repeated: membership, hook pauses and backups.

These requests are rare. So each one is sent to all nodes at once: every node but the leader refuses it, and a new
leader is found even if no node has named it yet.

A *link* is the connection to one node. A request is *unresolved* while it may still have an effect: it was sent, and
not refused. A *hello* asks a node for the list of all nodes.
"""

import logging
from collections.abc import Callable, Mapping
from math import inf

import msgspec

from zraft.client.transport.setbacks import Reason, Setback, about_unreached_leader, grouped_reasons, unserved_error
from zraft.client.transport.topology import Topology, read_endpoints, read_moved
from zraft.errors import OutcomeUnknown, Unavailable
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire import requests
from zraft.wire.decoding import convert
from zraft.wire.link import Channel, Connector, check_cluster
from zraft.wire.requests import Outcome, Reply
from zraft.wire.waiting import readable

PAUSE_S = 0.05
"""The pause before the next attempt with a node that refused or was not connected."""
IN_PROGRESS_PAUSE_S = 0.01
"""The pause before polling a node again that is still working on the answer."""
LAST_ANSWER_S = 1.0
"""How long after its last answer a node may answer the retry of a change, even beyond the deadline."""
_log = logging.getLogger("zraft.client")


class _Link(Channel):
    """The connection to one node, and the requests sent over it."""

    def __init__(self, connector: Connector, endpoint: str, addressee: NodeId | None) -> None:
        super().__init__(connector, endpoint, addressee)
        self.unresolved: set[int] = set()
        """Ids of requests that were handed to ZeroMQ and whose outcome is unknown."""
        self.due_at = 0.0
        """When to send the request next."""
        self.reason = Reason(Setback.NOT_CONNECTED)
        """Why the node has not served the request."""
        self.named: NodeId | None = None
        """The leader in the node's last refusal."""
        self.refused_at = -inf
        """When the node last refused the request."""
        self.doubted_at = -inf
        """When the node last answered that the outcome is unknown."""
        self.was_silent = False
        """Whether the node has ever left a request unanswered, so that the warning is logged only once."""

    @property
    def awaits_retry_until(self) -> float:
        """Until when to wait for the answer to a retry, after the request's deadline has passed.

        That is `LAST_ANSWER_S` after the node's last refusal. An answer that the outcome is unknown leaves its request
        unresolved for good, so it counts only while a later request is unanswered.
        """
        is_unanswered = self.reason.setback is Setback.SILENT
        answered_at = max(self.refused_at, self.doubted_at) if is_unanswered else self.refused_at
        return answered_at + LAST_ANSWER_S if self.unresolved else -inf


class LeaderClient:
    """Sends idempotent requests to the leader, one at a time, by trying all nodes.

    `patience_s` is how long a node may stay silent before it is asked again.
    """

    def __init__(self, topology: Topology, patience_s: float) -> None:
        self._patience_s = patience_s
        self._connector = Connector("inquiry", topology.cluster_id, topology.keyring, topology.newest)
        self._links: dict[NodeId, _Link] = {}
        self._hello_ids: set[int | None] = set()
        """Ids of unanswered questions for the list of nodes."""
        self._addressee = topology.addressee
        self._answered: NodeId = ""
        """The link on which the last answer has arrived. It need not lead to the node of its name."""
        self._extra_s = 0.0
        """How much longer than its timeout the present request may take, since the leader has said that it needs it."""
        self.on_wait: Callable[[str], object] = lambda why: None
        """Called with the reason each time the leader says so."""
        self._stays = False
        """Whether `stay` has tied this client to one node."""
        self._connect(topology.endpoints)

    def close(self) -> None:
        """Close all connections, and drop the messages that are still pending."""
        self._connector.close()

    @property
    def reasons(self) -> dict[NodeId, Reason]:
        """Why each node has not served the last request."""
        return {node: link.reason for node, link in sorted(self._links.items())}

    def stay(self) -> None:
        """Close all connections but the one on which the last answer has arrived, and make no new ones."""
        self._stays = True
        for name in self._links.keys() - {self._answered}:
            self._links.pop(name).close()

    def ask(
        self,
        make_request: Callable[[int], requests.Request],
        until: float,
        *,
        changes: bool,
        check_with: str = "zraft member list",
        on_progress: Callable[[], float] | None = None,
    ) -> Reply:
        """Send a request until the leader answers; return a reply whose outcome is DONE or INVALID.

        `make_request` builds the request from its id, and `until` is the monotonic deadline. If the request `changes`
        something, a lost answer leaves its outcome unknown; the error then suggests the command `check_with`.
        `on_progress` is called each time a node says that it is working on the answer, and returns the new deadline.
        The client then stays with that node.

        Raises
        ------
        AccessDenied
            The client's key does not allow the request.
        Unavailable
            No leader answered in time, or another cluster did (`ClusterReplaced`). Nothing happened.
        OutcomeUnknown
            The request was sent and not answered in time.
        """
        for link in self._links.values():
            link.due_at = 0.0
            link.unresolved.clear()  # Ignore answers to earlier requests.
        self._extra_s = 0.0
        while (now := monotonic()) < until + self._extra_s:
            for link in self._links.values():
                if link.due_at <= now:
                    self._send(link, make_request, now)
            wakes_at = min([until + self._extra_s, *(link.due_at for link in self._links.values())])
            ready = readable([link.socket for link in self._links.values()], wakes_at - now)
            for name, link in [(name, link) for name, link in self._links.items() if link.socket in ready]:
                reply = self._receive(link) if self._links.get(name) is link else None  # `_follow` replaces links.
                if reply is None:
                    continue
                self._answered = name
                if reply.outcome != Outcome.REFUSED:  # The only refusal that `_receive` returns is a progress report.
                    return reply
                if on_progress is not None:
                    self.stay()
                    until = on_progress()
                    break
            # `check_cluster` raises errors which say that nothing happened. That would be wrong for an unresolved
            # change.
            if not (changes and any(link.unresolved for link in self._links.values())):
                check_cluster(self._links.values())
        if changes and (reply := self._await_retries()) is not None:
            return reply
        raise self._timeout_error(changes, check_with)

    def _await_retries(self) -> Reply | None:
        """Wait for the retries that were sent just before the deadline; return the leader's answer, if it comes.

        Otherwise a change that all nodes refuse would at times have an unknown outcome, and a leader that has said why
        the outcome is unknown would at times be called silent.
        """
        for name, link in list(self._links.items()):
            while self._links.get(name) is link and (left_s := link.awaits_retry_until - monotonic()) > 0:
                reply = self._receive(link) if readable([link.socket], left_s) else None
                if reply is not None and reply.outcome != Outcome.REFUSED:
                    return reply
        return None

    def _connect(self, endpoints: Mapping[NodeId, str]) -> None:
        for node, endpoint in endpoints.items():
            if node not in self._links and self._addressee in (None, node) and not self._stays:
                self._links[node] = _Link(self._connector, endpoint, self._addressee)

    def _follow(self, hello: Reply) -> None:
        """Connect to the nodes that have joined or moved."""
        if self._addressee is None and not self._stays:
            for node in read_moved(hello, {node: link.endpoint for node, link in self._links.items()}):
                self._links.pop(node).close()
        self._connect(read_endpoints(hello))

    def _send(self, link: _Link, make_request: Callable[[int], requests.Request], now: float) -> None:
        """Send the request on a link if that is possible and useful, and set when the link is due again."""
        if link.unresolved and link.is_transferring():  # A second answer would have to wait for the first.
            link.due_at = now + self._patience_s
            return
        if (id := link.send(make_request(0))) is None:
            link.due_at = now + PAUSE_S
            link.named = None
            if link.failures.trouble:
                link.reason = Reason(Setback.REFUSED, link.failures.trouble)
            return
        if link.unresolved and link.reason.setback is Setback.SILENT and not link.was_silent:
            link.was_silent = True
            _log.warning("%s is silent; the request is sent again", link.endpoint)
        link.unresolved.add(id)
        link.reason = Reason(Setback.SILENT)
        link.due_at = now + self._patience_s

    def _receive(self, link: _Link) -> Reply | None:
        """Process one message; return it if it is the leader's answer, or says that this is in progress."""
        if (reply := link.receive()) is None:
            link.reason = Reason(Setback.INVALID_ANSWER, str(link.mistake))
            return None
        if reply.id in self._hello_ids:
            self._hello_ids.remove(reply.id)
            self._follow(reply)
            return None
        if reply.id not in link.unresolved:
            return None
        requests.check_allowed(reply)
        if reply.outcome not in (Outcome.REFUSED, Outcome.UNKNOWN):
            return reply
        if reply.outcome == Outcome.REFUSED:
            link.unresolved.remove(reply.id)
            link.refused_at = monotonic()
        else:
            link.doubted_at = monotonic()
        link.reason = Reason(Setback.REFUSED, reply.message)
        link.named = reply.leader
        if reply.outcome == Outcome.REFUSED and isinstance(reply.result, int):  # The leader first stops the job.
            self._extra_s = max(self._extra_s, reply.result / 1_000)
            self.on_wait(reply.message)
        if reply.outcome == Outcome.REFUSED and reply.result == requests.IN_PROGRESS:
            link.due_at = monotonic() + IN_PROGRESS_PAUSE_S
            return reply
        link.due_at = monotonic() + PAUSE_S
        leader_link = self._links.get(reply.leader or "")
        leader_may_be_elsewhere = (
            reply.leader is not None
            and leader_link is not link
            and (leader_link is None or leader_link.reason.setback is not Setback.SILENT)
        )
        if leader_may_be_elsewhere:  # It may have joined or moved, so ask for the list of nodes.
            self._hello_ids.add(link.send(requests.Hello(0)))
        return None

    def _timeout_error(self, changes: bool, check_with: str) -> Unavailable | OutcomeUnknown:
        named = {node: link.named for node, link in self._links.items()}
        reasons = grouped_reasons(named, self.reasons)
        if changes and any(link.unresolved for link in self._links.values()):
            return OutcomeUnknown(
                f"the request was sent and not answered in time ({reasons}); it may still be carried out; "
                f"check with {check_with}, or repeat it, which does no harm"
            )
        endpoints = {node: link.endpoint for node, link in self._links.items()}
        return unserved_error("", reasons, about_unreached_leader(named, self.reasons, endpoints))


def read_result[Result](reply: Reply, kind: type[Result]) -> Result:
    """Return the result of a reply whose outcome is DONE; raise `Unavailable` if it cannot be decoded."""
    try:
        return convert(reply.result, kind)
    except msgspec.ValidationError as error:
        raise Unavailable(
            f"a node's answer cannot be read: {error}; check that all nodes run the same version"
        ) from error
