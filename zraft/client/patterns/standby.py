"""The lock of a singleton.

A *standby* is a process that waits for this lock. Each key in the queue names its process, so a standby can watch the
processes ahead of it, and remove the keys of those that have died; see `reaper`.

The value of each key is a *note* that identifies its process. A *witness* is a file in shared memory by which a process
declares that its work ends with it. The `Reaper` is the thread that removes the keys of such processes. A `Program` is
a generator that yields its calls to the cluster, and gets their results.
"""

import re
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program
from zraft.client.leases import Lease
from zraft.client.lock_holders import SINGLETON, is_lock_key, own_note
from zraft.client.locks import Attempt, Lock, Waiter
from zraft.client.patterns.reaper import Reaper
from zraft.client.patterns.runs import log
from zraft.client.patterns.witness import Witness
from zraft.errors import Unavailable
from zraft.machines.kv.commands import Found, KeyValue, Range, end_of_prefix
from zraft.system.identity import own_identity

Report = Callable[[KeyValue, bool], None]
"""A standby's callback, which gets the holder's entry, and whether the standby is next in the queue."""
_AHEAD_MAX = 1_000
"""How many entries of the queue are read at most."""


class StandbyWaiter(Waiter):
    """An entry in the queue of a singleton's lock, which also watches for dead processes ahead of it."""

    def __init__(self, caller: Caller, name: str | bytes, lease: Lease, report: Report, witness: Witness) -> None:
        super().__init__(caller, name, lease)
        self._report = report
        self.witness = witness
        self._reaper: Reaper | None = None
        self._queue: Future[Found] | None = None
        """The read of the queue that `poll_standby` has in flight."""
        self.on_renewal: Callable[[], None] | None = None
        lease.on_renewal = self._renewed
        self.log = log

    def note(self, kind: str, *, holds: bool) -> bytes:
        """Return the encoded `Note` for this waiter's key, with the process's identity if the size limit allows."""
        note = own_note(kind, process=self.witness.identity, witness=self.witness.name)
        limits = self._caller.limits
        return note if limits is None or len(note) <= limits.value_bytes_max else own_note(kind)

    def wait(self, attempt: Attempt) -> Program[bool]:
        """Wait for the lock, and meanwhile delete the keys of dead processes ahead in the queue."""
        try:
            return (yield from super().wait(attempt))
        finally:
            if self._reaper is not None:
                self._reaper.close()

    def _is_foreign(self, entry: KeyValue) -> bool:
        """Also accept the key of a closed singleton, which has a TTL in place of its lease; see `handover`."""
        is_handed_over = entry.deadline_ms and re.fullmatch(rb"[0-9a-f]+", entry.key.removeprefix(self.prefix))
        return not is_handed_over and super()._is_foreign(entry)

    def _check_foreign_key(self, entry: KeyValue) -> None:
        """Only warn: a standby starts the work as soon as the key is gone."""
        self._warn_of_foreign_key(entry.key)

    def _before_waiting(self, attempt: Attempt) -> Program[None]:
        """Report the lock holder, and start the `Reaper` if it has not been started and this system allows one."""
        own = own_identity() if self._reaper is None else None
        front = yield from self._front(1 if own is None else _AHEAD_MAX)
        if ahead := [each for each in front if each.create_revision < self.token]:
            self._report(ahead[0], ahead[0].key == self.behind)
        if own is not None:  # One reaper is enough, since no later key can get ahead of this one.
            self._reaper = Reaper(self._kv, own, ahead)

    def poll_standby(self) -> bool:
        """Ask whether another process waits for the lock. This never blocks, so a later call has the answer."""
        if self._queue is None:
            with suppress(Unavailable):  # The client is closed, which releases the lock.
                self._queue = self._kv.submit_read(Range(self.prefix, end_of_prefix(self.prefix), limit=_AHEAD_MAX))
        if (asked := self._queue) is None or not asked.done():
            return False
        self._queue = None
        entries = [] if asked.exception() else asked.result().entries
        return any(each.create_revision > self.token and is_lock_key(each.key, each.lease) for each in entries)

    def _renewed(self) -> None:
        self.witness.renew()
        if self.on_renewal is not None:
            self.on_renewal()

    def _unwatch(self) -> None:
        super()._unwatch()
        self.lease.on_renewal = None
        self._reaper = None
        self.witness.close()


class StandbyLock(Lock):
    """The lock of a singleton."""

    def __init__(self, caller: Caller, name: bytes, ttl_s: float, report: Report, *, fast_handover: bool) -> None:
        super().__init__(caller, name, ttl_s, kind=SINGLETON)
        self._report = report
        self._is_fast = fast_handover

    def _new_waiter(self, lease: Lease) -> Waiter:
        return StandbyWaiter(self._caller, self._name, lease, self._report, Witness(is_wanted=self._is_fast))
