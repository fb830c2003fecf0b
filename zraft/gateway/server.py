"""Runs a gateway until a signal ends it."""

import asyncio
import contextlib
import errno
import functools
import logging
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Iterator
from typing import Any

import uvicorn
import uvloop  # noqa: F401 - uvicorn would miss it only later, and with a traceback
from loguru import logger

from zraft.client.transport.status import ask_all
from zraft.config import Config, accounts
from zraft.errors import ConfigError
from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.access import AccessControl, check_protection, own_names, own_url
from zraft.gateway.accounts import Accounts
from zraft.gateway.answers import Budgeted
from zraft.gateway.app import create_app
from zraft.gateway.backend import Backend
from zraft.gateway.budget import Budget
from zraft.gateway.connection import Connection
from zraft.gateway.credentials import Credentials
from zraft.gateway.etcd.api import Api
from zraft.gateway.etcd.http2 import Http2Server
from zraft.gateway.etcd.over_grpc import GrpcServer
from zraft.gateway.etcd.over_json import EtcdJson
from zraft.gateway.limits import Limits, Lingering
from zraft.gateway.settings import Settings
from zraft.gateway.tls import Tls
from zraft.gateway.tls_connection import TlsConnection
from zraft.raft.types import NodeId
from zraft.system import journal, ports
from zraft.system.resources import raise_file_limit
lazy from zraft.client import async_parts

KEEP_ALIVE_S = 75
"""How long an idle connection stays open."""
ENDING_S = 2
"""How long requests in flight may take after the signal that ends the gateway."""
CALLS_SHARE = 0.5
"""After this share of `ENDING_S`, the etcd calls in flight get an error."""
STUCK_SHARE = 0.75
"""After this share of `ENDING_S`, clients that delay the shutdown are cut off."""
_TIME = "{time:YYYY-MM-DDTHH:mm:ss.SSS!UTC}Z "
_LOG_LINE = "{level:<7} {message}"


class _Server(uvicorn.Server):
    """A uvicorn server that leaves signals to `run`, which then returns instead of dying by the signal.

    `ready` is called once connections are accepted. `end_pages` ends the endless answers of `live`, so that they are
    complete when the process ends.
    """

    def __init__(
        self,
        config: uvicorn.Config,
        *,
        api: Api,
        http2: Http2Server,
        connections: Connections,
        credentials: Credentials,
        ready: Callable[[], None],
        end_pages: Callable[[], None],
    ) -> None:
        super().__init__(config)
        self._api = api
        self._http2 = http2
        self._connections = connections
        self._credentials = credentials
        self._ready = ready
        self._end_pages = end_pages

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        await super().startup(sockets)
        self._credentials.follow()
        self._ready()
        # Later, an import may fail: no file descriptor may be free, or pip may have replaced the files.
        _ = async_parts
        traceback.format_exception(Exception())  # The first traceback imports modules.

    async def shutdown(self, sockets: list[socket.socket] | None = None) -> None:
        """Shut down in three steps: end the streams now, then the calls in flight, and last the slow clients."""
        self._end_pages()
        self._api.end_streams()
        self._http2.go_away()
        for connection in [*self._connections.in_handshake]:
            connection.abort()
        loop = asyncio.get_running_loop()
        loop.call_later(CALLS_SHARE * ENDING_S, self._api.end_calls)
        loop.call_later(STUCK_SHARE * ENDING_S, self._cut_off)
        await asyncio.gather(super().shutdown(sockets), self._http2.wait_ended())

    def _cut_off(self) -> None:
        """Abort all HTTP/2 connections, and the HTTP/1.1 connections that wait for their clients."""
        self._http2.abort()
        for connection in [*self.server_state.connections]:
            if isinstance(connection, Connection) and connection.waits_for_client:
                connection.transport.abort()

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.handle_exit, number, None)
        if self._credentials.has_files:  # Otherwise SIGHUP ends the gateway when its terminal closes, as usual.
            loop.add_signal_handler(signal.SIGHUP, self._credentials.read_again)
        yield


