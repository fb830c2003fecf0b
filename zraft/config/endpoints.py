"""Checks endpoints, and makes paths absolute.

The path of a Unix socket can have 108 bytes on Linux and 104 on macOS. If the path of a run directory is too long for
that, zraft puts the sockets into a private directory (mode 0700) under ``/tmp`` instead. Its name is a hash of the run
directory, so all commands with the same configuration find the same sockets, also in cron and under sudo.
The same holds for a directory that `zraft.config.socket_place` has marked.
"""

import os
import re
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from zraft.system.socket_paths import is_moved, short_path

SOCKET_PATH_BYTES_MAX = 100
PATH_KEYS = frozenset(("storage.directory", "log.directory", "membership.file", "security.secret_file"))
ENDPOINT_KEYS = frozenset(("supervisor.control",))
_PORT_MAX = 65_535
_HOST_NAME_MAX = 254
_TCP = re.compile(
    r"tcp://(?:\[(?P<v6>[0-9A-Fa-f:.]+(?:%[A-Za-z0-9._-]+)?)\]|(?P<host>[^\s:/\[\]]+)):(?P<port>[0-9]{1,5})"
)
_LISTENER = re.compile(r"(?P<host>\*|[0-9.]+|\[[0-9A-Fa-f:.]+(?:%[A-Za-z0-9._-]+)?\])(?::(?P<port>[0-9]{1,5}))?")
_HOST_NAME = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?(\.[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?)*\.?")
_DISCOVERED_MEMBER = re.compile(rf"tcp://[A-Za-z0-9._-]{{1,64}}@{_HOST_NAME.pattern}:(?P<port>[0-9]{{1,5}})")
_IPC = "ipc://"


def absolute(path: str, base: Path) -> str:
    """Return `path` as an absolute path, relative to `base`; symbolic links are not resolved."""
    return os.path.normpath(base / Path(path).expanduser())


def endpoint(text: str, base: Path) -> str:
    """Return an endpoint with an absolute path, or with a valid host and port.

    Raises
    ------
    ValueError
        zraft cannot use this endpoint; the message gives the reason.
    """
    if text.startswith(_IPC):
        return _IPC + _socket_path(text.removeprefix(_IPC), base)
    match = _TCP.fullmatch(text)
    if match is None:
        raise ValueError(f"must be tcp://HOST:PORT or ipc://PATH, not {text!r}")
    port = int(match["port"])
    if not 1 <= port <= _PORT_MAX:
        raise ValueError(f"must have a port from 1 to {_PORT_MAX}, not {port}")
    if match["v6"] is not None:
        return f"tcp://[{_address(match['v6'], text)}]:{port}"
    return f"tcp://{_host(match['host'], text)}:{port}"


def relocated(text: str) -> str:
    """Return where a result of `endpoint` is now, since a start may have moved the sockets. Raises like `endpoint`."""
    has_moved = text.startswith(_IPC) and is_moved(text.removeprefix(_IPC))
    return endpoint(text, Path("/")) if has_moved else text


def url(text: str) -> str:
    """Return the value of ``http``, without a slash at its end.

    Raises
    ------
    ValueError
        It is no such URL; the message says what it must be.
    """
    scheme, _, place = text.removesuffix("/").partition("://")
    if scheme not in ("http", "https") or _TCP.fullmatch(f"tcp://{place}") is None:
        raise ValueError(f"must be http://HOST:PORT or https://HOST:PORT, not {text!r}")
    if scheme == "https" and place.startswith("localhost:"):  # Clients compare this name with the certificate.
        port = endpoint(f"tcp://{place}", Path("/")).rpartition(":")[2]
        return f"https://localhost:{port}"
    host_and_port = endpoint(f"tcp://{place}", Path("/")).removeprefix("tcp://")
    return f"{scheme}://{host_and_port}"


def listener(text: str) -> str:
    """Return the value of ``listen``: an address, with a port if `text` has one; ``*`` is every IPv4 address.

    Raises
    ------
    ValueError
        It is neither; the message says what it must be.
    """
    match = _LISTENER.fullmatch(text)
    try:
        if match is None:
            raise ValueError
        host = "0.0.0.0" if match["host"] == "*" else match["host"]  # noqa: S104 - chosen by the user
        address = ip_address(host.strip("[]"))
        if match["port"] is not None and not 1 <= int(match["port"]) <= _PORT_MAX - 2:  # A node uses three ports.
            raise ValueError
    except ValueError:
        raise ValueError(
            "must be an address of this host, such as 0.0.0.0, [::] or 10.0.0.5,"
            f" or 0.0.0.0:9000 for other ports, not {text!r}"
        ) from None
    shown = f"[{address}]" if address.version == 6 else str(address)  # noqa: PLR2004
    return shown if match["port"] is None else f"{shown}:{int(match['port'])}"


def split_listener(text: str) -> tuple[str, int | None]:
    """Return the address and the port in a value that `listener` has returned."""
    match = _LISTENER.fullmatch(text)
    assert match is not None, f"not a checked value: {text!r}"
    port = None if match["port"] is None else int(match["port"])
    return match["host"], port


def on_this_host(text: str) -> str:
    """Return an endpoint to which this host can connect: a wildcard address is replaced by the loopback address."""
    return text.replace("tcp://0.0.0.0:", "tcp://127.0.0.1:").replace("tcp://[::]:", "tcp://[::1]:")


def is_canonical(text: str) -> bool:
    """Return whether `text` means the same endpoint in every process.

    That holds for a result of `endpoint`, and for the endpoint of a node that is found by DNS.
    """
    if found := _DISCOVERED_MEMBER.fullmatch(text):
        return 1 <= int(found["port"]) <= _PORT_MAX
    if text.startswith(_IPC):
        path = text.removeprefix(_IPC)
        if not path.startswith("/") or len(os.fsencode(path)) > SOCKET_PATH_BYTES_MAX:
            return False
    try:
        return endpoint(text, Path("/")) == text
    except ValueError:
        return False


def is_host_name(text: str) -> bool:
    """Return whether `text` is a host name, or an IPv4 address."""
    return len(text) <= _HOST_NAME_MAX and _HOST_NAME.fullmatch(text) is not None


def is_loopback(host: str) -> bool:
    """Return whether a host name or address means the host on which it is used."""
    try:
        return host == "localhost" or ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def host_of(url: str) -> str:
    """Return the host of a TCP endpoint, or of a URL that `url` has returned."""
    return url.partition("://")[2].rpartition(":")[0].strip("[]")


def url_for_others(http: str | None, peer: str) -> str | None:
    """Return the URL of a node's gateway, unless that is on loopback and the node's peers may be on other hosts."""
    is_local = is_private(peer) or is_loopback(host_of(peer))
    return http if http is None or is_local or not is_loopback(host_of(http)) else None


def is_private(text: str) -> bool:
    """Return whether only this host can reach the endpoint."""
    match = _TCP.fullmatch(text)
    if match is None:
        return True
    try:
        return ip_address(match["v6"] or match["host"]).is_loopback
    except ValueError:
        return False


def with_port(text: str, port: int) -> str:
    """Return a tcp endpoint with another port; raise ValueError for an ipc endpoint."""
    if _TCP.fullmatch(text) is None:
        raise ValueError(f"{text} has no port")
    return f"{text.rpartition(':')[0]}:{port}"


def _host(host: str, text: str) -> str:
    if host == "localhost":
        return "127.0.0.1"  # A socket binds to an address, not to a name.
    if re.fullmatch(r"[0-9.]+", host):
        return str(_address(host, text))
    if host == "*" or not _HOST_NAME.fullmatch(host):
        raise ValueError(f"must name one host that the others can reach, not {text!r}")
    return host


def _address(host: str, text: str) -> IPv4Address | IPv6Address:
    try:
        address = ip_address(host)
    except ValueError:
        raise ValueError(f"must have an IP address or a host name, not {text!r}") from None
    if address.is_unspecified or address.is_multicast:
        raise ValueError(f"must name one address that the others can reach, not {text!r}")
    return address


def _socket_path(name: str, base: Path) -> str:
    if not name or name[0] in "@*" or name.endswith("/") or "\0" in name:
        raise ValueError(f"must be ipc:// and the path of a socket file, not {_IPC + name!r}")
    path = Path(absolute(name, base))
    if len(os.fsencode(path)) <= SOCKET_PATH_BYTES_MAX and not is_moved(str(path)):
        return str(path)
    if len(os.fsencode(short := short_path(str(path)))) <= SOCKET_PATH_BYTES_MAX:
        return short
    raise ValueError(
        f"has a path that is too long for a socket, and so has its short form; use a shorter name: {path.name!r}"
    )
