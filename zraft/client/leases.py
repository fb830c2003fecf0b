"""Leases: keys that go when the program that holds them has gone.

One thread keeps all leases of a client alive. It counts their time from when it has *sent* the last keep-alive that was
confirmed, and allows for a clock that is wrong by a tenth. The cluster counts from later. So a program learns that a lease
is lost before anything is removed.

`Renewals` decides, and uses no thread, socket or clock. `LeaseKeeper` drives it with that thread, and the simulator in virtual time.
"""

import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from math import inf
from types import TracebackType
from typing import Any, NamedTuple, Protocol, Self

from zraft.client.connection import Connection
from zraft.client.future import Wakeup
from zraft.client.operations import read_nothing
from zraft.client.session import Call
from zraft.errors import InvalidRequest, Unavailable
from zraft.machines.kv import commands
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, KeepAlive, Revoke
from zraft.system.clock import boot_ms
from zraft.wire.requests import From

RENEWALS = 5
"""How often a lease is kept alive within its time to live."""
EARLY_MS_PER_S = 1_000 / RENEWALS / 2
"""A lease that is half due comes along with one that is due. So leases fall into step, and one request renews them all."""
AGAIN_MS = 200.0
"""How long to wait after a keep-alive that has failed."""
CLOCK_DRIFT_MAX = 0.1
"""How wrong the rate of a clock may be, as in `hooks.clock_drift_max`."""
_encode = commands.encode


class Keeper(Protocol):
    """What a `Lease` needs of the driver of its `Renewals`."""

    def is_known(self, lease: "Lease") -> bool:
        """Return whether a lease may still exist, as far as this program knows."""

    def revoke(self, lease: "Lease") -> None:
        """End a lease."""

    def submit_revoke(self, lease: "Lease") -> Future[None] | None:
        """Begin to end a lease; return the future of that, or None if there is nothing to wait for."""

    def report_loss_to(self, lease: "Lease", lost: threading.Event) -> None:
        """Have an event stand for the loss of a lease."""

    def lose(self, lease: "Lease") -> None:
        """Give up a lease without revoking it."""


