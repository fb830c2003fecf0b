"""gRPC's framing and the limits of HTTP/2, in memory, at a server that answers each request with itself."""

import asyncio
import functools
import gzip
import os
import time
import zlib
from random import Random
from types import SimpleNamespace

import pytest
from loguru import logger

from tests.etcd import frames
from tests.etcd.frames import GOAWAY, GREETING, PING, RESET, WATCH, Frame, data, message
from tests.gateway.socket_rig import Socket
from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.budget import Budget
from zraft.gateway.etcd import framing, http2
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.over_grpc import MESSAGE_BYTES_MAX, GrpcServer
from zraft.gateway.users import ANYBODY

DEADLINE, INVALID, EXHAUSTED, UNIMPLEMENTED, INTERNAL = 4, 3, 8, 12, 13


def put(key=b"key", value=b""):
    return pb.PutRequest(key=key, value=value).SerializeToString()


class Echo:
    """In place of the API. A put of the key ``wait`` waits for `goes_on`, and so does a dialogue."""

    def __init__(self):
        self.budget, self.goes_on, self.waiting = Budget(), asyncio.Event(), 0
        self.common = SimpleNamespace(logins=SimpleNamespace(user_of=lambda *_: ANYBODY))

    def check_right(self, *_, **__):
        pass

    async def _wait(self):
        self.waiting += 1
        try:
            await self.goes_on.wait()
        finally:
            self.waiting -= 1

    async def answer(self, call, request, size):
        if getattr(request, "key", b"") == b"wait":
            await self._wait()
        call.room.need(size)
        call.parts.append(request.SerializeToString())

    async def stream(self, call, requests, send):
        await self._wait()
        async for request in requests:
            await send(request)


class Wire(frames.Client):
    def __init__(self, greeting=GREETING):
        super().__init__()
        self.api = Echo()
        self.server = GrpcServer(self.api).http2
        self.accepted = Accepted(Connections(), asyncio.Protocol)
        self.socket = Socket(self.accepted, self.receive)
        self.server.take_over(self.accepted, greeting)

    async def send(self, *pieces):
        """Send the pieces, and let the server do all that it can."""
        for piece in pieces:
            if not self.socket.is_closed:
                self.accepted.data_received(piece)
            await asyncio.sleep(0)
        for _ in range(30):
            await asyncio.sleep(0)

    async def call(self, body, more=None, stream=1):
        await self.send(self.request(stream, more=more), data(stream, body))
        return self.status(stream)

    async def pass_time(self, seconds):
        self.accepted.look(time.monotonic() + seconds)
        await self.send()


def in_loop(test):
    """Run a test in an event loop, and fail it for any traceback."""

    @functools.wraps(test)
    def run(*arguments, **named):
        errors = []

        async def watched():
            asyncio.get_running_loop().set_exception_handler(lambda loop, context: errors.append(context))
            await asyncio.wait_for(test(*arguments, **named), 600)

        sink = logger.add(errors.append, level="ERROR")
        try:
            asyncio.run(watched())
        finally:
            logger.remove(sink)
        assert not errors

    return run


def cut(whole, size):
    return [whole[at : at + size] for at in range(0, len(whole), size)]


@pytest.mark.parametrize("size", [1, 7, 10_000])
@pytest.mark.parametrize(
    "authority", ["db1:2379", "[::1]:2379", "http://db1:2379", "#initially=[db1:2379;db2:2379]", ""]
)
@in_loop
async def test_calls_arrive_in_any_pieces_and_with_the_authorities_of_etcds_clients(size, authority):
    """The later requests name their headers by the table of HPACK."""
    wire, requests = Wire(frames.PREFACE), {stream: put(value=b"%d" % stream * 100) for stream in (1, 3, 5)}
    sent = [wire.request(at, more={":authority": authority}) + data(at, message(each)) for at, each in requests.items()]
    await wire.send(*cut(GREETING.removeprefix(frames.PREFACE) + b"".join(sent), size))
    assert wire.bodies == {stream: message(each) for stream, each in requests.items()}
    assert [*map(wire.status, requests)] == [0] * 3 and not wire.server.streams and not wire.server.arrived_bytes


@pytest.mark.parametrize(("encoding", "pack"), [("gzip", gzip.compress), ("deflate", zlib.compress)])
@in_loop
async def test_compressed_request_is_unpacked_up_to_the_limit(encoding, pack):
    wire, more, request = Wire(), {"grpc-encoding": encoding}, put(value=bytes(3_000))
    assert await wire.call(message(pack(request), 1), more, 1) == 0 and wire.bodies[1] == message(request)
    assert await wire.call(message(request), more, 3) == 0, "a client may leave single messages plain"
    assert await wire.call(message(pack(bytes(MESSAGE_BYTES_MAX + 1)), 1), more, 5) == EXHAUSTED
    assert await wire.call(message(pack(request)[:-1], 1), more, 7) == INTERNAL
    assert await wire.call(message(pack(request) + b"x", 1), more, 9) == INTERNAL


