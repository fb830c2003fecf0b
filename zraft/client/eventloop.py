"""The sockets of a client, and the event loop that serves them for its `ClientSession`."""

import math
import os
import time
from collections.abc import Callable

import msgspec
import zmq

from zraft.client.session import ClientSession, PendingRequest
from zraft.client.topology import Discovery, Topology, read_endpoints
from zraft.errors import ProtocolError
from zraft.raft.types import NodeId
from zraft.system.descriptors import Bell
from zraft.wire import names, requests
from zraft.wire import sockets as frames
from zraft.wire.addressing import receive_outcome
from zraft.wire.codec import Codec, new_boot_id
from zraft.wire.link import Link
from zraft.wire.sockets import Context, Socket

LEARN_EVERY_S = 1.0
"""How often a busy client asks for the list of nodes. Over time, all nodes that it knew may leave the cluster."""
_NODES_ID = 1
"""The request id of every question for the list of nodes. `ClientSession` uses higher ids."""
_IN, _OUT = int(zmq.POLLIN), int(zmq.POLLOUT)
"""Plain numbers: combining the flags of an enumeration takes microseconds, for each node in each iteration."""


class Interrupted(BaseException):
    """Wraps an exception that a signal handler raised while the loop slept. No iteration is left unfinished."""


class Alarm(Bell):
    """Wakes the thread that sleeps in the event loop. It is never closed: a thread may ring as the last iteration ends."""

    is_needed = False
    """Whether a thread sleeps or is about to. That thread sets it; the thread that rings clears it."""

    def ring(self) -> None:
        """Wake the loop."""
        self.is_needed = False
        super().ring()


