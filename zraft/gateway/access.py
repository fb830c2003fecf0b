"""Access control: which requests the gateway lets in, and which user each of them belongs to.

A gateway without users trusts some `accounts` of its host, except for web pages of other origins. `users` have
passwords or certificates. With client certificates, a user whose name is the common name of the certificate needs no
password.
"""

import base64
import socket
from collections.abc import Collection, Mapping
from functools import lru_cache
from ipaddress import ip_address
from typing import Any

from fastapi import Depends, HTTPException, Request
from starlette.datastructures import Headers
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.types import ASGIApp, Receive, Scope, Send

from zraft.client.calls.on_behalf import on_behalf_of
from zraft.config import Config
from zraft.config.endpoints import is_loopback
from zraft.errors import ConfigError, Unavailable
from zraft.gateway import documentation
from zraft.gateway.etcd.failures import Code
from zraft.gateway.logins import Logins
from zraft.gateway.rest import raft
from zraft.gateway.settings import Settings
from zraft.gateway.ui import page
from zraft.gateway.users import ANYBODY, NOBODY, User
from zraft.gateway.users import Right as Right  # noqa: PLC0414 - routes take it from here, with `needs`

OPEN_PATHS = frozenset(("/livez", "/readyz", "/health", "/version"))
"""Paths that need no right and no known host name, because probes have neither.

They only tell whether the gateway works.
"""
_FOR_ALL_ACCOUNTS = OPEN_PATHS | {"/metrics"}
"""What a gateway without users answers to a client that it does not trust."""
ETCD_PREFIXES = ("/v3/", "/v3beta/", "/v3alpha/")
"""The paths of etcd's API. That API checks rights itself, so that it can refuse with the errors that etcd uses."""
_WITHOUT_DATA = (*OPEN_PATHS, "/metrics", "/status")
"""Paths that reveal nothing of the store."""
_PARTS_OF_PAGE = frozenset(page.FILES) - {"/"}
"""The static files of the live page. They are the same in every gateway, so every origin may request them.

A browser sends the origin when it loads the page's JavaScript. Behind a proxy, the gateway may not know that origin.
"""
_USUAL_PORTS = {"http": ":80", "https": ":443"}
"""The ports that browsers leave out of an origin."""


def needs(right: Right) -> Any:
    """Return an item for the ``dependencies`` of a route that needs more than the right to read."""

    async def check(request: Request) -> None:  # A plain function would run in a thread.
        if request.state.user.right < right:
            raise HTTPException(403, f"this needs the right to {right.name.lower()}")

    return Depends(check)


