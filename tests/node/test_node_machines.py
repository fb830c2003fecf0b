"""Nodes with a faulty state machine: which errors stop them, and which do not."""

import os
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from tests.node.node_rig import NodeRig
from tests.support.awaiting import eventually
from tests.support.sandbox import ROOT
from zraft.wire.requests import Answer, Batch, Commands, Queries, Reply

pytestmark = pytest.mark.processes
BAD = """
import sys

class Bad:
    def apply(self, command, at):
        if command == b"exit":
            sys.exit(7)
        if command == b"deep":
            return self.apply(command, at)
        if command == b"memory":
            return bytes(1 << 62)
        return command

    def query(self, query):
        if query == b"memory":
            return bytes(1 << 62)
        return self.apply(query, None)

    def snapshot(self): return iter(())
    def restore(self, chunks): pass
"""


@pytest.fixture
def three(rig: Callable[..., NodeRig], place: Path) -> NodeRig:
    (place / "bad_machines.py").write_text(BAD)
    made = rig(machines={"bad": "bad_machines:Bad"})
    for id in made.ids:
        made.start(id, PYTHONPATH=os.pathsep.join((str(ROOT), str(place))))
    return made


def failed(name: str) -> bytes:
    return bytes([Answer.FAILED]) + f"the machine bad failed: {name}".encode()


def answers(reply: Reply | None) -> list[bytes]:
    assert reply is not None
    return [answer.partition(b";")[0] for answer in reply.result]


def test_only_memory_error_in_machine_stops_node(three: NodeRig) -> None:
    leader = three.settled()
    eventually("the machine is in force", lambda: three.status(leader)["machines"]["bad"]["in_force"])
    session = three.open_session(leader)

    def batch(*commands: bytes) -> bytes:
        return msgspec.msgpack.encode(Batch(session, 1, "bad", list(commands)))

    for query, name in ((b"exit", "SystemExit"), (b"deep", "RecursionError"), (b"memory", "MemoryError")):
        assert answers(three.ask(leader, Queries(0, "bad", [query]), within_s=10)) == [failed(name)]
    applied = three.ask(leader, Commands(0), batch(b"exit", b"deep"), within_s=10)
    assert answers(applied) == [failed("SystemExit"), failed("RecursionError")]
    three.settled()
    assert all(node.process.poll() is None for node in three.nodes.values())
    entry = three.status(leader)["last_index"] + 1  # type: ignore[index]
    memory = msgspec.msgpack.encode(Batch(session, 2, "bad", [b"memory"]))
    assert three.ask(leader, Commands(0), memory, within_s=0.1) is None
    node = three.nodes[leader]
    assert node.ended() == 1
    (line,) = node.said()
    assert line.startswith(
        f"zraft: entry {entry} of the log: the state machine 'bad' had not the memory for command 1 of 1; "
    )
