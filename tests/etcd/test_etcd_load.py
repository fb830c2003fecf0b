"""Many clients, clients that come and go, and clients that do not read cost a gateway bounded memory, and nobody else."""

import asyncio
import json
import time
from collections import Counter
from contextlib import AsyncExitStack, closing
from itertools import chain, count, islice

import grpc
import pytest

from tests.etcd.etcd_rig import BY_PATH, Grpc, Json, b64, under
from tests.etcd.faults_rig import changes_of, create, revision_of, running, unread, with_gateways
from tests.promises.promises_memory import MIB
from tests.support.awaiting import eventually
from tests.support.measuring import figures, percentile, size
from zraft.client.transport.status import ask_nodes
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.wire.requests import CountersRequest

pytestmark = [pytest.mark.processes, pytest.mark.timeout(size(300, 1_200))]

CLIENTS, WATCHES_EACH, SECONDS = size(20, 200), 5, size(2, 600)
EVERY_S = 0.5
"""Each client writes and reads twice a second."""
OPTIONS = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]


@pytest.fixture(scope="module")
def clusters():
    with running(1) as made:
        yield made


@pytest.fixture
def rig(clusters):
    with with_gateways(clusters) as made:
        yield made


class OverGrpc:
    """A client for asyncio with a connection of its own, and one stream of watches."""

    def __init__(self, gateway, ending):
        self._channel = grpc.aio.insecure_channel(gateway.address, OPTIONS)
        ending.push_async_callback(self._channel.close)

    async def watch(self, keys):
        self._stream = self._channel.stream_stream(BY_PATH["watch"].name)()
        for key in keys:
            await self._stream.write(pb.WatchRequest(create_request={"key": key.encode()}).SerializeToString())
            assert not pb.WatchResponse.FromString(await self._stream.read()).canceled

    async def revisions(self):
        return [each.kv.mod_revision for each in pb.WatchResponse.FromString(await self._stream.read()).events]

    async def call(self, path, key):
        method = BY_PATH[path]
        answer = await self._channel.unary_unary(method.name)(method.request(key=key.encode()).SerializeToString())
        return pb.Done.FromString(answer).header.revision


class OverJson:
    """The same, with one connection for its calls and one for its watches."""

    def __init__(self, gateway, ending):
        self._gateway, self._ending, self._calls = gateway, ending, None

    async def _connect(self):
        ends = await asyncio.open_connection(self._gateway.host, self._gateway.port)
        self._ending.callback(ends[1].close)
        return ends

    async def _post(self, ends, path, *bodies):
        (reader, writer), body = ends, "".join(map(json.dumps, bodies))
        writer.write(
            f"POST /v3/{path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        assert (head := await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 "), head
        return reader

    async def watch(self, keys):
        self._stream = await self._post(await self._connect(), "watch", *(create(key=b64(key)) for key in keys))
        for _ in keys:
            assert "canceled" not in await self._next()

    async def _next(self):
        length = int(await self._stream.readline(), 16)
        return json.loads(await self._stream.readexactly(length + 2))["result"]

    async def revisions(self):
        return [revision for revision, _ in changes_of(await self._next())]

    async def call(self, path, key):
        self._calls = self._calls or await self._connect()
        return revision_of(json.loads(await (await self._post(self._calls, path, {"key": b64(key)})).readline()))


async def work(client, keys, delay_s, seconds, took):
    """Write the keys in turn at a steady rate; each write is read back, and comes through its watch."""
    due = time.monotonic() + delay_s
    for turn in range(round(seconds / EVERY_S)):
        await asyncio.sleep(max(0.0, due + turn * EVERY_S - time.monotonic()))
        key, began = keys[turn % len(keys)], time.monotonic()
        revision = await client.call("kv/put", key)
        assert await client.revisions() == [revision]
        took.append(time.monotonic() - began)
        assert await client.call("kv/range", key) >= revision


