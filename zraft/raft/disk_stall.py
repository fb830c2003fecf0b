"""Decides whether a leader should leave because of its disk: only if a majority without it stores what it cannot.

If all disks are slow, as on shared storage during a backup, another leader would be no better. It is not enough that
the followers have the entry that the leader is still writing: their syncs may have begun just before the trouble. So
after half of its limit, the leader appends a *probe*, an empty entry, and measures how long the others take to store
that. The leader leaves once its own write has taken the limit, and `SLOWER` times as long as their probe.
"""

from collections.abc import Callable
from math import inf

from zraft.raft import quorum
from zraft.raft.reconfiguration import Reconfiguration
from zraft.raft.state import State
from zraft.raft.types import EntryId, EntryKind, Index

SLOWER = 8
"""With equal disks a write can still take several times as long: it may wait for the syncs of a new log segment."""
LIMITS_MAX = 60
"""How many times `Settings.disk_stall_ms` the limit grows to at most."""
HANG_LIMITS = 10
"""A write that has taken so many times `Settings.disk_stall_ms` hangs. The leader then leaves without a successor."""
IDLE_TIMEOUTS = 2
"""After how many election timeouts without a write an idle leader gives a follower's disk something to store."""


class DiskStall:
    """Compares the disk of one leader with those of its followers."""

    def __init__(self, state: State, members: Reconfiguration, append: Callable[[EntryKind, bytes], EntryId]) -> None:
        self._state = state
        self._members = members
        self._append = append
        self._probe: Index = 0
        """The newest probe."""
        self._probed_at: float | None = None
        """When the newest probe was appended; None once a majority without the leader has stored it."""
        self._limit_ms: float = state.settings.disk_stall_ms
        """How long a write of the leader may take. A raised limit lasts until the leader's disk is fast or idle."""
        self._written_at = state.now

    @property
    def stalled_at(self) -> float:
        """When the leader should leave; infinite unless the others have stored a probe that the leader has not."""
        is_overtaken = self._state.log.stable_index < self._probe and self._probed_at is None
        return self._state.writing_since + self._limit_ms if is_overtaken else inf

    @property
    def hangs_at(self) -> float:
        """When the leader must leave, even if no other node could do its work."""
        return max(self.stalled_at, self._state.writing_since + HANG_LIMITS * self._state.settings.disk_stall_ms)

    def write_now_and_then(self) -> None:
        """Append an empty entry if the cluster is idle, so that a follower can show that its disk is fast again."""
        state = self._state
        is_idle = state.now >= self._written_at + IDLE_TIMEOUTS * state.settings.election_timeout_upper_ms
        if is_idle and state.log.stable_index == state.log.last_index:
            self._append(EntryKind.TICK, b"")

    def probe_if_late(self) -> None:
        """Append a probe if a write is late, and the last probe is over. A probe does not cause another."""
        state = self._state
        log = self._state.log
        if state.writing_since == inf and state.now > self._written_at + self._limit_ms:
            self._limit_ms = state.settings.disk_stall_ms
        if state.now < state.writing_since + self._limit_ms / 2 or self._probed_at is not None:
            return
        answering = {peer: int(self._members.answers(peer)) for peer in self._members.progress}
        if log.stable_index >= self._probe and quorum.reached(answering, state.memberships.current):
            self._probe = self._append(EntryKind.TICK, b"").index
            self._probed_at = state.now

    def acknowledged(self) -> None:
        """Set the limit by the time of the probe, if a majority without the leader has it now."""
        if self._probed_at is None:
            return
        state = self._state
        least_ms = self._state.settings.disk_stall_ms
        held = {peer: each.match_index for peer, each in self._members.progress.items() if self._members.counts(peer)}
        if quorum.reached(held, state.memberships.current) >= self._probe:
            self._limit_ms = min(max(least_ms, SLOWER * (state.now - self._probed_at)), LIMITS_MAX * least_ms)
            self._probed_at = None

    def written(self) -> None:
        """Return to the configured limit if the leader's last write was fast."""
        self._written_at = self._state.now
        if SLOWER * self._state.write_ms < self._state.settings.disk_stall_ms:
            self._limit_ms = self._state.settings.disk_stall_ms
