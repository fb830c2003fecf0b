"""Calls etcd's API in both encodings, with requests and answers as the documents of JSON. Also runs etcd and etcdctl."""

import base64
import http.client
import json
import os
import queue
import shutil
import socket
import subprocess
import tempfile
import threading
import typing
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

import grpc
import pytest
from google.protobuf import json_format

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_port, free_ports_in_a_row
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.api import METHODS
from zraft.gateway.etcd.service import Kind

BY_PATH = {path: method for method in METHODS for path in method.paths}
STREAMED = {
    "watch": pb.WatchResponse,
    "lease/keepalive": pb.LeaseKeepAliveResponse,
    "election/observe": pb.LeaderResponse,
    "maintenance/snapshot": pb.SnapshotResponse,
}
needs_etcd = pytest.mark.skipif(not shutil.which("etcd"), reason="NOT RUN: needs etcd")
needs_etcdctl = pytest.mark.skipif(not shutil.which("etcdctl"), reason="NOT RUN: needs etcdctl")


def b64(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


def text_of(encoded: str) -> str:
    return base64.b64decode(encoded).decode()


def under(prefix: str) -> dict[str, str]:
    """Return the fields for all keys that begin with `prefix`."""
    return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Refused(Exception):
    """A call has ended with a status of gRPC."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(code, message)
        self.code, self.message = code, message


class Stream:
    """The answers of a stream, read by a thread."""

    def __init__(self, answers: Iterator[Any], close: Any, send: Any = None) -> None:
        self.close, self.send = close, send
        self._arrived: queue.Queue[Any] = queue.Queue()
        threading.Thread(target=self._read, args=(answers,), daemon=True).start()

    def _read(self, answers: Iterator[Any]) -> None:
        try:
            for answer in answers:
                self._arrived.put(answer)
            self._arrived.put(None)
        except (Refused, OSError, ValueError, AttributeError, http.client.HTTPException) as error:
            self._arrived.put(error)

    def next(self, within_s: float = PATIENCE_S) -> Any:
        """Return the next answer, or None after the last; raise the error that has ended the stream."""
        answer = self._arrived.get(timeout=within_s)
        if isinstance(answer, Exception):
            raise answer
        return answer

    def events(self, count: int) -> list[Any]:
        found: list[Any] = []
        while len(found) < count:
            found += self.next()["events"]
        return found

    def __enter__(self) -> typing.Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()


class Caller:
    """What both encodings offer. `metadata` is sent with each call, such as ``token``."""

    def __init__(self, address: str, **metadata: str) -> None:
        self.address, self.metadata = address, metadata

    def call(self, path: str, body: Any = None, timeout_s: float = PATIENCE_S) -> Any:
        raise NotImplementedError

    def open(self, path: str, *bodies: Any) -> Stream:
        raise NotImplementedError

    def close(self) -> None:
        """Release the connection."""

    def refusal(self, path: str, body: Any = None) -> tuple[int, str]:
        with pytest.raises(Refused) as caught:
            self.call(path, body)
        return caught.value.code, caught.value.message

    def put(self, key: str, value: str = "", **more: Any) -> int:
        return int(self.call("kv/put", {"key": b64(key), "value": b64(value), **more})["header"]["revision"])

    def get(self, key: str, **more: Any) -> str | None:
        found = self.call("kv/range", {"key": b64(key), **more}).get("kvs")
        return text_of(found[0].get("value", "")) if found else None

    def keys(self, prefix: str) -> list[str]:
        return [text_of(each["key"]) for each in self.call("kv/range", under(prefix)).get("kvs", ())]

    def lease(self, seconds: int = 600) -> str:
        return self.call("lease/grant", {"TTL": seconds})["ID"]

    def watch(self, **request: Any) -> Stream:
        """Return a stream whose one watch has been created."""
        stream = self.open("watch", {"create_request": request})
        created = stream.next()
        assert created["created"] and "canceled" not in created, created
        return stream


class Json(Caller):
    def _answer(self, path: str, body: str, timeout_s: float | None) -> tuple[Any, http.client.HTTPResponse]:
        connection = http.client.HTTPConnection(self.address, timeout=timeout_s)
        headers = {
            "Authorization" if name == "token" else f"Grpc-Metadata-{name}": value
            for name, value in self.metadata.items()
        }
        try:
            connection.request("POST", f"/v3/{path}", body, headers)
            return connection, connection.getresponse()
        except BaseException:
            connection.close()
            raise

    def call(self, path: str, body: Any = None, timeout_s: float = PATIENCE_S) -> Any:
        connection, answer = self._answer(path, json.dumps(body or {}), timeout_s)
        with closing(connection):
            if not (line := answer.readline()):
                raise ConnectionResetError("the gateway has ended between the headers and the body")
            document = _checked(json.loads(line))
        return document["result"] if path in STREAMED else document

    def open(self, path: str, *bodies: Any) -> Stream:
        connection, answer = self._answer(path, "\n".join(map(json.dumps, bodies)), None)
        end = connection.sock

        def answers() -> Iterator[Any]:
            with closing(connection):
                for line in answer:
                    yield _checked(json.loads(line))["result"]

        def close() -> None:
            with suppress(OSError):  # It has ended by itself.
                end.shutdown(socket.SHUT_RDWR)

        return Stream(answers(), close)


def _checked(document: Any) -> Any:
    error = document["error"] if isinstance(document.get("error"), dict) else document
    if "message" in error:
        raise Refused(error.get("code", error.get("grpc_code")), error["message"])
    return document


class Grpc(Caller):
    def __init__(self, address: str, tls: Any = None, **metadata: str) -> None:
        super().__init__(address, **metadata)
        options = [("grpc.max_receive_message_length", -1), ("grpc.use_local_subchannel_pool", 1)]
        options.append(("grpc.enable_http_proxy", 0))
        self.channel = grpc.secure_channel(address, tls, options) if tls else grpc.insecure_channel(address, options)

    def close(self) -> None:
        self.channel.close()

    def call(self, path: str, body: Any = None, timeout_s: float = PATIENCE_S) -> Any:
        return next(_documents(self.start(path, iter([body or {}]), timeout_s)))

    def start(self, path: str, bodies: Iterator[Any], timeout_s: float | None = None) -> Any:
        """Return grpcio's own call, from which nothing is read yet."""
        method = BY_PATH[path]
        kind = STREAMED.get(path) or typing.get_type_hints(method.handle)["return"]
        decode = pb.Empty.FromString if kind is type(None) else kind.FromString
        stub = self.channel.stream_stream(method.name, lambda request: request.SerializeToString(), decode)
        requests = (json_format.ParseDict(body, method.request()) for body in bodies)
        return stub(requests, timeout=timeout_s, metadata=[*self.metadata.items()])

    def open(self, path: str, *bodies: Any) -> Stream:
        """Also takes more requests: `Stream.send`; None is the last."""
        requests: queue.Queue[Any] = queue.Queue()
        for body in bodies if BY_PATH[path].kind is Kind.DIALOGUE else (*bodies, None):
            requests.put(body)
        call = self.start(path, iter(requests.get, None))
        return Stream(_documents(call), lambda: (call.cancel(), requests.put(None)), requests.put)


def _documents(call: Any) -> Iterator[Any]:
    try:
        for answer in call:
            yield json_format.MessageToDict(answer, preserving_proto_field_name=True)
    except grpc.RpcError as error:
        raise Refused(error.code().value[0], error.details()) from None


def etcdctl(address: str, *words: str, given: str = "", code: int = 0) -> str:
    """Return what etcdctl prints; with an exit code, its errors too."""
    done = subprocess.run(
        etcdctl_words(address, *words),
        input=given,
        env=OF_ETCDCTL,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == code, done
    return done.stdout + done.stderr if code or not done.stdout else done.stdout


def etcdctl_words(address: str, *words: str) -> list[str]:
    return ["etcdctl", "--endpoints", address, "--dial-timeout", "20s", "--command-timeout", "30s", *words]


OF_ETCDCTL = {"ETCDCTL_API": "3", "PATH": os.environ["PATH"]}


@contextmanager
def real_etcd() -> Iterator[str]:
    """Run one node of etcd; give its address."""
    address, peer = f"127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory(prefix="ze-") as place:
        words = [
            *("etcd", "--data-dir", place, "--initial-cluster", f"default={peer}"),
            *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
            *("--listen-client-urls", f"http://{address}", "--advertise-client-urls", f"http://{address}"),
        ]
        with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:
            try:
                eventually("etcd answers", lambda: answers(address))
                yield address
            finally:
                node.kill()


def answers(address: str) -> bool:
    """Return whether a linearizable read succeeds there."""
    try:
        return bool(Json(address).call("kv/range", {"key": b64("ready")}))
    except OSError, Refused, ValueError, http.client.HTTPException:
        return False


class Served:
    """A cluster with a gateway beside each node."""

    def __init__(self, clusters: Cluster, nodes: int, *words: str) -> None:
        first = free_ports_in_a_row(nodes)
        self.clusters = clusters
        self.addresses = {f"n{number + 1}": f"127.0.0.1:{first + number}" for number in range(nodes)}
        clusters.run("cluster", "up", "--nodes", str(nodes), "--http", str(first), "--detach", *words)
        clusters.remember()
        eventually("all gateways answer", lambda: all(map(answers, self.addresses.values())))
        self.config = clusters.directory / "cluster.yaml"

    @property
    def all(self) -> str:
        return ",".join(self.addresses.values())

    def leader(self) -> str:
        return self.addresses[self.clusters.leader()]

    def follower(self) -> str:
        leader = self.leader()
        return next(address for address in self.addresses.values() if address != leader)


@contextmanager
def served(nodes: int = 3, *words: str, **environment: str) -> Iterator[Served]:
    """Run a cluster with gateways, with these options of ``zraft cluster up`` and these variables."""
    with temporary_cluster("ze") as clusters:
        clusters.environment |= environment
        yield Served(clusters, nodes, *words)
