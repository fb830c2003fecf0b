"""Log compaction (paper §7): decides when to take a snapshot, and moves snapshots between disk, core and peers.

A snapshot is due after a certain length of log, the period. The period is `snapshot_bytes`, raised in steps with the
size of the newest snapshot: to three times that size while this takes little memory, and always to the size itself. So
a small state keeps the log short, and a large state is not written too often. A short log of heavy requests would take
as long to replay as it took to apply, so it also gets a snapshot.

The log is in memory, from the snapshot before the newest one on. If it grows by a whole period while a snapshot is
being written, the node takes no more entries until that is done. So it has three periods at most, however slow its
snapshots are.

A snapshot is written by a forked process. The fork stops the node while the system copies its page tables, and
afterwards every page that the node changes must be copied. Clients hardly notice this on one node, since the others are
a quorum. So snapshots are staggered. The length of the log is part of the replicated state, hence equal on all nodes at
the same entry. Each node takes its snapshots at positions one period apart, and the positions of the members are spread
evenly over the period. A node forks right after a heartbeat, so that no heartbeat waits for the fork.

If a user's state machine fails to write its snapshot, the node keeps its log and tries again; `log_limit` bounds the
log then.
"""

import math
from collections.abc import Callable

from zraft.machines.state import Machines
from zraft.machines.work import Work
from zraft.raft.core import Raft
from zraft.raft.messages import InstallSnapshot
from zraft.raft.types import EntryId, NodeId, Snapshot
from zraft.replica.budget import IsLate
from zraft.replica.environment import Clock, Network
from zraft.replica.log_limit import LogLimit
from zraft.storage.write_queue import Damaged, Draft, Fetched, Saved, Stored, Unsaved, WriteQueue

HEARTBEAT_MS = 250
"""How long a due snapshot waits for a heartbeat, sent or received. The only node of a cluster has none."""
LARGE_PERIOD_BYTES = 64 << 20
"""The period size below which periods grow by half, and above which by an eighth.

The log may always grow by half of this while a snapshot is written.
"""
SIZES_PER_PERIOD = 3
"""The target ratio of the period to the size of a snapshot."""
STRETCH_MAX = 5
"""The largest factor by which the shortest period is stretched to reach that ratio."""
EFFORT_MIN = 3_000_000
"""A snapshot is also due after this much `Machines.effort`, which is some seconds of work."""
BYTES_PER_EFFORT = 16
"""A large state needs more effort than `EFFORT_MIN`: one unit for this many bytes of its snapshot."""
RETRY_MS = 5_000
"""Delay after a failed snapshot, if the node has no snapshot of the entries that its log no longer holds."""
PAUSE_LOWER_MS = 1_000
"""The first pause after a state machine fails to write its snapshot. It doubles with each failure."""
PAUSE_UPPER_MS = 30_000
"""The limit of that doubling."""
PAUSE_FACTOR = 2
"""The pause is also at least this many times as long as the failed attempt."""


