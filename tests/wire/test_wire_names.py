"""Connections to hosts by name, while name servers answer late, otherwise, or never."""

import os
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import zmq

from tests.support.awaiting import eventually
from tests.support.contexts import KeepingContext
from tests.support.linux_only import needs_loopback_addresses
from zraft import Client, Unavailable
from zraft.wire import names


class NameServer:
    """Answers the look-ups of this process."""

    def __init__(self) -> None:
        self.addresses: dict[str, list[str]] = {}
        self.silent = threading.Event()
        """Set while look-ups are answered."""
        self.silent.set()
        self.asked = 0

    def getaddrinfo(self, host: str, port: Any, **_: Any) -> list[Any]:
        self.asked += 1
        assert self.silent.wait(20)
        if host not in self.addresses:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [
            (socket.AF_INET6 if ":" in each else socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, 0))
            for each in self.addresses[host]
        ]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    made = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", made.getaddrinfo)
    monkeypatch.setattr(names, "_hosts", {})
    monkeypatch.setattr(names, "AGAIN_S", 0.0)
    yield made
    made.silent.set()


@pytest.fixture
def context() -> Iterator[zmq.Context[Any]]:
    made = KeepingContext()
    yield made
    made.destroy(linger=0)


def listener(context: zmq.Context[Any], address: str = "127.0.0.1") -> tuple[zmq.Socket[bytes], int]:
    made = context.socket(zmq.PULL)
    made.set(zmq.IPV6, int(":" in address))
    return made, made.bind_to_random_port(f"tcp://[{address}]" if ":" in address else f"tcp://{address}")


def sender(context: zmq.Context[Any], endpoint: str) -> zmq.Socket[bytes]:
    made = context.socket(zmq.PUSH)
    made.set(zmq.IMMEDIATE, 1)
    names.connect(made, endpoint)
    return made


def arrives(source: zmq.Socket[bytes], target: zmq.Socket[bytes]) -> Callable[[], bool]:
    def send() -> bool:
        names.renew(source)
        try:
            source.send(b"x", zmq.NOBLOCK)
        except zmq.Again:
            return False
        return bool(target.poll(100))

    return send


def test_silent_name_server_stops_no_other_connection(server: NameServer, context: zmq.Context[Any]) -> None:
    target, port = listener(context)
    server.addresses["box"] = ["127.0.0.1"]
    server.silent.clear()
    named = sender(context, f"tcp://box:{port}")
    numeric = sender(context, f"tcp://127.0.0.1:{port}")
    eventually("a connection by address", arrives(numeric, target))
    with pytest.raises(zmq.Again):
        named.send(b"y", zmq.NOBLOCK)
    server.silent.set()
    eventually("a connection by name", arrives(named, target))


def test_reason_for_a_missing_address(server: NameServer, context: zmq.Context[Any]) -> None:
    source = sender(context, "tcp://box:7102")
    assert names.missing_address(source) == "the name box cannot be looked up: Temporary failure in name resolution"
    server.addresses["box"] = ["127.0.0.1"]
    eventually("the address", lambda: (names.renew(source), not names.missing_address(source))[1])


def test_client_says_that_a_name_cannot_be_looked_up(server: NameServer) -> None:
    with Client(endpoints=["tcp://box:7102"], timeout_s=0.2) as client, pytest.raises(Unavailable) as raised:
        client.kv.get("greeting")
    assert "not connected (the name box cannot be looked up: Temporary failure in name resolution)" in str(raised.value)


def test_last_address_stays_while_the_name_server_fails(server: NameServer, context: zmq.Context[Any]) -> None:
    target, port = listener(context)
    server.addresses["box"] = ["127.0.0.1"]
    first = sender(context, f"tcp://box:{port}")
    eventually("a connection", arrives(first, target))
    del server.addresses["box"]
    target.close()
    asked = server.asked
    eventually("another look-up", lambda: (names.renew(first), server.asked > asked)[1])
    again = context.socket(zmq.PULL)
    again.bind(f"tcp://127.0.0.1:{port}")
    eventually("the same address again", arrives(first, again))


@needs_loopback_addresses
def test_changed_address_is_used_once_the_old_one_is_silent(server: NameServer, context: zmq.Context[Any]) -> None:
    old, port = listener(context)
    new = context.socket(zmq.PULL)
    new.bind(f"tcp://127.0.0.2:{port}")
    server.addresses["box"] = ["127.0.0.1"]
    source = sender(context, f"tcp://box:{port}")
    eventually("the old address", arrives(source, old))
    server.addresses["box"] = ["127.0.0.2"]
    assert arrives(source, old)()  # While it is connected, there is no reason to look.
    old.close()
    eventually("the new address", arrives(source, new))


def test_host_with_an_ipv6_address_alone(server: NameServer, context: zmq.Context[Any]) -> None:
    try:
        target, port = listener(context, "::1")
    except zmq.ZMQError:
        pytest.skip("this host has no IPv6")
    server.addresses["box"] = ["::1"]
    eventually("a connection", arrives(sender(context, f"tcp://box:{port}"), target))


@pytest.mark.parametrize(
    ("endpoint", "name"),
    [
        ("tcp://box:1", "box"),
        ("tcp://n1.example.org:7101", "n1.example.org"),
        ("tcp://10.0.0.1:7101", None),
        ("tcp://[::1]:7101", None),
        ("tcp://[fe80::1%eth0]:7101", None),
        ("ipc:///run/n1.peer", None),
    ],
)
def test_host_names_in_endpoints(endpoint: str, name: str | None) -> None:
    assert names.host_name(endpoint) == name
    assert name or names.numeric(endpoint) == endpoint


def test_child_looks_up_a_name_that_its_parent_was_waiting_for(server: NameServer) -> None:
    server.addresses["slow"] = ["127.0.0.7"]
    server.silent.clear()
    assert names.numeric("tcp://slow:1", 0) is None
    eventually("the parent has asked", lambda: server.asked)
    if not (child := os.fork()):
        server.silent = threading.Event()
        server.silent.set()
        os._exit(names.numeric("tcp://slow:1", 5) != "tcp://127.0.0.7:1")
    assert os.waitpid(child, 0)[1] == 0


def test_a_subscriber_can_be_moved_while_a_message_waits(context: zmq.Context[Any]) -> None:
    publisher, subscriber = context.socket(zmq.PUB), context.socket(zmq.SUB)
    subscriber.subscribe(b"")
    names.connect(subscriber, f"tcp://127.0.0.1:{publisher.bind_to_random_port('tcp://127.0.0.1')}")

    def waits(body: bytes) -> bool:
        publisher.send_multipart([b"topic", body])
        return bool(subscriber.poll(10))

    eventually("a message", lambda: waits(b"old"))
    names.reconnect(subscriber)
    eventually("a whole new message", lambda: waits(b"new") and subscriber.recv_multipart() == [b"topic", b"new"])
