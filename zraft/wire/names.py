"""Connects sockets to hosts that are given by name, without waiting for a name server.

ZeroMQ would look a name up in its only I/O thread, at each attempt to connect. While a name server is silent, that
stops all connections of the process. So `connect` gives it an address instead. Names are looked up in threads of their
own, and the last address that was found stays in use while a name server does not answer.

In a cluster that is found by one name, ``tcp://ID@NAME:PORT`` means that address of the name at which the node ID
answers. A `Finder` asks for it.

Behind NAT, a host may not reach its own node at its endpoint. So a socket takes the endpoint's entry in `shortcuts`, as
soon as a process listens there.

The state is kept for the whole process, in the tables in the middle of this module. `_hosts` has what is known about
each name, and `_connections` what each socket with a host name is connected to. `connect` enters a socket there. Its
owner then calls `renew` often, which moves the socket to another address when that is needed.
"""

import os
import re
import threading
from collections.abc import Callable, Collection, Iterable
from contextlib import ExitStack, suppress
from typing import Protocol
from weakref import WeakKeyDictionary
lazy import socket
lazy from ipaddress import ip_address

import zmq

from zraft.system.clock import monotonic
from zraft.system.own_threads import own_thread
from zraft.system.socket_paths import is_moved, short_path
from zraft.wire.waiting import OUT, Source, wait

UNRESOLVED = "cannot be looked up"
FIRST_WAIT_S = 0.05
"""How long `connect` waits for a name that was never looked up. Most answers come from a file, or from near by."""
ANSWER_S = 0.3
"""How long a command waits for a name server before it asks a node."""
SLOW_ANSWER_S = 6.0
"""How long `wait_for_most` waits. The resolver asks the second name server after 5 s (resolv.conf(5))."""
LAST_ANSWERS_S = 0.3
"""How long it waits for the other names, once most are known."""
AGAIN_S = 1.0
"""Interval between DNS lookups of a host while there is no connection to it, and between checks of a connection."""
MISTAKEN_S = 0.5
"""How long a connection to the wrong node is kept: time for a look-up, and a limit to the rate of attempts."""
_SHORTCUT_AGAIN_S = 0.25
"""Time between two attempts at a shortcut at which no process listens."""
_HEAD_START_S = 0.1
"""If a host has several addresses: how long one is tried before the next attempt starts in parallel."""
_LAST_PROBE_S = 1.0
"""How long the last of them is tried."""
_NAMED = re.compile(r"tcp://(?P<host>[^\[\]]*[^\[\]0-9.:][^\[\]]*):(?P<port>[0-9]+)")
"""An endpoint with a host name. Addresses consist of digits and dots, or stand in brackets."""


class Finder(Protocol):
    """Finds out which node answers at each address of a DNS name, and reports that to `place`."""

    def look(self) -> object:
        """Keep searching in the background for some seconds; return at once."""

    def recent(self) -> object:
        """Wait until `place` has been called with current results."""