class Compaction:
    """Schedules, sends and installs the snapshots of one node. `bytes_min` is the shortest period.

    A snapshot becomes due by the length of the log, or by the *effort*, which counts the work of applying entries. It
    then waits for the next heartbeat, or for `deadline`. `take` starts it, and `handle_disk_events` learns the result.
    After a failure, `deadline` is the time of the next attempt.
    """

    def __init__(
        self,
        raft: Raft,
        machines: Machines,
        disk: WriteQueue,
        network: Network,
        clock: Clock,
        *,
        bytes_min: int,
        log: Callable[[str, str], None],
    ) -> None:
        self._raft = raft
        self._machines = machines
        self._disk = disk
        self._network = network
        self._clock = clock
        self._bytes_min = bytes_min
        self._log = log
        newest = raft.snapshots.newest
        self._size = newest.size if newest is not None else 0
        """Size of the newest snapshot."""
        self._log_bytes_at_start = machines.log_bytes
        """`Machines.log_bytes` when the newest snapshot was started."""
        self._effort_at_start = machines.effort
        """`Machines.effort` when the newest snapshot was started."""
        self._due_at = self._next_due_at()
        """`Machines.log_bytes` at which the next snapshot is due."""
        self._saving = False
        """Whether a snapshot is being written."""
        self._started_ms = 0.0
        """When the newest snapshot was started."""
        self._pause_ms = PAUSE_LOWER_MS
        self.limit = LogLimit(machines)
        """Bounds the log while a state machine fails to write its snapshot."""
        self.after_heartbeat = False
        """Set when a heartbeat is sent or received."""
        self.deadline = math.inf
        """When to take a delayed snapshot without waiting for a heartbeat; infinite while one is being written."""

    def is_due(self) -> bool:
        """Return whether to start a snapshot now. Called between two entries, in every turn that gets there."""
        after_heartbeat = self.after_heartbeat
        self.after_heartbeat = False
        if self._machines.migration is not None:  # Snapshots do not store a migration, so they wait for its end.
            if self.deadline < math.inf:
                self.deadline = self._clock.now_ms() + HEARTBEAT_MS
            return False
        if self.limit.may_be_fixed and not self._saving:
            self.limit.may_be_fixed = False
            self.deadline = min(self.deadline, self._clock.now_ms() + PAUSE_LOWER_MS)
        return not self._saving and (self._is_due(after_heartbeat) or self._has_waited_enough())

    def take(self, is_late: IsLate) -> Work[None]:
        """Start a snapshot of the applied state; a `Job`."""
        self._start()
        yield

    def _start(self) -> None:
        self.deadline = math.inf
        log = self._raft.log
        membership = self._raft.memberships.at(log.last_applied)
        if not membership.voters:
            return  # A node that joins does not know the members yet; no node could start from its snapshot.
        term = log.term_at(log.last_applied)
        assert term is not None, "the last applied entry is in the log, or is the last one of a snapshot"
        assert self._machines.index == log.last_applied, "the state machines are behind the last applied index"
        self._saving = True
        self._log_bytes_at_start = self._machines.log_bytes
        self._due_at = self._next_due_at()
        self._effort_at_start = self._machines.effort
        self._started_ms = self._clock.now_ms()
        draft = Draft(EntryId(term, log.last_applied), self._machines.time_ms, membership)
        self._disk.save(draft, self._machines.snapshot)

    def _is_due(self, after_heartbeat: bool) -> bool:
        """Return whether a snapshot is due, and a heartbeat has just passed. Without one, set `deadline` instead."""
        effort = self._machines.effort - self._effort_at_start
        # Neither the length of the log nor the effort calls for a snapshot.
        if self._machines.log_bytes < self._due_at and (effort < EFFORT_MIN or effort < self._size // BYTES_PER_EFFORT):
            return False
        if not after_heartbeat and self.deadline == math.inf:
            self.deadline = self._clock.now_ms() + HEARTBEAT_MS
        return after_heartbeat

    def _has_waited_enough(self) -> bool:
        return self.deadline < math.inf and self._clock.now_ms() >= self.deadline

    @property
    def is_overrun(self) -> bool:
        """Whether the log grows faster than snapshots shorten it, so that the node must take no entries."""
        grown = self._machines.log_bytes - self._log_bytes_at_start
        return self._saving and grown > LARGE_PERIOD_BYTES // 2 and grown > self._period()

    def _period(self) -> int:
        """Return the bytes of log between two snapshots, as the module's docstring describes."""
        period = self._bytes_min
        wanted = max(self._size, min(SIZES_PER_PERIOD * self._size, STRETCH_MAX * self._bytes_min))
        while period < wanted:
            divisor = 2 if period < LARGE_PERIOD_BYTES else 8
            period += period // divisor
        return period

    def _next_due_at(self) -> int:
        """Return the `Machines.log_bytes` at which this node's next snapshot is due, staggered among the members."""
        period = self._period()
        members = self._raft.memberships.current.members
        place = members.index(self._raft.id) if self._raft.id in members else 0
        stagger_bytes = period * place // max(1, len(members))
        # This node's positions are the multiples of the period, less `stagger_bytes`. Take the next one.
        return (self._log_bytes_at_start + stagger_bytes) // period * period + period - stagger_bytes

    def handle_disk_events(self) -> bool:
        """Handle the results of snapshot reads and writes; return whether there were any."""
        event = None
        for event in self._disk.news():
            match event:
                case Saved(snapshot):
                    self._saving = False
                    self._size = snapshot.size
                    self._due_at = self._next_due_at()
                    self._raft.snapshot_taken(snapshot)
                    self._end_failures()
                case Unsaved() if event.machine:  # A state machine has failed, not the disk.
                    self._saving = False
                    self._machine_failed(event)
                case Unsaved(reason):
                    self._saving = False
                    self._report_failure(reason)
                case Stored(snapshot, offset):  # A piece of the leader's snapshot is on disk.
                    self._raft.stored(snapshot, offset, self._clock.now_ms())
                case Fetched(target, message, term):  # A piece for a follower has been read.
                    self._send_piece(target, message, term)
                case Damaged(snapshot, path):
                    self._log("ERROR", f"{path}: damaged snapshot set aside; taking a new one")
                    self._raft.snapshots.lost(snapshot)
                    self._due_at = 0
        return event is not None

    def _machine_failed(self, failure: Unsaved) -> None:
        """Warn of a machine that has not written its snapshot, and try again after a pause."""
        now = self._clock.now_ms()
        self.deadline = now + max(self._pause_ms, PAUSE_FACTOR * (now - self._started_ms))
        self._pause_ms = min(2 * self._pause_ms, PAUSE_UPPER_MS)
        self.limit.failed(failure, self._period())
        self._log("WARNING", self.limit.warning().extended(f"; trying again in {(self.deadline - now) / 1_000:.0f} s"))

    def _end_failures(self) -> None:
        """Lift the log limit and reset the backoff, now that a snapshot is on disk."""
        if self.limit.failure is not None:
            self._log("INFO", f"there is a snapshot of the state machine {self.limit.failure.machine} again")
        self.limit.saved(self._log_bytes_at_start)
        self._pause_ms = PAUSE_LOWER_MS

    def _report_failure(self, reason: str) -> None:
        """Log a failed snapshot. Try again soon if followers may need one."""
        newest = self._raft.snapshots.newest
        base = self._raft.log.base  # The last entry that the log no longer holds.
        then = "the next one is taken when due"
        if base.index and (newest is None or newest.last.index < base.index):
            self.deadline = self._clock.now_ms() + RETRY_MS
            then = f"there is none up to index {base.index}, so trying again in {RETRY_MS // 1_000} s"
        elif self.limit.failure is not None:  # With a full log, no snapshot would become due.
            self.deadline = self._clock.now_ms() + PAUSE_UPPER_MS
            then = f"trying again in {PAUSE_UPPER_MS // 1_000} s"
        self._log("WARNING", f"snapshot failed: {reason}; {then}")

    def fetch(self, target: NodeId, wanted: InstallSnapshot) -> None:
        """Read a piece of a snapshot that the core wants to send."""
        self._disk.fetch(target, wanted)

    def _send_piece(self, target: NodeId, message: InstallSnapshot | None, term: int) -> None:
        if term != self._raft.term:
            return  # The term in which the piece was requested has ended.
        if message is None or not self._network.send(target, message):
            self._raft.unreachable(target)

    def install(self, snapshot: Snapshot) -> None:
        """Restore the state machines from a snapshot of the leader; raises `StorageError` if it cannot be read."""
        self._machines.restore(self._disk.pieces(snapshot))
        assert self._machines.index == snapshot.last.index, "the snapshot does not end where its name says"
        self._size = snapshot.size
        self._log_bytes_at_start = self._machines.log_bytes
        self.deadline = math.inf
        self._due_at = self._next_due_at()
        self._end_failures()
