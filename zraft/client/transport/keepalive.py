"""The thread that keeps the leases of a client alive, and revokes those that the program releases.

A released lease must end even if no node answers just then. Otherwise its key would stay in a lock's queue for another
TTL after the outage, ahead of the same program's next key. So the revocation is retried until it succeeds, and is a
closing client's last request.

To *give back* a lease is to revoke it with these retries. `Renewals` decides when each lease is renewed or lost, and
`LeaseKeeper` adds the thread, the mutex and the connection.
"""

import atexit
import logging
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any

from zraft.client.calls.call import Call
from zraft.client.calls.future import QuickFuture, Wakeup
from zraft.client.calls.operations import read_nothing
from zraft.client.leases import AGAIN_MS, Lease, Loss, Renewals, lock_log
from zraft.client.transport.connection import LAST_CALLS_S, Connection, closed_error, shutdown_error
from zraft.errors import AccessDenied, ClusterReplaced, InvalidRequest, Unavailable
from zraft.machines.kv import commands
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, Revoke, printable
from zraft.system.clock import boot_ms
from zraft.system.host import halt_unless
from zraft.system.own_threads import own_thread
from zraft.wire.requests import From

SLEEP_MAX_MS = 1_000.0
"""The longest sleep of the keep-alive thread, since a sleep does not count the time in which the host is suspended."""
_log = logging.getLogger("zraft.client")
_keepers: weakref.WeakSet[LeaseKeeper] = weakref.WeakSet()


class _ReportedRenewals(Renewals):
    """Logs each lease that is lost."""

    def __init__(self) -> None:
        super().__init__()
        self.names: weakref.WeakKeyDictionary[Lease, bytes | None] = weakref.WeakKeyDictionary()
        """The leases that were not released, lost ones included; for each, the name of its lock or election."""
        self.lost: weakref.WeakSet[Lease] = weakref.WeakSet()

    def _lose(self, lease: Lease) -> None:
        if lease in self._leases:
            self.lost.add(lease)
            why = "it was not kept alive in time" if lease.valid_until_ms <= boot_ms() else "it was ended elsewhere"
            name = self.names.get(lease)
            why = str(lease.cause or why)
            what = f"lock {printable(name)}" if name else f"lease {lease.number:x}"
            _log.warning("%s is lost: %s", what, why)
        super()._lose(lease)


