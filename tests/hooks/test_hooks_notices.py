"""Notices of the guard to the peers, received by a real ROUTER socket and decoded by the codec."""

import itertools
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import zmq

from tests.hooks.hooks_rig import DIED, PATIENCE_S, RELEASED, await_gone, lease, run_order
from tests.support.ports import free_port
from zraft.hooks.guard.notices import PATIENCE_MS, REPEATS_MS, Notices
from zraft.wire.addressing import boot_id_towards
from zraft.wire.codec import PEER_KINDS, Codec, Received
from zraft.wire.script_lease import Notice

CLUSTER_ID, BOOT_ID = 0xC0FFEE, 0xFEDCBA9876543210
UP = "echo up; exec sleep 60"
pytestmark = pytest.mark.processes


class Peer:
    """A node as a guard sees it: one ROUTER."""

    def __init__(self, context: zmq.Context, endpoint: str) -> None:
        self.endpoint = endpoint
        self.socket = context.socket(zmq.ROUTER)
        self.socket.linger = 0
        self.socket.bind(endpoint)
        self.endpoint = self.socket.get_string(zmq.LAST_ENDPOINT)
        self._codec = Codec(CLUSTER_ID, "n2", 1)

    def hear(self, timeout_s: float = PATIENCE_S) -> Received | None:
        """Return what comes next, decoded; None when nothing comes in time."""
        if not self.socket.poll(int(timeout_s * 1_000)):
            return None
        _, *frames = self.socket.recv_multipart()
        return self._codec.decode(frames, PEER_KINDS)


@pytest.fixture
def peer(tmp_path: Path) -> Iterator[Peer]:
    context = zmq.Context()
    yield Peer(context, "tcp://127.0.0.1:*")
    context.destroy(0)


def peers_order(*endpoints: str, **changed: Any) -> dict[str, Any]:
    return {
        "kind": "peers",
        "node": "n1",
        "boot_id": f"{BOOT_ID:016x}",
        "cluster_id": f"{CLUSTER_ID:x}",
        "endpoints": {f"n{number}": endpoint for number, endpoint in enumerate(endpoints, 2)},
        "path": sys.path,
    } | changed


def test_guard_notifies_peers_of_ended_lease(guard: Any, peer: Peer) -> None:
    guard.process.peers("n1", BOOT_ID, CLUSTER_ID, {"n1": "tcp://127.0.0.1:1", "n2": peer.endpoint})
    guard.shell(1, "leader", UP, script_lease=lease(7))
    guard.process.renew(1, None, ["n3", "n2"], 1)
    guard.until_lines(1, 1)
    assert peer.hear(0.2) is None
    guard.end()
    received = peer.hear()
    assert (received.source, received.boot_id, received.message, received.batch) == (
        "n1",
        boot_id_towards("n2", BOOT_ID),
        Notice(7, bytes.fromhex(RELEASED), ("n3", "n2")),
        None,
    )
    guard.until("released", term=7)


def test_notice_is_repeated(guard: Any, peer: Peer) -> None:
    guard.process.peers("n1", BOOT_ID, CLUSTER_ID, {"n2": peer.endpoint})
    guard.shell(1, "leader", "true", script_lease=lease(7))
    guard.until("ended", seq=1)
    guard.end()
    heard = list(itertools.takewhile(bool, (peer.hear(2) for _ in range(20))))
    assert 1 < len(heard) <= len(REPEATS_MS), "the first ones are lost while it connects"
    assert len({received.message for received in heard if received}) == 1


def test_dead_node_is_announced_when_nothing_is_left(start_node: Any, peer: Peer) -> None:
    node = start_node()
    node.tell(peers_order(peer.endpoint))
    script = "trap 'sleep 0.4; exit' TERM; echo $$; while :; do sleep 0.02; done"
    node.tell(run_order(1, "leader", "/bin/sh", "-c", script, script_lease=lease(7), grace_ms=5_000))
    node.tell({"kind": "renew", "seq": 1, "n": 1, "deadline_ms": None, "order": ["n2"]})
    node.tell({"kind": "what comes after that"})
    pid = int(node.until("output")["line"])
    node.until("rejected")
    node.kill()
    received = peer.hear()
    assert received is not None
    assert received.message == Notice(7, bytes.fromhex(DIED), ("n2",))
    await_gone(pid, 0)
    await_gone(node.guard, PATIENCE_MS / 1_000 + 1)


def test_released_lease_is_announced_again_as_died(start_node: Any, peer: Peer) -> None:
    node = start_node()
    node.tell(peers_order(peer.endpoint))
    node.tell(run_order(1, "leader", "/bin/true", script_lease=lease(7)))
    node.until("ended", seq=1)
    node.tell({"kind": "end"})
    node.until("released")
    received = peer.hear()
    assert received is not None
    assert received.message.secret == bytes.fromhex(RELEASED)
    node.kill()
    heard = itertools.takewhile(bool, (peer.hear(2) for _ in range(20)))
    secrets = {received.message.secret for received in heard if received}
    assert secrets == {bytes.fromhex(RELEASED), bytes.fromhex(DIED)} or secrets == {bytes.fromhex(DIED)}


