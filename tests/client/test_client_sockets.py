"""The options of the client's sockets."""

import zmq

from zraft.wire.link import Channel, Connector


def test_dealer_socket_options() -> None:
    connector = Connector("test", 1)
    try:
        channel = Channel(connector, "tcp://127.0.0.1:9")
        expected = {
            zmq.TYPE: zmq.DEALER,
            zmq.IMMEDIATE: 1,
            zmq.LINGER: 0,
            zmq.SNDHWM: 4_096,
            zmq.RCVHWM: 4_096,
            zmq.MAXMSGSIZE: 32 << 20,
            zmq.RECONNECT_IVL: 50,
            zmq.RECONNECT_IVL_MAX: 100,
            zmq.HEARTBEAT_IVL: 0,
            zmq.TCP_MAXRT: 10_000,
            zmq.TCP_KEEPALIVE: 1,
            zmq.HANDSHAKE_IVL: 3_000,
            zmq.CONNECT_TIMEOUT: 2_000,
        }
        assert {option: channel.socket.getsockopt(option) for option in expected} == expected
    finally:
        connector.close()
