"""ZeroMQ sockets: making them, their options, binding, and sending without blocking."""

import errno
import itertools
import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from struct import Struct
lazy import socket
lazy from ipaddress import ip_address
lazy from socket import EAI_AGAIN

import zmq
from zmq.backend import Socket as RawSocket

from zraft.errors import ConfigError, Unavailable
from zraft.keys import Keyring, as_bytes
from zraft.system.modes import is_private
from zraft.system.socket_paths import is_listening
from zraft.wire import names
from zraft.wire.codec import FRAME_BYTES_MAX
lazy from zraft.files import Lock, refuse_deleted
lazy from zraft.system.ports import describe_holder

Socket = zmq.Socket[bytes]
SocketOptions = dict[int, int | bytes]

BOUNDED: SocketOptions = {
    zmq.MAXMSGSIZE: FRAME_BYTES_MAX,
    zmq.HANDSHAKE_IVL: 3_000,
    zmq.LINGER: 0,
}
"""For all sockets: limits against unknown senders, and no wait for unsent messages at the end."""
CONNECTING: SocketOptions = {zmq.CONNECT_TIMEOUT: 2_000, zmq.RECONNECT_IVL: 50, zmq.RECONNECT_IVL_MAX: 100}
"""Also for sockets that connect: give up an attempt without an answer, and start the next one.

The pauses are short, because the next leader may have started a moment ago, and writers wait until the next attempt.
"""
ON_TCP: SocketOptions = {
    zmq.TCP_MAXRT: 10_000,
    zmq.TCP_KEEPALIVE: 1,
    zmq.TCP_KEEPALIVE_IDLE: 1,
    zmq.TCP_KEEPALIVE_INTVL: 1,
    zmq.TCP_KEEPALIVE_CNT: 9,
}
"""Also for tcp endpoints: close connections whose other end is gone. On ipc the kernel reports that.

TCP_MAXRT is Linux's TCP_USER_TIMEOUT. It limits how long data or keep-alives stay unacknowledged, and also how long
the receiver's window stays closed. Only other systems use the count.

Never set ZeroMQ's heartbeats: if a connection breaks while its receive queue is full, the next one aborts the process
(zeromq/libzmq#4364).
"""
_NEEDS_HANDSHAKE: SocketOptions = {zmq.ZAP_DOMAIN: b"plain"}
"""For sockets that connect over tcp in plain text: close a connection whose other end is no ZeroMQ socket.

Otherwise libzmq takes any answer, such as that of a web server, for ZMTP 1.0, which has no handshake. It then sends
requests there, and delivers the answer as messages. With a ZAP domain it rejects that version, as it does with CURVE.
The domain has no other effect, because a factory without keys has no authenticator.
"""
UNACKNOWLEDGED_MIN_S = 1.0
"""The shortest limit of `replaced_after`: a retransmission needs a round trip, also on a slow network."""
MESSAGES_MAX = 4_096
"""High-water mark in both directions. A client needs much less: it has two batches and a few reads in progress."""
PEER_QUEUE_MAX = 1_000
"""Messages that may wait for one peer. At this limit the DEALER refuses more, and the Raft core probes again."""
_ADDRESSEE = "X-To"
"""The property of a connection that names its addressee.

ZeroMQ sends it in the handshake (zmq_setsockopt(3), ZMQ_METADATA).
"""
_CURVE_BYTES = 33
"""How much longer CURVE makes each frame. That counts towards MAXMSGSIZE."""
_HANDSHAKE_BYTES = 1_024
"""Room for CURVE's handshake, to which MAXMSGSIZE applies too."""

_REPORT = Struct("=Hi")
"""The first frame of an event of a socket: its kind, and the descriptor (zmq_socket_monitor(3))."""
_monitors = itertools.count()
"""Numbers the addresses of monitors. ZeroMQ needs a moment to free an address, so each one is used once."""


