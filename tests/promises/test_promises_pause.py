"""A suspended leader is replaced, follows when it resumes, and no client reads stale data."""

import os
import time
from contextlib import ExitStack

import pytest
import zmq

from tests.support.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.support.cluster_rig import Cluster
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.worker import Worker
from zraft import Client
from zraft.machines.kv import commands
from zraft.wire.codec import REPLY_KINDS, Codec
from zraft.wire.requests import Answer, Outcome, Queries
from zraft.wire.sockets import SocketFactory

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(LIMIT_S)]

PAUSE_S = size(3.0, 10.0)
REGISTER = "register"


class Register:
    """A register that one writer increments, and its acknowledged value."""

    def __init__(self) -> None:
        self.acknowledged = 0
        """The newest acknowledged value."""
        self.acknowledged_at = time.monotonic()
        self.pause_s = 0.0
        """The longest time between two acknowledgements."""
        self.tried = 0

    def write(self, client: Client) -> None:
        """Increment it."""
        self.tried += 1
        client.kv.put(REGISTER, str(self.tried).encode())
        now = time.monotonic()
        self.pause_s = max(self.pause_s, now - self.acknowledged_at)
        self.acknowledged, self.acknowledged_at = self.tried, now


class Reader:
    """Reads the register repeatedly through its own client."""

    def __init__(self, name: str, register: Register, client: Client) -> None:
        self._name, self._register, self._client = name, register, client
        self.reads = 0

    def step(self) -> None:
        """Read once; the value must not be older than those acknowledged before."""
        floor = self._register.acknowledged
        value = self._client.kv.get(REGISTER)
        assert value is not None and floor <= int(value) <= self._register.tried, (self._name, floor, value)
        self.reads += 1


class Letters:
    """Reads sent to one node while it is suspended; they wait in its socket until it resumes."""

    def __init__(self, cluster: Cluster, node: str, register: Register) -> None:
        config = cluster.config
        self._register = register
        self._codec = Codec(config.cluster_id, f"letters-{os.getpid()}", 1)
        self._factory = SocketFactory()
        self._socket = self._factory.to_server(config.node(node).client, None, {})
        self._socket.connect(config.node(node).client)
        self._floors: list[int] = []
        """The acknowledged value when each read was sent; the id of a read is its position."""
        self._answered = 0
        """Number of reads answered, or lost with their connection; replies arrive in the order of requests."""
        self.refused = 0
        self.served = 0

    def send(self) -> None:
        """Send a read of the register."""
        number = len(self._floors)
        self._floors.append(self._register.acknowledged)
        query = commands.encode(commands.Get(REGISTER.encode()))
        self._socket.send_multipart(self._codec.encode(Queries(number, commands.MACHINE, [query])), zmq.NOBLOCK)

    def last_answered(self, wait_ms: int = 0) -> bool:
        """Read replies, none of which may be stale; return whether the newest request is answered."""
        while self._answered < len(self._floors) and self._socket.poll(wait_ms):
            reply = self._codec.decode(self._socket.recv_multipart(), REPLY_KINDS).message
            self._answered = reply.id + 1
            if reply.outcome == Outcome.REFUSED:
                self.refused += 1
                continue
            assert reply.outcome == Outcome.DONE, reply
            assert reply.result[0][0] == Answer.DONE
            entry = commands.decode_entry(reply.result[0][1:])
            assert entry is not None and int(entry.value) >= self._floors[reply.id], (entry, self._floors[reply.id])
            self.served += 1
        return self._answered == len(self._floors)

    def close(self) -> None:
        """Close the connection."""
        self._factory.close()


def test_paused_leader_serves_no_stale_read(cluster: Cluster):
    cluster.up()
    old = cluster.await_leader()
    register = Register()
    with ExitStack() as stack:
        clients = [stack.enter_context(cluster.client()) for _ in range(3)]
        pinned = stack.enter_context(Client(endpoints=[cluster.config.node(old.node).client], timeout_s=60))
        register.write(clients[0])
        names = ("first", "second", "pinned")
        readers = [Reader(name, register, client) for name, client in zip(names, [*clients[1:], pinned], strict=True)]
        letters = Letters(cluster, old.node, register)
        stack.callback(letters.close)
        letters.send()
        assert letters.last_answered(wait_ms=5_000) and letters.served == 1
        register.acknowledged_at = time.monotonic()
        stack.enter_context(Worker(lambda: register.write(clients[0])))
        for reader in readers:
            stack.enter_context(Worker(reader.step))
        cluster.control("pause", old.node)
        frozen = time.monotonic()
        new = cluster.led(after=old)
        replaced_s = time.monotonic() - frozen
        assert new.node != old.node
        at_change = register.acknowledged
        eventually("writes go on", lambda: register.acknowledged > at_change + 10, SOON_S, pause_s=FINE_PAUSE_S)
        while time.monotonic() < frozen + PAUSE_S:
            letters.send()
            time.sleep(0.005)
        assert not letters.last_answered()
        cluster.control("resume", old.node)
        resumed = time.monotonic()
        eventually(f"{old.node} follows", lambda: follows(cluster, old.node, new.term), SOON_S, pause_s=FINE_PAUSE_S)
        yielded_s = time.monotonic() - resumed
        letters.send()
        eventually("it has answered what lay there", letters.last_answered, SOON_S)
        assert letters.served == 1, "a former leader served a read"
        after = register.acknowledged
        eventually("writes go on", lambda: register.acknowledged > after + 10, SOON_S)
        reads = [reader.reads for reader in readers]
        eventually(
            "all read on", lambda: all(reader.reads > n + 10 for reader, n in zip(readers, reads, strict=True)), SOON_S
        )
    assert cluster.await_leader() == new
    figures(
        "6 pause",
        f"leader paused {PAUSE_S:g} s: another led after {replaced_s:.2f} s, it yielded {yielded_s:.2f} s after it went on;"
        f" {register.acknowledged:,} writes (longest gap {register.pause_s:.2f} s), {sum(reader.reads for reader in readers):,} reads,"
        f" none stale; {letters.refused} reads that lay in its socket refused, none served",
    )


def follows(cluster: Cluster, node: str, term: int) -> bool:
    status = cluster.statuses(node).get(node)
    return status is not None and status.role == "follower" and status.term >= term
