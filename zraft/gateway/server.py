"""Runs a gateway until a signal ends it."""

import asyncio
import contextlib
import functools
import logging
import signal
import socket
import ssl
import sys
from collections.abc import Callable, Iterator

import uvicorn
import uvloop  # noqa: F401 - uvicorn would miss it only later, and with a traceback
from loguru import logger

from zraft.client.status import ask_all
from zraft.config import Config
from zraft.errors import ConfigError
from zraft.gateway.access import AccessControl, check_protection, own_names, own_url
from zraft.gateway.app import create_app
from zraft.gateway.backend import Backend
from zraft.gateway.connection import Connection
from zraft.gateway.etcd.api import Api
from zraft.gateway.etcd.overgrpc import GrpcServer
from zraft.gateway.etcd.overjson import EtcdJson
from zraft.gateway.etcd.tunnel import Tunnels
from zraft.gateway.limits import Limits, Lingering
from zraft.gateway.logins import Logins
from zraft.gateway.settings import Settings
from zraft.namedfiles import by_name
from zraft.raft.types import NodeId
from zraft.system.resources import raise_file_limit

KEEP_ALIVE_S = 75
"""How long an idle connection stays open."""
ENDING_S = 2
"""How long requests under way may take after the signal that ends the gateway."""
CALLS_SHARE, STUCK_SHARE = 0.5, 0.75
"""After such parts of that time, the calls of etcd's API get an error, and the clients that hold up the end are cut off."""


class _Server(uvicorn.Server):
    """Leaves the signals to `run`, which then returns instead of ending the process by a signal.

    Parameters
    ----------
    config
        The options of uvicorn.
    api, tunnels
        What grpcio serves, and the way to it. It runs as long as uvicorn does.
    ready
        Called once connections are accepted.
    end_pages
        Ends the answers of `live`, which have no end, so that they are complete when the process ends.
    """

    def __init__(
        self,
        config: uvicorn.Config,
        api: Api,
        tunnels: Tunnels,
        ready: Callable[[], None],
        end_pages: Callable[[], None],
    ) -> None:
        super().__init__(config)
        self._api, self._tunnels, self._grpc = api, tunnels, GrpcServer(api, tunnels)
        self._ready, self._end_pages = ready, end_pages

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await self._grpc.start()
        await super().startup(sockets)
        self._ready()

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        self._end_pages()
        self._api.end_streams()
        loop = asyncio.get_running_loop()
        loop.call_later(CALLS_SHARE * ENDING_S, self._api.end_calls)
        loop.call_later(STUCK_SHARE * ENDING_S, self._cut_off)
        await asyncio.gather(super().shutdown(sockets), self._grpc.stop(ENDING_S), self._tunnels.wait_closed())

    def _cut_off(self) -> None:
        self._tunnels.abort()
        for connection in [*self.server_state.connections]:
            if isinstance(connection, Connection) and connection.waits_for_client:
                connection.transport.abort()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.handle_exit, number, None)
        yield


class _Forward(logging.Handler):
    """Passes what uvicorn logs to the log of zraft."""

    def emit(self, record: logging.LogRecord) -> None:
        logger.opt(exception=record.exc_info).error("{}", record.getMessage())


def _set_up_log() -> None:
    """Log to standard error. Of uvicorn only errors, since its warnings are about clients.

    A traceback must not show the values of variables, as it does by default: they hold the passwords and the data of requests.
    """
    logger.remove()
    logger.add(sys.stderr, level="INFO", diagnose=False, backtrace=False)
    logging.getLogger("uvicorn").handlers = [_Forward(logging.ERROR)]


def run(config: Config, settings: Settings, ready: Callable[[str], None]) -> int:
    """Serve until SIGTERM or SIGINT; return the exit code.

    Parameters
    ----------
    config
        The configuration of the cluster.
    settings
        The options.
    ready
        Called with the URL once connections are accepted.

    Raises
    ------
    ConfigError
        The options contradict each other, or it cannot listen.
    """
    check_protection(settings)
    config = _with_node(config, settings.node)
    tls, logins = _tls(settings), Logins.of(settings, config)
    listener = listen(settings)
    _set_up_log()
    raise_file_limit()  # A connection of gRPC needs three descriptors.
    backend = Backend(config, settings.node, settings.timeout_s)
    app, api, tunnels = create_app(settings, backend), Api(backend, settings, logins), Tunnels()
    names, own = own_names(config, settings), own_url(config, settings)
    options = uvicorn.Config(
        Lingering(AccessControl(Limits(EtcdJson(app, api)), settings, names, own, logins)),
        loop="uvloop",
        http=functools.partial(Connection, tunnels=tunnels),  # type: ignore[arg-type]
        ws="none",
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=ENDING_S,
    )
    options.load()
    options.ssl = tls

    def end_pages() -> None:
        app.state.live.pages.end()

    try:
        url = f"{settings.scheme}://{_name(*listener.getsockname()[:2])}"
        _Server(options, api, tunnels, lambda: ready(url), end_pages).run([listener])
    finally:
        tunnels.close()
        asyncio.run(api.common.member.close())
        backend.close()
    return 0


def _with_node(config: Config, node: NodeId | None) -> Config:
    """Return the configuration with this node, which may have joined later; raise `ConfigError` if there is none of that name."""
    known = [each.id for each in config.nodes]
    if node is None or node in known:
        return config
    config, _ = ask_all(config)
    known = [each.id for each in config.nodes]
    if node not in known:
        raise ConfigError(f"{config.source}: there is no node {node!r} in it; its nodes are {', '.join(known)}")
    return config


def listen(settings: Settings) -> socket.socket:
    """Return the listening socket; raise `ConfigError` if there can be none."""
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(
            settings.host, settings.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )[0]
        listener = socket.socket(family, kind, protocol)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
        listener.listen(1_024)
    except OSError as error:
        raise ConfigError(f"--listen {_name(settings.host, settings.port)}: {error.strerror or error}") from error
    return listener


def _tls(settings: Settings) -> ssl.SSLContext | None:
    """Return the TLS settings; None for plain HTTP."""
    if settings.certificate is None:
        return None
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.set_alpn_protocols(["http/1.1", "h2"])  # So only clients of gRPC, which offer nothing else, get HTTP/2.
    try:
        context.load_cert_chain(
            by_name(settings.certificate), settings.key and by_name(settings.key), _refuse_passphrase
        )
    except ssl.SSLError as error:
        reason = "--cert needs a certificate in PEM form, and --key the private key that belongs to it"
        raise ConfigError(f"--cert {settings.certificate}, --key {settings.key}: {reason} ({error})") from error
    except OSError as error:
        raise ConfigError(f"--cert {settings.certificate}, --key {settings.key}: cannot be used: {error}") from error
    if settings.client_ca is not None:
        try:
            context.load_verify_locations(by_name(settings.client_ca))
        except (OSError, ssl.SSLError) as error:
            raise ConfigError(f"--client-ca {settings.client_ca}: cannot be used: {error}") from error
        context.verify_mode = ssl.CERT_REQUIRED
    return context


def _refuse_passphrase() -> str:
    """Refuse a key that would make OpenSSL ask for a passphrase at the terminal."""
    raise ConfigError("--key: the private key has a passphrase; store it without one: openssl pkey -in KEY -out NEW")


def _name(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
