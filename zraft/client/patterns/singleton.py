"""`Singleton`: work that runs in one process at a time, with failover when that process ends.

A thread drives the state machine of `lifecycle`: it waits for a lock, starts the work, and stops it `grace_s` before
the lease can expire. Python does not tell for whom a thread works. So a handover waits for all background work that
began while the lock was held.
"""

import threading
import time
from collections.abc import Callable
from math import inf
from types import TracebackType
from typing import Self

from zraft.client.calls.caller import Caller
from zraft.client.leases import Lease
from zraft.client.lockholders import SINGLETON, own_note, read_note
from zraft.client.locks import queue_key
from zraft.client.patterns import deadlocks, exits
from zraft.client.patterns.lifecycle import Facts, Lifecycle, State
from zraft.client.patterns.locktimes import LockTimes
from zraft.client.patterns.runs import Run, log
from zraft.client.patterns.servers import warn_of_reloader
from zraft.client.patterns.standby import StandbyLock, StandbyWaiter
from zraft.client.transactions import raw
from zraft.errors import (
    ClusterReplaced,
    InvalidRequest,
    LeaseNotFound,
    OutcomeUnknown,
    SessionExpired,
    Unavailable,
    ZraftError,
)
from zraft.machines.kv.commands import KeyValue, check_entry, printable
from zraft.system import threads
from zraft.system.clock import boot_ms
from zraft.system.host import halt_unless, this_process, wait_hearing_signals

_LOOK_MS = 10
"""How often a stopping singleton polls the program's threads, which do not signal when they are idle."""
_CLOSING = (__name__, "close")
"""Identifies `Singleton.close` in a stack. A thread in it waits for a handover, so no handover waits for the thread."""
_SLEEP_MAX_MS = 500
"""The longest sleep of a singleton's thread, since a sleep does not count the time in which the host is suspended."""
_OVERDUE = "singleton %s has not stopped within grace_s, so it may overlap with the next"
running: set["Singleton"] = set()
"""The singletons that have started and are not closed yet."""


def _close_all() -> None:
    for each in (jobs := running.copy()):
        each.begin_closing()
    for each in jobs:
        each.close()


