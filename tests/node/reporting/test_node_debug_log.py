"""The additional log lines at level DEBUG."""

import random
import re
import signal
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import msgspec
import pytest
from loguru import logger

from tests.node.node_rig import NodeRig
from tests.support.awaiting import eventually
from zraft.machines.kv.store import KeyValueStore
from zraft.node.reporting import debug_log
from zraft.node.reporting.debug_log import LoggedMachines
from zraft.raft import describe
from zraft.raft.messages import Heartbeat, InstallSnapshot, Message, PreVote
from zraft.raft.ready import Write
from zraft.raft.types import Entry, EntryId, EntryKind, Membership, NodeId, Snapshot
from zraft.replica.environment import Environment, Guard, Network
from zraft.storage.write_queue import DiskNews, Draft, Saved, State, WriteQueue
from zraft.wire.requests import Outcome, Reply, SessionChange

Make = Callable[..., NodeRig]
SNAPSHOT = Snapshot(EntryId(1, 7), 0, Membership(("n1",)), 2, bytes(32))


class FakeWorld:
    """Implements all interfaces of a `Environment`: records the calls, and returns the configured answers."""

    def __init__(self) -> None:
        self.now, self.connected = 0.0, True
        self.through: list[Any] = []
        self.durable: list[int] = []

    def now_ms(self) -> float:
        return self.now

    def wall_ms(self) -> int:
        return 0

    def send(self, target: NodeId, message: Message) -> bool:
        self.through.append((target, message))
        return self.connected

    def reply(self, client: bytes, reply: Reply) -> None:
        self.through.append((client, reply))

    def submit(self, write: Write) -> None:
        self.through.append(write)

    def completed(self) -> list[int]:
        durable, self.durable = self.durable, []
        return durable

    def save(self, draft: Draft, state: State) -> None:
        self.now += 12.34
        self.through.append((draft, [*state()]))

    def receive(self, piece: InstallSnapshot) -> None:
        self.through.append(piece)

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        self.through.append((target, wanted))

    def news(self) -> list[DiskNews]:
        return [Saved(SNAPSHOT)]

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        yield repr(snapshot).encode()

    def tell(self, order: dict[str, object]) -> None:
        self.through.append(order)

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        self.through.append((seq, deadline_ms, [*order], now_ms))


@pytest.fixture
def fake() -> FakeWorld:
    return FakeWorld()


@pytest.fixture
def environment(fake: FakeWorld) -> Environment:
    return debug_log.logged(Environment(fake, random.Random(0), fake, fake, fake, random.Random(1), fake, fake, print))


@pytest.fixture
def lines() -> Iterator[list[str]]:
    """Collect the log lines of the test."""
    found: list[str] = []
    sink = logger.add(lambda message: found.append(message.record["message"]), level="DEBUG")
    yield found
    logger.remove(sink)


def test_connection_is_logged_when_it_changes(environment: Environment, fake: FakeWorld, lines: list[str]) -> None:
    beat = Heartbeat(1, 0, 1)
    for connected in (False, False, True, True, True, False):
        fake.connected = connected
        assert environment.network.send("n2", beat) is connected
    assert lines == [
        "not connected to n2: messages are dropped",
        "connected to n2",
        "not connected to n2: messages are dropped",
    ]
    assert fake.through == [("n2", beat)] * 6


def test_election_messages_are_logged(environment: Environment, fake: FakeWorld, lines: list[str]) -> None:
    environment.network.send("n2", PreVote(4, EntryId(3, 7), "disk"))
    assert lines == ["connected to n2", "to n2: PreVote term=4 last=7@3"]
    assert len(fake.through) == 1


def test_error_replies_are_logged(environment: Environment, fake: FakeWorld, lines: list[str]) -> None:
    for outcome in Outcome:
        environment.network.reply(b"\x01\x02", Reply(1, outcome, None, None, "why"))
    assert lines == [
        f"replied {name} to client 0102: why" for name in ("UNKNOWN", "SESSION_EXPIRED", "INVALID", "DENIED")
    ]
    assert len(fake.through) == len(Outcome)


def test_routing_id_of_an_encrypted_client_is_not_logged(environment: Environment, lines: list[str]) -> None:
    environment.network.reply(b"12 key\nrouting id", Reply(1, Outcome.DENIED, None, None, "why"))
    assert lines == [f"replied DENIED to client {b'12'.hex()}: why"]


