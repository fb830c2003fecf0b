"""Finds the account that has the other end of a TCP connection within this host.

Linux tells the owner of a socket; see sock_diag(7). Elsewhere, ``lsof`` tells the account of the process that holds it.
Both see only this network namespace, so a client in another one has no account, like a client on another host.
"""

import errno
import os
import shutil
import socket
import struct
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

Address = tuple[Any, ...]
"""A host and a port, and two more numbers for IPv6, as the `socket` module has them."""
LSOF_S = 5.0
"""How long ``lsof`` may take."""
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_REQUEST = struct.Struct("=IHH8xBB6xHH16s16sIq")
"""``nlmsghdr`` and ``inet_diag_req_v2``."""
_NO_COOKIE = -1
_ANSWER = struct.Struct("=4xH10xxB62xII")
"""The type of ``nlmsghdr``, and the state, the uid and the inode of ``inet_diag_msg``."""
_CONNECTED = (1, 4, 5)
"""ESTABLISHED, and the two states of a socket that has only ended its sending: FIN_WAIT1 and FIN_WAIT2."""
_ALL_UIDS = 2**32 - 1


class Kernel:
    """Asks Linux. Raises OSError if the system does not know `listener`, and so would know no client either."""

    def __init__(self, listener: socket.socket) -> None:
        if not hasattr(socket, "AF_NETLINK"):
            raise OSError(errno.EAFNOSUPPORT, os.strerror(errno.EAFNOSUPPORT))
        self._netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
        self._netlink.setblocking(False)  # The kernel has answered when `send` returns.
        own = listener.getsockname()
        try:
            self._find(own, (own[0], 0), _scope(own))
        except OSError:
            self.close()
            raise

    def account_of(self, client: Address, server: Address) -> int | None:
        """Return the uid of a connection's client; None if it is unknown."""
        uid = self._owner(client, server, _scope(client))
        if uid is None:
            uid = self._owner_on_any_interface(client, server)
        return None if uid == unmapped_uid() else uid

    def close(self) -> None:
        """Close the socket to the kernel."""
        self._netlink.close()

    def _owner_on_any_interface(self, client: Address, server: Address) -> int | None:
        """Return the uid of a socket that is bound to an interface, which the kernel finds only on that interface.

        Sockets on several interfaces can have the same addresses. Return None if their accounts differ.
        """
        try:
            interfaces = socket.if_nameindex()
        except OSError:
            return None
        owners = {self._owner(client, server, index) for index, _ in interfaces} - {None}
        return owners.pop() if len(owners) == 1 else None

    def _owner(self, client: Address, server: Address, interface: int) -> int | None:
        try:
            state, uid, inode = self._find(client, server, interface)
        except OSError:
            return None
        # For a client on another host, the kernel may return a listener of this host that has the client's port.
        # A socket that was closed has no inode, and is reported as root's.
        return uid if state in _CONNECTED and inode else None

    def _find(self, own: Address, peer: Address, interface: int) -> tuple[int, int, int]:
        """Return the state, the uid and the inode of the socket with these addresses; raise OSError without one."""
        family = socket.AF_INET6 if ":" in own[0] else socket.AF_INET
        request = _REQUEST.pack(
            _REQUEST.size,
            _SOCK_DIAG_BY_FAMILY,
            _NLM_F_REQUEST,
            family,
            socket.IPPROTO_TCP,
            socket.htons(own[1]),
            socket.htons(peer[1]),
            socket.inet_pton(family, own[0].partition("%")[0]),
            socket.inet_pton(family, peer[0].partition("%")[0]),
            interface,
            _NO_COOKIE,
        )
        self._netlink.send(request)
        answer = self._netlink.recv(_ANSWER.size)
        kind, state, uid, inode = _ANSWER.unpack(answer.ljust(_ANSWER.size))
        if kind != _SOCK_DIAG_BY_FAMILY:
            raise OSError(errno.ENOENT, "the kernel knows no such socket")
        return state, uid, inode


class Listing:
    """What ``lsof`` knows of the connections to a port; this blocks. Unless root runs it, it sees only its own account.

    Raises OSError or `subprocess.TimeoutExpired` if it cannot be asked.
    """

    def __init__(self, port: int) -> None:
        program = shutil.which("lsof") or "/usr/sbin/lsof"
        command = [program, "-nPw", f"-iTCP:{port}", "-sTCP:ESTABLISHED", "-Fun"]
        # Its exit code is 1 both after an error and if it has found nothing.
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=LSOF_S, check=False)  # noqa: S603
        self._holders: dict[str, set[int | None]] = {}
        """The uids of the processes that hold each socket, by its name."""
        uid = None
        for line in done.stdout.decode("ascii", "replace").splitlines():
            if line.startswith(("p", "u")):  # A process begins with its pid, and then has its uid.
                uid = int(line[1:]) if line.startswith("u") else None
            elif line.startswith("n"):
                self._holders.setdefault(line[1:], set()).add(uid)

    def account_of(self, client: Address, server: Address) -> int | None:
        """Return the uid of a connection's client; None if it is unknown, or several accounts share the socket."""
        uid, *others = self._holders.get(f"{_name(client)}->{_name(server)}", [None])
        return None if others or uid == unmapped_uid() else uid


def _scope(address: Address) -> int:
    """Return the interface of a link-local address; 0 for any other."""
    return int(address[3]) if ":" in address[0] else 0


def _name(address: Address) -> str:
    """Return an address as ``lsof`` prints it, which is as IPv4 if it is mapped to IPv6."""
    host = address[0].removeprefix("::ffff:") if "." in address[0] else address[0]
    return f"[{host}]:{address[1]}" if ":" in host else f"{host}:{address[1]}"


@cache
def unmapped_uid() -> int | None:
    """Return the uid under which this user namespace shows all accounts that it lacks; None if it lacks none."""
    try:
        ranges = Path("/proc/self/uid_map").read_text().splitlines()
    except FileNotFoundError:  # This system has no user namespaces.
        return None
    if sum(int(each.split()[2]) for each in ranges) == _ALL_UIDS:
        return None
    try:
        return int(Path("/proc/sys/kernel/overflowuid").read_text())
    except OSError:  # Some sandboxes hide /proc/sys.
        return 65_534