class _Host:
    """A host name, and what is known about it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.addresses: tuple[str, ...] = ()
        """The last addresses that were found; first the one that has answered last."""
        self.failure = "no answer yet"
        """Why no address is known."""
        self.is_new = True
        """Whether no look-up has ended yet."""
        self.was_awaited = False
        """Whether `wait_for_most` has waited for it."""
        self._began_at = 0.0
        """When the newest look-up began."""
        self._again_at = 0.0
        """When the next one may begin."""

    @property
    def complaint(self) -> str:
        """What to tell the user while no address is known."""
        return f"the name {self.name} {UNRESOLVED}: {self.failure}"

    def look_up(self, port: str, wait_s: float = 0.0) -> None:
        """Start a look-up, unless one runs or has just ended; wait for its end until `wait_s` after its start."""
        now = monotonic()
        # `setdefault` is atomic, so of several threads only one finds its own claim, and starts the look-up.
        claim = object()
        if now >= self._again_at and _running.setdefault(self, claim) is claim:
            self._began_at = now
            try:
                own_thread(f"zraft-lookup-{self.name}", self._run, port).start()
            except RuntimeError:
                self.failure = "the limit of processes and threads is reached"
                self._ended()
        if self._began_at + wait_s > now:
            _wait_for(lambda: self not in _running, self._began_at + wait_s - now)

    def _run(self, port: str) -> None:
        """Look the name up, in a thread of its own. Of several addresses, put one first that accepts connections."""
        try:
            self.addresses = _preferring(self.addresses[:1], look_up(self.name))
            if len(self.addresses) > 1:
                self.addresses = _preferring(_answering(self.addresses, port), self.addresses)
        except OSError as error:  # The last addresses stay in use; the next look-up may succeed.
            self.failure = error.strerror or str(error)
        finally:
            self._ended()

    def _ended(self) -> None:
        """Note the end of a look-up, and wake the threads that wait for one."""
        self._again_at = monotonic() + AGAIN_S
        self.is_new = False
        _running.pop(self, None)
        for ended in _waiting.copy():
            ended.set()


class _Member(_Host):
    """A node that is found among the addresses of a DNS name. Its `name` is ``ID@NAME``."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.is_new = False
        self.found_by: Finder | None = None
        """The last finder that has located it."""

    @property
    def complaint(self) -> str:
        return f"it answers at no address of the name {self.name.partition('@')[2]}"

    @property
    def finder(self) -> Finder | None:
        return self.found_by or finders.get(self.name.partition("@")[2])

    def look_up(self, port: str, wait_s: float = 0.0) -> None:
        if (finder := self.finder) is not None:
            finder.look()


def _host(name: str) -> _Host:
    """Return the one `_Host` of a name, and create it if the name is new."""
    if name in _hosts:
        return _hosts[name]
    host = _Member(name) if "@" in name else _Host(name)
    return _hosts.setdefault(name, host)  # Another thread may have been quicker.


def _wait_for(is_true: Callable[[], bool], within_s: float) -> None:
    """Wait until `is_true` holds, for at most `within_s`. It is checked after each look-up."""
    until = monotonic() + within_s
    ended = threading.Event()
    _waiting.add(ended)
    try:
        while not is_true() and ended.wait(until - monotonic()):
            ended.clear()
    finally:
        _waiting.discard(ended)


def _preferring(preferred: Collection[str], addresses: Iterable[str]) -> tuple[str, ...]:
    """Return `addresses` with the `preferred` ones first, and otherwise in the same order."""
    return tuple(sorted(addresses, key=lambda address: address not in preferred))


def _answering(addresses: tuple[str, ...], port: str) -> list[str]:
    """Return the address that accepts a connection first, if any does.

    The attempts are staggered (RFC 8305).
    """
    tried: dict[Source, str] = {}
    with ExitStack() as probes:
        for address in addresses:
            with suppress(OSError):  # This host may have no IPv6.
                probe = probes.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
                probe.setblocking(False)
                probe.connect_ex((address, int(port)))
                tried[probe.fileno()] = address
            if found := _connected(tried, _LAST_PROBE_S if address == addresses[-1] else _HEAD_START_S):
                return found
    return []


def _connected(tried: dict[Source, str], within_s: float) -> list[str]:
    """Return the address of the first probe that connects, if any does in time; forget those that are refused."""
    while tried and (ended := wait([(descriptor, OUT) for descriptor in tried], within_s)):
        descriptor, events = next(iter(ended.items()))
        if events == OUT:
            return [tried[descriptor]]
        del tried[descriptor]
    return []


class _Connection:
    """What a socket is connected to."""

    def __init__(self, host: _Host, port: str) -> None:
        self.host = host
        self.port = port
        self.endpoint: str | None = None
        """The endpoint with the address; None while no address is known."""
        self.renew_at = 0.0
        """When to check the connection next."""
        self.addresses: tuple[str, ...] = ()
        """The host's addresses at the last check. If they change, the next check is due at once."""