class AccessControl:
    """ASGI middleware that refuses cross-site requests, and authenticates all others.

    `names` are the gateway's host names. `url` is where browsers reach it, if that is known. It is needed because a
    proxy passes on the browser's ``Origin``, but replaces ``Host``. By default, `logins` come from the users file.
    """

    def __init__(
        self,
        app: ASGIApp,
        settings: Settings,
        names: Collection[str],
        url: str | None = None,
        logins: Logins | None = None,
    ) -> None:
        self._app = app
        self._settings = settings
        self._names = {name.lower().rstrip(".") for name in names}
        self._origin = url
        """The gateway's URL in the form in which a browser sends it as ``Origin``."""
        if url:
            scheme = url.partition(":")[0]
            self._origin = url.lower().removesuffix(_USUAL_PORTS[scheme])
        self._logins = logins or Logins.of(settings)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out one request, or refuse it.

        The checks run in this order: the request is not from another site (403), its account is trusted (403) or its
        user is known (401), and a user who is confined to key prefixes may see the path (403). Routes then find the
        user in the request's state.
        """
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        headers = Headers(scope=scope)
        path = path_of(scope)
        cross_site_reason = self._why_cross_site(scope["method"], path, headers)
        if cross_site_reason:
            await self._refusal(scope, 403, cross_site_reason)(scope, receive, send)
            return
        connection = scope["state"].get("connection")
        if connection is not None and connection.refusal:
            scope["state"]["user"] = NOBODY
            app = self._app if path in _FOR_ALL_ACCOUNTS else self._to_untrusted(scope, headers, connection.refusal)
            await app(scope, receive, send)
            return
        try:
            user = await self._user(headers, scope["state"].get("certificate"))
        except Unavailable as error:
            if path not in OPEN_PATHS:
                await self._refusal(scope, 503, str(error), {"Retry-After": "1"})(scope, receive, send)
                return
            user = NOBODY
        scope["state"]["user"] = user
        if user is ANYBODY:
            await self._app(scope, receive, send)
        else:
            await self._pass_on_for(user, scope, receive, send)

    async def _pass_on_for(self, user: User, scope: Scope, receive: Receive, send: Send) -> None:
        """Carry out a request at a gateway with users, unless its user is unknown or may not see the path."""
        path = path_of(scope)
        if user.right is Right.NONE and path not in OPEN_PATHS and not path.startswith(ETCD_PREFIXES):
            challenge = {"WWW-Authenticate": 'Basic realm="zraft", charset="UTF-8"'}
            await self._refusal(scope, 401, "name and password are missing or wrong", challenge)(scope, receive, send)
            return
        if user.prefixes and not self._is_within_prefixes(path):
            reason = f"the user {user.name} has prefixes, so it gets only its keys, the status and the metrics"
            await self._refusal(scope, 403, reason)(scope, receive, send)
            return
        with on_behalf_of(user.in_store if user.prefixes else None):
            await self._app(scope, receive, send)

    def _to_untrusted(self, scope: Scope, headers: Headers, reason: str) -> Response:
        """Return the answer to an untrusted account, in the form that its client shows."""
        path = path_of(scope)
        if path.startswith(ETCD_PREFIXES):
            message = f"zraft: {reason}"
            return JSONResponse({"error": message, "code": int(Code.PERMISSION_DENIED), "message": message}, 403)
        if path == "/" or "text/html" in headers.get("accept", ""):
            return PlainTextResponse(f"zraft: {reason}\n", 403)
        return self._refusal(scope, 403, reason)

    def _is_within_prefixes(self, path: str) -> bool:
        """Return whether a path reveals only what a client key that is confined to a prefix could learn.

        The nodes check each use of the store.
        """
        variables = self._settings.variables
        if path.startswith(f"{variables.root_path}/"):  # The router drops it too, if no proxy has done so.
            path = path.removeprefix(variables.root_path)
        other_allowed_paths = (f"{variables.prefix}/v1/raft", *documentation.paths(variables))
        return path.startswith((*ETCD_PREFIXES, "/kv/")) or path.removesuffix("/") in (
            *_WITHOUT_DATA,
            *other_allowed_paths,
        )

    def _refusal(self, scope: Scope, code: int, reason: str, headers: Mapping[str, str] | None = None) -> JSONResponse:
        """Return the answer to a refused request, in the error format of the API that it was sent to."""
        is_for_raft_api = f"{path_of(scope)}/".startswith(f"{self._settings.variables.prefix}/v1/raft/")
        body = raft.refusal(self._settings, code, reason) if is_for_raft_api else {"error": reason}
        return JSONResponse(body, code, headers)

    def _why_cross_site(self, method: str, path: str, headers: Headers) -> str:
        """Return the reason to refuse a request that a page of another site may have sent; empty for any other."""
        host = headers.get("host", "")
        origin = headers.get("origin")
        # A browser always sends an origin with a POST, so this one is from a program, which may use any host name.
        is_of_etcd_client = origin is None and method == "POST" and path.startswith(ETCD_PREFIXES)
        if path not in OPEN_PATHS and not is_of_etcd_client and not self._is_own_host(_without_port(host)):
            return f"{host!r} is no name of this gateway; name it with --advertise"
        if origin is not None and path not in _PARTS_OF_PAGE and not self._is_own_origin(origin.lower(), host.lower()):
            return f"the origin {origin!r} is another site; if it is a proxy of this gateway, name it with --advertise"
        is_link = method == "GET" and headers.get("sec-fetch-mode") == "navigate"
        if headers.get("sec-fetch-site") in ("cross-site", "same-site") and not is_link:
            return "another site has sent this request"
        return ""

    def _is_own_origin(self, origin: str, host: str) -> bool:
        return origin == self._origin or origin.partition("://")[2] == host

    def _is_own_host(self, host: str) -> bool:
        """Return whether a request for `host` is meant for this gateway.

        Any IP address counts, because a foreign site would have a name.
        """
        return not host or host.lower().rstrip(".") in self._names or _is_address(host)

    async def _user(self, headers: Headers, certificate: Any) -> User:
        """Return the user of a token, a certificate or a password. Unlike ``Basic ...``, a token has no blank."""
        if not self._logins.names:
            return ANYBODY
        first_word, blank, encoded = headers.get("authorization", "").partition(" ")
        token = "" if blank else first_word
        user = self._logins.user_of(certificate, token=token)
        if user is not NOBODY or first_word.lower() != "basic":
            return user
        try:
            name, _, password = base64.b64decode(encoded, validate=True).decode().partition(":")
        except ValueError:  # Not ASCII, not base64, or not UTF-8.
            return NOBODY
        return await self._logins.passwords.user_of(name, password)


def path_of(scope: Scope) -> str:
    """Return the path of a request, without the root path under which a proxy serves the gateway."""
    return str(scope["path"].removeprefix(scope.get("root_path", "")))


@lru_cache(maxsize=16)
def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _without_port(host: str) -> str:
    if host.startswith("["):
        return host[1:].partition("]")[0]
    return host.rpartition(":")[0] if ":" in host else host


def own_names(config: Config, settings: Settings) -> set[str]:
    """Return the host names by which the gateway can be reached."""
    urls = [settings.advertise, *(node.http for node in config.nodes)]
    hosts = {_without_port(url.partition("://")[2].partition("/")[0]) for url in urls if url}
    return {"localhost", socket.gethostname(), settings.host, *hosts}


def own_url(config: Config, settings: Settings) -> str | None:
    """Return the URL by which others reach the gateway; None if neither an option nor its node tells it."""
    return settings.advertise or next((node.http for node in config.nodes if node.id == settings.node), None)


def check_protection(settings: Settings) -> None:
    """Raise `ConfigError` if the TLS options are incomplete, or passwords would cross the network unencrypted."""
    if (settings.certificate is None) != (settings.key is None):
        raise ConfigError("--cert and --key belong together; give both")
    if settings.client_ca is not None and settings.certificate is None:
        raise ConfigError("--client-ca needs TLS; give --cert and --key too")
    is_protected = settings.certificate is not None or settings.insecure or is_loopback(settings.host)
    if settings.users is not None and not is_protected:
        raise ConfigError(
            f"--listen {settings.host}: other hosts would send the passwords of --users in plain text; add --cert and"
            " --key, or --insecure if only hosts that you trust can reach it"
        )
