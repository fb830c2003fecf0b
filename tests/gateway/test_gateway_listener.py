"""The options that connections inherit from the gateway's listener."""

import socket

from tests.support.linux_only import needs_keep_idle
from zraft.gateway.server import listen
from zraft.gateway.settings import Settings


@needs_keep_idle
def test_quiet_connection_gets_keep_alives() -> None:
    """As in etcd-io/etcd#2468 and coreos/go-etcd#107, where a firewall forgot a quiet watch."""
    with (
        listen(Settings(host="127.0.0.1", port=0)) as listener,
        socket.create_connection(listener.getsockname()),
        listener.accept()[0] as accepted,
    ):
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
            assert accepted.getsockopt(socket.IPPROTO_TCP, option) == 15
