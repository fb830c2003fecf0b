"""Small parts of etcd's API, in memory, with stand-ins for the cluster."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from tests.etcd.frames import GREETING
from tests.gateway.socket_rig import Socket
from zraft.gateway.accepted import Accepted, Connections
from zraft.gateway.budget import UNCOUNTED_BYTES, Budget
from zraft.gateway.etcd import api, health, http2, leadership, over_json, watch
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import no_leader
from zraft.machines.kv.commands import Change, KeyValue


def test_call_fails_only_if_nothing_else_has_cancelled_it():
    async def run():
        in_flight = api._InFlight(1)
        task = in_flight.add(None)
        assert in_flight.failure_of(task) is None
        failure = no_leader()
        in_flight.interrupt(lambda call: failure)
        assert in_flight.failure_of(task) is failure
        task.cancel()
        assert in_flight.failure_of(task) is None
        with pytest.raises(asyncio.CancelledError):
            await asyncio.sleep(0)

    asyncio.run(run())


def test_health_watch_sends_only_changes(monkeypatch):
    monkeypatch.setattr(health, "LOOK_S", 0)
    monkeypatch.setattr(health, "_answer", AsyncMock(side_effect=["up", "up", "down", EOFError]))
    send = AsyncMock()
    with pytest.raises(EOFError):
        asyncio.run(health.watch(None, pb.HealthCheckRequest(), send))
    assert [call.args for call in send.call_args_list] == [("up",), ("down",)]


@pytest.mark.parametrize(("missing_s", "is_missing"), [(0, False), (2, True)])
def test_slow_read_is_awaited_unless_the_node_has_long_had_no_leader(monkeypatch, missing_s, is_missing):
    monkeypatch.setattr(leadership, "ASK_S", 0)
    backend = MagicMock()
    backend.config.election.timeout_upper_ms = 1_000

    async def run():
        answered = asyncio.Event()
        backend.store.kv.revision = answered.wait
        check = leadership.Leadership(backend, lambda: None)
        check._missing_s = AsyncMock(side_effect=lambda: answered.set() or missing_s)
        return await check.is_missing()

    assert asyncio.run(run()) is is_missing


def test_length_of_a_transaction_counts_nested_operations():
    put = {"request_put": {"key": "YQ==", "unknown": 1, "value": None}}
    document = {"success": [put, {"request_txn": {"success": [put, put]}}], "failure": [put]}
    assert over_json._check(document, pb.TxnRequest.DESCRIPTOR) == 4


def test_changes_are_split_into_fragments(monkeypatch):
    change = Change(KeyValue(b"a", b"b", 1, 1, 1), False, None)
    monkeypatch.setattr(watch, "FRAGMENT_BYTES", 2 * watch._size([change]))
    assert [len(part) for part in watch._fragments([change] * 5)] == [2, 2, 1]


def connection_of(server):
    accepted = Accepted(Connections(), asyncio.Protocol)
    Socket(accepted)
    server.take_over(accepted, GREETING)
    return accepted.get_protocol()


def test_client_that_reads_again_counts_as_heard():
    async def run():
        connection = connection_of(http2.Http2Server(None, Budget()))
        connection.pause_writing()
        connection._heard_at = 0
        connection.resume_writing()
        assert connection._heard_at > 0 and not connection._is_paused

    asyncio.run(run())


def test_long_request_is_dropped_while_too_many_bytes_are_unread(monkeypatch):
    monkeypatch.setattr(http2, "ARRIVED_BYTES_MAX", 0)

    async def run():
        server = http2.Http2Server(None, Budget())
        stream = http2.Stream(MagicMock(server=server), 1, has_ended=False)
        stream.add(bytes(UNCOUNTED_BYTES), has_ended=False)
        assert await stream.fill(1, None)
        stream.add(b"x", has_ended=False)
        with pytest.raises(http2.Overflow):
            await stream.fill(1, None)
        assert server.arrived_bytes == 0

    asyncio.run(run())
