"""Connects a socket again after a failed handshake, and finds out why it fails.

After a refusal libzmq never connects again by itself. With a wrong key of the cluster it tries that same key for ever,
and reports only that the connection was closed, as it does behind a proxy whose server is down.

It also gives up after a protocol error, for example if a web server or a socket of the wrong type answers at the port.
The only sign of that is a connection that ends although its handshake has neither succeeded nor failed.
"""

from math import inf

import zmq

from zraft.keys import Keyring, as_bytes
from zraft.system.clock import monotonic
from zraft.wire import names, sockets
from zraft.wire.sockets import Socket

_CLOSED = int(zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL)
_MISMATCH = int(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)
_REFUSED = int(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
_SUCCEEDED = int(zmq.EVENT_HANDSHAKE_SUCCEEDED)
FAILURES = _CLOSED | _MISMATCH | _REFUSED
"""The events of a socket that `Handshakes.failed` takes."""
ACCEPTED = 200
"""The status with which an authenticator accepts a key (ZeroMQ RFC 27)."""
UNKNOWN = 400
"""The status for a key that is refused."""
UNDECIDED = 500
"""The status from a node without a quorum, which cannot tell whether a key is unknown."""
RENEW_S = 0.05
"""How often to call `Handshakes.renew` while something waits for the connection."""
PAUSE_MAX_S = 0.8
"""The pause between two attempts doubles up to this."""
REFUSED_S = 0.7
"""A refusal counts once it has lasted so long. A node may have learned of a new key a moment later than the others."""
NOTED_S = 0.15
"""A failure goes into `troubles` once it has lasted so long. A follower needs a round trip to check a new key."""
FORGOTTEN_S = 2.0
"""A failure that has not recurred for so long is forgotten."""

NEEDS_KEY = "is encrypted, and needs a key"
NOT_ENCRYPTED = "is not encrypted, but this configuration has a key"
UNKNOWN_KEY = "does not know this key, or it was revoked"
OTHER_KEYS = "has another secret"
NO_MAJORITY = "has no majority, so it cannot check the key"

troubles: dict[str, str] = {}
"""Why the newest handshakes of this process have failed, by endpoint."""


def failures() -> list[str]:
    """Return a note for each reason for which nodes do not let this process in."""
    known = dict(troubles)  # A copy, since other threads may change it.
    notes = []
    for why in sorted({*known.values()}):
        endpoints = sorted(endpoint for endpoint in known if known[endpoint] == why)
        notes.append(f"note: the node at {', '.join(endpoints)} {why}")
    return notes


class Handshakes:
    """Tracks the failed handshakes of one connecting socket. `keyring` is None if the socket is not encrypted.

    The owner of the socket reports each of its events: `began`, `succeeded`, `failed` or `disconnected`. A failure
    schedules the next attempt, which `renew` makes, with the next of the cluster's keys if that may help.

    Once the reason of a failure is known, it is the `trouble`. If it lasts for `NOTED_S`, it goes into the module's
    `troubles`, and after `REFUSED_S` it is a `refusal`. A success forgets all that, and so does a pause of
    `FORGOTTEN_S`.
    """

    def __init__(self, socket: Socket, endpoint: str, keyring: Keyring | None) -> None:
        self._socket = socket
        self._endpoint = endpoint
        self.keyring = keyring
        self._server = keyring.servers[0] if keyring is not None else ""
        """The key of the cluster that is being tried."""
        self._is_right_server = False
        """Whether the other end has that key."""
        self._attempts = 0
        """How often the socket has reconnected."""
        self._unexplained_closes = 0
        """How often the other end has closed the connection without a reason."""
        self._due_at = inf
        """When to reconnect next."""
        self._failed_at = -inf
        """When a handshake last failed, for whatever reason."""
        self._why = ""
        """The newest reason for a failure."""
        self._confirmed_at = -inf
        """When that reason was last seen."""
        self._since: dict[str, float] = {}
        """When each reason was seen first."""
        self._probe: _Probe | None = None
        """A connection in plain text that finds out why the other end closes without a reason."""
        self._is_pending = False
        """Whether a handshake has begun, and libzmq has not reported its outcome."""

    @property
    def is_failing(self) -> bool:
        """Whether a handshake has failed lately, so that a `refusal` or a connection may follow."""
        return monotonic() < self._failed_at + FORGOTTEN_S

    @property
    def trouble(self) -> str:
        """Why handshakes fail, as far as that is known; the words follow the name of a node."""
        return self._why if self.is_failing else ""

    @property
    def refusal(self) -> str:
        """The `trouble`, if it has lasted for `REFUSED_S` and waiting will not help; else empty."""
        why = self.trouble
        if why not in ("", NO_MAJORITY) and self._confirmed_at >= self._since[why] + REFUSED_S:
            return why
        return ""

    @property
    def lacks_majority(self) -> bool:
        """Whether the handshakes fail only because the node cannot check the key now."""
        return self.trouble == NO_MAJORITY

    def began(self) -> None:
        """Note that a TCP connection was made, so that its handshake begins."""
        self._is_pending = True

    def succeeded(self) -> None:
        """Note that there is a connection."""
        self._is_pending = False
        self._forget()
        self._due_at = inf
        self._failed_at = -inf

    def failed(self, event: int, value: int) -> None:
        """Note one of the `FAILURES`, and schedule the next attempt. `value` is the ZAP status, or the error code."""
        self._is_pending = False
        if not self.is_failing:
            self._forget()
        now = self._failed_at = monotonic()
        if event == _CLOSED and self.keyring is None:
            self._confirmed_at = now  # An encrypted port often just closes, before the mismatch is reported.
            return  # libzmq tries again.
        # Only a server that has the key which we tried gets as far as refusing ours.
        self._is_right_server = event == _REFUSED
        if why := self._reason(event, value):
            self._since.setdefault(why, now)
            self._why = why
            self._confirmed_at = now
            if now >= self._since[why] + NOTED_S:
                troubles[self._endpoint] = why
        pause_s = min(RENEW_S * (2**self._attempts - 1) / 2, PAUSE_MAX_S)  # 0 before the first retry.
        self._due_at = min(self._due_at, now + pause_s)

    def disconnected(self) -> None:
        """Note that a connection has ended. If its handshake had no outcome, that is a protocol error."""
        if self._is_pending:
            self.failed(_MISMATCH, zmq.PROTOCOL_ERROR_ZMTP_UNSPECIFIED)

    def renew(self) -> bool:
        """Connect again if that is due, with the next key of the cluster if need be; return whether it was."""
        if monotonic() < self._due_at:
            return False
        self._due_at = inf
        self._attempts = min(self._attempts + 1, 10)  # The pause has long reached its maximum by then.
        if self.keyring is not None:
            self._take_next_keys(self.keyring)
        names.reconnect(self._socket)
        return True

    def close(self) -> None:
        """Close what this has opened."""
        if self._probe is not None:
            self._probe.close()
        self._probe = None

    def _forget(self) -> None:
        self.close()
        self._attempts = 0
        self._unexplained_closes = 0
        self._why = ""
        self._since = {}
        troubles.pop(self._endpoint, None)

    def _reason(self, event: int, value: int) -> str:
        """Return why a handshake has failed; empty if that is not known yet.

        If the other end has closed without a reason for each key of the cluster, a `_Probe` finds out why.
        """
        if event == _REFUSED:
            return UNKNOWN_KEY if value == UNKNOWN else NO_MAJORITY
        if event == _MISMATCH:
            is_of_mechanism = value == zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH
            if not is_of_mechanism:
                return ""
            return NEEDS_KEY if self.keyring is None else NOT_ENCRYPTED
        assert self.keyring is not None, "it has no reason in plain text"
        self._unexplained_closes += 1
        has_tried_all_keys = min(self._unexplained_closes - 1, self._attempts) >= len(self.keyring.servers)
        if self._probe is None and has_tried_all_keys:
            self._probe = _Probe(self._socket)
        return "" if self._probe is None else self._probe.finding()

    def _take_next_keys(self, keyring: Keyring) -> None:
        """Set the keys for the next attempt. Try the next key of the cluster, unless the current one was right."""
        keyring.read_again()
        servers = keyring.servers
        if self._server not in servers:
            index = 0
        elif self._is_right_server:
            index = servers.index(self._server)
        else:
            index = servers.index(self._server) + 1
        self._server = servers[index % len(servers)]
        own = keyring.pair_for(self._server)
        self._socket.set(zmq.CURVE_SERVERKEY, as_bytes(self._server))
        self._socket.set(zmq.CURVE_PUBLICKEY, as_bytes(own.public))
        self._socket.set(zmq.CURVE_SECRETKEY, as_bytes(own.secret))


class _Probe:
    """Connects in plain text to where the handshakes of an encrypted socket fail. It never sends a message."""

    def __init__(self, encrypted: Socket) -> None:
        self._socket = sockets.plain_probe(encrypted)
        self._monitor = sockets.monitor(self._socket, _MISMATCH | _SUCCEEDED)
        self._socket.connect(encrypted.get_string(zmq.LAST_ENDPOINT))
        self._finding = ""

    def finding(self) -> str:
        """Return what kind of node is there; empty while none has shown itself."""
        for event, _ in sockets.reports(self._monitor):
            self._finding = OTHER_KEYS if event == _MISMATCH else NOT_ENCRYPTED
        return self._finding

    def close(self) -> None:
        self._socket.disable_monitor()
        self._monitor.close(0)
        self._socket.close(0)
