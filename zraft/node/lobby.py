"""The lobby, in which one of several identical replicas waits until it has a cluster.

It answers the `Hello` requests of the other replicas, and looks up the cluster's DNS name, until `Bootstrap` decides to
bootstrap a new cluster or to join one.

`Terms` has nothing to do with the terms of Raft. It holds the conditions for that decision: the DNS name, the expected
number of replicas, and the cluster's name and id.
"""

import resource
import secrets
import signal
from contextlib import ExitStack, closing, suppress

import zmq
from loguru import logger

from zraft.config import Config
from zraft.config.secret import node_keyring
from zraft.discovery.bootstrap import Bootstrap, Terms
from zraft.discovery.resolver import resolver_of
from zraft.errors import ProtocolError
from zraft.node.network.connection_limit import ConnectionLimit, RareWarning
from zraft.node.network.transport import CLIENTS, Rejections
from zraft.node.reporting import service_manager
from zraft.node.volume import ReplicaDirectory
from zraft.signals import StopSignals
from zraft.system.clock import boot_ms
from zraft.wire import codec, sockets
from zraft.wire.authenticator import CLIENT, Authenticator
from zraft.wire.poller import Poller
from zraft.wire.requests import Hello, Outcome, Reply

LOOK_EVERY_MS = 50
"""How often to poll for a new DNS lookup. Another thread makes the lookups."""
REMIND_EVERY_MS = 30_000.0
"""How often the log repeats what the node waits for."""
_FIRST_LOOKUP_MS = 2_000.0
"""How long the first DNS lookup may take before the node logs that it waits."""
_REQUESTS_PER_TURN_MAX = 256


def wait_for_cluster(config: Config, terms: Terms, directory: ReplicaDirectory, endpoint: str) -> int | None:
    """Listen at `endpoint` until the directory has a cluster; return the exit code if a signal stops the node."""
    with closing(StopSignals()) as signals, ExitStack() as resources:
        # SIGHUP stops the node too, unless it is ignored, as under nohup.
        signals.catch(() if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN else (signal.SIGHUP,))
        lobby = _Lobby(config, terms, directory, endpoint, resources)
        lobby.poller.register(signals)
        service_manager.notify(service_manager.READY)
        while not signals.numbers and directory.identity.cluster is None:
            lobby.turn()
    if not signals.numbers:
        return None
    logger.info("stopping on {}", signal.Signals(signals.numbers[0]).name)
    service_manager.notify(service_manager.STOPPING)
    return 128 + signal.SIGINT if signal.SIGINT in signals.numbers else 0


class _Lobby:
    """The client socket and the `Bootstrap` of a node without a cluster; `resources` closes the socket."""

    def __init__(
        self, config: Config, terms: Terms, directory: ReplicaDirectory, endpoint: str, resources: ExitStack
    ) -> None:
        self._directory = directory
        self._bootstrap = Bootstrap(directory.identity, terms, secrets.randbits)
        # The cluster id is 0, since there is no cluster yet.
        self._codec = codec.Codec(0, directory.identity.node, codec.new_boot_id())
        self._rejections = Rejections(boot_ms)
        """Is called for each invalid message. It counts them, and logs at most one line a second."""
        self._logged_reason = self._bootstrap.waiting
        """What the node waits for, as last logged."""
        self._remind_at = boot_ms() + _FIRST_LOOKUP_MS
        self.poller = Poller()
        factory = resources.enter_context(closing(sockets.SocketFactory(node_keyring(config))))
        self._authenticator = None if factory.keyring is None else Authenticator(factory, self._rejections)
        self._socket = factory.open(zmq.ROUTER, endpoint, CLIENTS | {zmq.LINGER: 0}, CLIENT)
        files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        resources.enter_context(closing(ConnectionLimit(self._socket, files_max, RareWarning(logger.warning))))
        sockets.bind(self._socket, endpoint, f"client socket of {directory.identity.node}")
        self.poller.register(self._socket)
        if self._authenticator is not None:
            self._authenticator.test(self._socket)
            self.poller.register(self._authenticator.socket)
        self._resolver = resolver_of(config)
        self._lookup = self._resolver.look()
        """The last DNS lookup that was seen. The resolver returns the same object until it has a newer one."""

    def turn(self) -> None:
        """Poll for requests and answer them; then advance the bootstrap if there is a new DNS lookup."""
        ready = self.poller.poll(LOOK_EVERY_MS)
        if self._authenticator is not None and self._authenticator.socket in ready:
            self._authenticator.answer()
            self.poller.touched(self._authenticator.socket)
        if self._socket in ready:
            self._answer_requests()
        # Log the rejections that the rate limit has held back.
        self._rejections.log_rest()
        lookup = self._resolver.look()
        if lookup is not None and lookup is not self._lookup:
            self._lookup = lookup
            self._bootstrap.step(lookup, boot_ms())
            self._directory.store(self._bootstrap.identity)
        self._log_waiting()

    def _answer_requests(self) -> None:
        """Answer each `Hello`, and refuse all other requests with what this node waits for.

        Using a ZeroMQ socket may consume the signal that wakes the poller. `touched` makes the poller look at the
        socket again before it waits.
        """
        self.poller.touched(self._socket)
        for _ in range(_REQUESTS_PER_TURN_MAX):
            if not sockets.waits(self._socket):
                return
            client, *frames = sockets.receive(self._socket)
            try:
                request = self._codec.decode(frames, codec.REQUEST_KINDS).message
            except ProtocolError as error:
                self._rejections("client", str(error))
                continue
            if isinstance(request, Hello):
                reply = Reply(request.id, Outcome.DONE, self._bootstrap.hello())
            else:
                reply = Reply(request.id, Outcome.REFUSED, message=self._bootstrap.waiting)
            with suppress(zmq.ZMQError):  # The client has gone, or reads nothing.
                sockets.send(self._socket, [client, *self._codec.encode(reply)])

    def _log_waiting(self) -> None:
        """Log what the node waits for, if that has changed or a reminder is due."""
        now = boot_ms()
        waiting = self._bootstrap.waiting
        if self._directory.identity.cluster is None and (waiting != self._logged_reason or now >= self._remind_at):
            self._logged_reason = waiting
            self._remind_at = now + REMIND_EVERY_MS
            logger.info("{}", waiting)