class Singleton:
    """Work that runs in one process at a time; see `Client.singleton`. A forked process has no part in it.

    Attributes
    ----------
    token : int
        The fencing token of this process's current or last run; 0 before the first.
    error : ZraftError or None
        Why the work cannot start, such as `AccessDenied`; None for a standby, and during an outage. The singleton goes
        on trying. The end of its ``with`` block raises this error.
    was_standby : bool
        Whether this process has waited for another.
    """

    def __init__(
        self,
        caller: Caller,
        name: str | bytes,
        ttl_s: float,
        times: LockTimes,
        new_run: Callable[[str, Callable[[], None]], Run],
    ) -> None:
        self._lock = StandbyLock(caller, raw(name), ttl_s, self._note_holder)
        if (limits := caller.limits) is not None:
            longest = queue_key(raw(name), (1 << 63) - 1)
            check_entry(longest, own_note(SINGLETON), limits.key_bytes_max, limits.value_bytes_max)
        self._caller, self._name, self._times, self._new_run = caller, printable(raw(name)), times, new_run
        self.token, self.was_standby = 0, False
        self.error: ZraftError | None = None
        self._life = Lifecycle(times.grace_ms)
        self._process = this_process()
        self._closing, self._woken, self._closed = threading.Event(), threading.Event(), threading.Event()
        self._active: Lease | None = None
        self._holder: StandbyWaiter | None = None
        self._is_in_outage = self._has_named_holder = False
        self._older_work: set[object] = set()
        """The background work that was already running when this run began; a handover does not wait for it."""
        self._run: Run | None = None
        self._thread = threading.Thread(target=self._main, name=f"zraft-singleton-lock {self._name}", daemon=True)

    def start(self) -> Self:
        """Start the thread that queues for the lock and runs the work; return at once."""
        self._caller.connection.check_open()
        self._caller.closing_first.insert(0, self.begin_closing)  # So that the singletons of a client stop together.
        self._caller.closing_first.append(self.close)
        running.add(self)
        exits.call_at_end(_close_all)
        self._thread.start()
        return self

    @property
    def is_active(self) -> bool:
        """Whether this process may run the work now. Checks the clock, so it is right even after a process pause."""
        lease = self._active
        return lease is not None and not lease.lost.is_set() and boot_ms() < self._stops_ms(lease)

    def uses(self, endpoint: str) -> bool:
        """Return whether the singleton's cluster has a node with this client endpoint."""
        topology = self._caller.connection.topology
        return topology is not None and endpoint in topology.endpoints.values()

    def close(self) -> None:
        """Stop the work, and hand over to the next standby. A callback may call this too, and then does not wait."""
        if self._process != this_process():
            return
        self.begin_closing()
        is_inside = threading.current_thread() is self._thread or (self._run is not None and self._run.is_caller)
        if self._thread.is_alive() and not is_inside:
            wait_hearing_signals(self._closed.wait, None)

    def begin_closing(self) -> None:
        """Start stopping the work and releasing the lock, without waiting for either."""
        if self._process == this_process():
            self._lock.give_up(self._closing)
            self._woken.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
        if error is None and self.error is not None:
            raise self.error

    # -- the singleton's thread ----------------------------------------------------------------------------------------

    def _main(self) -> None:
        life = self._life
        actions = {
            State.QUEUED: self._queue,
            State.RUNNING: self._start_work,
            State.STOPPING: self._stop_work,
            State.OVERDUE: self._report_overdue,
            State.RELEASED: self._release,
        }
        try:
            self._queue()
            while life.state is not State.CLOSED:
                if not life.advance(facts := self._facts()):
                    self._nap(facts)
                elif life.state in actions:
                    actions[life.state]()
        finally:
            self._release()
            for each in (self.begin_closing, self.close):
                self._caller.closing_first.remove(each)
            running.discard(self)
            self._closed.set()

    def _facts(self) -> Facts:
        if exits.has_program_ended() or not self._caller.is_open:
            self._closing.set()
        waiter, run = self._holder, self._run
        has_callbacks = run is not None and not run.has_ended
        return Facts(
            has_callbacks=has_callbacks,
            has_threads=self._life.state is State.STOPPING and not has_callbacks and self._has_busy_threads(),
            has_quit=run is not None and run.has_quit,
            has_lock=waiter is not None and not waiter.lease.lost.is_set(),
            may_run_until_ms=-inf if waiter is None else self._stops_ms(waiter.lease),
            is_refused=self.error is not None and not self._is_in_outage,
            is_closing=self._closing.is_set(),
            now_ms=boot_ms(),
        )

    def _nap(self, facts: Facts) -> None:
        if self._life.state is State.RUNNING:
            warn_of_reloader(self._name)
        left_ms = self._life.due_ms - facts.now_ms
        self._woken.wait(min(left_ms if left_ms > 0 else inf, _LOOK_MS if facts.has_threads else _SLEEP_MAX_MS) / 1_000)
        self._woken.clear()
        halt_unless(self._process)

    def _queue(self) -> None:
        try:
            waiter = self._lock.join(b"", None, self._closing)
        except ZraftError as error:
            self._note_failure(error)
            return
        halt_unless(self._process)
        if waiter is not None:
            assert isinstance(waiter, StandbyWaiter), "a StandbyLock makes no other waiters"
            waiter.on_renewal = self._woken.set
            self._holder, self.error = waiter, None
            self._is_in_outage = self._has_named_holder = False

    def _note_failure(self, error: ZraftError) -> None:
        is_temporary = isinstance(error, Unavailable | OutcomeUnknown | SessionExpired | LeaseNotFound)
        was_in_outage, self._is_in_outage = self._is_in_outage, is_temporary and type(error) is not ClusterReplaced
        if not self._is_in_outage:
            log.error("singleton %s cannot join the lock's queue, and retries: %s", self._name, error)
            self.error = error
        elif not was_in_outage and not self._closing.is_set():
            log.warning("singleton %s waits for the cluster: %s", self._name, error)

    def _note_holder(self, first: KeyValue, is_next: bool) -> None:
        self.was_standby, self._is_in_outage, self.error = True, False, None
        key, note = f"the key {printable(first.key)}", read_note(first.value)
        if is_next and not (first.lease or first.deadline_ms):
            self.error = InvalidRequest(f"{key} blocks singleton {self._name}; delete it, or choose another name")
        if not self._has_named_holder:
            self._has_named_holder = True
            holder = key if note is None else f"pid {note.pid} on {note.host}"
            log.info("singleton %s is a standby, and waits for %s", self._name, holder)

    def _start_work(self) -> None:
        assert self._holder is not None, "the lock is held"
        self._holder.witness.begin_work()
        self._older_work = set(threads.background_work(_CLOSING))
        self._run = self._new_run(self._name, self._woken.set)
        deadlocks.held[deadlocks.identity(self._caller, self._holder.prefix[:-1])] = self._run.is_current
        self.token, self._active = self._holder.token, self._holder.lease
        log.info("singleton %s starts, with the token %d", self._name, self.token)
        self._run.begin()

    def _stop_work(self) -> None:
        assert self._run is not None, "the work has begun"
        self._active = None
        if not (self._closing.is_set() or self._run.has_quit):
            log.warning("singleton %s stops, since its lock is lost or could not be renewed in time", self._name)
        self._run.stop()
        if self._run.has_ended and boot_ms() > self._life.due_ms + self._times.margin_ms:
            log.error(_OVERDUE, self._name)

    def _report_overdue(self) -> None:
        if self._run is not None and not self._run.has_ended:
            log.error(_OVERDUE, self._name)
        elif busy := self._busy_threads():
            log.warning(
                "singleton %s hands over after grace_s; "
                "these threads are still busy, and may overlap with the next: %s",
                self._name,
                ", ".join(sorted(busy)),
            )

    def _release(self) -> None:
        waiter, self._holder, self._active, self._older_work = self._holder, None, None, set()
        if waiter is not None and self._run is not None:
            identity = deadlocks.identity(self._caller, waiter.prefix[:-1])
            if deadlocks.held.get(identity) == self._run.is_current:
                del deadlocks.held[identity]
        try:
            self._lock.end(waiter)
        except ZraftError as error:
            log.info("singleton %s could not hand over, and its client goes on trying: %s", self._name, error)

    def _has_busy_threads(self) -> bool:
        if self._busy_threads():
            return True
        if threads.program_threads():
            time.sleep(_LOOK_MS / 1_000)  # A worker that has just taken a job from its queue still looks idle.
        return bool(self._busy_threads())

    def _busy_threads(self) -> set[str]:
        """Return the names of the threads that are busy with work begun during this run."""
        return {name for job, name in threads.background_work(_CLOSING).items() if job not in self._older_work}

    def _stops_ms(self, lease: Lease) -> float:
        return self._times.until_ms(lease.confirmed_ms, lease.ttl_s) - self._times.grace_ms
