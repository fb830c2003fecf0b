"""The control socket of the supervisor: a command sends one JSON frame and gets one back."""

import os
import socket as sockets
import time
from contextlib import suppress
from typing import Any, NamedTuple, Self

import msgspec
import zmq

from zraft.config import Config
from zraft.config.endpoints import relocated
from zraft.config.secret import keyring_of
from zraft.errors import (
    ConfigError,
    InvalidRequest,
    NotFound,
    OutcomeUnknown,
    ProtocolError,
    StorageError,
    Unavailable,
    ZraftError,
)
from zraft.keys import Keyring
from zraft.raft.types import NodeId
from zraft.releases import VERSION
from zraft.system import file_lock
from zraft.wire import names
from zraft.wire.authenticator import Authenticator
from zraft.wire.handshakes import RENEW_S
from zraft.wire.link import ConnectionWatch, check_keys
from zraft.wire.sockets import SocketFactory, SocketOptions, addressee_of, bind, is_tcp, receive_described
from zraft.wire.waiting import readable

REQUEST_BYTES_MAX = 1 << 16
MESSAGES_MAX = 256
"""High-water mark of the socket: far more requests than users send at once."""
GRACE_S = 1.0
"""How much longer the client waits for an answer than the supervisor has to carry out the command."""
STARTING_GRACE_S = 20.0
"""Replaces `GRACE_S` for a supervisor that is still starting, whose timeout begins only when it reads the request."""
QUESTIONS = ("status", "wait", "answering", "gateways", "which", "version")
"""The verbs that change nothing."""
_FOR_ANY_VERSION = ("status", "down")
"""The verbs for a supervisor that was started before an upgrade: enough to look at it, and to stop it."""
BAR_JOB = "bar-job"
"""The verb that keeps the nodes from starting the job for a few seconds. A command repeats it, so it is not logged."""
_SERVER: SocketOptions = {
    zmq.ROUTER_MANDATORY: 1,
    zmq.LINGER: 1_000,
    zmq.SNDHWM: MESSAGES_MAX,
    zmq.RCVHWM: MESSAGES_MAX,
    zmq.MAXMSGSIZE: REQUEST_BYTES_MAX,
}
_CHECK_MS = 500
"""How often a waiting client checks that the supervisor is still listening."""
# The error for each exit code in a reply.
_ERRORS: dict[int, type[ZraftError]] = {
    1: NotFound,
    2: InvalidRequest,
    3: Unavailable,
    4: OutcomeUnknown,
    5: StorageError,
}


class OtherVersion(InvalidRequest):
    """The supervisor runs another version of zraft than the command."""