@pytest.mark.thorough
def test_many_watches_and_clients_cause_no_election_and_memory_stays_flat():
    """Half of the clients speak gRPC, all at one gateway."""
    took, sizes = [], []

    async def run(gateway):
        async with AsyncExitStack() as ending:
            clients = [(OverGrpc, OverJson)[number % 2](gateway, ending) for number in range(CLIENTS)]
            keys = [[f"/load/{number}/{each}" for each in range(WATCHES_EACH)] for number in range(CLIENTS)]
            await asyncio.gather(*(client.watch(own) for client, own in zip(clients, keys, strict=True)))

            async def keep_busy(seconds):
                delays = [EVERY_S * at / CLIENTS for at in range(CLIENTS)]
                await asyncio.gather(*(work(*each, seconds, took) for each in zip(clients, keys, delays, strict=True)))
                sizes.append(gateway.memory / MIB)

            await keep_busy(size(1, 10))  # At first, the gateway allots what it keeps.
            took.clear()
            blocks = gateway.blocks()
            for _ in range(4):
                await keep_busy(SECONDS / 4)
            return gateway.blocks() - blocks

    with running(3) as three, with_gateways(three) as rig:
        before, gateway = rig.await_leader(), rig.gateway()
        kept = asyncio.run(run(gateway))
        after = rig.await_leader()
        gateway.end_quietly()
    figures(
        "etcd: load",
        f"{CLIENTS * WATCHES_EACH} watches and {CLIENTS} clients for {SECONDS} s: {len(took)} puts, as many events and"
        f" reads; from put to event {1_000 * percentile(took, 50):.0f} ms, 99 % {1_000 * percentile(took, 99):.0f} ms;"
        f" memory {', '.join(f'{each:.1f}' for each in sizes)} MiB, {kept:+} objects;"
        f" terms {before.term}, {after.term}",
    )
    assert (after.leader, after.term) == (before.leader, before.term)
    assert kept < max(1_000, len(took) / 2)
    assert max(sizes[2:]) - sizes[2] < size(20, 5), "in the second half; a short run varies by its garbage"


@pytest.mark.thorough
def test_streams_watches_and_connections_that_come_and_go_leak_nothing(rig):
    """The limits are far below the numbers, so that what is still counted makes the gateway refuse."""
    limits = {"etcd.watch.WATCHES_MAX": 400, "etcd.api.STREAMS_MAX": 200, "accepted.CONNECTIONS_MAX": 200}
    gateway, turns, numbers = rig.gateway(limits=limits), size(20, 500), count()

    async def visit(encoding):
        keys = [f"/visit/{next(numbers)}/{'x' * 3_000}" for _ in range(2)]
        async with AsyncExitStack() as ending:
            await encoding(gateway, ending).watch(keys)

    async def run(turns):
        for _ in range(turns):
            await asyncio.gather(*map(visit, [OverGrpc, OverJson] * 10))

    asyncio.run(run(size(2, 100)))
    memory, descriptors, blocks = gateway.memory, gateway.descriptors, gateway.blocks()
    asyncio.run(run(turns))
    with closing(Grpc(gateway.address)) as caller, caller.open("watch") as stream:
        for number in range(1, 25 * turns):
            stream.send(create(key=b64(f"/visit/{number}/{'x' * 3_000}"), watch_id=number))
            stream.send({"cancel_request": {"watch_id": number}})
            assert [stream.next()["watch_id"] for _ in range(2)] == [str(number)] * 2
    eventually("its connections are closed", lambda: gateway.descriptors <= descriptors)
    grown, kept = (gateway.memory - memory) / MIB, gateway.blocks() - blocks
    figures(
        "etcd: leaks",
        f"{20 * turns} connections and streams, {65 * turns} watches: memory {grown:+.1f} MiB, {kept:+} objects",
    )
    assert kept < 2_000
    assert grown < size(40, 10), "at first, it grows by the garbage between two collections"
    gateway.end_quietly()


@pytest.mark.parametrize(
    ("written", "is_forgotten"), [(40, False), pytest.param(300, True, marks=pytest.mark.thorough)]
)
def test_readers_that_stop_or_lag_cost_bounded_memory_and_lose_nothing(rig, written, is_forgotten):
    """In each encoding, one watch and a hundred on one stream are not read while so many MiB are written.

    One more stream of a hundred is read at a tenth of the rate. The history of the store has 64 MiB.
    """
    gateway, prefix = rig.gateway(limits={"accepted.UNREAD_S": 600}), f"/slow/{written}/"
    keys, writer = [f"{prefix}{number}" for number in range(100)], rig.caller(Grpc, gateway)
    one, many = [create(**under(prefix))], [create(key=b64(key)) for key in keys]
    kinds = [(Grpc, one), (Grpc, many), (Json, one), (Json, many), (Grpc, many)]
    streams = [rig.keep(unread(rig.caller(each, gateway), "watch", *requests)) for each, requests in kinds]
    for stream, (_, requests) in zip(streams, kinds, strict=True):
        assert all(answer["created"] for answer in islice(stream.answers, len(requests)))
    put = writer.channel.unary_unary(BY_PATH["kv/put"].name, None, pb.PutResponse.FromString)
    before, highest, changes, read = gateway.memory, 0, [], [[] for _ in streams]
    with writer.watch(key=b64(f"/prompt/{written}")) as prompt:
        for turn in range(written):
            key = keys[turn % len(keys)]
            changes.append(
                (put(pb.PutRequest(key=key.encode(), value=bytes(MIB)).SerializeToString()).header.revision, key)
            )
            revision = writer.put(f"/prompt/{written}")
            assert revision_of(prompt.next()) >= revision
            if not turn % 10:
                read[-1].append(next(streams[-1].answers))
            highest = max(highest, gateway.memory)
    grown = (highest - before) / MIB
    figures("etcd: slow readers", f"{written} MiB written, {len(streams)} streams behind: memory {grown:+.0f} MiB")
    assert grown < 120
    for stream, (_, requests), earlier in zip(streams, kinds, read, strict=True):
        due = [changes] if requests is one else [[each for each in changes if each[1] == key] for key in keys]
        assert bool(read_rest(chain(earlier, stream.answers), due)) is is_forgotten
    gateway.end_quietly()


