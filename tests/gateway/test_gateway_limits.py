"""Limits of the gateway: large, slow and endless requests."""

import asyncio
import json
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import Any

import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route

from tests.gateway.access_rig import basic
from tests.gateway.asgi import ask
from tests.gateway.gateway_rig import Gateway
from tests.support.cluster_rig import Cluster
from zraft.gateway import connection, limits
from zraft.gateway.connection import HEADERS_BYTES_MAX, Connection
from zraft.gateway.users import hash_password

pytestmark = pytest.mark.long


async def length(asked: Request) -> PlainTextResponse:
    return PlainTextResponse(str(len(await asked.body())))


APP = limits.Limits(Starlette(routes=[Route("/", length, methods=["POST"])]))


def test_body_up_to_the_limit_arrives() -> None:
    parts = [b"x" * (limits.BODY_BYTES_MAX // 2)] * 2
    assert ask(APP, "POST", body=parts).body == str(limits.BODY_BYTES_MAX).encode()


def test_larger_body_is_refused() -> None:
    answer = ask(APP, "POST", body=[b"x" * limits.BODY_BYTES_MAX, b"x"])
    assert (answer.code, answer.body) == (413, b"the body has over 3,145,728 bytes")


def test_slow_body_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BODY_S", 0.05)

    async def endless(scope: Any, receive: Any, send: Any) -> None:
        async def stuck() -> Any:
            await asyncio.Event().wait()

        await APP(scope, stuck, send)

    assert ask(endless, "POST").code == 408


def test_half_a_request_is_not_carried_out() -> None:
    messages = [{"type": "http.request", "body": b"x", "more_body": True}, {"type": "http.disconnect"}]

    async def receive() -> Any:
        return messages.pop(0)

    async def never(*_: Any) -> None:
        pytest.fail("it was passed on")

    asyncio.run(limits.Limits(never)({"type": "http", "headers": [], "state": {}}, receive, never))


def test_rest_of_a_refused_body_is_not_awaited_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "BODY_S", 0.05)

    async def stuck(scope: Any, receive: Any, send: Any) -> None:
        async with asyncio.timeout(10):
            await limits.Lingering(PlainTextResponse("no", 401))(scope, asyncio.Event().wait, send)

    assert ask(stuck, "POST")[::2] == (401, b"no")


def test_route_without_a_body_refuses_a_large_one(gateway: Gateway) -> None:
    """In its own envelope, and the client hears it although it sends on."""
    before = gateway.get("/nodes/position").json
    answer = gateway.post("/nodes/move?x=1", b"x" * limits.BODY_BYTES_MAX * 8, Connection="close")
    assert (answer.code, answer.json["status"]) == (413, "413")
    assert gateway.get("/nodes/position").json == before
    assert gateway.ask("GET", "/version", b"x" * (limits.BODY_BYTES_MAX + 1)).code == 413


# -- strangers ---------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def guarded(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Gateway]:
    users = tmp_path_factory.mktemp("users") / "users"
    users.write_text(f"rita read {hash_password('secret')}")
    made = Gateway(cluster, "--users", str(users))
    yield made
    assert made.end() == 0
    assert made.lines == [f"gateway: {made.url}"], "what clients do wrong is not logged"


@pytest.mark.parametrize("expect", [b"", b"Expect: 100-continue\r\n"])
def test_stranger_is_refused_before_the_body_arrives(guarded: Gateway, expect: bytes) -> None:
    with socket.create_connection((guarded.host, guarded.port), timeout=20) as sock:
        sock.sendall(b"POST /register_topic/ HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n%b\r\n" % expect)
        assert sock.recv(65_536).startswith(b"HTTP/1.1 401 ")


@pytest.mark.parametrize("then", ["close", "keep-alive"])
def test_stranger_who_sends_a_large_body_hears_the_refusal(guarded: Gateway, then: str) -> None:
    assert guarded.post("/register_topic/", b"x" * (20 << 20), Connection=then).code == 401


def test_probes_keep_no_large_body_of_a_stranger(guarded: Gateway) -> None:
    body = b"x" * (limits.STRANGER_BODY_BYTES_MAX + 1)
    assert guarded.ask("GET", "/livez", body).code == 413
    assert guarded.ask("GET", "/livez", body, **basic("rita", "secret")).code == 200


def test_password_beyond_ascii_is_wrong(guarded: Gateway) -> None:
    assert guarded.get("/nodes", Authorization="Basic é").code == 401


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


CHUNKED = (
    b"POST /metadata_fetch/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nTransfer-Encoding: chunked\r\n\r\n"
)
CHUNKED += b'10\r\n{"timestamp": 1}\r\n0\r\n'


def test_trailers_count_as_headers(gateway: Gateway) -> None:
    trailer = b"X: " + b"x" * 1_000 + b"\r\n"
    assert answer_to(gateway, CHUNKED + trailer * 60 + b"\r\n").startswith(b"HTTP/1.1 200 ")
    assert answer_to(gateway, CHUNKED + trailer * 66 + b"\r\n").startswith(b"HTTP/1.1 431 ")


def test_trailer_is_not_taken_for_a_header(gateway: Gateway) -> None:
    assert answer_to(gateway, CHUNKED + b"Origin: http://other.example\r\n\r\n").startswith(b"HTTP/1.1 200 ")


@pytest.mark.parametrize("more", [(), ("-H", "Transfer-Encoding: chunked"), ("-H", "Connection: close")])
def test_offer_of_http2_loses_no_body(gateway: Gateway, more: tuple[str, ...]) -> None:
    """Twice, so that the connection is used again."""
    url, body = f"{gateway.url}/metadata_fetch/", json.dumps({"timestamp": 1})
    words = ["curl", "-sS", "--noproxy", "*", "--http2", "-w", "%{stderr}%{http_code} ", *more, "-d", body, url, url]
    assert subprocess.run(words, capture_output=True, text=True, timeout=20, check=True).stderr == "200 200 "


def test_each_request_of_a_connection_may_have_large_headers(gateway: Gateway) -> None:
    large = b"GET /version HTTP/1.1\r\nHost: localhost\r\nX: " + b"x" * (HEADERS_BYTES_MAX // 2) + b"\r\n"
    answers = answer_to(gateway, (large + b"\r\n") * 2 + large + b"Connection: close\r\n\r\n")
    assert answers.count(b"HTTP/1.1 200 ") == 3


def test_refused_request_gets_no_second_answer(guarded: Gateway) -> None:
    with socket.create_connection((guarded.host, guarded.port), timeout=20) as sock:
        sock.sendall(CHUNKED)
        first = sock.recv(65_536)
        sock.sendall(b"no trailer\r\n\r\n")
        answers = first + b"".join(iter(lambda: sock.recv(65_536), b""))
    assert (answers[:13], answers.count(b"HTTP/1.1 ")) == (b"HTTP/1.1 401 ", 1)


def test_tunnel_is_refused(gateway: Gateway) -> None:
    assert answer_to(gateway, b"CONNECT / HTTP/1.1\r\n\r\n").startswith(b"HTTP/1.1 400 ")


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


def connect() -> tuple[Connection, FakeTransport]:
    import uvicorn  # noqa: PLC0415 - here for its settings alone
    from uvicorn.server import ServerState  # noqa: PLC0415

    state = ServerState()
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


@pytest.mark.parametrize(
    "start",
    [
        CHUNKED + b"X: ",
        CHUNKED.removesuffix(b"\r\n") + b";",
        b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nPOST / HTTP/1.1\r\nX: ",
    ],
)
def test_endless_line_behind_the_headers_is_refused(start: bytes) -> None:
    """A trailer, the extension of a chunk, and a header of a request that does not wait for the answer before it."""

    async def run() -> bytes:
        made, transport = connect()
        for part in (start, *[b"x" * (HEADERS_BYTES_MAX // 2)] * 3):
            made.data_received(part)
        return transport.written

    assert asyncio.run(run()).startswith(b"HTTP/1.1 431 ")


@pytest.mark.parametrize("size", [1, 7, 1_000])
def test_offer_of_http2_may_arrive_in_any_pieces(size: int) -> None:
    offer = b"POST / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade, close\r\nUpgrade: h2c\r\nContent-Length: 5\r\n\r\nhello"

    async def run() -> bytes:
        made, transport = connect()
        for at in range(0, len(offer), size):
            made.data_received(offer[at : at + size])
        return await until_closed(transport)

    written = asyncio.run(run())
    assert (written.count(b"HTTP/1.1 "), written[-5:]) == (1, b"\r\n\r\n5")