class SocketFactory:
    """Makes the sockets of a node, a client or a command. Every socket that talks to another process comes from `open`.

    With a `keyring`, all of them that use tcp speak CURVE.
    """

    def __init__(self, keyring: Keyring | None = None) -> None:
        self._context: zmq.Context[Socket] = zmq.Context()
        self.keyring = keyring

    def open(self, kind: int, endpoint: str, options: SocketOptions, port: str | None = None) -> Socket:
        """Return a socket with all its options. The caller connects it to `endpoint`; or binds it, if it is a `port`.

        An encrypted port lets in only the keys that the `Authenticator` of this factory accepts.

        `port` is the name of a port, such as ``client``, and not its number.
        """
        socket = self._context.socket(kind)
        if is_tcp(endpoint):
            tcp_options = ON_TCP | {zmq.IPV6: int(endpoint.startswith("tcp://["))}
        else:
            tcp_options = {}
        options = BOUNDED | tcp_options | options
        if tcp_options and self.keyring is not None:
            options |= _curve(self.keyring, port, int(options[zmq.MAXMSGSIZE]))
        elif tcp_options and port is None:
            options |= _NEEDS_HANDSHAKE
        for option, value in options.items():
            socket.set(option, value)
        return socket

    def to_server(self, endpoint: str, addressee: str | None, options: SocketOptions) -> Socket:
        """Return a DEALER for requests to a node or a supervisor; with an `addressee`, no other accepts them."""
        queues: SocketOptions = {zmq.SNDHWM: MESSAGES_MAX, zmq.RCVHWM: MESSAGES_MAX}
        return self.open(zmq.DEALER, endpoint, CONNECTING | queues | addressed_to(addressee) | options)

    def to_peer(self, endpoint: str, peer: str, routing_id: bytes, patience_s: float = UNACKNOWLEDGED_MIN_S) -> Socket:
        """Return a DEALER on which a node or its guard sends to a peer. Nothing is queued while it is not connected.

        A connection without acknowledgements is replaced after `patience_s`.
        """
        options: SocketOptions = {
            zmq.ROUTING_ID: routing_id,
            zmq.IMMEDIATE: 1,
            zmq.SNDHWM: PEER_QUEUE_MAX,
            zmq.RCVHWM: 1,
            zmq.RECONNECT_IVL_MAX: 1_000 if is_tcp(endpoint) else 250,  # On ipc an attempt costs nothing.
        }
        return self.to_server(endpoint, peer, options | replaced_after(patience_s))

    def close(self, linger_ms: int | None = None) -> None:
        """Close all sockets, waiting up to `linger_ms` for unsent messages; by default each socket's own linger."""
        self._context.destroy(linger_ms)


def _curve(keyring: Keyring, port: str | None, frame_bytes_max: int) -> SocketOptions:
    """Return the CURVE options for a socket that connects, or for one that is bound as `port`."""
    own = keyring.own
    options: SocketOptions = {
        zmq.MAXMSGSIZE: max(frame_bytes_max + _CURVE_BYTES, _HANDSHAKE_BYTES),
        zmq.CURVE_SECRETKEY: as_bytes(own.secret),
    }
    if port is None:
        return options | {zmq.CURVE_PUBLICKEY: as_bytes(own.public), zmq.CURVE_SERVERKEY: as_bytes(keyring.servers[0])}
    # Without the last option, a port accepts every key while there is no authenticator.
    return options | {zmq.CURVE_SERVER: 1, zmq.ZAP_DOMAIN: port.encode(), zmq.ZAP_ENFORCE_DOMAIN: 1}


def plain_probe(socket: Socket) -> Socket:
    """Return a socket without keys, to find out whether the other end of an encrypted `socket` wants any."""
    probe: Socket = socket.context.socket(zmq.DEALER)
    for option, value in (BOUNDED | CONNECTING | {zmq.IPV6: socket.get(zmq.IPV6)}).items():
        probe.set(option, value)
    return probe


def addressed_to(addressee: str | None) -> SocketOptions:
    """Return the options of a socket whose messages are meant for `addressee` alone; for None, for any receiver."""
    return {} if addressee is None else {zmq.METADATA: f"{_ADDRESSEE}:{addressee}".encode()}


def replaced_after(unacknowledged_s: float) -> SocketOptions:
    """Return the options of a socket that connects again if its retransmissions stay unacknowledged for so long.

    That is quicker than TCP's backoff, and passes a firewall that has forgotten the connection. The sender must repeat
    what is lost. Keep-alives are rarer, since with so short a limit the loss of one closes an idle connection.
    """
    limit_ms = round(1_000 * max(unacknowledged_s, UNACKNOWLEDGED_MIN_S))
    return {zmq.TCP_MAXRT: min(limit_ms, int(ON_TCP[zmq.TCP_MAXRT])), zmq.TCP_KEEPALIVE_IDLE: 5}


def is_tcp(endpoint: str) -> bool:
    """Return whether the endpoint needs the options `ON_TCP`."""
    return endpoint.startswith("tcp://")


