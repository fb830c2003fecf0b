"""The limits of etcd's API hold at their edges, with a clear error, and what has ended counts no longer."""

import asyncio
import os
import signal
from contextlib import closing, contextmanager

import grpc
import pytest

from tests.etcd.etcd_rig import BY_PATH, Grpc, Json, Refused, b64
from tests.etcd.faults_rig import (
    EXHAUSTED,
    UNAVAILABLE,
    changes_of,
    connect,
    create,
    ending_of,
    running,
    unread,
    with_gateways,
)
from tests.etcd.frames import PREFACE
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client
from zraft.client import watches
from zraft.client.transport.status import ask_statuses
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.api import REQUEST_BYTES_MAX
from zraft.gateway.etcd.http2 import STREAMS_PER_CONNECTION_MAX
from zraft.gateway.etcd.over_grpc import MESSAGE_BYTES_MAX

pytestmark = pytest.mark.processes

TOO_MANY = (EXHAUSTED, "etcdserver: too many requests")
LIMITS = {
    "etcd.api.CALLS_MAX": 3,
    "etcd.api.CALLS_BYTES_MAX": REQUEST_BYTES_MAX,
    "etcd.api.STREAMS_MAX": 3,
    "etcd.watch.WATCHES_MAX": 4,
    "etcd.watch.FRAGMENT_BYTES": 2_500,
}


@pytest.fixture(scope="module")
def clusters():
    with running(1) as made:
        yield made


@pytest.fixture
def rig(clusters):
    with with_gateways(clusters) as made:
        yield made


@pytest.fixture(scope="module")
def shared(clusters):
    with with_gateways(clusters) as rig:
        made = rig.gateway(limits=LIMITS)
        yield made
        made.end_quietly()


@pytest.fixture
def small(shared):
    """Return the gateway with the small limits, once it has noticed the end of all earlier streams."""

    def is_free():
        with closing(Grpc(shared.address)) as caller:
            streams = [caller.open("lease/keepalive", {"ID": 1}) for _ in range(3)]
            begun = [each for each in streams if succeeds(each.next)]
            for each in streams:
                each.send(None)
            return [each.next() for each in begun] == [None] * 3

    eventually("no stream is left", is_free)
    return shared


def succeeds(attempt):
    """Return its result; None if a limit refuses it."""
    try:
        return attempt()
    except Refused as refused:
        assert (refused.code, refused.message) == TOO_MANY
        return None


@contextmanager
def frozen(rig):
    pid = ask_statuses(rig.config, ["n1"])["n1"].pid
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def put_of(size):
    """Return a put whose request has this size."""
    request = pb.PutRequest(key=b"/size", value=bytes(size - 11))
    assert request.ByteSize() == size
    return {"key": b64(request.key), "value": b64(request.value)}


def test_request_has_the_size_limit_of_etcd(rig, small, encoding):
    caller = rig.caller(encoding, small)
    assert caller.call("kv/put", put_of(REQUEST_BYTES_MAX))
    assert caller.refusal("kv/put", put_of(REQUEST_BYTES_MAX + 1)) == (3, "etcdserver: request is too large")


def test_longer_message_is_refused_unread(rig, small):
    caller = rig.caller(Grpc, small)
    assert caller.refusal("kv/put", put_of(MESSAGE_BYTES_MAX)) == (3, "etcdserver: request is too large")
    code, message = caller.refusal("kv/put", put_of(MESSAGE_BYTES_MAX + 1))
    assert code == EXHAUSTED and str(MESSAGE_BYTES_MAX) in message