class LeaseKeeper:
    """Renews and revokes a client's leases in a background thread. A forked child leaves its parent's leases alone."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._renewals = _ReportedRenewals()
        self._lock = threading.RLock()
        self._thread: threading.Thread | None = None
        self._woken = Wakeup()
        self._wakes_ms = inf
        """When the keep-alive thread next checks the leases."""
        self._answers: deque[Call[list[int]]] = deque()
        """Finished keep-alive calls. The event loop queues them here, so that it never waits for the mutex."""
        self._retries: deque[tuple[float, Callable[[], object]]] = deque()
        """The scheduled retries, as pairs of due time and callback."""
        self._given_back: dict[int, Future[None]] = {}
        """The released leases that may still exist, each with the future of the first attempt to revoke it."""
        self._unrevoked: deque[int] = deque()
        """The released leases whose revocation has failed, and has no retry in flight."""
        self.at_work: weakref.WeakSet[Lease] = weakref.WeakSet()
        """The leases of active singletons. `close` does not revoke them, since the work may go on."""
        self._is_closed = False
        _keepers.add(self)

    def keep(self, number: int, ttl_s: int, sent_ms: float) -> Lease:
        """Start keeping a newly granted lease alive, and return it; `sent_ms` is when the grant was requested."""
        if sys.is_finalizing():
            raise shutdown_error()
        lease = Lease(self, number, ttl_s, sent_ms)
        self.report_loss_to(lease, lease.lost)
        with self._lock:
            if self._is_closed:
                raise closed_error()
            self._renewals.add(lease)
            self._renewals.names[lease] = None
            self._wake_at(lease.renew_ms)
        return lease

    def before_joining(self, lease: Lease, name: bytes) -> None:
        """Register `lease` as belonging to the lock `name`, so that `close` revokes it.

        First revoke this client's earlier released or lost leases in the lock's queue, so that the new waiter does not
        wait behind them.
        """
        with self._lock:
            if self._is_closed:
                raise closed_error()
            for lost in [each for each in self._renewals.lost or () if self._renewals.names.get(each) == name]:
                self.submit_revoke(lost)
            self._renewals.names[lease] = name
        if self._unrevoked:
            self._revoke_again()

    def retry(self, call: Callable[[], object]) -> None:
        """Schedule `call` on the keep-alive thread after a delay, so that a request that fails at once cannot spin."""
        self._retries.append((boot_ms() + AGAIN_MS, call))
        self._woken.ring()

    def is_known(self, lease: Lease) -> bool:
        """Return whether a lease may still exist, as far as this program knows."""
        return self._renewals.is_known(lease)

    def revoke(self, lease: Lease) -> None:
        """Revoke a lease, and wait for the result."""
        if (revoked := self.submit_revoke(lease)) is not None:
            self._connection.wait(revoked)

    def submit_revoke(self, lease: Lease) -> Future[None] | None:
        """Start revoking a lease, and return the future; None for a lost lease, since perhaps no node answers."""
        if self._connection.is_inherited:
            return None
        if sys.is_finalizing():  # Python may have stopped a thread that holds the mutex.
            return self.give_back(lease.number) if self.is_known(lease) else None
        with self._lock:
            if self._is_closed or lease not in self._renewals.names:
                return None
            is_known = self._renewals.remove(lease)
            revoked = self.give_back(lease.number)
            self._renewals.names.pop(lease, None)
        return revoked if is_known else None

    def give_back(self, number: int) -> Future[None]:
        """Start revoking the lease `number`, with retries; return the first attempt's uncancellable future."""
        revoked: Future[None] = QuickFuture()
        revoked.set_running_or_notify_cancel()
        if sys.is_finalizing():
            revoked.set_exception(shutdown_error())
            return revoked
        with self._lock:
            self._given_back[number] = revoked
            self._wake_at(inf)  # This only starts the thread, which the retries need.
        self._submit(revoking(number), partial(self._revoked, number, revoked))
        return revoked

    def abandon(self, number: int, name: bytes, leave_queue: Callable[[], object] | None) -> None:
        """End the lease of the lock `name`, whose ``with`` statement an exception has interrupted at any point.

        This only queues work, and takes no mutex: the garbage collector may call it in any thread.
        """
        if self._connection.is_inherited or self._is_closed or sys.is_finalizing():
            return
        self._retries.appendleft((0, partial(self._end_abandoned, number, name, leave_queue)))
        self._woken.ring()
        with suppress(Unavailable):  # The client is closed, which releases the lock.
            self._connection.submit(revoking(number))

    def _end_abandoned(self, number: int, name: bytes, leave_queue: Callable[[], object] | None) -> None:
        """Do the work that `abandon` has queued, in the keep-alive thread."""
        if leave_queue is not None:
            lock_log.warning("lock %s is released, because its with statement was interrupted", printable(name))
            leave_queue()
        with self._lock:
            for lease in [each for each in self._renewals.names if each.number == number]:
                self.forget(lease)
        self.give_back(number)  # Unlike the first request, this one is repeated until it succeeds.

    def report_loss_to(self, lease: Lease, lost: threading.Event) -> None:
        """Make `lost` the event that is set when the lease is lost."""
        with self._lock:
            self._renewals.report_loss_to(lease, lost)
            if isinstance(lost, Loss):
                lost.follow(lease)

    def lose(self, lease: Lease) -> None:
        """Give up a lease without revoking it."""
        with self._lock:
            self._renewals.lose(lease)

    def forget(self, lease: Lease) -> None:
        """Leave a lease to expire: neither renew nor revoke it."""
        with self._lock:
            self._renewals.remove(lease)
            self._renewals.names.pop(lease, None)

    def close(self) -> list[Call[None]]:
        """Stop keeping leases alive; return the calls that revoke the leases of locks, and the released leases."""
        with self._lock:
            self._is_closed = True
            self._renewals.clear()
            of_locks = [lease for lease, name in self._renewals.names.items() if name and lease not in self.at_work]
            numbers = [*self._given_back, *(lease.number for lease in of_locks)]
        self._woken.ring()
        return [revoking(number) for number in numbers]

    def in_flight(self) -> list[Future[None]]:
        """Return the futures of this process's pending lease revocations."""
        return [] if self._connection.is_inherited else [*self._given_back.values()]

    def _wake_at(self, due_ms: float) -> None:
        """Start the keep-alive thread if necessary, or wake it if it would sleep beyond `due_ms`."""
        has_started = self._thread is not None and self._thread.ident is not None  # An interrupt may have come between.
        if not has_started and not self._is_closed:
            self._thread = own_thread("zraft-leases", self._run)
            self._thread.start()
        elif due_ms < self._wakes_ms:
            self._woken.ring()

    def _submit(self, call: Call[Any], then: Callable[[Any], None]) -> None:
        """Send a call; `then` gets it when it has ended, also if the client is closed."""
        call.add_done_callback(then)
        try:
            self._connection.submit(call)
        except Unavailable as error:
            call.fail_queued(error)

    def _revoke_again(self) -> None:
        with self._lock:
            for _ in range(len(self._unrevoked)):
                number = self._unrevoked.popleft()
                self._submit(revoking(number), partial(self._revoked, number, None))

    def _revoked(self, number: int, first: Future[None] | None, call: Call[None]) -> None:
        """Handle the end of a revocation: schedule a retry if necessary, and finish the future of a `first` attempt."""
        is_gone = isinstance(call.exception(), InvalidRequest | ClusterReplaced)  # Expired, or gone with its cluster.
        error = None if is_gone else call.exception()
        if error is None or isinstance(error, AccessDenied):
            self._given_back.pop(number, None)
        elif not self._is_closed:
            _log.info("lease %x could not be ended, and that is tried again: %s", number, error)
            self._unrevoked.append(number)
            self.retry(self._revoke_again)
        if first is not None:
            if error is None:
                first.set_result(None)
            else:
                first.set_exception(error)

    def _answered(self, call: Call[list[int]]) -> None:
        self._answers.append(call)
        self._woken.ring()

    def _run(self) -> None:
        """Run due retries, renew the leases, and sleep. A `Wakeup` rings only once, so each sleep has a new one."""
        woken = self._woken = Wakeup()
        while not self._is_closed:
            halt_unless(self._connection.process)
            while self._retries and self._retries[0][0] <= boot_ms():
                _, retry = self._retries.popleft()
                retry()
                del retry  # While the thread sleeps, it must not keep the callback's objects alive.
            with self._lock:
                at = self._wakes_ms = self._renew(boot_ms())
            while not woken.done() and (left_ms := at - boot_ms()) > 0:
                with suppress(TimeoutError):
                    woken.result(None if at == inf else min(left_ms, SLEEP_MAX_MS) / 1_000)
            woken = self._woken = Wakeup()

    def _renew(self, now: float) -> float:
        """Process a keep-alive's answer, expire leases, and send a keep-alive if due; return when to wake next."""
        if self._answers:
            self._take_answer(self._answers.popleft(), now)
        self._renewals.expire(now)
        if (question := self._renewals.due(now)) is not None:
            self._submit(
                Call(LEASE_TIMES, commands.encode(question), commands.decode_times, From.LEADER), self._answered
            )
        return min(self._renewals.wakes_at() or inf, self._retries[0][0] if self._retries else inf)

    def _take_answer(self, call: Call[list[int]], now: float) -> None:
        error = call.exception()
        left_ms = None if error else call.result()
        revision = call.header.revision if call.header else 0
        self._renewals.answered(left_ms, now, revision)
        if isinstance(error, ClusterReplaced | AccessDenied):
            for lease in [*self._renewals.names]:
                lease.cause = error
                self._renewals.lose(lease)
        elif error is not None:
            _log.info("a keep-alive has failed, and is repeated: %s", error)


def revoking(number: int) -> Call[None]:
    """Return the call that ends a lease."""
    return Call(MACHINE, commands.encode(Revoke(number)), read_nothing)


@atexit.register
def _finish_giving_back() -> None:
    """At exit, wait briefly for pending revocations, so that unclosed clients leave the queues they gave up on."""
    wait([future for keeper in [*_keepers] for future in keeper.in_flight()], LAST_CALLS_S)
