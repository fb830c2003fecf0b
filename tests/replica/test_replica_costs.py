"""Counts the calls of idling and of a put, and the modules of a node. Raise a limit only for work that all users need."""

import subprocess
import sys
from pathlib import Path

import pytest

import zraft
from tests.replica.virtual_cluster import VirtualCluster, VirtualNode
from zraft.replica.replica import Replica

IDLE_TURN_CALLS_MAX, PUT_CALLS_MAX = 74, 880
PACKAGE = str(Path(zraft.__file__).parent)


@pytest.fixture
def counted(monkeypatch):
    """Give a settled cluster, and a list of the functions of zraft that its nodes call from now on."""

    def note(frame, event, _):
        code = frame.f_code
        is_own = code.co_filename.startswith(PACKAGE) and not code.co_filename.startswith(f"{PACKAGE}/simulation")
        if event == "call" and is_own and not code.co_name.startswith("<"):  # Python 3.12 inlines comprehensions.
            calls.append(code)

    def profiled(node, turn=VirtualNode.turn):
        sys.setprofile(note)
        try:
            turn(node)
        finally:
            sys.setprofile(None)

    cluster, calls = VirtualCluster(3).start(), []
    cluster.session = cluster.open_session(cluster.settled())
    cluster.run(5_000)
    monkeypatch.setattr(VirtualNode, "turn", profiled)
    return cluster, calls


def test_calls_of_an_idle_turn(counted):
    cluster, calls = counted
    cluster.run(10_000)
    assert 0.9 * IDLE_TURN_CALLS_MAX < len(calls) / calls.count(Replica.turn.__code__) <= IDLE_TURN_CALLS_MAX


def test_calls_of_a_put(counted):
    cluster, calls = counted
    for _ in range(100):
        cluster.answered(cluster.put(cluster.led(), cluster.session, b"key"))
    assert 0.9 * PUT_CALLS_MAX < len(calls) / 100 <= PUT_CALLS_MAX


def test_modules_of_a_node():
    program = "import sys, zraft.cli.main, zraft.cli.nodeprocess, zraft.node.server; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    unused = ("zraft.machines.replicated", "zraft.gateway", "zraft.client.client", "pickletools")
    assert not [name for name in loaded if name.startswith(unused)]
