"""The sockets of a client, and the event loop that serves them for its `ClientSession`.

A *link* is the connection to one node. A *hello* is the request to which a node answers with the cluster's id, nodes
and limits. A client that was given only some endpoints, the *seeds*, learns the cluster that way.

Each link has a *monitor*, a second socket on which ZeroMQ reports that the connection was made or has broken. A link
that refuses a message reads these reports itself, so the loop must then ask the link for them. To *probe* is to ask
other nodes who leads, while the leader is silent.
"""

from collections.abc import Callable, Container
from math import inf

import msgspec
import zmq

from zraft.client.transport.retries import PendingRequest
from zraft.client.transport.session import ClientSession
from zraft.client.transport.setbacks import Setback
from zraft.client.transport.topology import Topology, read_endpoints, read_moved, read_term, read_topology
from zraft.errors import ClusterReplaced, KeyRefused, ProtocolError
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.system.descriptors import Bell
from zraft.wire import names, requests
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import FIRST_ANSWER_MAX_S, Channel, Connector, check_cluster
from zraft.wire.sockets import Socket, replaced_after
from zraft.wire.waiting import IN, OUT, wait
lazy from zraft.discovery.finding import LookupReader

LEARN_EVERY_S = 1.0
"""How often a busy client asks for the list of nodes. Over time, all nodes that it knew may leave the cluster."""
PROBE_AFTER = 0.2
"""When a client starts to probe other nodes for a new leader, as a fraction of an attempt's timeout."""
PROBE_EVERY = 0.04
"""The interval between those probes, as a fraction of an attempt's timeout."""
PROBE_EVERY_MIN_S = 0.02
REPLACE_AFTER = 2
"""After how many timeouts of an attempt a connection without acknowledgements is replaced."""
LINGER_MS = 500
"""How long ZeroMQ may still send messages after the loop is closed."""


class Interrupted(BaseException):
    """Wraps an exception that a signal handler raised while the loop slept. No iteration is left unfinished."""


class Alarm(Bell):
    """Wakes the thread that sleeps in the event loop. Never closed, as a thread may ring during the last iteration."""

    is_needed = False
    """Whether a thread sleeps or is about to. That thread sets it; the thread that rings clears it."""

    def ring(self) -> None:
        """Wake the loop."""
        self.is_needed = False
        super().ring()