def test_living_node_is_not_announced_as_died(guard: Any, peer: Peer) -> None:
    """A node that closes its end of the pipe, and lives: nothing of the hook is left, and no more is said."""
    guard.process.peers("n1", BOOT_ID, CLUSTER_ID, {"n2": peer.endpoint})
    guard.shell(1, "leader", UP, script_lease=lease(7))
    guard.until_lines(1, 1)
    guard.process._orders.close()
    heard = list(itertools.takewhile(bool, (peer.hear(2) for _ in range(20))))
    assert {received.message.secret for received in heard if received} == {bytes.fromhex(RELEASED)}
    guard.until_closed()


def test_exiting_guard_sends_its_notices_first(start_node: Any, peer: Peer) -> None:
    """The peer listens only after the node has died.

    The node's pipes close a moment before its exit is complete. So the guard may announce `released` before `died`.
    """
    endpoint = f"tcp://127.0.0.1:{free_port()}"
    node = start_node()
    node.tell(peers_order(endpoint))
    node.tell(run_order(1, "leader", "/bin/sh", "-c", UP, script_lease=lease(7)))
    node.until("output")
    node.kill()
    assert peer.hear(0.2) is None
    peer.socket.bind(endpoint)
    heard = iter(peer.hear, None)
    assert bytes.fromhex(DIED) in (received.message.secret for received in heard)
    await_gone(node.guard)


def test_unreachable_peer_delays_exit_only_briefly(start_node: Any) -> None:
    node = start_node()
    node.tell(peers_order("tcp://127.0.0.1:1"))
    node.tell(run_order(1, "leader", "/bin/sh", "-c", UP, script_lease=lease(7)))
    node.until("output")
    node.kill()
    await_gone(node.guard, 2 * PATIENCE_MS / 1_000 + 1)


def test_invalid_peers_are_reported_and_others_work(guard: Any, peer: Peer) -> None:
    for changed, complaint in (
        ({"path": []}, "peers: No module named"),
        ({"node": ""}, "peers: invalid node name: ''"),
        ({"endpoints": {"n2": peer.endpoint, "n3": "nowhere"}}, "peers: invalid endpoint of n3"),
    ):
        guard.process.tell(peers_order(peer.endpoint) | changed)
        reason = guard.until("rejected")["reason"]
        assert reason.startswith(complaint)
        guard.reports.clear()
    guard.shell(1, "leader", "true", script_lease=lease(7))
    guard.until("ended", seq=1)
    guard.end()
    assert peer.hear() is not None


def test_peers_can_change(tmp_path: Path) -> None:
    context = zmq.Context()
    first, second = (Peer(context, f"ipc://{tmp_path}/{name}") for name in ("first", "second"))
    notices = Notices()
    try:
        for peers, told in (((first,), first), ((first, second), second)):
            notices.set_peers(peers_order(*(peer.endpoint for peer in peers)))
            _until_said(notices, told, len(peers))
        notices.set_peers(peers_order() | {"endpoints": {"n3": second.endpoint}})
        while first.hear(0.1) is not None:
            continue  # What was said while it was a peer.
        _until_said(notices, second, 1)
        assert first.hear(0.1) is None
    finally:
        for peer in (first, second):
            peer.socket.close(0)
        notices.close()
        context.destroy(0)


def test_node_is_not_its_own_peer(peer: Peer) -> None:
    notices = Notices()
    notices.set_peers(peers_order() | {"endpoints": {"n1": peer.endpoint}})
    notices.announce(7, RELEASED, 0.0)
    assert notices.wait_until(0.0) is None
    assert peer.hear(0.3) is None
    notices.close()


def test_nothing_is_sent_before_peers_are_known() -> None:
    notices = Notices()
    notices.announce(7, RELEASED, 0.0)
    assert notices.due_ms() is None
    assert notices.wait_until(0.0) is None
    notices.close()


def test_notices_are_repeated_a_limited_number_of_times() -> None:
    notices = Notices()
    notices.set_peers(peers_order("tcp://127.0.0.1:1"))
    notices.announce(7, RELEASED, 1_000.0)
    due = []
    while (at_ms := notices.due_ms()) is not None:
        due.append(at_ms - 1_000.0)
        assert notices.wait_until(at_ms) == (1_810.0 if at_ms <= 1_800 else None)
        notices.act(at_ms)
    assert due == [20.0, 50.0, 100.0, 200.0, 400.0, 800.0, 1_600.0]
    notices.close()


def _until_said(notices: Notices, peer: Peer, count: int) -> None:
    """Say something until `peer` has heard it: a connection takes its time."""
    for now_ms in range(0, 1_000_000, 10_000):
        notices.announce(7, RELEASED, float(now_ms))
        if peer.hear(0.05) is not None:
            return
    raise AssertionError(f"{peer.endpoint} hears nothing, of {count}")
