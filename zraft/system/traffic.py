"""Asks the kernel how many bytes have travelled on a TCP connection."""

import socket
from struct import Struct

_TCP_INFO = Struct("=24xI24xII60xQQ8xI")
"""The fields that are read from ``struct tcp_info`` (linux/tcp.h).

They are unacked, last_data_recv, last_ack_recv, bytes_acked, bytes_received and notsent_bytes.
"""


def traffic_of(descriptor: int) -> tuple[int, ...]:
    """Return the fields of `_TCP_INFO`; none if the connection is closed, or if the system does not tell."""
    option = getattr(socket, "TCP_INFO", None)
    if option is None:
        return ()
    try:
        with socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as connection:
            found = connection.getsockopt(socket.IPPROTO_TCP, option, _TCP_INFO.size)
    except OSError:
        return ()
    return _TCP_INFO.unpack(found) if len(found) == _TCP_INFO.size else ()
