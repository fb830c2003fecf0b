"""`Singleton`: work that runs in one process at a time, with failover when that process ends.

A thread drives the state machine of `lifecycle`: it waits for a lock, starts the work, and stops it `grace_s` before
the lease can expire. Work that ends within `grace_s` never overlaps: the lock stays that long after the stop began,
unless nothing can be at work any more.

The *holder* is this process's entry in the lock's queue while it has the lock. A `Run` is one execution of the user's
callbacks. The state machine gets its inputs as `Facts`. A callback is *overdue* if it outlasts `grace_s`. A *late
handover* keeps the lock after `close` has returned, until the work must have ended.
"""

import threading
from collections.abc import Callable
from contextlib import closing, nullcontext
from math import inf
from types import TracebackType
from typing import Self

from zraft.client.calls.caller import Caller
from zraft.client.leases import Lease
from zraft.client.lock_holders import SINGLETON, own_note, read_note
from zraft.client.locks import queue_key
from zraft.client.patterns import deadlocks, exits
from zraft.client.patterns.handover import LateHandover
from zraft.client.patterns.lifecycle import Facts, Lifecycle, State
from zraft.client.patterns.lock_times import LockTimes
from zraft.client.patterns.other_work import OtherWork, leaving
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
from zraft.system.clock import boot_ms
from zraft.system.host import halt_unless, this_process, wait_hearing_signals
from zraft.system.own_threads import own_thread

_SLEEP_MAX_MS = 500
"""The longest sleep of a singleton's thread, since a sleep does not count the time in which the host is suspended."""
running: set[Singleton] = set()
"""The singletons whose thread runs. A closed singleton stays here while an overdue callback keeps its lock."""


def _close_all(caller: Caller | None = None) -> None:
    """Close the singletons of a client, or all. They stop together."""
    jobs = [each for each in running.copy() if caller in (None, each._caller)]
    for each in jobs:
        each.begin_closing()
    for each in jobs:
        each.close()


def _close_at_exit() -> None:
    with leaving():
        _close_all()