_running: dict[_Host, object] = {}
"""The hosts that are being looked up.

No lock guards this: a fork would copy it locked, and greenlets need other locks.
"""
os.register_at_fork(after_in_child=_running.clear)  # Their threads stay with the parent.
_waiting: set[threading.Event] = set()
"""The events of the threads in `_wait_for`. All are set at the end of each look-up."""
_hosts: dict[str, _Host] = {}
finders: dict[str, Finder] = {}
"""For each DNS name, the last `Finder` that has found a node.

A process has several if it has several keys, and some may be refused.
"""
shortcuts: dict[str, str] = {}
"""For endpoints of the nodes of this host: where they listen."""
_awaiting_file: WeakKeyDictionary[zmq.Socket[bytes], str] = WeakKeyDictionary()
"""The sockets whose ipc path does not exist yet."""
_awaiting_shortcut: WeakKeyDictionary[zmq.Socket[bytes], tuple[str, float]] = WeakKeyDictionary()
"""Sockets at whose shortcut no process has listened so far: that shortcut, and when to try it again."""
_connections: WeakKeyDictionary[zmq.Socket[bytes], _Connection] = WeakKeyDictionary()
_mistaken: WeakKeyDictionary[zmq.Socket[bytes], float] = WeakKeyDictionary()
"""Sockets that have reached the wrong node, and when to connect each again."""


def look_up(name: str) -> tuple[str, ...]:
    """Return the addresses of a host, IPv4 first; raise `socket.gaierror` if none is found.

    This may take many seconds.
    """
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, "it is no valid host name") from None
    ipv4 = [str(address[0]) for family, _, _, _, address in found if family == socket.AF_INET]
    others = [str(address[0]) for family, _, _, _, address in found if family != socket.AF_INET]
    return tuple(dict.fromkeys(ipv4 + others))  # Without duplicates.


def host_name(endpoint: str) -> str | None:
    """Return the host name in an endpoint; None if it has an address or a path."""
    match = _NAMED.fullmatch(endpoint)
    return match["host"] if match else None


def address_in(endpoint: str) -> str | None:
    """Return the address in an endpoint; None if it has a host name or a path."""
    try:
        return str(ip_address(endpoint.removeprefix("tcp://").rpartition(":")[0].strip("[]")))
    except ValueError:
        return None


def with_address(endpoint: str, address: str) -> str:
    """Return a tcp endpoint with another host."""
    host = f"[{address}]" if ":" in address else address
    _, _, port = endpoint.rpartition(":")
    return f"tcp://{host}:{port}"


def endpoint_of(node: str, name: str, port: int) -> str:
    """Return the endpoint of a node that is found by a name."""
    return f"tcp://{node}@{name}:{port}"


def is_member(endpoint: str) -> bool:
    """Return whether an endpoint has the form that `endpoint_of` returns."""
    return "@" in (host_name(endpoint) or "")


def place(node: str, name: str, addresses: Collection[str], finder: Finder) -> None:
    """Record at which addresses of a name a node is. The one that is in use stays first."""
    host = _host(f"{node}@{name}")
    assert isinstance(host, _Member), "its name says so"
    host.found_by = finders[name] = finder
    still_valid = [each for each in host.addresses if each in addresses]
    host.addresses = tuple(dict.fromkeys([*still_valid, *addresses]))


def present(endpoint: str) -> str:
    """Return an endpoint for people and other programs; for a node found by DNS, with its address if that is known."""
    host = _hosts.get(host_name(endpoint) or "")
    known = host.addresses if isinstance(host, _Member) else ()
    return with_address(endpoint, known[0]) if known else endpoint


def prepare(endpoints: Iterable[str]) -> None:
    """Start to look up all host names in `endpoints` that are not known yet."""
    for endpoint in endpoints:
        numeric(endpoint, 0)


def wait_for_most(endpoints: Collection[str]) -> None:
    """Wait until a majority of `endpoints` is resolved, so that a slow name server does not look like a dead cluster.

    A process waits for each name only once.
    """
    endpoints = [shortcuts.get(endpoint, endpoint) for endpoint in endpoints]
    prepare(endpoints)
    hosts = [_hosts[name] for name in map(host_name, endpoints) if name is not None]
    for finder in filter(None, {host.finder for host in hosts if isinstance(host, _Member)}):
        finder.recent()

    def is_over() -> bool:
        return all(host.was_awaited or not host.is_new for host in hosts)

    def are_most_known() -> bool:
        unknown = [host for host in hosts if host.is_new or not host.addresses]
        return 2 * len(unknown) < len(endpoints)

    _wait_for(lambda: is_over() or are_most_known(), SLOW_ANSWER_S)
    _wait_for(is_over, LAST_ANSWERS_S)
    for host in hosts:
        host.was_awaited = not isinstance(host, _Member)  # A member without an address is merely down.