def monitor(socket: Socket, events: int) -> Socket:
    """Return a socket that has `reports` of these events of `socket`.

    Call `socket.disable_monitor` before it is closed.
    """
    address = f"inproc://monitor-{next(_monitors)}"
    socket.monitor(address, events)
    made: Socket = socket.context.socket(zmq.PAIR)
    made.set(zmq.RCVHWM, 0)  # An idle client reads no reports, and a full queue would stop ZeroMQ's thread.
    made.connect(address)
    return made


def reports(monitor: Socket) -> Iterator[tuple[int, int]]:
    """Yield the kind and the descriptor of each event that waits at a `monitor`."""
    while waits(monitor):
        yield _REPORT.unpack(receive(monitor)[0])


# -- binding -----------------------------------------------------------------------------------------------------------

_IPC = "ipc://"


def bind(socket: zmq.Socket[bytes], endpoint: str, purpose: str = "socket") -> Lock | None:
    """Bind `socket` to `endpoint`; keep the returned lock, if any, as long as the socket.

    A second bind to an ipc path would silently take it from the first socket. So each ipc endpoint has a lock file next
    to it, and only the user may have access to its directory.

    Raises
    ------
    ConfigError
        The endpoint can't be used; the text names it, and says what to do.
    """
    lock = _claim_ipc(Path(endpoint.removeprefix(_IPC)), endpoint, purpose) if endpoint.startswith(_IPC) else None
    try:
        bind_held(socket, endpoint, purpose)
    except ConfigError:
        if lock is not None:
            lock.release()
        raise
    return lock


def bind_held(socket: zmq.Socket[bytes], endpoint: str, purpose: str = "socket") -> None:
    """Bind `socket` to an endpoint whose lock this process already holds; raises the same errors as `bind`."""
    address = own_address(endpoint, purpose)
    if address.startswith("tcp://["):
        socket.set(zmq.IPV6, 1)
    old_umask = os.umask(0o077)  # So only the user has access to the file of an ipc socket.
    try:
        socket.bind(address)
    except zmq.ZMQError as error:
        raise ConfigError(_why(error, endpoint, purpose)) from error
    finally:
        os.umask(old_umask)


def own_address(endpoint: str, purpose: str) -> str:
    """Resolve the host name in a local endpoint, preferring an address that other hosts can reach.

    Raises
    ------
    Unavailable
        The name server does not answer. It may do so later.
    ConfigError
        There is no such host.
    """
    name = names.host_name(endpoint)
    if name is None:
        return endpoint
    try:
        addresses = names.look_up(name)
    except OSError as error:
        if error.errno == EAI_AGAIN:
            raise Unavailable(
                f"{endpoint}: {name} cannot be looked up now, since no name server answers; try again,"
                " or add the address at which the node listens to its entry in the configuration: listen: 0.0.0.0"
            ) from None
        raise ConfigError(f"{endpoint}: there is no host {name} for the {purpose}; correct the name") from None
    # Prefer an address that is not loopback, and then one that this host has. After "%" comes the scope of IPv6.
    best = min(addresses, key=lambda each: (ip_address(each.partition("%")[0]).is_loopback, not is_own(each)))
    return names.with_address(endpoint, best)


