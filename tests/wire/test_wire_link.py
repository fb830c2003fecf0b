"""A `Channel` that cannot be made leaves no socket open: that would block the end of its context."""

from contextlib import closing

import pytest
import zmq

from zraft.wire.link import Channel, Connector


def test_refused_endpoint_leaves_no_socket() -> None:
    with closing(Connector("test", 1)) as connector:
        with pytest.raises(zmq.ZMQError) as refused:  # Its traceback keeps the sockets from the garbage collector.
            Channel(connector, "tcp://127.0.0.1")
        assert refused.value.errno == zmq.EINVAL
        assert all(socket.closed for socket in connector._context._sockets)
