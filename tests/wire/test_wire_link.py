"""A `Link` that cannot be made leaves no socket open: that would block the end of its context."""

import pytest
import zmq

from zraft.wire.link import Link


def test_refused_endpoint_leaves_no_socket() -> None:
    with zmq.Context() as context:
        with pytest.raises(zmq.ZMQError) as refused:  # Its traceback keeps the sockets from the garbage collector.
            Link(context, "tcp://127.0.0.1")
        assert refused.value.errno == zmq.EINVAL
        assert all(socket.closed for socket in context._sockets)