def is_own(address: str) -> bool:
    """Return whether this host has an address."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def _claim_ipc(path: Path, endpoint: str, purpose: str) -> Lock:
    """Prepare the directory of an ipc endpoint, and return its lock; raise `ConfigError` if it cannot be used."""
    directory = path.parent
    try:
        refuse_deleted(directory)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not is_private(directory.stat()):
            raise ConfigError(
                f"{directory}: the directory of the {purpose} {endpoint} must belong to you alone: "
                f"chmod 700 {directory}"
            )
        _check_path(path, endpoint, purpose)
        lock = path.with_name(path.name + ".lock")
        # The lock may be gone although its socket is in use: the daily cleanup of /tmp deletes files, but not sockets.
        if not lock.exists() and path.exists() and is_listening(path):
            raise BlockingIOError  # As `Lock` does if another process holds it.
        return Lock(lock)
    except BlockingIOError:
        raise ConfigError(
            f"{endpoint}: the {purpose} is in use by another process; stop that one, or give this node another endpoint"
        ) from None
    except OSError as error:
        raise ConfigError(f"{endpoint}: cannot use this {purpose}: {error.strerror}: {error.filename}") from error


def _check_path(path: Path, endpoint: str, purpose: str) -> None:
    """Refuse a path where something other than a socket exists, because ZeroMQ would remove it.

    An existing socket is either unused or protected by its lock.
    """
    try:
        info = path.lstat()
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(info.st_mode):
        raise ConfigError(
            f"{endpoint}: the path of the {purpose} exists and is not a socket; remove it, or configure another path"
        )


def _why(error: zmq.ZMQError, endpoint: str, purpose: str) -> str:
    """Return the message for a failed bind, with the fix."""
    if error.errno == errno.EADDRINUSE:
        host, _, port = endpoint.partition("://")[2].rpartition(":")
        port_user = describe_holder(host.strip("[]"), int(port)) if port.isdecimal() else ""
        fix = "stop that one, or configure another port"
        text = f"{endpoint}: the {purpose}'s port is in use by another process; {fix}"
        return f"{text}; {port_user}" if port_user else text
    if error.errno in (errno.EADDRNOTAVAIL, errno.ENODEV):
        return f"{endpoint}: this host does not have the address of the {purpose}; correct it in the configuration"
    if error.errno in (errno.EACCES, errno.EPERM):
        return f"{endpoint}: not allowed to bind the {purpose}; use a port above 1023, or a directory of your own"
    return f"{endpoint}: cannot bind the {purpose}: {error.strerror}"


# -- sending and receiving ---------------------------------------------------------------------------------------------

# For small messages, the multipart calls of pyzmq and `zmq.Socket.send` spend most of their time on flags, conversions
# and option lookups for each frame. The functions below avoid that: they call the methods of the backend directly.

# The argument False to `_recv` means "do not copy". It then returns a `zmq.Frame`, which tells whether more follow.
_NOBLOCK = int(zmq.NOBLOCK)
_NOBLOCK_MORE = int(zmq.NOBLOCK | zmq.SNDMORE)
_EVENTS = int(zmq.EVENTS)
_POLLIN = int(zmq.POLLIN)
_POLLOUT = int(zmq.POLLOUT)
_send = RawSocket.send
_recv = RawSocket.recv
_get = RawSocket.get


def send(socket: zmq.Socket[bytes], frames: Sequence[bytes]) -> None:
    """Send one message; raises `zmq.Again`, and sends nothing, if the socket cannot take it now."""
    for frame in frames[:-1]:
        _send(socket, frame, _NOBLOCK_MORE)
    _send(socket, frames[-1], _NOBLOCK)


def receive(socket: zmq.Socket[bytes]) -> list[bytes]:
    """Return the frames of the next message; raises `zmq.Again` if there is none."""
    frame = _recv(socket, _NOBLOCK, False)
    found = [frame.bytes]
    while frame.more:
        frame = _recv(socket, _NOBLOCK, False)
        found.append(frame.bytes)
    return found


def receive_sender(router: zmq.Socket[bytes]) -> bytes:
    """Return the first frame of a ROUTER's next message. More frames always follow, so this needs no `zmq.Frame`."""
    return _recv(router, _NOBLOCK)


def receive_described(socket: zmq.Socket[bytes]) -> tuple[list[bytes], zmq.Frame]:
    """Do the same as `receive`, and also return the last frame, which has the properties of the connection."""
    frame = _recv(socket, _NOBLOCK, False)
    found = [frame.bytes]
    while frame.more:
        frame = _recv(socket, _NOBLOCK, False)
        found.append(frame.bytes)
    return found, frame


def addressee_of(frame: zmq.Frame) -> str | None:
    """Return for whom a message is meant; None if its sender does not say."""
    return property_of(frame, _ADDRESSEE)


def property_of(frame: zmq.Frame, name: str) -> str | None:
    """Return a property of the connection on which a frame has arrived; None if it has no such property."""
    try:
        return str(frame.get(name))
    except zmq.ZMQError:
        return None
    except UnicodeDecodeError:
        return "?"


def is_connected(socket: zmq.Socket[bytes]) -> bool:
    """Return whether a socket with the option IMMEDIATE has a connection, and its queue is not full."""
    return bool(int(_get(socket, _EVENTS)) & _POLLOUT)


def waits(socket: zmq.Socket[bytes]) -> bool:
    """Return whether there is a message to receive; takes a third of the time of a `receive` without a message."""
    return bool(int(_get(socket, _EVENTS)) & _POLLIN)
