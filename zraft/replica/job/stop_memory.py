"""Keeps what this node has heard about the last stop of the job, also across restarts. No I/O.

See step 15 in `zraft.hooks.deciding.guarantee`. There is one `LastStop`, which counts only for its own script lease.
"""

from collections.abc import Callable
from math import inf

from zraft.replica.job.consensus import AppliedLog
from zraft.wire.last_stop import FAILURE_MAX, LastStop
from zraft.wire.script_lease import ScriptLease

DOWN_AFTER_MS = 1_000
"""How long to wait before storing that the job is down. At a failover, a new lease makes that needless meanwhile."""


class StopMemory:
    """The newest `LastStop` of this node, at first the `stored` one. `store` replaces that, without blocking."""

    def __init__(self, machines: AppliedLog, stored: LastStop | None, store: Callable[[LastStop | None], None]) -> None:
        self._machines = machines
        self._store = store
        self._stored = stored
        self._newest = stored
        self.due_at = inf
        """When to call `save` next."""

    def of(self, lease: ScriptLease) -> LastStop | None:
        """Return what is known about the stop of this lease's job."""
        return self._newest if self._newest is not None and is_about(self._newest, lease) else None

    def is_down(self, lease: ScriptLease) -> bool:
        """Return whether the job of this lease is known to be down."""
        stop = self.of(lease)
        return stop is not None and not stop.failure

    @property
    def current(self) -> LastStop | None:
        """The newest one, unless a later lease has replaced its own. After a restart, its own may not be applied."""
        held = self._machines.lease_state.held
        stop = self._newest
        if stop is None or held is None or held.lease.term < stop.term:
            return stop
        return self.of(held.lease)

    def note_down(self, lease: ScriptLease, now: float, secret: bytes = b"") -> None:
        """Note that the job of a lease is down. That is final."""
        stop = self.of(lease)
        is_new = stop is None or stop.failure or (secret and not stop.secret)
        if is_new and self._take(LastStop(lease.term, lease.released_hash, "", secret)):
            self.due_at = now + DOWN_AFTER_MS

    def note_failure(self, lease: ScriptLease, failure: str) -> None:
        """Note that the job of a lease could not be stopped, unless it is known to be down. This is stored at once."""
        stop = LastStop(lease.term, lease.released_hash, failure[:FAILURE_MAX])
        if not self.is_down(lease) and self._take(stop):
            self.save()

    def forget_failure(self, lease: ScriptLease) -> None:
        """Forget that the stop of this lease's job has failed, if it has."""
        if self.of(lease) is not None and not self.is_down(lease):
            self._newest = None
            self._stored = None
            self._store(None)

    def save(self) -> None:
        """Store the `current` one, unless the file has it."""
        self.due_at = inf
        if self.current not in (None, self._stored):
            self._stored = self.current
            self._store(self.current)

    def _take(self, stop: LastStop) -> bool:
        """Make `stop` the newest one, unless it is about an earlier lease, as while a node replays its log."""
        is_newest = self._newest is None or self._newest.term <= stop.term
        if is_newest:
            self._newest = stop
        return is_newest


def is_about(stop: LastStop, lease: ScriptLease) -> bool:
    """Return whether `stop` is that of this lease."""
    return (stop.term, stop.released_hash) == (lease.term, lease.released_hash)