@pytest.mark.parametrize(
    ("more", "body", "http", "code"),
    [
        ({":method": "GET"}, b"", "405", INVALID),
        ({"content-type": "application/json"}, b"{}", "415", INVALID),
        ({"content-type": "application/grpc-web"}, message(put()), "415", INVALID),
        ({"content-type": "application/grpc+proto"}, message(put()), "200", 0),
        ({":path": "/nothing"}, message(b""), "200", UNIMPLEMENTED),
        ({"grpc-encoding": "snappy"}, message(put()), "200", UNIMPLEMENTED),
        ({"grpc-timeout": "5"}, message(put()), "200", INTERNAL),
        ({}, message(put(), 1), "200", INTERNAL),
        ({}, message(put())[:-1], "200", INTERNAL),
        ({}, b"\0\0", "200", INTERNAL),
        ({}, b"", "200", INVALID),
        ({}, message(b"\xff\xff"), "200", INVALID),
    ],
)
@in_loop
async def test_wrong_request_gets_a_status_and_the_connection_goes_on(more, body, http, code):
    wire = Wire()
    assert (await wire.call(body, more), wire.headers[1][":status"]) == (code, http)
    assert await wire.call(message(put()), stream=3) == 0


@in_loop
async def test_long_message_is_refused_by_its_first_five_bytes():
    wire = Wire()
    await wire.send(wire.request(1), data(1, b"\0" + (300_000_000).to_bytes(4), ends=False))
    assert wire.status(1) == EXHAUSTED and [each.stream for each in wire.of_kind(RESET)] == [1]


@pytest.mark.parametrize(("text", "seconds"), [(b"2H", 7_200), (b"3M", 180), (b"4S", 4), (b"500m", 0.5), (b"7u", 7e-6)])
def test_units_of_the_timeout(text, seconds):
    assert framing.timeout_of(text) == pytest.approx(seconds)


@in_loop
async def test_call_ends_at_its_deadline():
    wire = Wire()
    await wire.send(wire.request(1, more={"grpc-timeout": "20m"}), data(1, message(put(b"wait"))))
    await asyncio.gather(*(each.task for one in wire.server.connections for each in one.streams.values() if each.task))
    await wire.send()
    assert wire.status(1) == DEADLINE and not wire.api.waiting


@pytest.mark.parametrize("is_lost", [False, True])
@in_loop
async def test_reset_or_lost_connection_cancels_the_call(is_lost):
    wire = Wire()
    await wire.send(wire.request(1), data(1, message(put(b"wait"))))
    assert wire.api.waiting == 1
    if is_lost:
        wire.socket.close()
    await wire.send(frames.reset(1))
    assert not wire.api.waiting and not wire.server.streams and not wire.server.tasks


@in_loop
async def test_window_opens_only_for_what_was_consumed():
    wire, each = Wire(), message(pb.PutRequest(key=bytes(1_019)).SerializeToString().replace(b"\x0a", b"\x7a", 1))
    await wire.send(frames.window(0, 1 << 20), wire.request(1, WATCH), frames.window(1, 1 << 20))
    await wire.send(data(1, each * 120, ends=False))
    assert wire.credit(1) == 0 and await wire.call(message(put()), stream=3) == 0
    wire.api.goes_on.set()
    await wire.send(*[b""] * 200)
    assert wire.bodies[1] == each * 120 and 0 < wire.credit(1) <= len(each) * 120


@in_loop
async def test_answer_keeps_its_room_until_the_client_has_taken_it():
    wire, request = Wire(), put(value=bytes(100_000))
    await wire.send(wire.request(1), data(1, message(request)))
    assert len(wire.bodies[1]) == 65_535 and wire.api.budget.used == len(request) and 1 not in wire.ended
    await wire.send(frames.window(0, 1 << 20), frames.window(1, 1 << 20))
    assert (wire.bodies[1], wire.status(1), wire.api.budget.used) == (message(request), 0, 0)


@in_loop
async def test_ping_is_answered():
    wire = Wire()
    await wire.send(bytes(Frame(PING, 0, 0, b"12345678")))
    assert wire.of_kind(PING) == [Frame(PING, frames.ACK, 0, b"12345678")]


@in_loop
async def test_stop_lets_a_call_end_and_takes_no_new_one():
    wire = Wire()
    await wire.send(wire.request(1), data(1, message(put(b"wait"))))
    wire.server.go_away()
    await wire.send()
    await wire.send(wire.request(3), data(3, message(put())))
    assert [each.payload for each in wire.of_kind(GOAWAY)] == [(1).to_bytes(4) + bytes(4)] and not wire.socket.is_closed
    wire.api.goes_on.set()
    await wire.server.wait_ended()
    assert wire.status(1) == 0 and 3 not in wire.headers