class Singleton:
    """Work that runs in one process at a time; see `Client.singleton`. A forked process has no part in it.

    Attributes
    ----------
    token : int
        The fencing token of this process's current or last run; 0 before the first.
    was_standby : bool
        Whether this process has waited for another, and not only for the key that a closed holder has left.
    """

    def __init__(
        self,
        caller: Caller,
        name: str | bytes,
        ttl_s: float,
        times: LockTimes,
        new_run: Callable[[str, Callable[[], None]], Run],
        *,
        fast_handover: bool = False,
    ) -> None:
        self._lock = StandbyLock(caller, raw(name), ttl_s, self._note_holder, fast_handover=fast_handover)
        if (limits := caller.limits) is not None:
            # Fail now if the key of even the highest lease number, or its value, would exceed the cluster's limits.
            longest = queue_key(raw(name), (1 << 63) - 1)
            check_entry(longest, own_note(SINGLETON), limits.key_bytes_max, limits.value_bytes_max)
        self._caller = caller
        self._name = printable(raw(name))
        self._times = times
        self._new_run = new_run
        self.token = 0
        self.was_standby = False
        self._is_fast = fast_handover
        # Why the work cannot start, and whether the program has seen that.
        self._error: ZraftError | None = None
        self._was_error_read = False
        self._life = Lifecycle(times.grace_ms)
        self._process = this_process()
        self._closing = threading.Event()
        """Set when the singleton is told to close."""
        self._woken = threading.Event()
        """Ends the sleep of the singleton's thread, when one of its facts may have changed."""
        self._closed = threading.Event()
        """Set when `close` may return."""
        self._ended = threading.Event()
        """Set when the lock is released. That is later than `_closed` only if a callback is overdue."""
        self._active: Lease | None = None
        """The lock's lease while the work may run; otherwise None."""
        self._holder: StandbyWaiter | None = None
        self._is_in_outage = False
        self._has_named_holder = False
        """Whether the log says for whom this standby waits. With `_is_in_outage`, it keeps lines from repeating."""
        self._other_work: OtherWork | None = None
        """Set from the start of a run until the release of its lock."""
        self._run: Run | None = None
        self._obstacle: Callable[[int], str] = lambda _: ""
        """Gets the token, and returns why the running work cannot do its job; set by `zraft.contrib`."""
        self._thread = own_thread(f"zraft-singleton-lock {self._name}", self._main)

    def start(self) -> Self:
        """Start the thread that queues for the lock and runs the work; return at once."""
        self._caller.connection.check_open()
        self._caller.closing_first.append(self._close_with_client)
        running.add(self)
        exits.call_at_end(_close_at_exit)
        self._thread.start()
        return self

    @property
    def is_active(self) -> bool:
        """Whether this process may run the work now. Checks the clock, so it is right even after a process pause."""
        lease = self._active
        return lease is not None and not lease.lost.is_set() and boot_ms() < self._stops_ms(lease)

    @property
    def error(self) -> ZraftError | None:
        """Why the work cannot start, such as `AccessDenied`; None for a standby, and during an outage.

        The singleton goes on trying. The end of its ``with`` block raises this error. So does the end of the client's
        block, if the work has never started and the program has not read the error here.
        """
        if (error := self._error) is not None and self._process == this_process():
            self._was_error_read = True
            self._caller.unread_errors.pop(self, None)
        return error

    @error.setter
    def error(self, error: ZraftError | None) -> None:
        self._note_error(error)

    def uses(self, endpoint: str) -> bool:
        """Return whether the singleton's cluster has a node with this client endpoint."""
        topology = self._caller.connection.topology
        return topology is not None and endpoint in topology.endpoints.values()

    def close(self) -> None:
        """Stop the work, and hand over to the next standby. A callback may call this too, and then does not wait.

        It waits at most `grace_s` for the work, and does not wait for your other threads. If the work is slower, the
        next process does not start until `on_stop` has returned and the work has ended.

        Notes
        -----
        Without `fast_handover`, the next process waits even if this one has no other thread, task or child process. The
        calling thread may itself be in the middle of a step, for example if a signal handler makes the call.
        """
        if self._process != this_process():
            return
        is_inside = threading.current_thread() is self._thread or (self._run is not None and self._run.is_caller)
        self.begin_closing()
        if self._thread.is_alive() and not is_inside:
            wait_hearing_signals(self._closed.wait, None)
            if not self._awaits_callbacks():  # An overdue callback has ended since an earlier call.
                wait_hearing_signals(self._ended.wait, None)

    def _close_with_client(self) -> None:
        with leaving() if self._caller.has_left_block else nullcontext():
            _close_all(self._caller)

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
        with leaving():
            self.close()
        if error is None and self.error is not None:
            raise self.error

    # -- the singleton's thread ----------------------------------------------------------------------------------------

    def _main(self) -> None:
        """Drive the state machine until it is closed, and carry out the action of each state that it enters."""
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
                    self._sleep(facts)
                elif life.state in actions:
                    actions[life.state]()
        finally:
            self._release()
            self._caller.closing_first.remove(self._close_with_client)
            running.discard(self)
            self._closed.set()
            self._ended.set()

    def _facts(self) -> Facts:
        """Collect the inputs of the state machine. First close if the program has ended, and check for an obstacle."""
        if exits.has_program_ended() or not self._caller.is_open:
            self._closing.set()
        waiter = self._holder
        run = self._run
        if run is not None and self._active and not run.has_quit and (obstacle := self._obstacle(self.token)):
            run.give_way(obstacle)
        has_callbacks = run is not None and not run.has_ended
        return Facts(
            has_callbacks=has_callbacks,
            may_have_work=self._life.state is State.STOPPING and not has_callbacks and self._may_have_work(),
            has_quit=run is not None and run.has_quit,
            gives_way=run is not None and run.gives_way,
            has_lock=waiter is not None and not waiter.lease.lost.is_set(),
            may_run_until_ms=-inf if waiter is None else self._stops_ms(waiter.lease),
            is_refused=self._error is not None and not self._is_in_outage,
            is_closing=self._closing.is_set(),
            now_ms=boot_ms(),
        )

    def _sleep(self, facts: Facts) -> None:
        """Do the periodic checks of the current state; then sleep until its deadline or a wakeup."""
        if self._life.state is State.RUNNING:
            warn_of_reloader(self._name)
        elif self._life.state is State.OVERDUE and self._holder is not None:
            self._interrupt_if_lost(self._holder.lease)
        left_ms = self._life.due_ms - facts.now_ms
        self._woken.wait(min(left_ms if left_ms > 0 else inf, _SLEEP_MAX_MS) / 1_000)
        self._woken.clear()
        halt_unless(self._process)

    def _queue(self) -> None:
        """Wait for the lock. Afterwards `_holder` is set, unless the wait has failed or the singleton is closing."""
        try:
            waiter = self._lock.join(b"", None, self._closing)
        except ZraftError as error:
            self._note_failure(error)
            return
        halt_unless(self._process)
        if waiter is not None:
            assert isinstance(waiter, StandbyWaiter), "a StandbyLock makes no other waiters"
            waiter.on_renewal = self._woken.set
            self._holder = waiter
            self._note_error(None)
            self._is_in_outage = False
            self._has_named_holder = False

    def _note_error(self, error: ZraftError | None) -> None:
        """Set `error`. While the work has never started and the error is unread, the client gets it too."""
        if error is not None:
            self._caller.unread_errors[self] = error
        self._error = error
        if error is None or self.token or self._was_error_read:
            self._caller.unread_errors.pop(self, None)

    def _note_failure(self, error: ZraftError) -> None:
        """Log a failed wait for the lock. An outage is logged once; anything else also becomes the `error`."""
        is_temporary = isinstance(error, Unavailable | OutcomeUnknown | SessionExpired | LeaseNotFound)
        was_in_outage = self._is_in_outage
        self._is_in_outage = is_temporary and type(error) is not ClusterReplaced
        if not self._is_in_outage:
            log.error("singleton %s cannot join the lock's queue, and retries: %s", self._name, error)
            self._note_error(error)
        elif not was_in_outage and not self._closing.is_set():
            log.warning("singleton %s waits for the cluster: %s", self._name, error)

    def _note_holder(self, first: KeyValue, is_next: bool) -> None:
        """Record that this process waits behind the entry `first`; `is_next` says that no other is in between."""
        # A key with a deadline is one that a closed singleton has left. Waiting only for that is not being a standby.
        self.was_standby |= not (is_next and first.deadline_ms)
        self._is_in_outage = False
        key = f"the key {printable(first.key)}"
        note = read_note(first.value)
        blocked = InvalidRequest(f"{key} blocks singleton {self._name}; delete it, or choose another name")
        # A key with neither a lease nor a TTL never goes away by itself.
        self._note_error(blocked if is_next and not (first.lease or first.deadline_ms) else None)
        if not self._has_named_holder:
            self._has_named_holder = True
            holder = key if note is None else f"pid {note.pid} on {note.host}"
            log.info("singleton %s is a standby, and waits for %s", self._name, holder)

    def _start_work(self) -> None:
        assert self._holder is not None, "the lock is held"
        self._caller.keeper.at_work.add(self._holder.lease)
        self._other_work = OtherWork()
        self._run = self._new_run(self._name, self._woken.set)
        deadlocks.held[deadlocks.identity(self._caller, self._holder.prefix[:-1])] = self._run.is_current
        # One statement, so that another thread never finds the singleton active with the old token.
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
            self._report_overdue()

    def _report_overdue(self) -> None:
        assert self._run is not None and self._holder is not None, "the work has begun"
        if self._closing.is_set() and not self._run.has_quit and not self._holder.lease.lost.is_set():
            log.warning("singleton %s has not stopped within grace_s; the next waits for its callbacks", self._name)
        else:
            log.error("singleton %s has not stopped within grace_s, so it may overlap with the next", self._name)
        self._interrupt_if_lost(self._holder.lease)

    def _interrupt_if_lost(self, lease: Lease) -> None:
        """Interrupt overdue work if the next process may be about to start. While the lock lasts, it can finish."""
        is_lost = lease.lost.is_set() or boot_ms() >= self._times.until_ms(lease.confirmed_ms, lease.ttl_s)
        if is_lost and self._run is not None:
            self._run.interrupt()

    def _release(self) -> None:
        """Give up the lock, if it is held: at once, or by a late handover if the work may still go on."""
        is_late = self._needs_late_handover()
        waiter = self._holder
        self._holder = None
        self._active = None
        self._other_work = None
        if waiter is not None and self._run is not None:
            identity = deadlocks.identity(self._caller, waiter.prefix[:-1])
            if deadlocks.held.get(identity) == self._run.is_current:
                del deadlocks.held[identity]
        if waiter is not None and is_late:
            self._hand_over_late(waiter)
        if self._run is not None:
            self._run.interrupt()
        try:
            self._lock.end(waiter)  # This does nothing after a late handover.
        except ZraftError as error:
            log.info("singleton %s could not hand over, and its client goes on trying: %s", self._name, error)

    def _needs_late_handover(self) -> bool:
        """Return whether the key must outlast `close`, or the client was closed too early to release it."""
        if self._holder is None or self._other_work is None or self._holder.lease.valid_until_ms <= boot_ms():
            return False
        return self._awaits_callbacks() or not self._caller.is_open or boot_ms() < self._life.keeps_key_until_ms

    def _awaits_callbacks(self) -> bool:
        """Return whether a callback keeps the lock. After a failure, `on_stop` may wait for work that never began."""
        return self._run is not None and not (self._run.has_ended or self._run.has_quit)

    def _hand_over_late(self, waiter: StandbyWaiter) -> None:
        """Pass the lock to a `LateHandover`, which keeps it until the callbacks and the grace period have ended."""
        self._caller.keeper.forget(waiter.lease)
        self._lock.end(waiter)
        outlives_client = self._awaits_callbacks() or not self._caller.is_open
        try:
            with closing(LateHandover(self._caller, waiter, outlives_client=outlives_client)) as handover:
                while self._awaits_callbacks() and not handover.lease.lost.is_set():
                    self._closed.set()
                    self._sleep(self._facts())
                    self._interrupt_if_lost(handover.lease)
                handover.release_at(self._life.keeps_key_until_ms)
        except (ZraftError, RuntimeError) as error:  # Python starts no thread during its exit.
            log.info("singleton %s hands over when its TTL ends: %s", self._name, error)

    def _may_have_work(self) -> bool:
        assert self._run is not None and self._other_work is not None, "the work has begun"
        return not self._is_fast and self._other_work.is_possible(self._run.workers)

    def _stops_ms(self, lease: Lease) -> float:
        """Return when the work must be told to stop, unless the lease is renewed before."""
        return self._times.until_ms(lease.confirmed_ms, lease.ttl_s) - self._times.grace_ms