def failures() -> list[str]:
    """Return a sentence for each name that `wait_for_most` has waited for in vain."""
    return [host.complaint for host in list(_hosts.values()) if host.was_awaited and not host.addresses]


def numeric(endpoint: str, wait_s: float = FIRST_WAIT_S) -> str | None:
    """Return the endpoint with the last known address of its host; None if there is none within `wait_s`."""
    name = host_name(endpoint)
    if name is None:
        return endpoint
    host = _host(name)
    if not host.addresses or host.is_new:
        host.look_up(endpoint.rpartition(":")[2], wait_s)
    return next((with_address(endpoint, address) for address in host.addresses), None)


def connect(socket: zmq.Socket[bytes], endpoint: str, wait_s: float = FIRST_WAIT_S) -> None:
    """Connect a socket. If the name of the host is not known yet, `renew` connects it later."""
    if (shortcut := shortcuts.get(endpoint)) is not None:
        if _is_listening(shortcut):
            socket.set(zmq.IPV6, int("[" in shortcut))
            socket.connect(shortcut)
            return
        _awaiting_shortcut[socket] = shortcut, monotonic() + _SHORTCUT_AGAIN_S
    name = host_name(endpoint)
    if name is None:
        socket.connect(endpoint)
        if endpoint.startswith("ipc://"):
            _awaiting_file[socket] = endpoint.removeprefix("ipc://")
            _follow_file(socket)
        return
    numeric(endpoint, wait_s)
    _connections[socket] = _Connection(_hosts[name], endpoint.rpartition(":")[2])
    renew(socket)


def _is_listening(endpoint: str) -> bool:
    """Return whether a port of this host accepts connections.

    Its node may be down, or in a container with ports of its own.
    """
    host, _, port = endpoint.removeprefix("tcp://").rpartition(":")
    address = host.strip("[]")
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
            probe.bind((address, 0))  # It fails for the address of another host, which must not be waited for.
            probe.settimeout(_LAST_PROBE_S)
            return probe.connect_ex((address, int(port))) == 0
    except OSError:
        return False


def _follow_file(socket: zmq.Socket[bytes]) -> None:
    """Wait for a socket file. The first start of its cluster may move it; see `zraft.config.socket_place`."""
    path = _awaiting_file[socket]
    if is_moved(path):
        with suppress(ValueError):  # The new place is not private, so no node starts there.
            _move(socket, f"ipc://{short_path(path)}")
            del _awaiting_file[socket]
    elif os.access(path, os.F_OK):
        del _awaiting_file[socket]


def _try_shortcut(socket: zmq.Socket[bytes]) -> None:
    """Move a socket to its shortcut if an attempt is due, and a process listens there now."""
    shortcut, due_at = _awaiting_shortcut[socket]
    if monotonic() < due_at:
        return
    _awaiting_shortcut[socket] = shortcut, monotonic() + _SHORTCUT_AGAIN_S
    if _is_listening(shortcut):
        del _awaiting_shortcut[socket]
        _move(socket, shortcut)
        _connections.pop(socket, None)


def connect_again(socket: zmq.Socket[bytes]) -> bool:
    """Have `renew` replace a connection that has reached the wrong node, once its host has been looked up again.

    An address without a name may lead elsewhere next time too, through a proxy or a published port. Return whether
    the connection has been replaced just now.
    """
    connection = _connections.get(socket)
    if connection is not None and socket not in _mistaken:
        host = connection.host
        wrong = [
            address for address in host.addresses if with_address(f":{connection.port}", address) == connection.endpoint
        ]
        # Move the address that has led to the wrong node to the end.
        host.addresses = _preferring({*host.addresses} - {*wrong}, host.addresses)
        host.look_up(connection.port)
    _mistaken.setdefault(socket, monotonic() + MISTAKEN_S)
    renew(socket)  # The delay from an earlier call may have passed.
    return socket not in _mistaken


