"""A cluster of real replicas in virtual time, with real state machines, scheduler, codec and storage.

Time passes only in `run` and `until`, from one event to the next. Every message goes through the codec, every write
through the write-ahead log on a disk in memory, and every message that leaves is checked against what is durable there.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping
from random import Random
from typing import Any

import msgspec

from tests.hooks.scheduler_rig import guard_report
from tests.replica.virtual_environment import CLUSTER_ID, Clock, Disk, Link, ListGuard, Packet
from tests.storage.crashfs import CrashFS
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.deciding.previous_runs import NO_RUNS, PreviousRuns
from zraft.hooks.deciding.scheduler import HookScheduler
from zraft.hooks.programs import HookSettings, Program
from zraft.machines.kv.commands import Put, encode
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import StateMachine
from zraft.machines.registry import DESCRIBERS
from zraft.machines.state import Machines, Result
from zraft.machines.work import Work
from zraft.raft.messages import Message
from zraft.raft.state import Settings
from zraft.raft.types import Entry, Index, Membership, NodeId, Role, Term
from zraft.replica.environment import Environment, Exporter, InstantExport
from zraft.replica.inputs import Options, Stored
from zraft.replica.membership.addresses import Addresses
from zraft.replica.membership.autopilot import Discovery
from zraft.replica.replica import Replica
from zraft.storage import generation_file
from zraft.storage.data_directory import start_from
from zraft.storage.wal import Storage
from zraft.wire.codec import PEER_KINDS, REPLY_KINDS, REQUEST_KINDS, Codec
from zraft.wire.comparison import Difference
from zraft.wire.events import Event, Publisher
from zraft.wire.generations import UNMARKED, Mark
from zraft.wire.last_stop import LastStop
from zraft.wire.requests import Batch, Commands, OpenSession, Outcome, Queries, Reply, Status

ELECTION_MS = (500, 1_000)
HEARTBEAT_MS = 100
PATIENCE_MS = 20_000
CLIENT = b"client"


class Watched(Machines):
    """The replicated state; records what it applies."""

    def __init__(self, node: VirtualNode) -> None:
        options = node.cluster.options.get(node.id, {})
        self.store = KeyValueStore(**options.get("limits", {}))
        machines = {"kv": self.store, **node.cluster.mount()}
        super().__init__(machines, **{"ttl_ms": 60_000, **options.get("sessions", {})})
        self._node = node

    def applying(self, entry: Entry, *, batch: Batch | None = None) -> Work[Result]:
        self._node.effects.append(("apply", entry))
        self._node.cluster.check_applied(entry)
        return super().applying(entry, batch=batch)


PROGRAMS = {"leader": Program(("/leader",)), "follower": Program(("/follower",), 10)}


class VirtualNode:
    """One node, up or down. Its disk is kept while it is down."""

    def __init__(self, cluster: VirtualCluster, id: NodeId) -> None:
        self.cluster, self.id = cluster, id
        self.fs = CrashFS()
        self.boot_id = 0
        self.up = False
        self.paused = False
        """As after SIGSTOP: time passes, and nothing is handled."""
        self.effects: list[tuple[Any, ...]] = []
        """Everything that left the replica through an interface, in order."""
        self.events: list[Event] = []
        self.lines: list[tuple[str, str]] = []
        """Its log: level and line."""
        self.differences: list[Difference] = []
        """What its data directory says of them, as the event file does."""
        self.last_stop: LastStop | None = None
        """What its file about the job's last stop has."""

    def start(self, before_replay: Callable[[], None] = lambda: None, runs: PreviousRuns = NO_RUNS) -> None:
        self.boot_id += 1
        self.codec = Codec(CLUSTER_ID, self.id, self.boot_id)
        cluster = self.cluster
        disk_id = f"{cluster.random.getrandbits(128):032x}"
        storage = Storage.open(
            self.fs, cluster_id=CLUSTER_ID, node=self.id, segment_bytes=1 << 16, new_disk_id=lambda: disk_id
        )
        self.disk = Disk(self, storage)
        self.guard = ListGuard()
        self.machines = Watched(self)
        self.inbox: list[Packet] = []
        self.requests: list[tuple[bytes, Any, bytes | None]] = []
        self.publisher = Publisher("c", self.id, self.boot_id, lambda: 0, self.events.append)
        self.scheduler = HookScheduler(self._hooks())
        options = Options(
            Settings(
                self.id, storage.disk_id, *ELECTION_MS, HEARTBEAT_MS, **cluster.options.get(self.id, {}).get("raft", {})
            ),
            Membership(
                () if self.id in cluster.spares else tuple(id for id in cluster.ids if id not in cluster.spares)
            ),
            Addresses({}),
            DESCRIBERS,
            cluster.snapshot_bytes,
            discovery=cluster.discovery,
            compare_every_ms=cluster.compare_every_ms,
        )
        recovered = start_from(storage, self.machines.restore, lambda line: self.lines.append(("ERROR", line)))
        mark = generation_file.read(self.fs, Mark.decode) or UNMARKED
        stored = Stored(
            self.machines, recovered, mark=mark, differences=self.differences, runs=runs, last_stop=self.last_stop
        )
        environment = Environment(
            Clock(cluster, self.id),
            Random(cluster.random.getrandbits(64)),
            Link(self),
            self.disk,
            self.guard,
            secrets=Random(self.id),
            publisher=self.publisher,
            host=self,
            log=lambda level, line: self.lines.append((level, line)),
            store_last_stop=lambda stop: setattr(self, "last_stop", stop),
            export=lambda make: cluster.export(make),  # noqa: PLW0108 - tests replace it
        )
        self.replica = Replica(options, stored, environment, self.scheduler)
        self.up = True
        before_replay()
        self.replica.turn()

    def _hooks(self) -> HookSettings:
        return HookSettings(
            node=self.id,
            cluster="c",
            programs=self.cluster.programs,
            grace_ms=10,
            base_env={},
            config_path="",
            endpoints={},
            **self.cluster.options.get(self.id, {}).get("hooks", {}),
        )

    def hello(self) -> dict[str, Any]:
        return {"cluster": "c", "cluster_id": CLUSTER_ID}

    def warnings(self) -> list[str]:
        """Return no warnings."""
        return []

    def conflicts(self) -> list[str]:
        return []

    slowed_by = ""

    def why_slow(self) -> str:
        return self.slowed_by

    def check_result(self) -> CheckResult:
        return self.cluster.checks.get(self.id, CheckResult())

    def set_check(self, **result: Any) -> None:
        """Change what the health check has found; no arguments mean that it passes."""
        self.cluster.checks[self.id] = CheckResult(**result)
        self.replica.placement.fitness_changed()
        self.turn()

    def health(self) -> dict[str, Any]:
        return {"endpoint": "nowhere", "healthy": True, "uptime_s": 0.0, "pid": 1}

    def hear(self, source: NodeId, message: Message) -> None:
        """Let a message arrive now, with any sender."""
        self.inbox.append(Packet(0, source, self.id, Codec(CLUSTER_ID, source, 1).encode(message)))

    def kill(self) -> None:
        """Kill the node, as by SIGKILL. Unwritten data is lost."""
        self.up = False
        self.fs = self.fs.after_kill()
        self.differences = list(self.replica.comparison.differences.values())

    def wipe(self) -> None:
        """Delete the data directory, as if the disk was replaced."""
        assert not self.up
        self.fs, self.differences, self.last_stop = CrashFS(), [], None

    @property
    def role(self) -> Role:
        return self.replica.raft.role.name

    @property
    def term(self) -> Term:
        return self.replica.raft.term

    def due(self) -> float:
        """When the node has something to do."""
        if self.inbox or self.requests or self.replica.busy:
            return self.cluster.now
        times = [self.replica.deadline]
        if (disk := self.disk.due) is not None:
            times.append(disk)
        return min(times)

    def turn(self) -> None:
        """Run one turn, in the same order as the node process."""
        self.disk.sync()
        self.replica.tick()
        self.replica.disk_done()
        inbox, self.inbox = self.inbox, []
        for packet in inbox:
            self.replica.receive(packet.source, self.codec.decode(packet.frames, PEER_KINDS).message)
        requests, self.requests = self.requests, []
        for client, request, batch in requests:
            if (public := self.cluster.keys.get(client)) is None:
                self.replica.request(client, request, batch)
            elif (key := self.replica.pending.access.check(client, public, request, batch)) is not None:
                self.replica.request(client, request, batch, key)
        while self.guard.reports:
            self.replica.guard_reported(guard_report(self.guard.reports.pop(0)))
        if self.replica.lease_holder.may_change_job:
            self.replica.placement.change_job()
        self.replica.turn()


