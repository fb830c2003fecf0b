"""Waiting for sockets and descriptors."""

import socket
from unittest.mock import Mock

import zmq

from zraft.wire.waiting import IN, OUT, wait


def test_wait_finds_the_ready_sources_if_the_clock_overflows_in_pyzmq(monkeypatch) -> None:
    monkeypatch.setattr(zmq, "zmq_poll", Mock(side_effect=OverflowError))
    idle, writable = socket.socketpair()
    with idle, writable, zmq.Context() as context, context.socket(zmq.PAIR) as sender, context.socket(zmq.PAIR) as full:
        full.bind("inproc://waiting")
        sender.connect("inproc://waiting")
        sender.send(b"x")
        sources = [(idle.fileno(), IN), (writable.fileno(), OUT), (sender, IN), (full, IN)]
        assert wait(sources, 0) == {writable.fileno(): OUT, full: IN}
