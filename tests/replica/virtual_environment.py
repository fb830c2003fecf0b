"""The environment of a virtual node: a clock, links and a disk that tests control."""

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from zraft.errors import StorageError
from zraft.hooks.guard.run_queue import Action, End, Release, RunEnd, RunQueue, Skip, Start
from zraft.machines.user.chunks import SnapshotFailed
from zraft.raft.messages import (
    AppendEntriesResponse,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from zraft.raft.ready import Write
from zraft.raft.types import EntryId, HardState, Index, NodeId, Snapshot
from zraft.storage.wal import Storage
from zraft.storage.write_queue import DiskNews, Draft, State, Unsaved
from zraft.wire.requests import Reply

if TYPE_CHECKING:
    from tests.replica.virtual_cluster import VirtualCluster, VirtualNode

CLUSTER_ID = 0xC0FFEE
MESSAGE_MS = 1.0
SYNC_MS = 2.0


class Packet(NamedTuple):
    """A message on its way."""

    due: float
    source: NodeId
    target: NodeId
    frames: list[bytes]


class Clock:
    """The clock of one node."""

    def __init__(self, cluster: VirtualCluster, node: NodeId = "") -> None:
        self._cluster = cluster
        self.node = node

    def now_ms(self) -> float:
        return self._cluster.now

    def wall_ms(self) -> int:
        return 0


class Link:
    """The network of one node."""

    def __init__(self, node: VirtualNode) -> None:
        self._node = node

    def send(self, target: NodeId, message: Message) -> bool:
        node, cluster = self._node, self._node.cluster
        node.disk.check_promise(target, message)
        node.effects.append(("send", target, message))
        if (node.id, target) in cluster.refused:
            return False
        cluster.network.append(Packet(cluster.now + MESSAGE_MS, node.id, target, node.codec.encode(message)))
        return True

    def reply(self, client: bytes, reply: Reply) -> None:
        self._node.effects.append(("reply", client, reply))
        self._node.cluster.take_answer(self._node.codec.encode(reply))


class Disk:
    """The write queue of one node: the real log, written after the time of a sync.

    Attributes
    ----------
    stalled : bool
        Nothing becomes durable until it is False again.
    failure : StorageError or None
        What every later call raises.
    """

    def __init__(self, node: VirtualNode, storage: Storage) -> None:
        self._node = node
        self.storage = storage
        self.stalled = False
        self.sync_ms = SYNC_MS
        self.failure: StorageError | None = None
        self.hard_state: HardState = storage.recovered.hard_state
        self.last_index: Index = (
            storage.recovered.entries[-1].index if storage.recovered.entries else storage.recovered.base.index
        )
        self._queue: list[Write | Callable[[], None]] = []
        self._synced_at: float | None = None
        self._durable: list[int] = []
        self._news: list[DiskNews] = []

    def store_generation(self, data: bytes) -> None:
        self.storage.store_generation(data)

    def save(self, draft: Draft, state: State) -> None:
        self._node.effects.append(("save", draft))
        try:
            pieces = list(state())
        except SnapshotFailed as error:
            unsaved = Unsaved(str(error), error.machine)
            self._put(lambda: self.storage.keep(draft, unsaved))
            return
        self._put(lambda: self.storage.save(draft, pieces))

    def receive(self, piece: InstallSnapshot) -> None:
        self._node.effects.append(("receive", piece))
        self._put(lambda: self.storage.receive(piece))

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        self._put(lambda: self.storage.fetch(target, wanted))

    def note_commit(self, committed: EntryId) -> None:
        self.storage.note_commit(committed)

    def flush_commit(self) -> None:
        self._put(self.storage.flush_commit)

    def news(self) -> list[DiskNews]:
        news, self._news = self._news, []
        return news

    def pieces(self, snapshot: Snapshot) -> Iterator[bytes]:
        return self.storage.pieces(snapshot)

    def submit(self, write: Write) -> None:
        self._node.effects.append(("submit", write))
        if not self._queue and not write.touches_disk:
            self._durable.append(write.id)
            return
        self._put(write)

    def _put(self, job: Write | Callable[[], None]) -> None:
        self._queue.append(job)
        if self._synced_at is None:
            self._synced_at = self._node.cluster.now + self.sync_ms

    def completed(self) -> list[int]:
        if self.failure is not None:
            raise self.failure
        durable, self._durable = self._durable, []
        return durable

    @property
    def due(self) -> float | None:
        """When it has something to report."""
        if self._durable or self._news or self.failure:
            return self._node.cluster.now
        return None if self.stalled else self._synced_at

    def sync(self) -> None:
        """Make all queued writes durable if the time has come."""
        if self.stalled or self._synced_at is None or self._synced_at > self._node.cluster.now:
            return
        self._synced_at = None
        queue, self._queue = self._queue, []
        for job in queue:
            if isinstance(job, Write):
                self._write(job)
            else:
                job()
        while self.storage.prepare():
            pass
        self._news += self.storage.take_news()

    def _write(self, *batch: Write) -> None:
        self.storage.write(batch)
        for write in batch:
            self.hard_state = write.hard_state or self.hard_state
            if write.truncate_from is not None:
                self.last_index = write.truncate_from - 1
            if write.begins_after is not None:
                self.last_index = max(self.last_index, write.begins_after.last.index)
            if write.entries:
                self.last_index = write.entries[-1].index
            self._durable.append(write.id)

    def check_promise(self, target: NodeId, message: Message) -> None:
        """Assert that everything that `message` promises is durable here (paper figure 2)."""
        durable = self.hard_state
        match message:
            case PreVote() | PreVoteResponse(granted=True):
                return  # They speak of a term that nobody has taken.
            case RequestVote():
                assert durable == HardState(message.term, self._node.id), f"asks for votes beyond {durable}: {message}"
            case RequestVoteResponse(granted=True):
                assert durable == HardState(message.term, target), f"grants beyond {durable}: {message}"
            case AppendEntriesResponse(success=True):
                assert message.match_index <= self.last_index, f"acknowledges beyond {self.last_index}: {message}"
        assert message.term <= durable.term, f"bears a term beyond {durable}: {message}"


def ended(seq: object, reason: str) -> dict[str, Any]:
    """Return the report for the end of a run."""
    code, signal = (0, None) if reason == "exit" else (None, 15)
    return {
        "kind": "ended",
        "seq": seq,
        "exit_code": code,
        "signal": signal,
        "duration_ms": 1,
        "reason": reason,
        "late_ms": 0,
    }


class ListGuard:
    """The guard's real queue, with scripts that take no time; it stores the orders.

    A `leader` script runs until it is ended. No deadline ends it: the guard's clock stands still.
    """

    cleaning = False
    """Whether the other scripts never end."""
    failing: tuple[str, ...] = ()
    """The events whose scripts exit with 1."""
    slow: tuple[str, ...] = ()
    """The events whose scripts run until `script_ends`, or until they are killed."""
    reports_starts = False

    def __init__(self) -> None:
        self.orders: list[dict[str, Any]] = []
        self.renewed: list[int | None] = []
        """Deadlines of the renewals."""
        self.election_order: list[NodeId] = []
        """The successors named in the newest renewal."""
        self.reports: list[dict[str, Any]] = []
        """Reports that the guard has ready."""
        self._queue = RunQueue()

    def tell(self, order: Any) -> None:
        self.orders.append(order)
        if order["kind"] == "run":
            self._queue.take(order, 0)
        elif order["kind"] == "finish":
            self._queue.finish(order["seq"], order["grace_ms"])
        elif order["kind"] == "forget":
            self._queue.leases.forget_cleanups()
        elif order["kind"] == "end":
            self._queue.end_leader("end")
        self._turn()

    def leader_ends(self, code: int, reason: str = "exit") -> None:
        """Let the `leader` script exit by itself, or after the order to finish."""
        assert self._queue.active is not None and self._queue.active["event"] == "leader", "none runs"
        self._end(reason, code)
        self._turn()

    def script_ends(self, code: int) -> None:
        """Let a `slow` script exit by itself."""
        assert self.running in self.slow, "none runs"
        self._end("exit", code)
        self._turn()

    @property
    def running(self) -> str | None:
        """The event of the script that runs."""
        return self._queue.active and self._queue.active["event"]

    def _turn(self) -> None:
        while True:
            self._queue.tick(0)
            self._queue.release()
            self._queue.start_next(0)
            if not (actions := self._queue.take_actions()):
                return
            for action in actions:
                self._perform(action)

    def _perform(self, action: Action) -> None:
        match action:
            case Start(order) if order["event"] == "leader":
                self.reports += [{"kind": "started", "seq": order["seq"], "pid": 1}] * self.reports_starts
            case Start(order) if not self.cleaning and order["event"] not in self.slow:
                self._end("exit", int(order["event"] in self.failing))
            case End(reason, grace_ms) if reason != "finish" or grace_ms == 0 or self.running != "leader":
                self._end(reason, 0)
            case Skip(seq, reason):
                self.reports.append({"kind": "skipped", "seq": seq, "reason": reason})
            case Release(claim):
                self.reports.append({"kind": "released", "term": claim["term"], "secret": claim["released"]})

    def _end(self, reason: str, code: int) -> None:
        self.reports.append(ended(self._queue.active["seq"], reason) | {"exit_code": code})
        self._queue.ended(RunEnd(code, is_done=reason == "exit"), 0)

    def renew(self, seq: int, deadline_ms: int | None, order: Iterable[NodeId], now_ms: float) -> None:
        self.renewed.append(deadline_ms)
        self.election_order = list(order)

    @property
    def told(self) -> list[str]:
        """The orders given: their events, or ``end``."""
        return [order.get("event", order["kind"]) for order in self.orders]