class VirtualCluster:
    """Some nodes and the links between them.

    Parameters
    ----------
    count
        How many nodes, n1 to n9.
    seed
        Seed of all random values.
    mount
        Creates the state machines of a node, in addition to the key-value store.
    snapshot_bytes
        How much a log grows before a node takes a snapshot; by default, none ever does.
    spares
        How many nodes there are that are not members until they are added.
    script_lease
        Whether there is a `leader` script, so that leaders acquire the script lease.
    compare_every_ms
        How often leaders compare the states of used machines; by default never.
    """

    def __init__(
        self,
        count: int = 3,
        seed: int = 0,
        *,
        mount: Callable[[], Mapping[str, StateMachine]] = dict,
        snapshot_bytes: int = 1 << 30,
        spares: int = 0,
        script_lease: bool = False,
        compare_every_ms: int = 0,
    ) -> None:
        self.compare_every_ms = compare_every_ms
        self.programs = dict(PROGRAMS) if script_lease else {"follower": PROGRAMS["follower"]}
        self.discovery: Discovery | None = None
        """Set before the start, if members are to join and leave by themselves."""
        self.checks: dict[NodeId, CheckResult] = {}
        """By node: what its health check has found."""
        self.mount = mount
        self.export: Exporter = InstantExport
        self.snapshot_bytes = snapshot_bytes
        self.options: dict[NodeId, dict[str, dict[str, int]]] = {}
        """By node: sections of its configuration that differ from those of the others."""
        self.now = 1_000.0
        self.random = Random(seed)
        self.ids = [f"n{number}" for number in range(1, count + spares + 1)]
        self.spares = frozenset(self.ids[count:])
        """Nodes that wait to be added."""
        self.network: list[Packet] = []
        """Messages on their way, in the order of sending and of arrival."""
        self.cut: set[tuple[NodeId, NodeId]] = set()
        """One-way links that lose everything."""
        self.refused: set[tuple[NodeId, NodeId]] = set()
        """Links whose socket refuses messages."""
        self.keys: dict[bytes, str] = {}
        """The public key of each client that does not have the secret."""
        self.client_codec = Codec(CLUSTER_ID, "client", 1)
        self._answers: dict[int, Reply] = {}
        """Replies to clients, by request id."""
        self._applied: dict[Index, Entry] = {}
        self._leaders: dict[Term, NodeId] = {}
        self._next_request = 1
        self._sequences: dict[int, int] = defaultdict(int)
        self.nodes = {id: VirtualNode(self, id) for id in self.ids}

    def __getitem__(self, id: NodeId) -> VirtualNode:
        return self.nodes[id]

    @property
    def running(self) -> list[VirtualNode]:
        return [node for node in self.nodes.values() if node.up and not node.paused]

    def start(self) -> VirtualCluster:
        for node in self.nodes.values():
            node.start()
        return self

    # -- time ----------------------------------------------------------------------------------------------------------

    def run(self, for_ms: float) -> None:
        """Let so many milliseconds pass."""
        end = self.now + for_ms
        while (due := self._next()) <= end:
            self._advance(due)
        self.now = end

    def until(self, condition: Callable[[], Any], what: str = "it", within_ms: float = PATIENCE_MS) -> Any:
        """Let time pass until `condition` returns a true value, and return it."""
        end = self.now + within_ms
        while not (found := condition()):
            due = self._next()
            assert due <= end, f"not within {within_ms} ms: {what}"
            self._advance(due)
        return found

    def _next(self) -> float:
        times = [node.due() for node in self.running]
        times += [packet.due for packet in self.network[:1]]
        return max(self.now, min(times, default=float("inf")))

    def _advance(self, due: float) -> None:
        self.now = due
        arrived = [packet for packet in self.network if packet.due <= due]
        del self.network[: len(arrived)]
        for packet in arrived:
            node = self.nodes[packet.target]
            if node.up and (packet.source, packet.target) not in self.cut:
                node.inbox.append(packet)
        for node in self.running:
            if node.due() <= due:
                node.turn()
                self._check(node)

    # -- what must always hold -----------------------------------------------------------------------------------------

    def _check(self, node: VirtualNode) -> None:
        if node.role == Role.LEADER:
            leader = self._leaders.setdefault(node.term, node.id)
            assert leader == node.id, f"{leader} and {node.id} both lead term {node.term}"

    def check_applied(self, entry: Entry) -> None:
        known = self._applied.setdefault(entry.index, entry)
        assert known == entry, f"applied at one node {known}, at another {entry}"

    # -- faults --------------------------------------------------------------------------------------------------------

    def isolate(self, id: NodeId) -> None:
        """Cut all links of a node, in both directions."""
        self.cut |= {pair for other in self.ids for pair in ((id, other), (other, id))}

    def heal(self) -> None:
        self.cut.clear()
        self.refused.clear()

    # -- for tests -----------------------------------------------------------------------------------------------

    def led(self, *, other_than: NodeId | None = None) -> VirtualNode:
        """Wait until a node leads and has applied its no-op, and all connected nodes follow."""

        def found() -> VirtualNode | None:
            leaders = [node for node in self.running if node.replica.raft.is_established and node.id != other_than]
            return max(leaders, key=lambda node: node.term, default=None)

        return self.until(found, "a leader")

    def settled(self) -> VirtualNode:
        """Wait until all running nodes follow one leader and have applied the same entries."""

        def found() -> bool:
            rafts = [node.replica.raft for node in self.running if node.replica.raft.memberships.current.voters]
            ends = {(raft.leader, raft.log.last_index, raft.log.last_applied) for raft in rafts}
            ((leader, last, applied),) = ends if len(ends) == 1 else {(None, 0, 0)}
            return leader is not None and last == applied

        self.until(found, "all nodes in step")
        return self.led()

    def ask(self, node: VirtualNode, request: Any, batch: bytes | None = None, client: bytes = CLIENT) -> int:
        """Send a request to a node, through the codec; return its new id."""
        id, self._next_request = self._next_request, self._next_request + 1
        frames = self.client_codec.encode(msgspec.structs.replace(request, id=id), batch)
        received = node.codec.decode(frames, REQUEST_KINDS)
        node.requests.append((client, received.message, received.batch))
        return id

    def answer(self, id: int) -> Reply | None:
        """Return the reply to a request, if there is one."""
        return self._answers.get(id)

    def take_answer(self, frames: list[bytes]) -> None:
        """Deliver a reply to its client."""
        reply = self.client_codec.decode(frames, REPLY_KINDS).message
        known = self._answers.setdefault(reply.id, reply)
        assert known is reply, f"answered more than once: {known}, {reply}"

    def answered(self, id: int) -> Reply:
        """Wait for the reply to a request."""
        return self.until(lambda: self.answer(id), f"an answer to {id}")

    def call(self, node: VirtualNode, request: Any, batch: bytes | None = None) -> Reply:
        """Send a request and wait for the reply."""
        return self.answered(self.ask(node, request, batch))

    def open_session(self, node: VirtualNode) -> int:
        reply = self.call(node, OpenSession(0))
        assert reply.outcome == Outcome.DONE
        return reply.result

    def batch(self, session: int, *commands: Any, sequence: int | None = None, machine: str = "kv") -> bytes:
        """Encode commands as a client does, with the next sequence number of the session by default."""
        if sequence is None:
            self._sequences[session] += 1
            sequence = self._sequences[session]
        encoded = [command if isinstance(command, bytes) else encode(command) for command in commands]
        return msgspec.msgpack.encode(Batch(session, sequence, machine, encoded))

    def put(self, node: VirtualNode, session: int, key: bytes, value: bytes = b"v") -> int:
        """Send a put, and return the id of the request."""
        return self.ask(node, Commands(0), self.batch(session, Put(key, value)))

    def read(self, node: VirtualNode, *queries: Any, machine: str = "kv") -> int:
        """Send queries, and return the id of the request."""
        return self.ask(node, Queries(0, machine, [encode(query) for query in queries]))

    def status(self, node: VirtualNode, log: int = 0) -> Status:
        return node.replica.status(log)