def _accept(connections: Connections, http2: Http2Server, tls: Tls | None, **of_uvicorn: Any) -> Accepted:
    """Return the protocol for a new connection. uvicorn calls this in place of its own protocol class."""
    speak = functools.partial(Connection, http2=http2, **of_uvicorn)
    return Accepted(connections, speak) if tls is None else TlsConnection(connections, speak, tls)


class _Forward(logging.Handler):
    """Passes what uvicorn logs to the log of zraft."""

    def emit(self, record: logging.LogRecord) -> None:
        logger.opt(exception=record.exc_info).error("{}", record.getMessage())


def _to_journal(message: Any) -> None:
    print(journal.with_level(message.record["level"].name, message), end="", file=sys.stderr, flush=True)


def _set_up_log() -> None:
    """Log to standard error. Leave out uvicorn's warnings, since they are about clients.

    A traceback must not show the values of variables, as it does by default: they hold the passwords and the
    data of requests.
    """
    logger.remove()
    sink, line = (_to_journal, _LOG_LINE) if journal.is_journal(2) else (sys.stderr, _TIME + _LOG_LINE)
    logger.add(sink, level="INFO", format=line, diagnose=False, backtrace=False)
    logging.getLogger("uvicorn").handlers = [_Forward(logging.ERROR)]


def run(config: Config, settings: Settings, ready: Callable[[str], None], listener: socket.socket | None = None) -> int:
    """Serve until SIGTERM or SIGINT; return the exit code.

    `ready` is called with the URL once connections are accepted. `listener` is the result of `listen`, if that
    was called already.

    Raises
    ------
    ConfigError
        The options contradict each other, or it cannot listen.
    """
    check_protection(settings)
    config = _with_node(config, settings.node)
    credentials = Credentials(settings, config)
    listener = listener or listen(settings)
    _set_up_log()
    raise_file_limit()
    backend = Backend(config, settings.node, settings.timeout_s, hides_output=settings.hides_output)
    logins = credentials.logins
    budget = Budget()
    app, api = create_app(settings, backend, credentials), Api(backend, settings, logins, budget)
    connections = Connections(_accounts(config, settings, listener))
    http2 = GrpcServer(api).http2
    names = own_names(config, settings)
    advertised = own_url(config, settings)
    options = uvicorn.Config(
        # A request passes these layers from left to right, and then reaches etcd's API or the routes of `app`.
        Lingering(AccessControl(Limits(Budgeted(EtcdJson(app, api), budget)), settings, names, advertised, logins)),
        loop="uvloop",
        http=functools.partial(_accept, connections, http2, credentials.tls),  # type: ignore[arg-type]
        ws="none",
        log_config=None,
        access_log=False,
        proxy_headers=False,
        server_header=False,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=ENDING_S,
    )

    def end_pages() -> None:
        app.state.live.pages.end()

    try:
        url = f"{settings.scheme}://{_name(*listener.getsockname()[:2])}"
        _Server(
            options,
            api=api,
            http2=http2,
            connections=connections,
            credentials=credentials,
            ready=lambda: ready(url),
            end_pages=end_pages,
        ).run([listener])
    finally:
        asyncio.run(api.common.member.close())
        backend.close()
    return 0


def _accounts(config: Config, settings: Settings, listener: socket.socket) -> Accounts | None:
    """Return what judges the connections; None if accounts do not count."""
    if not settings.checks_accounts:
        return None
    names = [*dict.fromkeys((*config.gateway.accounts, *settings.accounts))]
    for name in accounts.unknown(names):
        logger.warning("{}: this host has no account {!r}", accounts.KEY, name)
    return Accounts(listener, names, settings.command)


def _with_node(config: Config, node: NodeId | None) -> Config:
    """Return the configuration with `node`, which may have joined later; raise `ConfigError` if it is unknown."""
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
        return ports.listen(settings.host, settings.port)
    except OSError as error:
        port_user = ports.describe_holder(settings.host, settings.port) if error.errno == errno.EADDRINUSE else ""
        why = f"{error.strerror or error}{port_user and f'; {port_user}'}"
        raise ConfigError(f"--listen {_name(settings.host, settings.port)}: {why}") from error


def _name(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
