"""Bounds the log while a state machine cannot write its snapshot: beyond a limit, the leader refuses commands.

All else goes on, since it adds little or nothing to the log: reads, keep-alives, sessions, the script lease, elections
and membership changes. A follower takes whatever its leader sends.

The limit is `BYTES_MIN`, or `PERIODS` periods if that is more. A *period* is the number of bytes by which the log
normally grows between two snapshots.
"""

from collections import Counter

from zraft.errors import StoreFull
from zraft.machines.keys.commands import MACHINE as KEYS
from zraft.machines.state import Machines
from zraft.raft.types import ENTRY_BYTES
from zraft.storage.write_queue import Unsaved
from zraft.text import size_text
from zraft.wire.confidential import Confidential
from zraft.wire.requests import Batch

BYTES_MIN = 64 << 20
"""The lowest limit for the log since the last snapshot."""
PERIODS = 4
"""By how many periods the log may grow after the last snapshot."""
ROOM_BYTES = 16 << 20
"""Extra log space for commands to the failing machine, which may fix it. Commands about access keys get as much."""


class LogLimit:
    """Tracks whether a state machine fails to write its snapshot, and refuses commands once the log is too long."""

    def __init__(self, machines: Machines) -> None:
        self._machines = machines
        self._saved_at = machines.log_bytes
        """`Machines.log_bytes` of the newest snapshot."""
        self._bytes_max = BYTES_MIN
        self._beyond: Counter[str] = Counter()
        """For each machine, the bytes of its commands that were accepted beyond the limit."""
        self.failure: Unsaved | None = None
        """A machine's last failure to write its snapshot; None once a snapshot succeeds."""
        self.may_be_fixed = False
        """Set when a command for the failing machine is accepted beyond the limit, so that the snapshot is retried."""

    def saved(self, log_bytes: int) -> None:
        """Note that there is a snapshot of the state with this `Machines.log_bytes`."""
        self._saved_at = log_bytes
        self.failure = None
        self.may_be_fixed = False
        self._beyond.clear()

    def failed(self, failure: Unsaved, period: int) -> None:
        """Note that a machine has not written its snapshot."""
        self.failure = failure
        self._bytes_max = max(BYTES_MIN, PERIODS * period)

    @property
    def is_reached(self) -> bool:
        """Whether snapshots fail and the log has reached its limit, so that commands are refused."""
        return self.failure is not None and self._machines.log_bytes - self._saved_at >= self._bytes_max

    def admit(self, batch: Batch, size: int) -> StoreFull | None:
        """Charge a batch to the extra space beyond the limit; return the error for its commands if it is refused."""
        assert self.failure is not None, "the log has no limit"
        size += ENTRY_BYTES  # The overhead of a log entry.
        if batch.machine not in (self.failure.machine, KEYS) or self._beyond[batch.machine] + size > ROOM_BYTES:
            return StoreFull(
                f"the log is full, since {self.failure.reason}; nothing was changed; {self._fix(self.failure.machine)}"
            )
        self._beyond[batch.machine] += size
        if batch.machine == self.failure.machine:
            self.may_be_fixed = True
        return None

    def warning(self) -> Confidential:
        """Return the warning about failing snapshots and the log limit; empty if snapshots succeed."""
        if self.failure is None:
            return Confidential("", "")
        # A `Confidential` has a full text, and a second one for readers that may not see data.
        limit = size_text(self._bytes_max)
        effect = f"has reached {limit}, so" if self.is_reached else f"is kept, and from {limit} on"
        reason = Confidential(
            self.failure.reason, f"the state machine {self.failure.machine} cannot write its snapshot"
        )
        return reason.extended(f"; the log {effect} a leader refuses commands; {self._fix(self.failure.machine)}")

    @staticmethod
    def _fix(machine: str) -> str:
        return f"correct the class and restart the nodes, or send {machine} a command that removes the cause"
