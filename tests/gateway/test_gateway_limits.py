"""Limits of the gateway: large, slow and endless requests."""

import asyncio
import socket
import time
from typing import Any

import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from tests.gateway.asgi import ask
from tests.gateway.gateway_rig import Gateway
from zraft.gateway import connection, limits
from zraft.gateway.connection import CONNECTIONS_MAX, HEADERS_BYTES_MAX, Connection


async def length(asked: Request) -> PlainTextResponse:
    return PlainTextResponse(str(len(await asked.body())))


APP = limits.Limits(Starlette(routes=[Route("/", length, methods=["POST"])]))


def test_body_up_to_the_limit_arrives() -> None:
    parts = [b"x" * (limits.BODY_BYTES_MAX // 2)] * 2
    assert ask(APP, "POST", body=parts).body == str(limits.BODY_BYTES_MAX).encode()


def test_larger_body_is_refused() -> None:
    answer = ask(APP, "POST", body=[b"x" * limits.BODY_BYTES_MAX, b"x"])
    assert (answer.code, answer.body) == (413, b"the body has over 2,097,152 bytes")


def test_slow_body_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BODY_S", 0.05)

    async def endless(scope: Any, receive: Any, send: Any) -> None:
        async def stuck() -> Any:
            await asyncio.Event().wait()

        await APP(scope, stuck, send)

    assert ask(endless, "POST").code == 408


# -- connections -------------------------------------------------------------------------------------------------------


def answer_to(gateway: Gateway, data: bytes) -> bytes:
    """Send bytes, and return all that comes until the gateway closes the connection."""
    with socket.create_connection((gateway.host, gateway.port), timeout=20) as sock:
        sock.sendall(data)
        return b"".join(iter(lambda: sock.recv(65_536), b""))


def test_endless_headers_are_refused(gateway: Gateway) -> None:
    answer = answer_to(gateway, b"GET / HTTP/1.1\r\nHost: localhost\r\nX: " + b"x" * HEADERS_BYTES_MAX)
    assert answer.startswith(b"HTTP/1.1 431 ")


def test_large_headers_in_one_piece_are_refused(gateway: Gateway) -> None:
    whole = b"GET /livez HTTP/1.1\r\nHost: localhost\r\nX: " + b"x" * HEADERS_BYTES_MAX + b"\r\n\r\n"
    assert answer_to(gateway, whole).startswith(b"HTTP/1.1 431 ")


def test_slow_body_does_not_take_time_from_the_cluster(gateway: Gateway) -> None:
    """The type of the body is missing, too."""
    body = b'{"timestamp": 1}'
    head = b"POST /metadata_fetch/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
    with socket.create_connection((gateway.host, gateway.port), timeout=20) as sock:
        sock.sendall(head % len(body) + body[:5])
        time.sleep(6.5)
        sock.sendall(body[5:])
        assert sock.recv(65_536).startswith(b"HTTP/1.1 200 ")


def test_garbage_is_refused(gateway: Gateway) -> None:
    assert answer_to(gateway, b"\x16\x03\x01 hello\r\n\r\n").startswith(b"HTTP/1.1 400 ")


class FakeTransport(asyncio.Transport):
    """Keeps what is written."""

    def __init__(self) -> None:
        super().__init__({"peername": ("127.0.0.1", 1), "sockname": ("127.0.0.1", 2)})
        self.written = b""
        self.closed = False

    def write(self, data: Any) -> None:
        self.written += data

    def close(self) -> None:
        self.closed = True

    def abort(self) -> None:
        self.closed = True

    def is_closing(self) -> bool:
        return self.closed

    def pause_reading(self) -> None: ...

    def resume_reading(self) -> None: ...


def connect(others: int = 0) -> tuple[Connection, FakeTransport]:
    import uvicorn  # noqa: PLC0415 - here for its settings alone
    from uvicorn.server import ServerState  # noqa: PLC0415

    state = ServerState()
    state.connections.update(object() for _ in range(others))  # type: ignore[misc]
    options = uvicorn.Config(APP, log_config=None, access_log=False, lifespan="off")
    options.load()
    made, transport = Connection(config=options, server_state=state, app_state={}), FakeTransport()
    made.connection_made(transport)
    return made, transport


async def until_closed(transport: FakeTransport) -> bytes:
    async with asyncio.timeout(10):
        while not transport.closed:
            await asyncio.sleep(0.005)
    return transport.written


@pytest.mark.parametrize("parts", [[], [b"POST / HT"], [b"POST / HTTP/1.1\r\nHost: x\r\n", b"A: b\r\n"], [b"\r\n"]])
def test_slow_headers_are_refused(monkeypatch: pytest.MonkeyPatch, parts: list[bytes]) -> None:
    monkeypatch.setattr(connection, "HEADERS_S", 0.05)

    async def run() -> bytes:
        made, transport = connect()
        for part in parts:
            made.data_received(part)
        return await until_closed(transport)

    assert asyncio.run(run()).startswith(b"HTTP/1.1 408 ")


def test_slow_second_request_is_refused_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "HEADERS_S", 0.2)

    async def run() -> bytes:
        made, transport = connect()
        made.data_received(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\nx")
        async with asyncio.timeout(10):
            while b"\r\n\r\n1" not in transport.written:
                await asyncio.sleep(0.005)
        assert not transport.closed
        made.data_received(b"POST / HTTP/1.1\r\n")
        return await until_closed(transport)

    first, _, second = asyncio.run(run()).partition(b"\r\n\r\n1")
    assert first.startswith(b"HTTP/1.1 200 ")
    assert second.startswith(b"HTTP/1.1 408 ")


@pytest.mark.parametrize("reads", [False, True])
def test_client_that_does_not_read_is_given_up(monkeypatch: pytest.MonkeyPatch, reads: bool) -> None:
    monkeypatch.setattr(connection, "UNREAD_S", 0.05)

    async def run() -> bool:
        made, transport = connect()
        made.pause_writing()
        if reads:
            made.resume_writing()
        await asyncio.sleep(0.2)
        return transport.closed

    assert asyncio.run(run()) is not reads


def test_connection_beyond_the_limit_is_refused() -> None:
    async def run() -> list[bytes]:
        return [connect(others)[1].written for others in (CONNECTIONS_MAX - 1, CONNECTIONS_MAX)]

    assert [written[:13] for written in asyncio.run(run())] == [b"", b"HTTP/1.1 503 "]
