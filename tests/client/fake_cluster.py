"""A fake cluster: nodes with only a client socket and one shared state, which fail on demand."""

import os
import shutil
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import zmq

from tests.machines.queries import query_all
from zraft.config import Cluster, Config, Election, Node, Sessions
from zraft.machines import feature_level
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.state import OWN_SESSION, Machines
from zraft.raft.types import FEATURE_LEVEL, Entry, EntryKind
from zraft.system.descriptors import Bell
from zraft.wire import requests
from zraft.wire.codec import REQUEST_KINDS, Codec
from zraft.wire.requests import Outcome, Reply

SERVE = "serve"
"""Execute the request and answer."""
SWALLOW = "swallow"
"""Drop the request: neither execute nor answer it."""
MUTE = "mute"
"""Execute the request and drop the answer."""
WAIT_S = 10.0
PATIENCE_MS = 10_000
"""How long clients wait for an answer before they ask again, so that they repeat no request on a busy machine.

A test that needs a repetition uses the fixture `brisk`. A test that stops a node gives its calls a timeout well above
this time: for a moment after a connection has broken, ZeroMQ can still accept a request for it, and lose it.
"""
_TICK_MS = 20


class Seen(msgspec.Struct):
    """A request that a node has received."""

    node: str
    request: Any
    batch: requests.Batch | None


class Masked:
    """Decodes with the codec of one cluster and encodes with that of another."""

    def __init__(self, decoder: Codec, encoder: Codec) -> None:
        self.decode, self.encode = decoder.decode, encoder.encode