@pytest.mark.medium
@pytest.mark.parametrize("authority", ["db1", "http://db1"])
@in_loop
async def test_long_headers_are_refused(authority):
    wire, more = Wire(), {":authority": authority}
    assert await wire.call(message(put()), more | {"token": "x" * 4_000}) == 0
    await wire.send(wire.request(3, more=more | {"token": "x" * http2.HEADERS_BYTES_MAX}), data(3, message(put())))
    assert 3 not in wire.bodies and (3 in wire.ended or wire.socket.is_closed)


@in_loop
async def test_flood_of_resets_ends_its_connection_and_starts_no_work():
    wire, count = Wire(), 2 * http2.RESETS[0]
    flood = [wire.request(at) + data(at, message(put(b"wait"))) + frames.reset(at) for at in range(1, 2 * count, 2)]
    for at in range(0, count, 100):
        await wire.send(b"".join(flood[at : at + 100]))
        assert not wire.api.waiting
    assert wire.of_kind(GOAWAY) and wire.socket.is_closed and not wire.server.streams


@in_loop
async def test_client_without_settings_is_cut_off():
    wire = Wire(frames.PREFACE)
    await wire.pass_time(http2.GREETING_S - 1)
    assert not wire.socket.is_closed
    await wire.pass_time(http2.GREETING_S)
    assert wire.socket.is_closed


@in_loop
async def test_silent_client_is_pinged_and_then_cut_off():
    wire = Wire()
    await wire.send(wire.request(1, WATCH))
    await wire.pass_time(http2.QUIET_S)
    assert len(wire.of_kind(PING)) == 1 and not wire.socket.is_closed
    await wire.pass_time(http2.QUIET_S + http2.PING_S)
    assert wire.socket.is_closed and not wire.api.waiting


@pytest.mark.parametrize("has_stream", [False, True])
@in_loop
async def test_only_a_connection_without_a_stream_is_idle(monkeypatch, has_stream):
    monkeypatch.setattr(http2, "QUIET_S", 10 * http2.IDLE_S)
    wire = Wire()
    await wire.send(wire.request(1, WATCH) if has_stream else b"")
    await wire.pass_time(http2.IDLE_S)
    assert bool(wire.of_kind(GOAWAY)) != has_stream


def damaged(random, whole):
    changed = bytearray(whole)
    for _ in range(random.randrange(3) if whole else 0):
        at = random.randrange(len(changed) + 1)
        changed[at : at + random.choice([0, 1, 1, 9])] = random.randbytes(random.choice([0, 1, 1, 4]))
    return bytes(changed)


def some_call(random, wire, stream, authority):
    more = {":authority": authority}
    for name, values in {
        "grpc-encoding": ["gzip", "deflate", "x"],
        "grpc-timeout": ["1n", "9H", "-", "1" * 9 + "S"],
    }.items():
        if random.random() < 0.3:
            more[name] = random.choice(values)
    plain = random.choice([put(), put(value=random.randbytes(random.randrange(9_000))), random.randbytes(20), b""])
    pack = random.choice([None, None, gzip.compress, zlib.compress])
    body = damaged(random, (message(pack(plain), 1) if pack else message(plain)) * random.choice([0, 1, 1, 1, 3]))
    at = random.randrange(len(body) + 1)
    head = wire.request(stream, random.choice([frames.PUT, WATCH]), more)
    return head + data(stream, body[:at], ends=False) + data(stream, body[at:])


@pytest.mark.medium
@pytest.mark.parametrize("damages_frames", [False, True])
@pytest.mark.parametrize("seed", range(int(os.environ.get("ZRAFT_SEEDS", "10"))))
@in_loop
async def test_any_bytes_in_any_pieces_give_an_answer_or_a_closed_stream(seed, damages_frames):
    random = Random(seed)
    for _ in range(20):
        wire, streams = Wire(), range(1, 2 * random.randint(1, 4), 2)
        wire.api.goes_on.set()
        authority = random.choice(["db1", "http://db1"])
        whole = frames.window(0, 1 << 20) + b"".join(some_call(random, wire, each, authority) for each in streams)
        if damages_frames:
            whole = b"".join(damaged(random, each) if random.random() < 0.2 else each for each in cut(whole, 60))
        places = sorted(random.sample(range(len(whole)), min(len(whole), random.randrange(30))))
        await wire.send(*(whole[start:end] for start, end in zip([0, *places], [*places, None], strict=True)))
        if not damages_frames:
            assert all(wire.status(each) >= 0 for each in streams) and not wire.socket.is_closed
        wire.socket.close()
        await wire.server.wait_ended()
        assert (wire.server.streams, wire.server.arrived_bytes, wire.api.budget.used) == (0, 0, 0)
