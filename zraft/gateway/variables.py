"""Environment variables that configure the HTTP interface.

They come from older systems that zraft replaces, and have the prefix ``ZRAFT_`` here.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from zraft.errors import ConfigError

_PATH = re.compile(r"(/[A-Za-z0-9._~-]+)+")
_HOST = re.compile(r"[A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+(%[A-Za-z0-9._-]+)?\]|[0-9A-Fa-f.]*:[0-9A-Fa-f:.]*:[0-9A-Fa-f:.]*")
_HOST_AND_PORT = re.compile(r"(?P<host>[A-Za-z0-9._-]+|\[[^\]]*\]):(?P<port>[0-9]{1,5})")
_EMAIL = re.compile(r"[^@\s]+@[^@\s]+")
_NODE = re.compile(r"[A-Za-z0-9._-]{1,64}")
_PORT_MAX = 65_535


class ApiVariables(msgspec.Struct, frozen=True):
    """The values of these variables, with their defaults."""

    title: str = "zraft"
    """ZRAFT_FASTAPI_TITLE."""
    maintainer: str | None = None
    """ZRAFT_FASTAPI_MAINT: the name of the person to ask."""
    email: str | None = None
    """ZRAFT_FASTAPI_EMAIL: the address of that person."""
    description: str = ""
    """ZRAFT_FASTAPI_DESCR: text for the documentation page."""
    schema_path: str = "/openapi.json"
    """ZRAFT_FASTAPI_SCHEM."""
    documentation_path: str = "/docs"
    """ZRAFT_FASTAPI_DOCS."""
    prefix: str = "/api"
    """ZRAFT_API_PREFIX: comes before ``/v1/raft/``; ``/`` for nothing."""
    root_path: str = ""
    """ZRAFT_ROOT_PATH: the path at which a proxy shows the gateway."""
    host: str | None = None
    """ZRAFT_BIND_HOST, or else ZRAFT_ADDRESS: where to listen; None if neither is set.

    IPv6 addresses have no brackets.
    """
    port: int | None = None
    """The port in ZRAFT_ADDRESS, which can be ``HOST:PORT``; None if it has none."""
    node: str | None = None
    """ZRAFT_HOSTNAME: the node for which the gateway speaks; None if it is not set."""
    service: str | None = None
    """ZRAFT_MAIN_APP_NAME, or else ZRAFT_RAFT_SERVICE_NAME: the ``app_name`` in answers; None for the cluster's name.

    In older systems this was a DNS name by which a page found the nodes. The gateway finds them by its configuration.
    """
    templates_dir: str | None = None
    """ZRAFT_TEMPLATES_DIR: accepted, and without effect. The pages are part of the gateway and need no templates."""

    @property
    def contact(self) -> dict[str, str] | None:
        """The person to ask, as the OpenAPI schema has it; None if neither a name nor an address is set."""
        known = {"name": self.maintainer, "email": self.email}
        return {name: value for name, value in known.items() if value is not None} or None


def read(environment: Mapping[str, str]) -> ApiVariables:
    """Return what the environment sets; an empty variable counts as not set.

    Raises
    ------
    ConfigError
        Some values cannot be right; there is a line for each.
    """
    given: dict[str, Any] = {}
    mistakes: list[str] = []
    for name, (field, convert) in _VARIABLES.items():
        text = environment.get(name, "").strip()
        if not text:
            continue
        try:
            given.setdefault(field, convert(text))
        except ValueError as error:
            mistakes.append(f"{name}: {error}, not {text!r}")
    if mistakes:
        raise ConfigError(*mistakes)
    # `_address` has returned both the host and the port under the one field "host".
    host, port = given.pop("host", (None, None))
    variables = ApiVariables(**given, host=host, port=port)
    if variables.schema_path == variables.documentation_path:
        raise ConfigError(f"ZRAFT_FASTAPI_DOCS and ZRAFT_FASTAPI_SCHEM: both are {variables.schema_path}; change one")
    return variables


def _path(text: str) -> str:
    if not _PATH.fullmatch(text):
        raise ValueError("must be a path such as /docs, of letters, digits and . _ ~ -")
    return text


def _prefix(text: str) -> str:
    """Return a path without a slash at its end, so that others can be added. ``/`` alone becomes empty."""
    shortened = text.rstrip("/")
    return _path(shortened) if shortened or not text.startswith("/") else ""


def _address(text: str) -> tuple[str, int | None]:
    found = _HOST_AND_PORT.fullmatch(text)
    host = found["host"] if found else text
    port = int(found["port"]) if found else None
    if text.isdigit() or not _HOST.fullmatch(host) or (port is not None and not 1 <= port <= _PORT_MAX):
        raise ValueError("must be a host name or an IP address, and may have a port from 1 to 65535")
    return host.strip("[]"), port


def _email(text: str) -> str:
    if not _EMAIL.fullmatch(text):
        raise ValueError("must be an e-mail address")
    return text


def _node(text: str) -> str:
    if not _NODE.fullmatch(text):
        raise ValueError("must be the name of a node, such as n1")
    return text


_VARIABLES: dict[str, tuple[str, Callable[[str], Any]]] = {
    "ZRAFT_FASTAPI_TITLE": ("title", str),
    "ZRAFT_FASTAPI_MAINT": ("maintainer", str),
    "ZRAFT_FASTAPI_EMAIL": ("email", _email),
    "ZRAFT_FASTAPI_DESCR": ("description", str),
    "ZRAFT_FASTAPI_SCHEM": ("schema_path", _path),
    "ZRAFT_FASTAPI_DOCS": ("documentation_path", _path),
    "ZRAFT_API_PREFIX": ("prefix", _prefix),
    "ZRAFT_ROOT_PATH": ("root_path", _prefix),
    "ZRAFT_BIND_HOST": ("host", _address),
    "ZRAFT_ADDRESS": ("host", _address),
    "ZRAFT_HOSTNAME": ("node", _node),
    "ZRAFT_MAIN_APP_NAME": ("service", str),
    "ZRAFT_RAFT_SERVICE_NAME": ("service", str),
    "ZRAFT_TEMPLATES_DIR": ("templates_dir", str),
}
"""The field that each variable sets, and how its text is read. The first one wins if two set the same field."""