class FakeCluster:
    """Fake nodes that share one state. One of them is the leader."""

    def __init__(self, names: tuple[str, ...] = ("n1", "n2", "n3"), *, patience_ms: int = PATIENCE_MS) -> None:
        self.directory = os.path.realpath(tempfile.mkdtemp(prefix="zf", dir="/tmp"))
        self.config = Config(
            nodes=tuple(Node(name, *(f"ipc://{self.directory}/{name}.{role}" for role in "pce")) for name in names),
            cluster=Cluster(id="00000000c0ffee00"),
            election=Election(timeout_lower_ms=patience_ms // 2, timeout_upper_ms=patience_ms),
            sessions=Sessions(),
        )
        self.store = KeyValueStore()
        self.machines = Machines({"kv": self.store})
        self.leader: str | None = names[0]
        self.behaviour: Callable[[str, Any, requests.Batch | None], str | Reply] = lambda *_: SERVE
        """Decides how the leader handles a request: SERVE, SWALLOW, MUTE, or a Reply to send."""
        self.views: dict[str, tuple[str, int]] = {}
        """The leader and the term that each node names in its answer to a hello."""
        self.seen: list[Seen] = []
        self.changed = threading.Condition()
        self.nodes = {name: FakeNode(self, name) for name in names}

    def enable_all_features(self) -> None:
        """Raise the feature level, as the first leader of a real cluster does."""
        batch = requests.Batch(OWN_SESSION, 0, feature_level.MACHINE, feature_level.commands(FEATURE_LEVEL, {}))
        self.commit(EntryKind.COMMAND, msgspec.msgpack.encode(batch))

    def start(self, *names: str) -> None:
        for name in names or self.nodes:
            self.nodes[name].start()

    def stop(self, *names: str) -> None:
        nodes = [self.nodes[name] for name in names or self.nodes]
        for node in nodes:
            node.end()
        for node in nodes:
            node.join()

    def wait_for(self, condition: Callable[[], Any]) -> Any:
        """Wait until `condition` returns a true value, and return it."""
        with self.changed:
            assert self.changed.wait_for(condition, WAIT_S), "the condition never became true"
            return condition()

    def serve(self) -> None:
        """Serve all requests from now on, so that clients can close their sessions."""
        self.leader = self.leader if self.leader in self.nodes else next(iter(self.nodes))
        self.behaviour = lambda *_: SERVE
        for node in self.nodes.values():
            node.hold = False

    def close(self) -> None:
        """Stop all nodes and remove their files."""
        self.stop()
        for node in self.nodes.values():
            node.bell.close()
        shutil.rmtree(self.directory)

    def of(self, kind: type) -> list[Seen]:
        return [seen for seen in self.seen if isinstance(seen.request, kind)]

    def batches(self) -> list[tuple[int, int]]:
        """Return session and sequence of each batch that reached a node. The first sequence, which is random, counts as 1."""
        found = [seen.batch for seen in self.of(requests.Commands) if seen.batch]
        return [(batch.session, batch.sequence - found[0].sequence + 1) for batch in found]

    def commit(self, kind: EntryKind, data: bytes) -> Reply:
        result = self.machines.apply(Entry(1, self.machines.index + 1, kind, self.machines.time_ms, data))
        return Reply(0, result.outcome, result.value, None, result.message)

    def answer(self, name: str, request: Any, data: bytes | None) -> Reply | None:  # noqa: PLR0911 - a return for each case
        """Process a request to a node; the caller holds the lock."""
        batch = None if data is None else msgspec.msgpack.decode(data, type=requests.Batch)
        self.seen.append(Seen(name, request, batch))
        if isinstance(request, requests.Hello):
            endpoints = {node.id: node.client for node in self.config.nodes}
            limits = msgspec.to_builtins(self.config.limits)
            leader, term = self.views.get(name, (None, 0))
            hello = {"cluster": "c", "node": name, "nodes": endpoints, "limits": limits, "term": term}
            return Reply(0, Outcome.DONE, hello, leader)
        if isinstance(request, requests.StatusRequest):
            role = "leader" if name == self.leader else "follower"
            status = requests.Status(name, "", role, 1, self.leader, None, 0, 0, 0, 0, 0, True, 0.0, 1)
            return Reply(0, Outcome.DONE, msgspec.to_builtins(status))
        if isinstance(request, requests.HooksRestart):  # Each node reads its files again.
            return Reply(0, Outcome.DONE)
        if name != self.leader:
            return Reply(0, Outcome.REFUSED, None, self.leader, "does not lead")
        if batch is not None and not self.machines.has(batch.machine):
            return Reply(0, Outcome.INVALID, None, None, f"no machine {batch.machine!r} is mounted")
        behaviour = self.behaviour(name, request, batch)
        if isinstance(behaviour, Reply) or behaviour == SWALLOW:
            return behaviour if isinstance(behaviour, Reply) else None
        reply = self.execute(request, data)
        return None if behaviour == MUTE else reply

    def execute(self, request: Any, data: bytes | None) -> Reply:
        match request:
            case requests.OpenSession():
                return self.commit(EntryKind.SESSION, msgspec.msgpack.encode(requests.SessionChange()))
            case requests.CloseSession():
                return self.commit(EntryKind.SESSION, msgspec.msgpack.encode(requests.SessionChange(request.session)))
            case requests.Commands():
                return self.commit(EntryKind.COMMAND, data or b"")
            case requests.Queries():
                result = query_all(self.machines, request.machine, request.queries)
                return Reply(0, result.outcome, result.value, None, result.message)
        raise AssertionError(f"no fake for {request}")


class FakeNode:
    """A ROUTER socket served by a thread."""

    def __init__(self, cluster: FakeCluster, name: str) -> None:
        self.cluster, self.name = cluster, name
        self.endpoint = cluster.config.node(name).client
        self.codec = Codec(cluster.config.cluster_id, name, 1)
        self.thread: threading.Thread | None = None
        self.bell = Bell()
        """Signals the thread to end."""
        self.kept: list[tuple[bytes, Any, bytes | None]] = []
        """Requests held back while `hold` is set."""
        self.hold = False

    def start(self) -> None:
        bound = threading.Event()
        self.thread = threading.Thread(target=self.run, args=(bound,))
        self.thread.start()
        assert bound.wait(WAIT_S)

    def end(self) -> None:
        if self.thread is not None:
            self.bell.ring()

    def join(self) -> None:
        if self.thread is not None:
            self.thread.join(WAIT_S)
            assert not self.thread.is_alive(), f"the thread of {self.name} does not end"
            self.thread = None

    def run(self, bound: threading.Event) -> None:
        context: zmq.Context = zmq.Context()
        router = context.socket(zmq.ROUTER)
        router.linger = 0
        Path(self.endpoint.removeprefix("ipc://")).unlink(missing_ok=True)
        router.bind(self.endpoint)
        bound.set()
        poller = zmq.Poller()
        poller.register(router, zmq.POLLIN)
        poller.register(self.bell.fileno(), zmq.POLLIN)
        while self.bell.fileno() not in (ready := dict(poller.poll(_TICK_MS))):
            self.release(router)
            if router in ready:
                client, *frames = router.recv_multipart()
                received = self.codec.decode(frames, REQUEST_KINDS)
                self.take(router, client, received.message, received.batch)
        self.bell.clear()
        context.destroy(linger=0)

    def release(self, router: zmq.Socket) -> None:
        if self.kept and not self.hold:
            kept, self.kept = self.kept, []
            for client, request, data in kept:
                self.reply(router, client, request, data)

    def take(self, router: zmq.Socket, client: bytes, request: Any, data: bytes | None) -> None:
        if self.hold:
            self.kept.append((client, request, data))
            with self.cluster.changed:
                self.cluster.changed.notify_all()
        else:
            self.reply(router, client, request, data)

    def reply(self, router: zmq.Socket, client: bytes, request: Any, data: bytes | None) -> None:
        with self.cluster.changed:
            reply = self.cluster.answer(self.name, request, data)
            self.cluster.changed.notify_all()
        if reply is not None:
            router.send_multipart([client, *self.codec.encode(msgspec.structs.replace(reply, id=request.id))])