def read_rest(answers, due):
    """Read until each watch has its changes, or has none left but forgotten ones; return how many have ended so."""
    left, ended = {number: changes for number, changes in enumerate(due) if changes}, 0
    while left:
        answer = next(answers)
        number, changes = int(answer.get("watch_id", 0)), changes_of(answer)
        if "canceled" in answer:
            assert int(answer["compact_revision"]) > 0
            ended += 1
        elif (rest := left[number])[: len(changes)] == changes and len(rest) > len(changes):
            left[number] = rest[len(changes) :]
            continue
        else:
            assert changes == rest
        left.pop(number, None)
    return ended


@pytest.mark.parametrize("path", ["watch", "lease/keepalive"])
def test_requests_of_a_client_that_never_reads_are_held_back(rig, path):
    """It offers 300 MiB of requests, of which each has an answer, and takes next to no answer."""
    gateway = rig.gateway()
    other, sent, total = rig.caller(Grpc, gateway), Counter(), 3_000
    request = pb.WatchRequest(create_request={"start_revision": -1}) if path == "watch" else pb.LeaseRequest(ID=1)
    padded = (
        request.SerializeToString() + pb.WatchResponse(events=[{"kv": {"value": bytes(100 << 10)}}]).SerializeToString()
    )

    def requests():
        for sent["count"] in range(total):
            yield padded

    narrow = [*OPTIONS, ("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 1_024)]
    before = gateway.memory
    with grpc.insecure_channel(gateway.address, narrow) as channel:
        answers = channel.stream_stream(BY_PATH[path].name)(requests())
        next(answers)

        def is_held_back():
            known = sent["count"]
            for _ in range(100):
                other.put("/other")
            return sent["count"] == known

        eventually("it can send no more", is_held_back)
        assert sent["count"] < total / 2
        assert gateway.memory - before < 50 * MIB
        assert len([*islice(answers, held := sent["count"] + 10)]) == held
    gateway.end_quietly()


def test_watches_of_one_stream_begin_in_order_and_in_batches(rig):
    total, caller = size(600, 4_000), rig.caller(Grpc, rig.gateway())
    requests = [create(key=b64(f"/many/{number}"), watch_id=number) for number in range(1, total + 1)]
    requests[300:300] = [{"cancel_request": {"watch_id": 7}}, create(key=b64("/many/again"), watch_id=7)]

    def reads():
        (reply,) = ask_nodes(rig.config, CountersRequest).values()
        return reply.result["requests"].get("Queries", {"received": 0})["received"]

    before, began = reads(), time.monotonic()
    with caller.open("watch", *requests) as stream:
        numbers = [int(stream.next()["watch_id"]) for _ in requests]
        for key in ("7", "again", total):
            caller.put(f"/many/{key}")
        told = {each["watch_id"]: each["events"][0]["kv"]["key"] for each in (stream.next(), stream.next())}
        figures("etcd: watches of one stream", f"{total} begin in {time.monotonic() - began:.1f} s")
    assert numbers == [*range(1, 301), 7, 7, *range(301, total + 1)] and reads() - before < total / 2
    assert told == {"7": b64("/many/again"), str(total): b64(f"/many/{total}")}


def test_compaction_cancels_no_watch_that_begins(rig, prefix):
    """The first watch is announced while the gateway still creates the others, and no node knows it yet."""
    caller, watches = rig.caller(Grpc, rig.gateway()), 600
    caller.put(prefix)
    stream = rig.keep(caller.open("watch", *[{"create_request": {"key": b64(prefix)}}] * watches))
    for number in range(watches):
        assert "created" in stream.next()
        if not number % 30:
            caller.put(f"{prefix}other")
            caller.call("kv/compaction", {"revision": caller.put(f"{prefix}other")})
    caller.put(prefix)
    for _ in range(watches):
        assert "events" in stream.next()
