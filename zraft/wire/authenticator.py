"""Decides who may connect to the encrypted ports of a process: the handler of ZAP (ZeroMQ RFC 27).

libzmq asks once for each connection, when the other end has proved that it has the secret half of a key. The process
answers in its event loop. So there is no thread whose death could leave the ports open, and while the loop is blocked,
no new connection is accepted.
"""

import itertools
from collections.abc import Callable
from typing import Protocol

import zmq

from zraft.errors import ConfigError
from zraft.keys import Keyring, as_text, fingerprint, new_pair
from zraft.system.clock import monotonic
from zraft.wire import sockets
from zraft.wire.handshakes import ACCEPTED, UNDECIDED, UNKNOWN
from zraft.wire.sockets import Socket, SocketFactory
from zraft.wire.waiting import readable

CLIENT = "client"
"""The port for requests. Clients may use it with keys of their own."""
EVENTS = "events"
"""The port for events, which clients may use too. All other ports accept only the cluster's secret."""
SELF_TEST_S = 20.0
_ENDPOINT = "inproc://zeromq.zap.01"
_QUESTIONS_PER_TURN = 64


class Keys(Protocol):
    """Knows the keys of clients."""

    def admission(self, port: str, key: str) -> int:
        """Return `ACCEPTED`, `UNKNOWN` or `UNDECIDED` for a public key at `CLIENT` or `EVENTS`."""


class Authenticator:
    """Decides which keys may connect to the ports of one factory, which must have the secret.

    Create it before the ports are bound, and call `answer` when `socket` is readable. `refused` gets the port and the
    reason for each refused connection.
    """

    def __init__(self, factory: SocketFactory, refused: Callable[[str, str], None]) -> None:
        assert factory.keyring is not None and factory.keyring.is_secret, "only the secret opens ports"
        self._factory = factory
        self._refused = refused
        self._secrets = factory.keyring.servers
        """The public keys of the cluster's secrets, which nodes use."""
        self.keys: Keys | None = None
        """Until this is set, the keys of clients cannot be checked."""
        self._numbers = itertools.count(1)
        self._stranger = new_pair()
        """The unknown key with which `test` connects."""
        self.socket = factory.open(zmq.ROUTER, _ENDPOINT, {zmq.SNDHWM: 0, zmq.RCVHWM: 0})
        self.socket.bind(_ENDPOINT)

    def answer(self) -> None:
        """Answer the waiting ZAP requests, up to a limit for each turn of the event loop."""
        for _ in range(_QUESTIONS_PER_TURN):
            if not sockets.waits(self.socket):
                return
            # The frames of a ZAP request. Its domain is the name of the port, and its credentials are the public key.
            asker, empty, version, sequence, port, address, _, _, *credentials = sockets.receive(self.socket)
            key = as_text(b"".join(credentials))
            status = self._admission(port.decode(), key, address.decode())
            client_key = "" if key in self._secrets else key
            user = f"{next(self._numbers)} {client_key}"  # The user id, as `user_of` returns it.
            sockets.send(self.socket, [asker, empty, version, sequence, b"%d" % status, b"", user.encode(), b""])

    def test(self, port: Socket) -> None:
        """Connect to a bound port with an unknown key; raise `ConfigError` unless that is refused."""
        bound = port.get_string(zmq.LAST_ENDPOINT)
        endpoint = bound.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")
        stranger = SocketFactory(Keyring(self._stranger, self._secrets[:1], "the self-test"))
        try:
            socket = stranger.open(zmq.SUB if port.type == zmq.XPUB else zmq.DEALER, endpoint, sockets.CONNECTING)
            monitor = sockets.monitor(socket, zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_HANDSHAKE_FAILED_AUTH)
            socket.connect(endpoint)
            outcome = self._answer_until(monitor)
            socket.disable_monitor()
        finally:
            stranger.close(0)
        if outcome is None:
            raise ConfigError(
                f"{bound}: cannot test that an unknown key is refused, since this host does not reach that port of its"
                " own; bring up its loopback device, and allow that in its firewall"
            )
        if outcome != zmq.EVENT_HANDSHAKE_FAILED_AUTH:
            raise ConfigError(
                f"{bound}: libzmq {zmq.zmq_version()} has accepted an unknown key; install pyzmq's own build"
            )

    def _answer_until(self, outcomes: Socket) -> int | None:
        """Answer ZAP requests until the monitor `outcomes` has an event; return that, or None after `SELF_TEST_S`."""
        until = monotonic() + SELF_TEST_S
        while not sockets.waits(outcomes) and readable([self.socket, outcomes], max(0.0, until - monotonic())):
            self.answer()
        return next((event for event, _ in sockets.reports(outcomes)), None)

    def _admission(self, port: str, key: str, address: str) -> int:
        """Return the ZAP status for a key at a port, and report a refusal unless it is that of the self-test."""
        if key in self._secrets:
            return ACCEPTED
        if key == self._stranger.public:
            return UNKNOWN
        if port not in (CLIENT, EVENTS):
            status = UNKNOWN
        else:
            status = UNDECIDED if self.keys is None else int(self.keys.admission(port, key))
        if status == UNKNOWN:
            self._refused(port.removesuffix("s"), f"the key {fingerprint(key)}, from {address}, is not allowed here")
        return status


def user_of(frame: zmq.Frame) -> str | None:
    """Return the user id that the authenticator gave the connection of a frame; None if it was not asked.

    The id consists of a number that no other connection has, a blank, and the public key unless that is the secret's.
    """
    return sockets.property_of(frame, "User-Id")
