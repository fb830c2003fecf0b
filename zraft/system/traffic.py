"""A TCP connection in the kernel: its identity, how many bytes have travelled, and how long they may take."""

import _socket  # Each client loads this module, and `socket` would delay every command by 2 ms.
import os
from contextlib import closing, suppress
from struct import Struct

_TCP_INFO = Struct("=24xI24xII60xQQ8xI")
"""The fields that are read from ``struct tcp_info`` (linux/tcp.h).

They are unacked, last_data_recv, last_ack_recv, bytes_acked, bytes_received and notsent_bytes.
"""


def traffic_of(descriptor: int) -> tuple[int, ...]:
    """Return the fields of `_TCP_INFO`; none if the connection is closed, or if the system does not tell."""
    option = getattr(_socket, "TCP_INFO", None)
    if option is None:
        return ()
    try:
        with _duplicate(descriptor, _socket.AF_INET) as connection:
            found = connection.getsockopt(_socket.IPPROTO_TCP, option, _TCP_INFO.size)
    except OSError:
        return ()
    return _TCP_INFO.unpack(found) if len(found) == _TCP_INFO.size else ()


def identity_of(descriptor: int) -> object:
    """Return the inode of a connection, or its addresses where it has no inode, as on macOS; None if it is closed."""
    try:
        if inode := os.fstat(descriptor).st_ino:
            return inode
        with _duplicate(descriptor, _socket.AF_INET6) as connection:  # Room for either family.
            return connection.getsockname(), connection.getpeername()
    except OSError:
        return None


def set_user_timeout(descriptor: int, limit_ms: int) -> None:
    """Set how long data may stay unacknowledged; do nothing if the connection is closed, or the system cannot."""
    if (option := getattr(_socket, "TCP_USER_TIMEOUT", None)) is not None:
        with suppress(OSError), _duplicate(descriptor, _socket.AF_INET) as connection:
            connection.setsockopt(_socket.IPPROTO_TCP, option, limit_ms)


def _duplicate(descriptor: int, family: int) -> closing[_socket.socket]:
    """Return a second socket of a connection, for a ``with`` block."""
    return closing(_socket.socket(family, _socket.SOCK_STREAM, 0, _socket.dup(descriptor)))