class Request(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A command for the supervisor."""

    id: int
    """Returned with the reply."""
    verb: str
    """One of `commands.COMMANDS`."""
    node: NodeId | None = None
    """A node, or ``leader`` or ``follower``."""
    timeout_ms: int = 30_000
    """How long the client waits."""


class Reply(msgspec.Struct, frozen=True):
    """The outcome of a request."""

    id: int
    pid: int
    """Process id of the supervisor."""
    exit_code: int = 0
    """Exit code for the command; 0 if it succeeded."""
    message: str = ""
    """One line about what was done, or why it failed."""
    result: Any = None
    """Data for the client; for `status` and `wait` a map."""
    version: str = ""
    """The supervisor's version of zraft; empty if it is too old to send one."""


class ReceivedRequest(NamedTuple):
    """A request, and the client that gets the reply."""

    identity: bytes
    request: Request


_decode_request = msgspec.json.Decoder(Request).decode
_decode_reply = msgspec.json.Decoder(Reply).decode
_encode = msgspec.json.Encoder().encode


class ControlServer:
    """The supervisor's side of the control socket.

    Requests that are meant for another cluster than that of `config` are refused.

    Raises
    ------
    ConfigError
        The endpoint is in use or cannot be bound.
    """

    def __init__(self, factory: SocketFactory, endpoint: str, config: Config | None = None) -> None:
        self._endpoint = endpoint
        self._config = config
        self.rejected = 0
        """Number of invalid messages received."""
        is_encrypted = factory.keyring is not None and is_tcp(endpoint)
        self._authenticator = Authenticator(factory, self._count_refusal) if is_encrypted else None
        self.socket = factory.open(zmq.ROUTER, endpoint, _SERVER, "control")
        self.sockets = [self.socket] if self._authenticator is None else [self.socket, self._authenticator.socket]
        """Call `receive` when one of these is readable."""
        try:
            self._lock = bind(self.socket, endpoint, "control socket")
        except ConfigError:
            for socket in self.sockets:
                socket.close()
            raise
        if self._authenticator is not None:
            self._authenticator.test(self.socket)

    def _count_refusal(self, port: str, reason: str) -> None:
        self.rejected += 1

    def receive(self) -> ReceivedRequest | None:
        """Return the next request, or None; count and drop invalid messages."""
        if self._authenticator is not None:
            self._authenticator.answer()
        while True:
            try:
                frames, last = receive_described(self.socket)
                received = ReceivedRequest(frames[0], decode_request(frames[1:]))
            except zmq.Again:
                return None
            except ProtocolError:
                self.rejected += 1
                continue
            config = self._config
            addressee = addressee_of(last)
            # Both names have two words, the cluster id and the path of the file. One common word is enough.
            if config is None or addressee is None or {*addressee.split()} & {*_name_of(config).split()}:
                return received
            why = (
                f"{self._endpoint} is the supervisor of another cluster, {config.cluster.name} ({config.path});"
                " give each cluster a supervisor.control of its own"
            )
            self.reply(received, exit_code=InvalidRequest.exit_code, message=why)

    def reply(self, received: ReceivedRequest, *, exit_code: int = 0, message: str = "", result: object = None) -> None:
        """Send a reply, unless the client has disconnected."""
        frame = _encode(Reply(received.request.id, os.getpid(), exit_code, message, result, VERSION))
        try:
            self.socket.send_multipart([received.identity, frame], zmq.NOBLOCK)
        except zmq.ZMQError as error:
            if error.errno not in (zmq.EHOSTUNREACH, zmq.EAGAIN):
                raise

    def close(self) -> None:
        """Stop listening; replies that were sent still arrive."""
        self.socket.close()
        if self._lock is not None:
            self._lock.release()


def _name_of(config: Config) -> str:
    """Return the addressee of requests to this cluster: its id and the path of its file, as two words.

    A request is accepted if either word matches, because the file may be copied, and the id in it may be edited while
    the cluster runs.
    """
    return f"{config.cluster_id:016x} {os.fsencode(os.path.realpath(config.path)).hex()}"


def decode_request(frames: list[bytes]) -> Request:
    """Decode a request; raise `ProtocolError` when the frames are not one."""
    if len(frames) != 1:
        raise ProtocolError(f"a control request of {len(frames)} frames")
    try:
        return _decode_request(frames[0])
    except (msgspec.MsgspecError, UnicodeDecodeError, ValueError, RecursionError) as error:
        raise ProtocolError(f"not a control request: {error}") from error


class ControlClient:
    """A command's side of the control socket; sends one request at a time.

    `addressee` says which cluster is meant; None for any.
    """

    def __init__(self, endpoint: str, addressee: str | None = None, keyring: Keyring | None = None) -> None:
        self._endpoint = endpoint
        self._factory = SocketFactory(keyring)
        self._socket = self._factory.to_server(endpoint, addressee, {})
        self._watch = ConnectionWatch(self._socket, endpoint, keyring)
        names.connect(self._socket, endpoint, names.ANSWER_S)
        self._next_id = 0
        self._version: str | None = None
        """The supervisor's version; None until it has answered."""

    @classmethod
    def of(cls, config: Config) -> Self:
        """Return a client that only the supervisor of this cluster obeys.

        That matters because two configuration files in one directory have the same control socket by default.
        """
        endpoint = config.supervisor.control
        return cls(endpoint, _name_of(config), keyring_of(config) if is_tcp(endpoint) else None)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._watch.close()
        self._factory.close()

    def ask(self, verb: str, node: NodeId | None = None, *, timeout_s: float, starting: int | None = None) -> Reply:
        """Send a request and wait until it is carried out.

        Pass `starting` for a supervisor that was just started, and may not be listening yet. It is a descriptor that
        becomes readable if that supervisor exits. Without it, a supervisor that is not listening is an error at once.

        Raises
        ------
        ZraftError
            The command failed; the supervisor sends the exit code.
        OtherVersion
            The supervisor runs another version, and the verb needs the same one. Nothing was done.
        Unavailable
            No supervisor is running.
        OutcomeUnknown
            The supervisor did not answer.
        """
        if starting is None and verb not in _FOR_ANY_VERSION:
            self.check_version(timeout_s)
        reply = self._exchange(verb, node, timeout_s, starting)
        if reply.exit_code:
            raise error_of(reply.exit_code, reply.message)
        return reply

    def check_version(self, timeout_s: float) -> None:
        """Raise `OtherVersion` unless the supervisor runs this version; raises `Unavailable` like `ask`."""
        if self._version is None:
            self._exchange("version", None, timeout_s)  # Any reply will do, also that the verb is unknown.
        if self._version != VERSION:
            other = f"zraft {self._version}" if self._version else "an older zraft"
            raise OtherVersion(
                f"the supervisor runs {other}, and this command is of {VERSION}; first stop and start the cluster"
                " on this host: zraft cluster down, then zraft cluster up"
            )

    def _exchange(self, verb: str, node: NodeId | None, timeout_s: float, starting: int | None = None) -> Reply:
        """Send a request, and return its reply, which may report a failure."""
        if starting is None and not listens(self._endpoint):
            raise Unavailable("no cluster is running here; start one with: zraft cluster up")
        self._next_id += 1
        request = Request(self._next_id, verb, node, round(timeout_s * 1_000))
        self._send(request)
        grace_s = GRACE_S if starting is None else STARTING_GRACE_S
        reply = self._await(request, time.monotonic() + timeout_s + grace_s, starting)
        self._version = reply.version
        return reply

    def _send(self, request: Request) -> None:
        with suppress(zmq.Again):  # The handshake has failed already, so `_await` connects and sends again.
            self._socket.send(_encode(request), zmq.NOBLOCK)

    def _await(self, request: Request, deadline: float, starting: int | None) -> Reply:
        """Return the reply to `request`; raise if the supervisor exits, or does not answer by `deadline`."""
        has_stopped = False
        while (left_s := deadline - time.monotonic()) > 0:
            if self._watch.renew():  # Reconnecting has dropped the request before it was delivered.
                self._send(request)
            check_keys([self._watch])
            wait_s = min(left_s, RENEW_S if self._watch.failures.is_failing else _CHECK_MS / 1_000)
            # Wait for the reply, and also for the exit of a supervisor that is starting.
            ready = readable([self._socket, *([] if starting is None else [starting])], wait_s)
            if self._socket in ready:
                reply = _decode_reply(self._socket.recv())
                if reply.id == request.id:
                    return reply
            elif starting in ready:
                raise Unavailable("the supervisor exited before the cluster was ready")
            elif has_stopped:
                break
            elif not ready and starting is None:
                has_stopped = not listens(self._endpoint)  # Its last reply may still arrive: poll once more.
        if has_stopped:
            raise Unavailable("the cluster was stopped before it answered")
        if request.verb in QUESTIONS:
            raise Unavailable("the supervisor is running but does not answer; if it is suspended, resume it with fg")
        raise OutcomeUnknown(f"the supervisor did not answer; {request.verb} may or may not have been carried out")


def listens(endpoint: str) -> bool:
    """Return whether a process is listening at a control endpoint; a stale socket file does not count."""
    try:
        # The socket is located again each time, because a monitor may have started before the supervisor.
        scheme, _, address = relocated(endpoint).partition("://")
        if scheme == "ipc":
            with sockets.socket(sockets.AF_UNIX, sockets.SOCK_STREAM) as probe:
                probe.settimeout(1)
                probe.connect(address)
        else:
            host, _, port = address.rpartition(":")
            sockets.create_connection((host.strip("[]"), int(port)), timeout=1).close()
    except TimeoutError, BlockingIOError:
        return True  # The backlog of the socket is full: a process is listening, but does not accept connections.
    except ConnectionRefusedError:  # macOS also says this for a full backlog. The listener holds the socket's lock.
        with suppress(OSError):
            return scheme == "ipc" and file_lock.is_held(f"{address}.lock")
        return False
    except OSError, ValueError:
        return False
    return True


def error_of(exit_code: int, message: str) -> ZraftError:
    """Return the error that makes a command exit with `exit_code`."""
    return _ERRORS.get(exit_code, ZraftError)(message)