def test_slow_write_is_logged(environment: Environment, fake: FakeWorld, lines: list[str]) -> None:
    entries = [Entry(1, index, EntryKind.COMMAND, 0, bytes(600)) for index in (1, 2)]
    for id in (1, 2, 3):
        environment.disk.submit(Write(id, 1, entries=entries))
    fake.now, fake.durable = debug_log.SLOW_WRITE_MS, [1]
    assert environment.disk.completed() == [1]
    assert lines == []
    fake.now, fake.durable = 70.4, [2, 3]
    assert environment.disk.completed() == [2, 3]
    assert lines == ["slow write: 2 entries, 1,200 bytes, 70 ms"] * 2


def test_snapshot_calls_are_passed_on(environment: Environment, fake: FakeWorld, lines: list[str]) -> None:
    draft = Draft(SNAPSHOT.last, SNAPSHOT.time_ms, SNAPSHOT.membership)
    piece = InstallSnapshot(1, SNAPSHOT, 0, b"ab")
    environment.disk.save(draft, lambda: [b"a", b"b"])
    environment.disk.receive(piece)
    environment.disk.fetch("n2", piece)
    assert fake.through == [(draft, [b"a", b"b"]), piece, ("n2", piece)]
    assert environment.disk.news() == [Saved(SNAPSHOT)]
    assert [*environment.disk.pieces(SNAPSHOT)] == [repr(SNAPSHOT).encode()]
    assert lines == [f"started snapshot up to {describe.entry_id(SNAPSHOT.last)}: fork took 12.3 ms"]


@pytest.mark.parametrize(("interface", "name"), [(Network, "network"), (WriteQueue, "disk"), (Guard, "guard")])
def test_logged_classes_implement_their_interface(environment: Environment, interface: type, name: str) -> None:
    does = {each for each in vars(interface) if not each.startswith("_")}
    assert does <= set(dir(getattr(environment, name)))
    assert does


def test_guard_orders_are_logged_without_environment(
    environment: Environment, fake: FakeWorld, lines: list[str]
) -> None:
    run = {
        "kind": "run",
        "seq": 3,
        "event": "leader",
        "argv": ["/x", "leader"],
        "env": {"SECRET": "s"},
        "timeout_ms": None,
    }
    script_lease = {"term": 9, "released": "a1" * 32, "died": "b2" * 32, "lasting": False}
    end: dict[str, object] = {"kind": "end"}
    environment.guard.tell(run | {"script_lease": script_lease})
    environment.guard.renew(3, 5, ["n2"], 1.0)
    environment.guard.tell(end)
    assert lines == [
        "order to the guard: run event=leader seq=3 timeout_ms=None program=/x",
        "order to the guard: end",
    ]
    assert fake.through == [run | {"script_lease": script_lease}, (3, 5, ["n2"], 1.0), end], "all of it gets there"


def test_sessions_are_logged(lines: list[str]) -> None:
    machines = LoggedMachines({"kv": KeyValueStore()}, ttl_ms=1_000)

    def apply(index: int, kind: EntryKind, time_ms: int, change: SessionChange | None = None) -> None:
        machines.apply(Entry(1, index, kind, time_ms, msgspec.msgpack.encode(change) if change else b""))

    apply(1, EntryKind.SESSION, 0, machines.session_change())
    apply(2, EntryKind.SESSION, 500, machines.session_change())
    apply(3, EntryKind.SESSION, 600, machines.session_change(2))
    apply(4, EntryKind.TICK, 1_000)
    apply(5, EntryKind.TICK, 1_001)
    assert lines == [
        "session 1 opened; 1 open",
        "session 2 opened; 2 open",
        "1 sessions closed or expired; 1 open",
        "1 sessions closed or expired; 0 open",
    ]


@pytest.mark.processes
@pytest.mark.parametrize("verbose", [True, False])
def test_node_logs_details_only_at_level_debug(rig: Make, verbose: bool) -> None:
    three = rig()
    for id in three.ids:
        three.start(id, *(["-v"] if verbose else []))
    leader = three.settled()
    three.open_session(leader)
    node = three.nodes[leader]
    eventually("its session is there", lambda: three.status(leader)["last_applied"] >= 3)
    node.signal(signal.SIGTERM)
    assert node.ended() == 0
    told = re.findall(r" DEBUG +n\d +\S+ +t\d+ (.*)", node.out.read_text())
    assert bool(told) is verbose
    for text in (
        r"zraft [\d.]+ on Python 3\.",
        r"configuration /.*; log\.level by --log-level",
        r"data directory /.*/n\d, disk_id [0-9a-f]{32}: term 0, voted for None, 0 entries",
        r"connected to n\d",
        r"to n\d: RequestVote term=\d+ last=0@0",
        r"session \d+ opened; 1 open",
    ):
        assert any(re.match(text, line) for line in told) is verbose, text