def try_another(socket: zmq.Socket[bytes]) -> None:
    """Connect a socket to the next address of its host at once, if that has several."""
    connection = _connections.get(socket)
    if connection is not None and len(addresses := connection.host.addresses) > 1:
        connection.host.addresses = (*addresses[1:], addresses[0])
        _move(socket, _first_endpoint(connection))


def renew(socket: zmq.Socket[bytes]) -> None:
    """Connect a socket to the present address of its host, if that has a name.

    To be called often; it seldom has to do anything. The steps are:

    1. Follow a socket file that has moved, or take a shortcut that has become available.
    2. Replace a connection that has reached the wrong node, once `MISTAKEN_S` has passed.
    3. Every `AGAIN_S`, and when the addresses of the host change: look the name up again if there is no connection,
       and move to the host's first address, unless the present one is connected and still among its addresses.
    """
    if socket in _awaiting_file:
        _follow_file(socket)
    if shortcuts and socket in _awaiting_shortcut:
        _try_shortcut(socket)
    connection = _connections.get(socket)
    if socket in _mistaken and monotonic() >= _mistaken[socket]:
        del _mistaken[socket]
        _move(socket, socket.get_string(zmq.LAST_ENDPOINT) if connection is None else _first_endpoint(connection))
    if connection is None:
        return
    host = connection.host
    current = connection.endpoint
    if current and host.addresses == connection.addresses and monotonic() < connection.renew_at:
        return
    connection.renew_at = monotonic() + AGAIN_S
    connection.addresses = host.addresses
    is_connected = current is not None and int(socket.get(zmq.EVENTS)) & int(zmq.POLLOUT)
    if not is_connected:
        host.look_up(connection.port)
    endpoints = _endpoints(connection)
    preferred = next(iter(endpoints), None)
    if current != preferred and not (is_connected and current in endpoints):
        _move(socket, preferred)


def reconnect(socket: zmq.Socket[bytes]) -> None:
    """End the connection of a socket, and connect it to the same address at once, with the options that it has now."""
    _move(socket, socket.get_string(zmq.LAST_ENDPOINT))


def _move(socket: zmq.Socket[bytes], endpoint: str | None) -> None:
    """End the connection of a socket, if it has one, and connect it to an endpoint with an address, if there is one."""
    connection = _connections.get(socket)
    before = socket.get_string(zmq.LAST_ENDPOINT) if connection is None else connection.endpoint
    if before:
        if socket.get(zmq.TYPE) == zmq.SUB:
            # A poll makes a SUB socket read the first frame of a message ahead. At the disconnect libzmq would drop the
            # other frames, miss them later, and abort the process. So that message is taken out first.
            with suppress(zmq.Again):
                socket.recv_multipart(zmq.NOBLOCK)
        socket.disconnect(before)
    if connection is not None:
        connection.endpoint = endpoint
    if endpoint is not None:
        socket.set(zmq.IPV6, int("[" in endpoint))
        socket.connect(endpoint)


def moved_to(endpoint: str, bound: str) -> str:
    """Return an endpoint's new address if its host name no longer resolves to `bound`; else empty. Never blocks."""
    name = host_name(endpoint)
    if name is None or is_member(endpoint):
        return ""
    host = _host(name)
    host.look_up(endpoint.rpartition(":")[2])
    known = [with_address(endpoint, address) for address in host.addresses]
    return known[0] if known and bound not in known else ""


def missing_address(socket: zmq.Socket[bytes]) -> str:
    """Return why a socket has no address to connect to; empty if it has one."""
    connection = _connections.get(socket)
    if connection is None or connection.endpoint:
        return ""
    return connection.host.complaint


def _endpoints(connection: _Connection) -> list[str]:
    return [with_address(f":{connection.port}", address) for address in connection.host.addresses]


def _first_endpoint(connection: _Connection) -> str | None:
    return next(iter(_endpoints(connection)), None)
