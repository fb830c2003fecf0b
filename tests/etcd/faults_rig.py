"""Nodes and gateways that tests may harm, gateways with other limits, and streams that nobody reads."""

import http.client
import json
import os
import signal
import socket
import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import pytest

from tests.etcd.etcd_rig import Caller, Grpc, Refused, Stream, _checked, _documents, answers, text_of
from tests.gateway import gateway_rig
from tests.promises.promises_memory import memory
from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_port
from zraft import config
from zraft.client.transport.status import Elected, ask_statuses, elected

UNAVAILABLE, EXHAUSTED = 14, 8
_WITH_LIMITS = """
import gc, pkgutil, resource, runpy, signal, sys, msgspec
from zraft.gateway import server
run = server.run
server.run = lambda config, given, *rest: run(config, msgspec.structs.replace(given, timeout_s={timeout_s}), *rest)
resource.setrlimit(resource.RLIMIT_NOFILE, (1_024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
for name, value in {limits!r}.items():
    module, _, constant = name.rpartition(".")
    module = pkgutil.resolve_name("zraft.gateway." + module)
    assert hasattr(module, constant), name
    setattr(module, constant, value)
signal.signal(signal.SIGUSR1, lambda *_: (gc.collect(), print("blocks", sys.getallocatedblocks(), flush=True)))
runpy.run_module("zraft", run_name="__main__")
"""


class Gateway(gateway_rig.Gateway):
    """A gateway that begins with the usual limit of open files. `limits` replaces constants, such as ``etcd.api.CALLS_MAX``."""

    def __init__(self, clusters: Cluster, *words: str, limits: dict[str, float], timeout_s: float) -> None:
        program = _WITH_LIMITS.format(limits=limits, timeout_s=timeout_s)
        with mock.patch.object(gateway_rig, "ZRAFT", [sys.executable, "-W", "default", "-c", program]):
            super().__init__(clusters, *words)
        self.address = f"{self.host}:{self.port}"

    @property
    def memory(self) -> int:
        return memory(self.process.pid)

    @property
    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.process.pid}/fd"))

    @property
    def tcp_sockets(self) -> int:
        """Count also those that the other end has reset; /proc/net/tcp no longer lists them."""
        count = 0
        for descriptor in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with suppress(OSError):  # It is no socket, or was closed just now.
                count += os.getxattr(descriptor, "system.sockprotoname").startswith(b"TCP")
        return count

    def blocks(self) -> int:
        """Return how many blocks of memory its Python objects have, without the garbage that waits to be collected."""
        known = len(self.lines)
        self.process.send_signal(signal.SIGUSR1)
        eventually("it has counted", lambda: len(self.lines) > known)
        return int(self.lines.pop(known).removeprefix("blocks"))

    def noise(self) -> list[str]:
        """Return all that it has printed beside its address, once it has ended."""
        eventually("its output ends", lambda: not self.reader.is_alive())
        return [line for line in self.lines if self.url not in line]

    def end_quietly(self) -> None:
        code, noise = self.end(), self.noise()
        assert code == 0 and not noise, "\n".join([f"exit code {code}", *noise[:200]])


class ClusterWithGateways:
    """A cluster; its gateways and callers end with `ending`."""

    def __init__(self, clusters: Cluster, ending: ExitStack) -> None:
        self.clusters, self.ending = clusters, ending
        self.config = config.load(clusters.directory / "cluster.yaml", env={})
        self.nodes = [node.id for node in self.config.nodes]

    def gateway(
        self, node: str = "n1", *words: str, port: int = 0, limits: Any = None, timeout_s: float = PATIENCE_S
    ) -> Gateway:
        words = ("--node", node, "--listen", f"127.0.0.1:{port or free_port()}", *words)
        made = Gateway(self.clusters, *words, limits=limits or {}, timeout_s=timeout_s)
        self.ending.callback(made.end, signal.SIGKILL)
        return made

    def caller(self, encoding: type[Caller], gateway: Gateway, **metadata: str) -> Any:
        return self.ending.enter_context(closing(encoding(gateway.address, **metadata)))

    def keep(self, stream: Any) -> Any:
        return self.ending.enter_context(closing(stream))

    def await_leader(self) -> Elected:
        """Wait until all nodes follow one leader."""

        def agreed() -> Elected | None:
            statuses = ask_statuses(self.config, self.nodes)
            if None in statuses.values() or len({(each.leader, each.term) for each in statuses.values()}) > 1:
                return None
            return elected(statuses, len(self.nodes))

        return eventually("all nodes follow one leader", agreed)

    def kill(self, node: str) -> None:
        """Send SIGKILL to a node, which its supervisor starts again."""
        pid = eventually(f"{node} answers", lambda: ask_statuses(self.config, [node])[node]).pid
        os.kill(pid, signal.SIGKILL)
        eventually(f"{node} has ended", lambda: not alive(pid))

    def wait_for(self, gateway: Gateway) -> None:
        eventually("the gateway reaches the leader", lambda: answers(gateway.address))


@contextmanager
def running(nodes: int) -> Iterator[Cluster]:
    with temporary_cluster("zf") as clusters:
        clusters.run("cluster", "up", "--nodes", str(nodes), "--detach")
        clusters.remember()
        yield clusters


@contextmanager
def with_gateways(clusters: Cluster) -> Iterator[ClusterWithGateways]:
    with ExitStack() as ending:
        yield ClusterWithGateways(clusters, ending)


class Unread(NamedTuple):
    """A stream of which nothing is read until a test asks for it."""

    answers: Iterator[Any]
    close: Callable[[], Any]


def unread(caller: Caller, path: str, *bodies: Any) -> Unread:
    """Begin a call of any kind, and return at once."""
    if isinstance(caller, Grpc):
        call = caller.start(path, iter(bodies), 10 * PATIENCE_S)
        return Unread(_documents(call), call.cancel)
    end = posted(caller.address, path, "\n".join(map(json.dumps, bodies)))
    lines = _lines(end)
    return Unread(lines, lambda: (lines.close(), end.close()))


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), PATIENCE_S)


def posted(address: str, path: str, body: str) -> socket.socket:
    end = connect(address)
    end.sendall(f"POST /v3/{path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    return end


def _lines(end: socket.socket) -> Iterator[Any]:
    with closing(http.client.HTTPResponse(end)) as answer:
        answer.begin()
        for line in answer:
            document = _checked(json.loads(line))
            yield document.get("result", document)


def ending_of(stream: Stream | Unread) -> tuple[int, str]:
    """Read a stream to its end, which must be an error."""
    with pytest.raises(Refused) as caught:
        deque(stream.answers if isinstance(stream, Unread) else iter(stream.next, None), 0)
    return caught.value.code, caught.value.message


def create(**request: Any) -> dict[str, Any]:
    return {"create_request": request}


def revision_of(answer: Any) -> int:
    return int(answer["header"]["revision"])


def changes_of(answer: Any) -> list[tuple[int, str]]:
    """Return the revision and the key of each event."""
    return [(int(each["kv"]["mod_revision"]), text_of(each["kv"]["key"])) for each in answer.get("events", ())]