class EventLoop:
    """Sends a `ClientSession`'s due requests, and passes it the answers. One thread at a time may run the loop.

    `targets` is the cluster's topology, or seed endpoints to learn it from, connecting with `keyring`. A topology
    without endpoints gets them from its resolver. `patience_s` is how long an endpoint may stay silent before the next
    hello. `on_topology` is called once the cluster is known, and again when its nodes change.

    Raises
    ------
    zmq.ZMQError
        An endpoint is invalid.
    """

    def __init__(
        self,
        targets: Topology | list[str],
        session: ClientSession,
        alarm: Alarm,
        *,
        patience_s: float,
        on_topology: Callable[[Topology], None],
        keyring: Keyring | None = None,
    ) -> None:
        self._connector = Connector("client", 0, targets.keyring if isinstance(targets, Topology) else keyring)
        self._has_missed = False
        """Whether a link has refused a message in this iteration."""
        self._session = session
        self._alarm = alarm
        self._on_topology = on_topology
        self._patience_s = patience_s
        self._hello_at: dict[str, float] = {}
        """While the cluster is not known: when the next hello is due at each endpoint that has got one."""
        self._try_others_at = monotonic() + FIRST_ANSWER_MAX_S
        """When to try other addresses of the seeds' host names, since the address in use may be a paused node's."""
        self._topology: Topology | None = None
        """The cluster's id, endpoints and limits; None until they are known."""
        self._learn_at = monotonic() + LEARN_EVERY_S
        """When to ask for the list of nodes next. An answer that names an unknown leader triggers it earlier."""
        self._probe_at = inf
        """When to check next whether the leader is silent."""
        self._probes = 0
        """How often the other nodes were asked during the leader's current silence."""
        self._asked_for_nodes: dict[str, int] = {}
        """Links with an unanswered question for the list of nodes, and its id."""
        self._links: dict[str, Channel] = {}
        """The connections, by node id, or by endpoint while the cluster is not known."""
        self._readable: set[str] = set()
        """Links to poll for messages. Polling links without a request would slow down every iteration."""
        self._writable: set[str] = set()
        """Links that refused a message, to poll until one of them accepts it."""
        self._sources: list[tuple[Socket | int, int]] = []
        """The sockets and descriptors that the loop polls, each with its poll flags."""
        self._lookups: LookupReader | None = None
        """The reader of DNS discovery's results; None if the nodes are listed."""
        self._sought: Topology | None = None
        """The incomplete topology of a cluster that DNS discovery has not found yet."""
        try:
            if isinstance(targets, Topology):
                self._set_cluster(targets)
            else:
                self._replace_links(self._connect({endpoint: endpoint for endpoint in targets}))
        except zmq.ZMQError:
            self.close()
            raise

    @property
    def knows_cluster(self) -> bool:
        """Whether the cluster's id and endpoints are known, so that requests can be sent."""
        return self._topology is not None

    def close(self) -> None:
        """Close every socket. ZeroMQ still sends pending messages, for LINGER_MS."""
        if self._lookups is not None:
            self._lookups.resolver.remove_listener(self._alarm.ring)
        self._connector.close(LINGER_MS)

    def run_once(self, until: float | None = None) -> None:
        """Send what is due, sleep until something happens, process it, and fail calls whose deadline has passed.

        The loop wakes at the latest at `until`, on the monotonic clock.

        Raises
        ------
        Interrupted
            A signal handler raised an exception while the loop slept. The next call continues normally.
        """
        now = monotonic()
        if self._lookups is not None:
            self._follow_lookups(self._lookups, now)
        refused = self._send_hellos(now) if self._topology is None else self._send_due(now)
        has_missed = self._has_missed
        self._has_missed = False
        if has_missed:  # A link that has refused a message has read its monitor, so polling would not show the reports.
            for name in self._readable:
                self._take_reports(name, now)
        if refused != self._writable:
            self._writable = refused
            self._choose_sources()
        ready = self._sleep(self._sleep_s(now, until))
        if ready.pop(self._alarm.fileno(), None):
            self._alarm.clear()
        now = monotonic()
        if ready:
            self._process(ready, now)
        if has_missed:
            self._check_cluster(now)
        # After the answers, because they may have arrived in time; before a waiting caller checks its call again.
        self._session.expire(now, self._is_transferring)
        if now >= self._probe_at:
            self._probe(now)

    def _probe(self, now: float) -> None:
        """While the leader is silent, ask the other nodes round-robin who leads, with one request per node at most."""
        sent_at, silent = self._session.oldest_attempt() or (inf, "")
        self._probe_at = sent_at + PROBE_AFTER * self._patience_s
        if now < self._probe_at:
            if self._probes:
                self._probes = 0
                self._poll_awaited()
            return
        self._probe_at = now + max(PROBE_EVERY_MIN_S, PROBE_EVERY * self._patience_s)
        self._probes += 1
        if others := [node for node in self._links if node != silent and node not in self._asked_for_nodes]:
            node = others[self._probes % len(others)]
            self._poll_answers_of(node)
            self._ask_for_nodes(node)
            self._take_reports(node, now)  # A link that refuses the question has read its monitor.

    def _is_transferring(self, node: NodeId) -> bool:
        return self._links[node].is_transferring()

    def _sleep(self, timeout_s: float | None) -> dict[Socket | int, int]:
        try:
            return wait(self._sources, timeout_s)
        except zmq.ZMQError:
            raise
        except BaseException as error:
            raise Interrupted from error
        finally:
            self._alarm.is_needed = False

    def _sleep_s(self, now: float, until: float | None) -> float | None:
        """Return how long to sleep at most, None for no limit; 0 if a call was submitted in the meantime."""
        # Set this before reading the queues: a thread that appends after the read sees it, and rings.
        self._alarm.is_needed = True
        if self._topology is not None and self._session.has_new:
            return 0
        times = [at for at in (until, self._session.wakes_at(), *self._hello_at.values()) if at is not None]
        if self._topology is None and (self._writable or self._sought):
            times.append(now + RENEW_S)
        return min(self._probe_at, *times) - now if times else None

    # Sending

    def _send_hellos(self, now: float) -> set[str]:
        """Send a hello to each endpoint where one is due; return the endpoints that are not connected."""
        refused = set()
        if now >= self._try_others_at:
            self._try_others_at = now + FIRST_ANSWER_MAX_S
            for link in self._links.values():
                names.try_another(link.socket)
        for endpoint, link in self._links.items():
            if now < self._hello_at.get(endpoint, now):
                continue
            if link.send(requests.Hello(0)):
                self._hello_at[endpoint] = now + self._patience_s
                self._session.route.greeted(endpoint)
            else:
                self._missed(endpoint, now)
                self._hello_at.pop(endpoint, None)
                refused.add(endpoint)
        return refused

    def _send_due(self, now: float) -> set[str]:
        """Send the requests that are due; return the links to wait for: all of them if a request needs a connection."""
        for request in self._session.due(now):
            if not self._attempt(request, now):
                request.wait_for_connection(now)
        return set(self._links) if self._session.needs_connection else set()

    def _attempt(self, request: PendingRequest, now: float) -> bool:
        """Send `request` to the best node that is connected; return False if none is."""
        if request.avoid is not None and self._lookups is not None:  # A connection may lead to a former address.
            self._lookups.resolver.look()
        for node in self._session.order(request, now):
            self._poll_answers_of(node)
            if id := self._links[node].send(request.message, request.batch):
                self._session.sent(request, id, node, now)
                if self._probe_at == inf:
                    self._probe_at = now + PROBE_AFTER * self._patience_s
                if now >= self._learn_at:
                    self._learn_at = now + LEARN_EVERY_S
                    self._ask_for_nodes(node)
                return True
            self._missed(node, now)
        return False

    def _missed(self, name: str, now: float) -> None:
        """Record that a link has refused a message because it is not connected, and why it is not."""
        self._has_missed = True
        if self._lookups is not None:
            self._lookups.resolver.look()
        link = self._links[name]
        setback = Setback.NOT_CONNECTED
        if link.missing_address:
            setback = Setback.NAME_UNRESOLVED
        elif link.failures.lacks_majority:
            setback = Setback.KEY_UNCHECKED
        self._session.route.unreachable(name, now, link.obstacle, setback)

    # Receiving

    def _process(self, ready: dict[Socket | int, int], now: float) -> None:
        # Messages before broken connections: the answer may have arrived before the connection broke.
        for name in self._readable | self._writable:
            link = self._links[name]
            events = ready.get(link.socket, 0)
            if events & OUT:  # The socket accepts messages again, so it has connected.
                self._session.connected(now)
            if events & IN and self._receive(name, link, now):
                return
            if events & IN and link.mistake:
                self._check_cluster(now)
        for name in self._readable:
            if self._links[name].monitor in ready:
                self._take_reports(name, now)

    def _take_reports(self, name: str, now: float) -> None:
        """Read a link's socket monitor; if the connection has broken, retry the requests that wait there."""
        if self._links[name].take_reports():
            self._asked_for_nodes.pop(name, None)
            self._session.disconnected(name, now)

    def _check_cluster(self, now: float) -> None:
        """Fail the calls if only nodes of another cluster are left, or no node accepts the key."""
        try:
            check_cluster(self._links.values())
        except (ClusterReplaced, KeyRefused) as error:
            self._session.shut_out(error)
        for name in self._readable:  # Their monitors have been read.
            self._take_reports(name, now)

    def _receive(self, name: str, link: Channel, now: float) -> bool:
        """Process one message of a node; return True if it changed the links."""
        reply = link.receive()
        if reply is None:
            self._session.route.answered_invalid(name, str(link.mistake))
        elif self._topology is None:
            try:
                self._set_cluster(read_topology(link.cluster_id, name, reply, self._connector.keyring))
            except (ProtocolError, zmq.ZMQError) as error:
                self._session.route.answered_invalid(name, str(error))
            return self._links.get(name) is not link
        elif reply.id == self._asked_for_nodes.get(name):
            del self._asked_for_nodes[name]
            self._add_nodes(read_endpoints(reply), now, read_moved(reply, self._topology.endpoints))
            if self._probes and reply.leader is not None and (term := read_term(reply)):
                self._session.leader_named(reply.leader, term, now)
            return link.mistake is None
        else:
            self._session.received(name, reply, now, self._send_due)
            if reply.leader not in (None, name) and not self._may_serve(reply.leader or "", now):
                self._ask_for_nodes(name)  # The leader joined later, or has moved to another endpoint.
        return False

    # Nodes and links

    def _reaches(self, node: NodeId, now: float) -> bool:
        return node in self._links and not self._session.route.is_unreachable(node, now)

    def _may_serve(self, leader: NodeId, now: float) -> bool:
        """Return whether the leader's link seems usable. A node there that knows no leader may be a stale copy."""
        return self._reaches(leader, now) and not self._session.route.knows_no_leader(leader)

    def _ask_for_nodes(self, name: str) -> None:
        """Ask a node for the list of nodes, unless it was asked already or the client uses a single node."""
        is_fixed = self._topology is None or self._topology.single_node
        if not is_fixed and name not in self._asked_for_nodes and (id := self._links[name].send(requests.Hello(0))):
            self._asked_for_nodes[name] = id

    def _add_nodes(self, endpoints: dict[NodeId, str], now: float, moved: Container[NodeId] = ()) -> None:
        """Connect to nodes that have joined or `moved`, and to unreachable nodes that have another endpoint."""
        known = {} if self._topology is None else self._topology.endpoints
        if self._topology is not None and self._lookups is not None:
            endpoints = self._topology.endpoints_of(endpoints)
        others = {node: at for node, at in endpoints.items() if known.get(node) != at}
        new = {node: at for node, at in others.items() if node in moved or not self._reaches(node, now)}
        if not new or self._topology is None:
            return
        links = self._connect(new)
        for node in new:
            if node in self._links:
                self._session.disconnected(node, now)
                self._links[node].close()
            else:
                self._session.route.add(node)
        self._links |= links
        self._session.connected(now)
        self._choose_sources()
        self._topology = msgspec.structs.replace(self._topology, endpoints=known | new)
        self._session.route.endpoints = self._topology.endpoints
        self._on_topology(self._topology)

    def _follow_lookups(self, lookups: LookupReader, now: float) -> None:
        """Update the topology and the connections from a new result of DNS discovery, if there is one."""
        if self._sought is not None:
            lookups.resolver.look()
            self._session.route.absence = str(
                lookups.trouble or f"the name {lookups.resolver.name} is still being looked up"
            )
        if not lookups.has_news:
            return
        found = lookups.read()
        self._session.route.absence = str(lookups.trouble or "")
        if isinstance(lookups.trouble, ClusterReplaced | KeyRefused):
            self._session.shut_out(lookups.trouble)
        if found is not None and self._sought is not None:
            self._set_cluster(self._sought.with_found(found))
        elif found is not None and self._topology is not None and not self._topology.single_node:
            self._add_nodes(self._topology.endpoints_of(found.members), now)
            self._drop_nodes(found.gone(self._links), now)
        for link in self._links.values():
            names.renew(link.socket)

    def _drop_nodes(self, nodes: list[NodeId], now: float) -> None:
        if not nodes or self._topology is None:
            return
        for node in nodes:
            self._session.disconnected(node, now)
            self._session.route.remove(node)
            self._links.pop(node).close()
            self._asked_for_nodes.pop(node, None)
        self._readable, self._writable = self._readable - {*nodes}, self._writable - {*nodes}
        self._choose_sources()
        endpoints = {node: at for node, at in self._topology.endpoints.items() if node not in nodes}
        self._topology = msgspec.structs.replace(self._topology, endpoints=endpoints)
        self._on_topology(self._topology)

    def _set_cluster(self, topology: Topology) -> None:
        """Replace the links to the seeds by links to the nodes of the cluster."""
        links = self._connect(topology.endpoints, topology.addressee)
        for link in self._links.values():
            link.close()
        # A topology without endpoints is incomplete, until DNS discovery has found the nodes.
        self._topology, self._sought = (topology, None) if links else (None, topology)
        self._hello_at.clear()
        self._connector.set_cluster(topology.cluster_id, topology.newest)
        self._replace_links(links)
        if topology.resolver is not None:
            self._lookups = LookupReader(topology.resolver, topology.cluster_id)
            topology.resolver.add_listener(self._alarm.ring)
        if self._topology is None:
            return
        self._session.set_nodes(list(topology.endpoints), topology.name)
        self._session.route.endpoints = topology.endpoints
        self._on_topology(topology)

    def _connect(self, endpoints: dict[str, str], addressee: NodeId | None = None) -> dict[str, Channel]:
        """Open a link to each endpoint. If one is invalid, close them all and raise `zmq.ZMQError`."""
        links: dict[str, Channel] = {}
        options = replaced_after(REPLACE_AFTER * self._patience_s)
        names.prepare(endpoints.values())
        try:
            for name, endpoint in endpoints.items():
                links[name] = Channel(self._connector, endpoint, addressee, options=options)
        except zmq.ZMQError:
            for link in links.values():
                link.close()
            raise
        return links

    def _replace_links(self, links: dict[str, Channel]) -> None:
        self._links = links
        self._readable = set(links) if self._topology is None else set()
        self._writable = set()
        self._choose_sources()

    # Polling

    def _poll_answers_of(self, node: str) -> None:
        """Poll the link to `node`, and the links to the nodes that have not answered yet."""
        if node in self._readable:
            return
        self._links[node].take_reports()  # Discard earlier reports: they do not concern the next request.
        self._poll_awaited(node)

    def _poll_awaited(self, *more: str) -> None:
        """Poll only the links on which an answer is expected, and the links `more`."""
        self._readable = {*more, *self._session.awaited_nodes(), *self._asked_for_nodes} & set(self._links)
        self._choose_sources()

    def _choose_sources(self) -> None:
        """Rebuild the list of sockets and descriptors to poll, from `_readable` and `_writable`."""
        self._sources = [(self._alarm.fileno(), IN)]
        for name in self._readable | self._writable:
            link = self._links[name]
            events = (IN if name in self._readable else 0) | (OUT if name in self._writable else 0)
            self._sources.append((link.socket, events))
        self._sources += [(self._links[name].monitor, IN) for name in self._readable]
