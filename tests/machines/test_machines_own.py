"""Commands that the cluster proposes itself, with session 0, and the errands that ask for them."""

from random import Random

import msgspec
import pytest

from zraft.errors import ConfigError
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied, ScheduledCommand
from zraft.machines.state import Machines, Result
from zraft.raft.types import Ballot, Entry, EntryKind
from zraft.wire.requests import Answer, Batch, Outcome

encode = msgspec.msgpack.encode


class Eager(KeyValueStore):
    """A store that always has an errand, and records the calls of `apply`."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: list[Applied] = []
        self.error: Exception | None = None

    def errand(self, random: Random) -> ScheduledCommand | None:
        if self.error is not None:
            raise self.error
        return ScheduledCommand(5, b"%d" % random.randrange(6))

    def apply(self, command: bytes, at: Applied) -> bytes:
        self.seen.append(at)
        return command


class Node:
    """A node with an `Eager` machine."""

    def __init__(self) -> None:
        self.eager = Eager()
        self.failures: list[tuple[str, str]] = []
        self.machines = Machines(
            {"kv": KeyValueStore(), "eager": self.eager},
            on_failure=lambda name, error: self.failures.append((name, type(error).__name__)),
        )

    def apply(self, kind: EntryKind, data: bytes) -> Result:
        return self.machines.apply(Entry(3, self.machines.index + 1, kind, 40, data))


@pytest.fixture
def node() -> Node:
    """Return a node whose leader is n2."""
    node = Node()
    node.apply(EntryKind.NOOP, encode(Ballot("n2", ("n2",), (), ("n2",), "timeout", 5, 0)))
    return node


def test_cluster_command_is_always_applied_without_session(node: Node) -> None:
    for _ in range(2):
        result = node.apply(EntryKind.COMMAND, encode(Batch(0, 0, "eager", [b"a", b"b"])))
        assert result == Result(Outcome.DONE, [bytes([Answer.DONE]) + b"a", bytes([Answer.DONE]) + b"b"])
    assert node.eager.seen == [Applied(2, 3, 40, 0, "n2", None)] * 2 + [Applied(3, 3, 40, 0, "n2", None)] * 2
    assert len(node.machines.sessions) == 0


def test_cluster_command_for_missing_machine_stops_node(node: Node) -> None:
    with pytest.raises(
        ConfigError, match="entry 2 of the log is for the state machine 'missing', which this node does not have"
    ):
        node.apply(EntryKind.COMMAND, encode(Batch(0, 0, "missing", [b"a"])))
    assert not node.eager.seen


def test_errand_is_requested_by_name_with_given_random(node: Node) -> None:
    assert list(node.machines.proactive) == ["eager", "kv"]
    drawn = {node.machines.next_scheduled("eager", Random(seed)) for seed in range(30)}
    assert drawn == {ScheduledCommand(5, b"%d" % number) for number in range(6)}


def test_failing_errand_is_reported_and_returns_none(node: Node) -> None:
    node.eager.error = KeyError("k")
    assert node.machines.next_scheduled("eager", Random(1)) is None
    assert node.failures == [("eager", "KeyError")]