@pytest.mark.parametrize(
    ("size", "fitting"), [(1 << 15, 3), (REQUEST_BYTES_MAX // 2, 2), (REQUEST_BYTES_MAX // 2 + 1, 1)]
)
def test_calls_that_wait_are_limited_in_number_and_size(rig, small, size, fitting):
    caller = rig.caller(Grpc, small)
    for _ in range(2):
        with frozen(rig):
            calls = [caller.start("kv/put", iter([put_of(size)])) for _ in range(fitting + 1)]
            refused = eventually("one is refused", lambda calls=calls: [each for each in calls if each.done()])
        assert [(each.code().value[0], each.details()) for each in refused] == [TOO_MANY]
        assert [len([*each]) for each in calls if each not in refused] == [1] * fitting


def test_streams_and_waiting_calls_share_a_limit(rig, small, encoding, prefix):
    caller, name = rig.caller(encoding, small), {"name": b64(f"{prefix}lock")}
    caller.call("lock/lock", {**name, "lease": caller.lease()})
    streams = [rig.keep(caller.watch(key=b64(prefix))) for _ in range(2)]
    waiting = rig.keep(unread(caller, "lock/lock", name))
    eventually("it waits", lambda: len(caller.keys(f"{prefix}lock/")) == 2)
    for path, body in [("watch", create()), ("lease/keepalive", {"ID": 1}), ("lock/lock", name)]:
        assert ending_of(rig.keep(unread(caller, path, body))) == TOO_MANY
    revision = caller.put(prefix)
    assert [changes_of(each.next()) for each in streams] == [[(revision, prefix)]] * 2
    waiting.close()
    eventually("there is room again", lambda: succeeds(lambda: caller.call("lease/keepalive", {"ID": 1})))


def test_watches_of_all_streams_share_a_limit(rig, small, prefix):
    """A watch that is refused, cancelled or compacted takes no room, and the stream goes on."""
    caller, request = rig.caller(Grpc, small), create(key=b64(prefix))
    forgotten = caller.put(prefix)
    caller.call("kv/compaction", {"revision": caller.put(prefix)})
    rig.keep(rig.caller(Json, small).watch(key=b64(prefix)))
    with caller.open("watch", create(key=b64(prefix), start_revision=forgotten)) as stream:
        assert stream.next()["created"] and stream.next()["compact_revision"] == str(forgotten + 1)
        for each in [create(key=b64("x" * 65_537)), *[request] * 4, {"cancel_request": {"watch_id": 2}}, request]:
            stream.send(each)
        long, *created, refused, cancelled, again = (stream.next() for _ in range(7))
        assert long["canceled"] and "no key is longer than 65,536 bytes" in long["cancel_reason"]
        assert (refused["watch_id"], refused["created"], refused["canceled"]) == ("-1", True, True)
        assert refused["cancel_reason"] == "zraft: this gateway has 4 watches, which is its limit"
        assert (cancelled["watch_id"], cancelled["canceled"]) == ("2", True)
        caller.put(prefix)
        assert {stream.next()["watch_id"] for _ in range(3)} == {each["watch_id"] for each in [*created, again]} - {"2"}


def test_long_revision_comes_in_fragments_only_on_request(rig, small, encoding, prefix):
    caller, keys = rig.caller(encoding, small), {"key": b64(prefix), "range_end": b64(f"{prefix}z")}
    whole, parted = rig.keep(caller.watch(**keys)), rig.keep(caller.watch(**keys, fragment=True))
    sizes = [3_000, 1_000, 1_000, 1_000, 1_000, 1_000]
    puts = [{"request_put": {"key": b64(f"{prefix}{at}"), "value": b64(bytes(size))}} for at, size in enumerate(sizes)]
    caller.call("kv/txn", {"success": puts})
    parts = [parted.next() for _ in range(4)]
    assert [(len(each["events"]), "fragment" in each) for each in parts] == [
        (1, True),
        (2, True),
        (2, True),
        (1, False),
    ]
    assert [event for each in parts for event in each["events"]] == whole.next()["events"]


def greeted(address):
    """Return a connection of HTTP/2, and the first bytes of its answer."""
    end = connect(address)
    end.sendall(PREFACE + b"\0\0\0\4\0\0\0\0\0")  # With empty settings.
    return end, end.recv(1_024)


def test_connections_of_both_kinds_share_a_limit(rig):
    """So many need more descriptors than the gateway is started with."""
    most = 400
    gateway = rig.gateway(limits={"accepted.CONNECTIONS_MAX": most, "connection.HEADERS_S": 600})
    ends = [rig.keep(connect(gateway.address))]
    for _ in range(most - 1):
        end, first = greeted(gateway.address)
        ends.append(rig.keep(end))
        assert first[3] == 4, "its settings"
    with connect(gateway.address) as refused:
        assert refused.recv(1_024).startswith(b"HTTP/1.1 503 ")
    assert rig.caller(Grpc, gateway).refusal("kv/range", {"key": b64("key")})[0] == UNAVAILABLE
    ends.pop().close()
    rig.wait_for(gateway)
    for end in ends:
        end.close()
    gateway.end_quietly()


@pytest.mark.thorough
def test_call_beyond_the_streams_of_a_connection_waits_for_its_turn(rig):
    gateway = rig.gateway()

    async def run():
        async with grpc.aio.insecure_channel(gateway.address, [("grpc.enable_http_proxy", 0)]) as channel:
            begin = channel.stream_stream(BY_PATH["lease/keepalive"].name)
            streams = [begin() for _ in range(STREAMS_PER_CONNECTION_MAX)]
            for each in streams:
                await each.write(b"")
                await each.read()
            read = channel.unary_unary(BY_PATH["kv/range"].name)
            request = pb.RangeRequest(key=b"key").SerializeToString()
            waiting = read(request)
            for each in streams[:100]:
                await each.write(b"")
                await each.read()
            assert not waiting.done()
            await streams[0].done_writing()
            assert await waiting

    asyncio.run(asyncio.wait_for(run(), 4 * PATIENCE_S))
    gateway.end_quietly()


def test_watches_that_share_a_backlog_go_on_when_the_one_that_fills_it_is_closed(rig, monkeypatch):
    monkeypatch.setattr(watches, "BEHIND_MAX", 2)
    with Client(rig.config, timeout_s=PATIENCE_S) as client:
        backlog = watches.Backlog()
        filling, other = (
            client.kv.watch("/backlog/filling", backlog=backlog),
            client.kv.watch("/backlog/other", backlog=backlog),
        )
        apart = client.kv.watch(prefix="/backlog/")
        for key in ["/backlog/filling"] * 4 + ["/backlog/other"]:
            client.kv.put(key, b"")
            assert apart.take(PATIENCE_S).entry.key == key.encode()
        assert other.is_full and other.take(0) is None
        filling.close()
        assert other.take(PATIENCE_S).entry.key == b"/backlog/other"
