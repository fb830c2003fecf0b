"""Another cluster at the address of a member is named on both sides; a stranger at the peer port is not taken for one."""

import socket
from contextlib import ExitStack, closing, suppress

import pytest
import zmq

from tests.node.node_rig import NodeRig
from tests.support.awaiting import eventually
from tests.support.ports import free_port
from zraft import Client
from zraft.config.secret import write_secret
from zraft.keys import Keyring, new_pair
from zraft.node.network.other_clusters import FAILING_MS, FAILING_PAUSE_MS, LASTING_MS, QUIET_MS, OtherClusters, Refusal
from zraft.wire import sockets
from zraft.wire.sockets import SocketFactory


class Port:
    """An encrypted peer port, in a time that the test sets."""

    def __init__(self) -> None:
        self.now_ms, self.number = 0.0, free_port()
        self.endpoint = f"tcp://127.0.0.1:{self.number}"
        self.factory = SocketFactory(Keyring.of_secret((new_pair(),), ""))
        self.socket = self.factory.open(zmq.ROUTER, self.endpoint, {}, "peer")
        self.others = OtherClusters(1, lambda: self.now_ms)
        self.others.watch(self.socket)
        self.socket.bind(self.endpoint)

    def call_with_another_secret(self) -> None:
        with closing(SocketFactory(Keyring.of_secret((new_pair(),), ""))) as factory:
            caller = factory.open(zmq.DEALER, self.endpoint, {zmq.RECONNECT_IVL: -1})
            caller.connect(self.endpoint)
            eventually("the handshake fails", lambda: sockets.waits(self.others._port[1]))

    def scan(self) -> None:
        with socket.create_connection(("127.0.0.1", self.number), 20) as scanner:
            scanner.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with suppress(ConnectionResetError):  # The port ends the connection in either way.
                while scanner.recv(100):
                    pass

    def warnings_after(self, pause_ms: float) -> list[str]:
        self.now_ms += pause_ms
        self.others.look()
        return self.others.warnings()

    def close(self) -> None:
        self.others.close()
        self.factory.close(0)


@pytest.fixture
def port():
    with closing(Port()) as made:
        yield made


def test_handshakes_that_keep_failing_are_reported_until_they_end(port):
    for second in range(1 + int(FAILING_MS) // 1_000):
        port.call_with_another_secret()
        assert bool(port.warnings_after(1_000)) == (second * 1_000 >= FAILING_MS)
    assert not port.others.callers()
    assert not port.warnings_after(FAILING_PAUSE_MS)


def test_node_that_has_just_started_reports_nothing(port):
    assert port.others.warnings() == []


def test_scans_and_single_failures_are_not_reported(port):
    for _ in range(9):
        port.scan()
        assert not port.warnings_after(1_000)
    for _ in range(9):
        port.call_with_another_secret()
        assert not port.warnings_after(FAILING_PAUSE_MS)


def test_caller_is_reported_while_it_lasts(port):
    port.others.called(2, "b", "a", "::ffff:10.0.0.2")
    assert not port.others.callers()
    port.now_ms += LASTING_MS
    port.others.called(2, "b", "a", "::ffff:10.0.0.2")
    assert "expects a at the address of this node, and b at 10.0.0.2 calls here" in port.others.callers()[0]
    port.warnings_after(QUIET_MS)
    assert not port.others.callers()


def test_wrong_node_of_the_own_cluster_is_no_other_cluster(port):
    refusals = {node: Refusal("there", "", cluster) for node, cluster in (("a", None), ("b", 1), ("c", 2))}
    (line,) = port.others.refusers(refusals)
    assert line.startswith("another cluster, 0000000000000002, runs at the address of c, there;")


@pytest.mark.processes
@pytest.mark.parametrize(
    ("is_encrypted", "on_old", "on_new"),
    [
        (
            False,
            "another cluster, 0000000000000002, runs at the address of n1",
            "expects n1 at the address of this node",
        ),
        (True, "n1 has another secret, so another cluster may run at", "a process with another secret keeps calling"),
    ],
    ids=["plain", "encrypted"],
)
def test_both_clusters_name_the_other_in_status_and_log(rig, place, is_encrypted, on_old, on_new):
    """The machine of n1 has a cluster of its own now."""
    with ExitStack() as ending:
        old = rig(kind="tcp", nodes=2, cluster={"id": f"{1:016x}"})
        (place / "new").mkdir()
        new = NodeRig(place / "new", "tcp", 1, cluster={"id": f"{2:016x}"})
        ending.callback(new.destroy)
        new.document["nodes"] = old.document["nodes"][:1]
        sides = ((old, "n2", on_old), (new, "n1", on_new))
        for side, node, _ in sides:
            if is_encrypted:
                write_secret(side.place / "secret", [new_pair()])
                side.document["security"] = {"secret_file": "secret"}
            side.write()
            side.start(node)
        for side, node, warning in sides:
            assert "needs zraft join" in side.nodes[node].printed(warning)
            with Client(side.file) as client:
                assert warning in " ".join(eventually("a status", lambda: client.status()[node]).warnings)  # noqa: B023
        assert [side.nodes[node].out.read_text().count(warning) for side, node, warning in sides] == [1, 1]
