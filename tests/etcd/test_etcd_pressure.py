"""Under a cap of 1 GiB, no client holds up another: a lease of 5 s is kept, and a current watch stays current."""

import asyncio
import http.client
import json
import resource
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from threading import Event, Thread

import grpc
import pytest

from tests.etcd import frames
from tests.etcd.etcd_rig import Grpc, Json, b64, under
from tests.etcd.faults_rig import EXHAUSTED, connect, posted, revision_of, running, with_gateways
from tests.gateway.certificates import authority
from tests.promises.promises_memory import MIB
from tests.support.awaiting import PATIENCE_S
from tests.support.measuring import figures, size
from zraft import AsyncClient, Client
from zraft.client.transactions import Put
from zraft.gateway.etcd import messages_pb2 as pb

pytestmark = [pytest.mark.processes, pytest.mark.timeout(size(300, 1_200))]
RANGE = "/etcdserverpb.KV/Range"
DELAY_S_MAX = size(4, 1)
"""From a put to its event. Only a soak has the machine to itself."""


@pytest.fixture(scope="module")
def clusters():
    with running(1) as made:
        yield made


@pytest.fixture
def rig(clusters):
    with with_gateways(clusters) as made:
        yield made


def fill(rig, prefix, number, value_bytes):
    with Client(rig.config, timeout_s=PATIENCE_S) as client:
        step = max(1, min(100, MIB // max(1, value_bytes)))
        for first in range(0, number, step):
            keys = range(first, min(number, first + step))
            client.kv.transaction(then=[Put(f"{prefix}{each:06}", bytes(value_bytes)) for each in keys])


@contextmanager
def bystander(what, gateway, tls=None):
    """Cap the memory of a gateway, and use it as a good client does while the block lasts."""
    resource.prlimit(gateway.process.pid, resource.RLIMIT_DATA, (1 << 30, 1 << 30))
    ended, delays, sizes, lives = Event(), [], [], []
    with closing(Grpc(gateway.address, tls)) as caller:
        lease = {"ID": caller.lease(5)}
        with caller.watch(key=b64("/current")) as watch, caller.open("lease/keepalive") as alive:

            def keep_busy():
                while not (delays and ended.wait(0.1)):
                    began, revision = time.monotonic(), caller.put("/current")
                    assert revision_of(watch.next()) >= revision
                    delays.append(time.monotonic() - began)
                    alive.send(lease)
                    lives.append(alive.next().get("TTL"))
                    sizes.append(gateway.memory / MIB)
                lives.append("ended")

            (thread := Thread(target=keep_busy)).start()
            try:
                yield
            finally:
                ended.set()
                thread.join()
    figures(
        "etcd: pressure", f"{what}: memory {max(sizes):.0f} MiB, slowest of {len(delays)} events {max(delays):.2f} s"
    )
    assert {*lives} == {"5", "ended"} and max(delays) < DELAY_S_MAX
    assert not [line for line in gateway.lines if "Traceback" in line or "MemoryError" in line]


def test_ranges_that_nobody_reads_are_cut_off_for_those_who_read(rig, encoding, prefix):
    fill(rig, prefix, 15, MIB - 100)
    gateway, number = rig.gateway(limits={"budget.STALLED_S": size(1, 5)}), size(80, 200)
    request = pb.RangeRequest(key=prefix.encode(), range_end=prefix.encode() + b"z").SerializeToString()
    with bystander(f"{number} unread ranges of 15 MiB over {encoding.__name__}", gateway):
        for _ in range(number // 20):
            if encoding is Json:
                for _ in range(20):
                    rig.keep(posted(gateway.address, "kv/range", json.dumps(under(prefix))))
                continue
            client = frames.Client()
            calls = [client.request(at, RANGE) + frames.data(at, frames.message(request)) for at in range(1, 40, 2)]
            rig.keep(connect(gateway.address)).sendall(frames.GREETING + b"".join(calls))
        for _ in range(size(2, 5)):
            assert len(rig.caller(Grpc, gateway).call("kv/range", under(prefix), 4 * PATIENCE_S)["kvs"]) == 15
    rig.caller(Grpc, gateway).call("kv/deleterange", under(prefix))


def test_silent_connections_keep_out_no_client_with_a_certificate(rig, tmp_path):
    number, limit = size(600, 4_000), resource.getrlimit(resource.RLIMIT_NOFILE)
    authority(tmp_path, "gateway")
    limits = {"accepted.CONNECTIONS_MAX": number // 2, "tls_connection.HANDSHAKE_S": size(3, 10)}
    gateway = rig.gateway("n1", f"--cert={tmp_path}/gateway.crt", f"--key={tmp_path}/gateway.key", limits=limits)
    tls = grpc.ssl_channel_credentials((tmp_path / "ca.crt").read_bytes())
    with bystander(f"{number} silent connections", gateway, tls), ExitStack() as ending:
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit[1], limit[1]))
        ending.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limit)
        ends = [ending.enter_context(connect(gateway.address)) for _ in range(number)]
        assert rig.keep(Grpc(gateway.address, tls)).put("/late") and gateway.descriptors < number // 2 + 100
        for end in ends:
            with suppress(ConnectionResetError):
                assert end.recv(1) == b""


def test_flood_of_resets_is_told_to_go_away(rig):
    gateway, client = rig.gateway(), frames.Client()
    body = frames.message(pb.RangeRequest(key=b"/flood").SerializeToString())
    flood = b"".join(client.request(at, RANGE) + frames.data(at, body) + frames.reset(at) for at in range(1, 40_000, 2))
    with bystander(f"{size(5, 100)} connections of 20,000 streams that are reset", gateway):
        for _ in range(size(5, 100)):
            with connect(gateway.address) as end, suppress(ConnectionError):
                end.sendall(frames.GREETING + flood)
                while end.recv(1 << 16):
                    pass


@pytest.mark.parametrize("compression", [grpc.Compression.NoCompression, grpc.Compression.Gzip])
def test_huge_message_is_refused_before_it_takes_memory(rig, compression):
    gateway, length = rig.gateway(), size(100, 300) * 1_000_000
    login = rig.caller(Grpc, gateway).channel.unary_unary("/etcdserverpb.Auth/Authenticate")
    with bystander(f"a message of {length:,} bytes, {compression.name}", gateway):
        before = gateway.memory
        with pytest.raises(grpc.RpcError) as refused:
            login(bytes(length), compression=compression, timeout=4 * PATIENCE_S)
        assert refused.value.code().value[0] == EXHAUSTED and gateway.memory - before < 20 * MIB


def slowly_over_json(gateway, prefix, pause):
    with posted(gateway.address, "kv/range", json.dumps(under(prefix))) as end:
        answer, parts = http.client.HTTPResponse(end), []
        answer.begin()
        while part := answer.read(1 << 16):
            parts.append(part)
            pause(len(part) * 3 // 4)
    return [len(each["value"]) * 3 // 4 for each in json.loads(b"".join(parts))["kvs"]]


def slowly_over_grpc(gateway, prefix, pause):
    client, request = frames.Client(), pb.RangeRequest(key=prefix.encode(), range_end=prefix.encode() + b"z")
    with connect(gateway.address) as end:
        end.sendall(
            frames.GREETING + client.request(1, RANGE) + frames.data(1, frames.message(request.SerializeToString()))
        )
        end.sendall(frames.window(0, 1 << 30) + frames.window(1, 1 << 30))
        while 1 not in client.ended:
            part = end.recv(1 << 16)
            assert part, "the gateway has closed the connection"
            client.receive(part)
            pause(len(part))
    assert client.status(1) == 0
    return [len(each.value) for each in pb.RangeResponse.FromString(bytes(client.bodies[1][5:])).kvs]


@pytest.mark.parametrize("read", [pytest.param(slowly_over_json, marks=pytest.mark.thorough), slowly_over_grpc])
def test_long_range_arrives_whole_at_a_slow_reader(rig, prefix, read):
    """It takes longer than the time limit of a client that reads nothing."""
    number, seconds = size(40, 200), size(6, 40)
    fill(rig, prefix, number, 999_999)
    gateway = rig.gateway(limits=size({"accepted.UNREAD_S": 4, "etcd.http2.UNREAD_S": 4}, {}))
    with bystander(f"{number} MB, {read.__name__}", gateway):
        lengths = read(gateway, prefix, lambda length: time.sleep(seconds * length / number / 1e6))  # The slow line.
    assert lengths == [999_999] * number
    rig.caller(Grpc, gateway).call("kv/deleterange", under(prefix))


def test_many_keys_and_many_operations_as_json_stop_nobody(rig, prefix):
    number = size(30_000, 100_000)
    fill(rig, prefix, number, 0)
    gateway = rig.gateway()
    caller, puts = Json(gateway.address), [{"request_put": {"key": b64(str(each))}} for each in range(50_000)]
    with bystander(f"{number:,} keys and 50,000 operations as JSON", gateway):
        assert len(caller.keys(prefix)) == number
        assert caller.refusal("kv/txn", {"success": puts}) == (3, "etcdserver: too many operations in txn request")


def test_watches_from_far_back_leave_the_current_one_alone(rig, prefix):
    gateway, number = rig.gateway(), size(30_000, 150_000)
    caller = rig.caller(Grpc, gateway)
    first = caller.put(prefix)

    async def write():
        async with AsyncClient(rig.config, timeout_s=PATIENCE_S) as client:
            for _ in range(number // 1_000):
                await asyncio.gather(*(client.kv.put("/busy", b"") for _ in range(1_000)))

    asyncio.run(write())
    last = caller.put(prefix)
    with bystander(f"watches from {number:,} revisions back", gateway):
        for _ in range(size(5, 20)):
            with caller.watch(key=b64(prefix), start_revision=first) as stream:
                assert [int(each["kv"]["mod_revision"]) for each in stream.events(2)] == [first, last]
