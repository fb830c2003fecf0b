"""Expired tokens, idle connections, random bytes and floods of denied requests: the service goes on, and the log stays short."""

import resource
import socket
import time
from contextlib import ExitStack, suppress
from random import Random

import pytest

from tests.keys.keyed_cluster import KeyedCluster, call
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client
from zraft.keys import new_pair
from zraft.machines.kv import commands as kv
from zraft.wire import handshakes, sockets
from zraft.wire.requests import REVOKED, Hello, Outcome, Queries

pytestmark = pytest.mark.processes
GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"CURVE".ljust(52, b"\0")


def addresses(cluster: KeyedCluster, node: str) -> list[tuple[str, int]]:
    ends = cluster.config.node(node)
    return [("127.0.0.1", int(each.rpartition(":")[2])) for each in (ends.client, ends.events, ends.peer)]


def check_service(cluster: KeyedCluster, leader: str) -> None:
    """Check that a new client with a new key is served, by the same leader."""
    with Client(cluster.file("write"), timeout_s=PATIENCE_S) as client:
        client.kv.put("served", b"yes")
    assert cluster.leader == leader and "Traceback" not in cluster.output(leader)


def test_expired_token_is_denied_on_its_connection_and_gets_no_other(cluster: KeyedCluster) -> None:
    name, pair = cluster.pair("join", lasts_s=2)
    standing = cluster.channel(cluster.keyring(pair))
    assert call(standing, Hello(0)).outcome == Outcome.DONE
    eventually("it is forgotten", lambda: name not in {key.name for key in cluster.admin.keys.list()})
    assert call(standing, Hello(0)).message == REVOKED
    late = cluster.channel(cluster.keyring(pair))
    eventually("it is refused", lambda: late.renew() and late.failures.trouble == handshakes.UNKNOWN_KEY)


def test_request_waits_through_refusals_until_its_key_is_known(
    cluster: KeyedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A refusal takes away the socket's queue, also between the start of an attempt and the sending."""
    pair, send = new_pair(), sockets.send
    channel = cluster.channel(cluster.keyring(pair))

    def send_after_refusal(socket: sockets.Socket, frames: list[bytes]) -> None:
        if socket is channel.socket:
            eventually("it is refused", lambda: not sockets.is_connected(socket))
        send(socket, frames)

    with monkeypatch.context() as patched:
        patched.setattr(sockets, "send", send_after_refusal)
        id = channel.send(Hello(0))
        eventually("it connects again", channel.renew)
    cluster.admin.keys.add("late", pair.public, "monitor")
    (reply,) = eventually("it is answered", lambda: not channel.renew() and list(channel.replies()))
    assert reply.id == id


def test_thousand_idle_connections_keep_nobody_out(cluster: KeyedCluster) -> None:
    leader, (soft, hard) = cluster.leader, resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as ending:
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 4_096)), hard))
        ending.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        for address in addresses(cluster, leader):
            for number in range(1_000):
                idle = ending.enter_context(socket.create_connection(address, PATIENCE_S))
                idle.sendall(GREETING[: number % 3 * 32])
        check_service(cluster, leader)


def test_random_bytes_and_floods_are_logged_at_a_bounded_rate(cluster: KeyedCluster) -> None:
    leader, random = cluster.leader, Random(1)
    before, began = len(cluster.output(leader).splitlines()), time.monotonic()
    for address in addresses(cluster, leader) * 100:
        with socket.create_connection(address, PATIENCE_S) as stranger, suppress(ConnectionError):
            stranger.sendall(random.choice([b"", GREETING]) + random.randbytes(random.choice([1, 64, 300, 70_000])))
    strangers = [cluster.channel(cluster.keyring(new_pair()), leader) for _ in range(30)]
    eventually(
        "all are refused",
        lambda: [each.renew() for each in strangers] and all(each.failures.trouble for each in strangers),
    )
    confined = cluster.channel(cluster.keyring(cluster.pair("read", b"in/")[1]))
    call(confined, Hello(0))
    for _ in range(300):
        sockets.send(confined.socket, [random.randbytes(random.randrange(99)) for _ in range(random.randint(1, 4))])
        confined.send(Queries(0, "history", [b""]))
        confined.send(Queries(0, random.choice(["kv", kv.CHANGES, kv.LEASE_TIMES]), [random.randbytes(9)]))
    call(confined, Queries(0, "kv", [kv.encode(kv.Get(b"\x1b[2Jlast"))]))
    eventually("the last refusal is logged", lambda: "\\x1b[2Jlast goes beyond" in cluster.output(leader))
    check_service(cluster, leader)
    lines = cluster.output(leader).splitlines()[before:]
    assert len(lines) <= 3 * (time.monotonic() - began + 1), "one line a second for each port"