class EventLoop:
    """Sends what a `ClientSession` has due, and passes it the answers. One thread at a time may run it.

    Parameters
    ----------
    context
        The ZeroMQ context of the sockets.
    targets
        The cluster, or endpoints to learn it from.
    session
        Decides what is sent, and processes the answers.
    alarm
        Wakes the loop.
    patience_s
        How long an endpoint may stay silent before the next hello.
    on_topology
        Called with the cluster once it is known, and again when nodes have joined.

    Raises
    ------
    zmq.ZMQError
        An endpoint is invalid.
    """

    def __init__(
        self,
        context: Context,
        targets: Topology | list[str],
        session: ClientSession,
        alarm: Alarm,
        *,
        patience_s: float,
        on_topology: Callable[[Topology], None],
    ) -> None:
        self._context = context
        self._session = session
        self._alarm = alarm
        self._on_topology = on_topology
        self._source = f"client-{os.getpid()}-{os.urandom(4).hex()}"
        self._boot_id = new_boot_id()
        self._discovery = Discovery(self._source, self._boot_id, patience_s)
        self._codec: Codec | None = None
        """None until the cluster is known."""
        self._topology: Topology | None = None
        self._learn_at = time.monotonic() + LEARN_EVERY_S
        """When to ask for the list of nodes next. An answer that names an unknown leader triggers it earlier."""
        self._asked_for_nodes: set[str] = set()
        """Links with an unanswered question for the list of nodes."""
        self._links: dict[str, Link] = {}
        """By node, or by endpoint while the cluster is not known."""
        self._readable: set[str] = set()
        """Links to poll for messages. Polling links without a request would slow down every iteration."""
        self._writable: set[str] = set()
        """Links that refused a message, to poll until one of them accepts it."""
        self._sources: list[tuple[Socket | int, int]] = []
        """What the loop polls, with flags: the alarm and the links above."""
        if isinstance(targets, Topology):
            self._set_cluster(targets)
        else:
            self._replace_links(self._connect({endpoint: endpoint for endpoint in targets}))

    @property
    def knows_cluster(self) -> bool:
        """Whether the cluster is known."""
        return self._codec is not None

    def close(self) -> None:
        """Close every socket. ZeroMQ still sends pending messages, for LINGER_MS."""
        for link in self._links.values():
            link.close()

    def run_once(self, until: float | None = None) -> None:
        """Send what is due, sleep until something happens, process it, and fail calls whose deadline has passed.

        Parameters
        ----------
        until
            When to wake at the latest, on the monotonic clock.

        Raises
        ------
        Interrupted
            A signal handler raised an exception while the loop slept. The next call continues normally.
        """
        now = time.monotonic()
        refused = self._send_hellos(now) if self._codec is None else self._send_due(self._codec, now)
        if refused != self._writable:
            self._writable = refused
            self._choose_sources()
        ready = self._sleep(self._sleep_ms(now, until))
        if ready.pop(self._alarm.fileno(), None):
            self._alarm.clear()
        now = time.monotonic()
        if ready:
            self._process(ready, now)
        # After the answers, because they may have arrived in time; before a waiting caller checks its call again.
        self._session.expire(now, self._is_transferring)

    def _is_transferring(self, node: NodeId) -> bool:
        return self._links[node].is_transferring()

    def _sleep(self, ms: int) -> dict[Socket | int, int]:
        try:
            return dict(zmq.zmq_poll(self._sources, ms))
        except zmq.ZMQError:
            raise
        except BaseException as error:
            raise Interrupted from error
        finally:
            self._alarm.is_needed = False

    def _sleep_ms(self, now: float, until: float | None) -> int:
        """Return how long to sleep at most, -1 for no limit; 0 if a call was submitted in the meantime."""
        # Set this before reading the queues: a thread that appends after the read sees it, and rings.
        self._alarm.is_needed = True
        if self._codec is not None and self._session.has_new:
            return 0
        hello_at = self._discovery.wakes_at() if self._codec is None else None
        times = [at for at in (until, self._session.wakes_at(), hello_at) if at is not None]
        return max(0, math.ceil((min(times) - now) * 1_000)) if times else -1

    # Sending

    def _send_hellos(self, now: float) -> set[str]:
        """Send a hello to each endpoint where one is due; return the endpoints that are not connected."""
        refused = set()
        for endpoint, link in self._links.items():
            if not self._discovery.is_due(endpoint, now):
                continue
            if self._send(link, self._discovery.frames()):
                self._discovery.sent(endpoint, now)
                self._session.route.silent(endpoint, now)  # Until it answers: the route is replaced then.
            else:
                self._session.route.unreachable(endpoint, now, names.missing_address(link.socket))
                refused.add(endpoint)
                names.renew(link.socket)
        return refused

    def _send_due(self, codec: Codec, now: float) -> set[str]:
        """Send the requests that are due; return the links to wait for: all of them if a request needs a connection."""
        for request in self._session.due(now):
            if not self._attempt(request, codec, now):
                request.wait_for_connection(now)
        return set(self._links) if self._session.needs_connection else set()

    def _attempt(self, request: PendingRequest, codec: Codec, now: float) -> bool:
        """Send `request` to the best node that is connected; return False if none is."""
        id = self._session.new_id()
        parts = request.frames(codec, id)
        for node in self._session.order(request, now):
            self._poll_answers_of(node)
            if self._send(self._links[node], parts):
                self._session.sent(request, id, node, now)
                if now >= self._learn_at:
                    self._learn_at = now + LEARN_EVERY_S
                    self._ask_for_nodes(node)
                return True
            self._session.route.unreachable(node, now, names.missing_address(self._links[node].socket))
            names.renew(self._links[node].socket)
        return False

    def _send(self, link: Link, parts: list[bytes]) -> bool:
        try:
            frames.send(link.socket, parts)
        except zmq.Again:
            return False
        return True

    # Receiving

    def _process(self, ready: dict[Socket | int, int], now: float) -> None:
        # Messages before broken connections: the answer may have arrived before the connection broke.
        for name in self._readable | self._writable:
            link = self._links[name]
            events = ready.get(link.socket, 0)
            if events & _OUT:
                self._session.connected(now)
            if events & _IN and self._receive(name, link, now):
                return
        for name in self._readable:
            link = self._links[name]
            if link.monitor in ready and link.take_reports():
                self._asked_for_nodes.discard(name)
                self._session.disconnected(name, now)

    def _receive(self, name: str, link: Link, now: float) -> bool:
        """Process one message of a node; return True if it changed the links."""
        try:
            if self._codec is None:
                self._set_cluster(self._discovery.read(name, frames.receive(link.socket)))
                return True
            reply = receive_outcome(link.socket, self._codec, link.addressee)
        except (ProtocolError, zmq.ZMQError) as error:
            self._session.route.answered_invalid(name, str(error))
        else:
            if reply.id == _NODES_ID:
                self._asked_for_nodes.discard(name)
                self._add_nodes(read_endpoints(reply), now)
                return True
            self._session.received(name, reply, now)
            if reply.leader is not None and not self._reaches(reply.leader, now):
                self._ask_for_nodes(name)  # The leader joined later, or has moved to another endpoint.
        return False

    # Nodes and links

    def _reaches(self, node: NodeId, now: float) -> bool:
        return node in self._links and not self._session.route.is_unreachable(node, now)

    def _ask_for_nodes(self, name: str) -> None:
        """Ask a node for the list of nodes, unless it was asked already or the client uses a single node."""
        is_fixed = self._topology is None or self._topology.single_node
        if self._codec is None or is_fixed or name in self._asked_for_nodes:
            return
        if self._send(self._links[name], self._codec.encode(requests.Hello(_NODES_ID))):
            self._asked_for_nodes.add(name)

    def _add_nodes(self, endpoints: dict[NodeId, str], now: float) -> None:
        """Connect to nodes that have joined, and to unreachable nodes that have moved to another endpoint."""
        known = {} if self._topology is None else self._topology.endpoints
        new = {node: at for node, at in endpoints.items() if known.get(node) != at and not self._reaches(node, now)}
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
        self._on_topology(self._topology)

    def _set_cluster(self, topology: Topology) -> None:
        """Replace the links to the seeds by links to the nodes of the cluster."""
        links = self._connect(topology.endpoints, topology.addressee)
        for link in self._links.values():
            link.close()
        self._topology = topology
        self._codec = Codec(topology.cluster_id, self._source, self._boot_id)
        self._replace_links(links)
        self._session.set_nodes(list(topology.endpoints), topology.name)
        self._on_topology(topology)

    def _connect(self, endpoints: dict[str, str], addressee: NodeId | None = None) -> dict[str, Link]:
        """Open a link to each endpoint. If one is invalid, close them all and raise `zmq.ZMQError`."""
        links: dict[str, Link] = {}
        names.prepare(endpoints.values())
        try:
            for name, endpoint in endpoints.items():
                links[name] = Link(self._context, endpoint, addressee=addressee)
        except zmq.ZMQError:
            for link in links.values():
                link.close()
            raise
        return links

    def _replace_links(self, links: dict[str, Link]) -> None:
        self._links = links
        self._readable = set(links) if self._codec is None else set()
        self._writable = set()
        self._choose_sources()

    # Polling

    def _poll_answers_of(self, node: str) -> None:
        """Poll the link to `node`, and the links to the nodes that have not answered yet."""
        if node in self._readable:
            return
        self._links[node].take_reports()  # Earlier ones do not concern the request that is about to be sent.
        self._readable = {node, *self._session.awaited_nodes(), *self._asked_for_nodes} & set(self._links)
        self._choose_sources()

    def _choose_sources(self) -> None:
        self._sources = [(self._alarm.fileno(), _IN)]
        for name in self._readable | self._writable:
            link = self._links[name]
            events = (_IN if name in self._readable else 0) | (_OUT if name in self._writable else 0)
            self._sources.append((link.socket, events))
        self._sources += [(self._links[name].monitor, _IN) for name in self._readable]