class Lease:
    """A lease that is kept alive until `revoke`, or until the end of a ``with`` block.

    Attributes
    ----------
    number : int
        The number of the lease.
    ttl_s : int
        How long it lasts without this program.
    lost : threading.Event
        Set when the lease may have ended: the cluster could not be reached for its time to live, or it was revoked
        elsewhere. It is set before its keys are removed because of this.
    on_renewal : callable or None
        Called by another thread after each keep-alive; it must be short.
    """

    def __init__(self, keeper: Keeper, number: int, ttl_s: int, sent_ms: float) -> None:
        self._keeper = keeper
        self.number = number
        self.ttl_s = ttl_s
        self.lost = threading.Event()
        self.on_renewal: Callable[[], None] | None = None
        self.turn: object = None
        """The turn of a lock that the lease stands for."""
        self.on_news: Callable[[], None] | None = None
        """As `on_renewal`, for that turn."""
        self.revision = 0
        """The store's revision at the last keep-alive."""
        self.was_given_up = False
        """Whether it is no longer kept alive, though it was not revoked."""
        self.confirmed_ms = 0.0
        """When the last keep-alive was sent that the cluster has confirmed, on the clock of `boot_ms`."""
        self.valid_until_ms = 0.0
        """Until when it certainly exists, on the same clock."""
        self.renew_ms = 0.0
        """When to keep it alive next."""
        self.renewed(sent_ms)

    def renewed(self, sent_ms: float) -> None:
        """Note that a keep-alive of that time was confirmed."""
        self.confirmed_ms = sent_ms
        self.valid_until_ms = sent_ms + self.ttl_s * 1_000 * (1 - CLOCK_DRIFT_MAX) / (1 + CLOCK_DRIFT_MAX)
        self.renew_ms = sent_ms + self.ttl_s * 1_000 / RENEWALS
        self.tell()

    def tell(self) -> None:
        """Call those who wait for a keep-alive or for the loss."""
        for call in (self.on_renewal, self.on_news):
            if call is not None:
                call()

    @property
    def is_to_be_revoked(self) -> bool:
        """Whether `revoke` has anything to do."""
        return self._keeper.is_known(self)

    def revoke(self) -> None:
        """End the lease and remove its keys. It does no harm to call this again."""
        self._keeper.revoke(self)

    def submit_revoke(self) -> Future[None] | None:
        """Like `revoke`, but return at once: a future, or None if there is nothing to wait for."""
        return self._keeper.submit_revoke(self)

    def report_loss_to(self, lost: threading.Event) -> None:
        """Have this event stand for `lost`."""
        self._keeper.report_loss_to(self, lost)

    def lose(self) -> None:
        """Set `lost`, because what the lease stands for has ended before it."""
        self._keeper.lose(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.revoke()


class Renewals:
    """The leases that one client keeps alive: when each is renewed, and when it counts as lost.

    One keep-alive is under way at a time. Times are in milliseconds, on the clock of the caller.
    """

    def __init__(self) -> None:
        self._leases: dict[Lease, None] = {}
        """In the order in which they were granted."""
        self._asked: tuple[list[Lease], float] | None = None
        """The leases of the keep-alive under way, and when it was sent."""

    def add(self, lease: Lease) -> None:
        """Keep a lease alive from now on."""
        self._leases[lease] = None

    def expire(self, now: float) -> None:
        """Count the leases as lost that may have run out."""
        for lease in [lease for lease in self._leases if lease.valid_until_ms <= now]:
            self._lose(lease)

    def due(self, now: float) -> KeepAlive | None:
        """Return the keep-alive to send now, if any. Leases that do not fit into it come after its answer."""
        due = [lease for lease in self._leases if lease.renew_ms <= now]
        if not due or self._asked is not None:
            return None
        due += [lease for lease in self._leases if now < lease.renew_ms <= now + lease.ttl_s * EARLY_MS_PER_S]
        del due[commands.CHANGES_MAX :]
        self._asked = due, now
        return KeepAlive([lease.number for lease in due])

    def wakes_at(self) -> float | None:
        """Return when to call `expire` and `due` next, unless an answer comes before; None if there is no lease."""
        times = [each.valid_until_ms for each in self._leases]
        times += [each.renew_ms for each in self._leases if self._asked is None]
        return min(times, default=None)

    def answered(self, left_ms: list[int] | None, now: float, revision: int = 0) -> None:
        """Take in the answer to the keep-alive under way: how long each lease lasts, or None if it has failed."""
        assert self._asked is not None, "no keep-alive is under way"
        (leases, sent_ms), self._asked = self._asked, None
        if left_ms is None:
            for lease in leases:
                lease.renew_ms = now + AGAIN_MS
            return
        for lease, left in zip(leases, left_ms, strict=True):
            lease.revision = revision
            if left < 0:
                self._lose(lease)
            else:
                lease.renewed(sent_ms)

    def is_known(self, lease: Lease) -> bool:
        """Return whether a lease may still exist, as far as this program knows."""
        return lease in self._leases or lease.was_given_up

    def report_loss_to(self, lease: Lease, lost: threading.Event) -> None:
        """Have an event stand for the loss of a lease."""
        if lease.lost.is_set():
            lost.set()
        lease.lost = lost

    def lose(self, lease: Lease) -> None:
        """Give up a lease without revoking it."""
        if lease in self._leases:
            lease.was_given_up = True
            self._lose(lease)

    def remove(self, lease: Lease) -> bool:
        """Stop keeping a lease alive; return whether the cluster must be told to end it."""
        is_known = self.is_known(lease)
        lease.was_given_up = False
        self._leases.pop(lease, None)
        lease.lost.set()
        return is_known

    def clear(self) -> None:
        """Stop keeping all leases alive."""
        for lease in self._leases:
            lease.lost.set()
        self._leases.clear()

    def _lose(self, lease: Lease) -> None:
        self._leases.pop(lease, None)
        lease.lost.set()
        lease.tell()


class LeaseView(NamedTuple):
    """What the cluster knows of a lease."""

    number: int
    ttl_s: int
    """How long it lasts after each keep-alive."""
    left_s: int
    """How long it still lasts."""
    keys: list[bytes]


class LeaseKeeper:
    """The leases that a client keeps alive, and the thread that does it."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._renewals = Renewals()
        self._lock = threading.RLock()
        self._thread: threading.Thread | None = None
        self._woken = Wakeup()
        self._wakes_ms = inf
        """When that thread looks at the leases next."""
        self._answers: deque[Call[list[int]]] = deque()
        """The keep-alive that has ended. The event loop leaves it here, so that it never waits for the lock."""
        self._retries: deque[tuple[float, Callable[[], object]]] = deque()
        """What to call, and when."""
        self._is_closed = False

    def keep(self, number: int, ttl_s: int, sent_ms: float) -> Lease:
        """Return a lease that was granted on a request of that time, and keep it alive."""
        lease = Lease(self, number, ttl_s, sent_ms)
        with self._lock:
            self._renewals.add(lease)
            self._wake_at(lease.renew_ms)
        return lease

    def retry(self, call: Callable[[], object]) -> None:
        """Have the thread call a function after a pause, since its request has failed, perhaps at once."""
        self._retries.append((boot_ms() + AGAIN_MS, call))
        self._woken.ring()

    def is_known(self, lease: Lease) -> bool:
        """Return whether a lease may still exist, as far as this program knows."""
        return self._renewals.is_known(lease)

    def revoke(self, lease: Lease) -> None:
        """End a lease."""
        if (revoked := self.submit_revoke(lease)) is not None:
            self._connection.wait(revoked)

    def submit_revoke(self, lease: Lease) -> Future[None] | None:
        """Begin to end a lease; return the future of that, or None if there is nothing to wait for."""
        with self._lock:
            is_known = self._renewals.remove(lease)
        return self.give_back(lease.number) if is_known else None

    def give_back(self, number: int) -> Future[None]:
        """Begin to end the lease of that number, if there is one. This cannot be cancelled."""
        revoked: Future[None] = Future()
        revoked.set_running_or_notify_cancel()
        self._submit(revoking(number), partial(self._revoked, revoked))
        return revoked

    def report_loss_to(self, lease: Lease, lost: threading.Event) -> None:
        """Have an event stand for the loss of a lease."""
        with self._lock:
            self._renewals.report_loss_to(lease, lost)

    def lose(self, lease: Lease) -> None:
        """Give up a lease without revoking it."""
        with self._lock:
            self._renewals.lose(lease)

    def close(self) -> None:
        """Stop keeping leases alive. They run out."""
        with self._lock:
            self._is_closed = True
            self._renewals.clear()
        self._woken.ring()

    def _wake_at(self, due_ms: float) -> None:
        if self._thread is None:
            self._thread = threading.Thread(target=self._run, name="zraft-leases", daemon=True)
            self._thread.start()
        elif due_ms < self._wakes_ms:
            self._woken.ring()

    def _submit(self, call: Call[Any], then: Callable[[Call[Any]], None]) -> None:
        """Send a call; `then` gets it when it has ended, also if the client is closed."""
        call.add_done_callback(then)  # type: ignore[arg-type]
        try:
            self._connection.submit(call)
        except Unavailable as error:
            call.fail_queued(error)

    def _revoked(self, revoked: Future[None], call: Call[None]) -> None:
        error = call.exception()
        if error is None or isinstance(error, InvalidRequest):  # It has run out, which is as good.
            revoked.set_result(None)
        else:
            revoked.set_exception(error)

    def _answered(self, call: Call[list[int]]) -> None:
        self._answers.append(call)
        self._woken.ring()

    def _run(self) -> None:
        woken = self._woken = Wakeup()
        while not self._is_closed:
            while self._retries and self._retries[0][0] <= boot_ms():
                self._retries.popleft()[1]()
            with self._lock:
                at = self._wakes_ms = self._renew(boot_ms())
            with suppress(TimeoutError):
                woken.result(None if at == inf else max(0.0, at - boot_ms()) / 1_000)
            woken = self._woken = Wakeup()

    def _renew(self, now: float) -> float:
        """Do what is due; return when to look again."""
        if self._answers:
            call = self._answers.popleft()
            left_ms = None if call.exception() else call.result()
            self._renewals.answered(left_ms, now, call.header.revision if call.header else 0)
        self._renewals.expire(now)
        if (question := self._renewals.due(now)) is not None:
            self._submit(Call(LEASE_TIMES, _encode(question), commands.decode_times, From.LEADER), self._answered)
        return min(self._renewals.wakes_at() or inf, self._retries[0][0] if self._retries else inf)


def revoking(number: int) -> Call[None]:
    """Return the call that ends a lease."""
    return Call(MACHINE, _encode(Revoke(number)), read_nothing)
