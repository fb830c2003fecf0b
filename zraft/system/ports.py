"""TCP ports: listens on one for a gateway, and finds the cluster that listens on one.

A *gateway* is zraft's HTTP server. A supervisor may open its port in advance, and start the gateway's process only when
the first client connects. So a test connection to a port can start a gateway.
"""

import errno
import os
import socket
import sys
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Address, IPv6Address, ip_address
from itertools import pairwise
from pathlib import Path
from shlex import quote
from typing import Any

from zraft.system.procfs import UNREADABLE

UNSENT_BYTES_MAX = 128 << 10
"""Limit for the unsent bytes in a socket's kernel buffer.

With megabytes there, a slow client would seem to read nothing.
"""
TCP_KEEP_ALIVE = {"TCP_KEEPIDLE": 15, "TCP_KEEPINTVL": 15, "TCP_KEEPCNT": 9}
"""Keeps a quiet watch in the tables of firewalls, and closes that of a vanished host after 150 s."""
_ANSWER_S = 0.1
_LOOPBACK_OF = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - nothing is bound here
"""For each address that means "all interfaces", the address at which a test connection reaches such a listener."""
_LISTENING = "0A"
"""TCP_LISTEN in ``/proc/net/tcp``."""


def listen(host: str, port: int) -> socket.socket:
    """Return a listening socket for a gateway; raise OSError if there can be none."""
    listener = _bind_unless_taken(host, port)
    try:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # Accepted sockets inherit the options.
        for name, value in (TCP_KEEP_ALIVE | {"TCP_NOTSENT_LOWAT": UNSENT_BYTES_MAX}).items():
            if hasattr(socket, name):
                with suppress(OSError):  # Some sandboxes lack it.
                    listener.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
        listener.listen(1_024)
    except OSError:
        listener.close()
        raise
    return listener


def bind_error(host: str, port: int) -> OSError | None:
    """Return why a socket cannot listen there; None if it can."""
    try:
        _bind_unless_taken(host, port).close()
    except OSError as error:
        return error
    return None


def is_free(host: str, port: int) -> bool:
    """Return whether a socket can listen there."""
    return bind_error(host, port) is None


def answers(host: str, port: int) -> bool:
    """Return whether a program of this host accepts connections there."""
    try:
        with socket.create_connection((_LOOPBACK_OF.get(host, host), port), timeout=_ANSWER_S) as probe:
            return bool(probe.getsockname() != probe.getpeername())  # TCP can connect a socket to itself.
    except OSError:
        return False


def _bind_unless_taken(host: str, port: int) -> socket.socket:
    """Return a bound socket; raise OSError if it cannot be bound, or would take the clients of another program.

    With SO_REUSEADDR, macOS binds one address although a program listens on all, and the other way round. Only a test
    connection finds such a program. Since that connection could start a gateway, a trial bind comes first.
    """
    family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)[0]
    # The trial fails for a port in use, and for another host's address, so neither gets a connection. Its socket is
    # closed at once, and the real one is bound after the test.
    _bind(family, address).close()
    ip = str(address[0])
    if port and _is_surely_local(ip) and answers(ip, port):  # With port 0, the kernel chooses a free one.
        raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
    return _bind(family, address)


def _is_surely_local(address: str) -> bool:
    """Return whether an address that this host could bind is certain to lead to this host, and so may be tested.

    With ``ip_nonlocal_bind``, Linux also binds a floating IP that another host has. So only loopback counts there.
    """
    return sys.platform != "linux" or ip_address(_LOOPBACK_OF.get(address, address)).is_loopback


def _bind(family: socket.AddressFamily, address: tuple[Any, ...]) -> socket.socket:
    bound = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind(address)
    except OSError:
        bound.close()
        raise
    return bound


def describe_holder(host: str, port: int) -> str:
    """Return which cluster listens at an address, and how to stop it; empty if no visible process of zraft does."""
    for process in _listeners(host, port):
        with suppress(*UNREADABLE):
            if text := _describe(process):
                return text
    return ""


def _describe(process: Path) -> str:
    """Return which cluster a process belongs to, given its directory in ``/proc``; empty if it is not zraft."""
    argv = [os.fsdecode(word) for word in (process / "cmdline").read_bytes().split(b"\0")]
    # An interpreter and its options may come first, as in "python -m zraft".
    if not any(os.path.basename(word) == "zraft" for word in argv[:4]):
        return ""
    options = {option: value for option, value in pairwise(argv) if option in ("--config", "--dir")}
    cwd = (process / "cwd").readlink()
    if "--config" in options:
        file = cwd / options["--config"]
    elif "--dir" in options:
        file = cwd / options["--dir"] / "cluster.yaml"
    elif locks := [each for each in _open_files(process) if each.endswith("/supervisor.lock")]:
        file = Path(locks[0]).with_name("cluster.yaml")
    else:
        file = None
    if file is None or not file.is_file():
        return f"zraft (pid {process.name}) in {cwd} has it"
    if "--supervised" in argv or "up" in argv:
        return f"the cluster of {file} has it, and stops with: zraft cluster down --config {quote(str(file))}"
    return f"the cluster of {file} has it (pid {process.name})"


def _listeners(host: str, port: int) -> Iterator[Path]:
    """Yield the directories in ``/proc`` of the processes whose sockets keep others from listening at an address."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError:
        found = socket.getaddrinfo("0.0.0.0", port)  # noqa: S104 - ZeroMQ also takes * and the name of an interface
    wanted = [ip_address(socket_address[0]) for _, _, _, _, socket_address in found]
    # The names under which these sockets appear in /proc/PID/fd. An unspecified address overlaps with every other.
    sockets = {
        f"socket:[{inode}]"
        for address, inode in _listening(port)
        if address in wanted or any(each.is_unspecified for each in (address, *wanted))
    }
    if not sockets:
        return
    for process in Path("/proc").glob("[0-9]*"):
        if sockets & _open_files(process):
            yield process


def _listening(port: int) -> Iterator[tuple[IPv4Address | IPv6Address, str]]:
    """Yield the address and the inode of each socket that listens on a port."""
    for table in ("tcp", "tcp6"):
        with suppress(*UNREADABLE), open(f"/proc/net/{table}") as file:
            for _, local, _, state, *rest in map(str.split, file):
                if state == _LISTENING and local.endswith(f":{port:04X}"):
                    inode = rest[5]  # The tenth column; see proc_net(5).
                    # The address is printed in hex, as numbers of 32 bits in the byte order of this host.
                    words = (int(local[at : at + 8], 16) for at in range(0, local.index(":"), 8))
                    packed = b"".join(word.to_bytes(4, sys.byteorder) for word in words)
                    yield ip_address(packed), inode


def _open_files(process: Path) -> set[str]:
    """Return what the descriptors of a process lead to: paths, and names such as ``socket:[INODE]``."""
    found = set()
    with suppress(*UNREADABLE):
        for descriptor in (process / "fd").iterdir():
            with suppress(*UNREADABLE):  # It was just closed.
                found.add(os.readlink(descriptor))
    return found
