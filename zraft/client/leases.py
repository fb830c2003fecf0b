"""Leases: keys that go when the program that holds them has gone.

One thread keeps all leases of a client alive. It counts their time from when it has *sent* the last keep-alive that was
confirmed, and allows for a clock that is wrong by a tenth. The cluster counts from later. So a program learns that a lease
is lost before anything is removed.

`Renewals` decides, and uses no thread, socket or clock. `LeaseKeeper` drives it with that thread, and the simulator in virtual time.
"""

import secrets
import threading
from collections.abc import Callable
from concurrent.futures import Future
from math import inf
from types import TracebackType
from typing import NamedTuple, Protocol, Self

from zraft.client.session import Call, Caller
from zraft.client.transactions import number_of
from zraft.errors import InvalidRequest, ZraftError
from zraft.machines.kv import commands
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, Grant, KeepAlive, ListLeases, Revoke
from zraft.system.clock import boot_ms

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
    """All leases of the store, and those that this program keeps alive; use it as `Client.leases`.

    Parameters
    ----------
    client
        Sends the requests.
    """

    def __init__(self, client: Caller) -> None:
        self._client = client
        self._renewals = Renewals()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._wakes_ms = inf
        """When that thread looks at the leases next."""
        self._is_closed = False

    # -- leases of other programs ------------------------------------------------------------------------------------------

    def create(self, ttl_s: float, number: int | None = None) -> tuple[int, int]:
        """Create a lease that is not kept alive; return its number, which can be chosen, and its time to live."""
        if isinstance(ttl_s, bool) or not isinstance(ttl_s, int | float) or not 0 <= ttl_s <= commands.LEASE_S_MAX:
            raise InvalidRequest(f"{ttl_s!r} s: a lease lasts from 2 s to {commands.LEASE_S_MAX:,} s")
        number = number_of(number) or secrets.randbits(62) + 1
        done = self._client.command(MACHINE, _encode(Grant(number, int(-(-ttl_s // 1)))), commands.decode_done)
        return number, done.seconds

    def end(self, number: int) -> None:
        """End a lease and remove its keys; raise `InvalidRequest` if there is none."""
        self._client.command(MACHINE, _encode(Revoke(number_of(number))), commands.decode_done)

    def numbers(self) -> list[int]:
        """Return the numbers of all leases, oldest first."""
        found: commands.Leases = self._client.query(MACHINE, _encode(ListLeases()), commands.decode_leases)
        return found.leases

    def view(self, number: int, *, renews: bool = False) -> LeaseView | None:
        """Return what is known of a lease, None if there is none; with `renews`, give it its full time first."""
        number = number_of(number)
        found: commands.Leases = self._client.query(MACHINE, _encode(ListLeases(number)), commands.decode_leases)
        question = _encode(KeepAlive([number], renews))
        (left_ms,) = self._client.query(LEASE_TIMES, question, commands.decode_times)
        if not found.leases or left_ms < 0:
            return None
        return LeaseView(number, found.seconds, left_ms // 1_000, found.keys)

    # -- leases of this program --------------------------------------------------------------------------------------------

    def grant(self, ttl_s: float) -> Lease:
        """Return a new lease that is kept alive."""
        sent_ms = boot_ms()
        number, seconds = self.create(ttl_s)
        lease = Lease(self, number, seconds, sent_ms)
        with self._changed:
            self._renewals.add(lease)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="zraft-leases", daemon=True)
                self._thread.start()
            if lease.renew_ms < self._wakes_ms:
                self._changed.notify()
        return lease

    def is_known(self, lease: Lease) -> bool:
        """Return whether a lease may still exist, as far as this program knows."""
        return self._renewals.is_known(lease)

    def revoke(self, lease: Lease) -> None:
        """End a lease."""
        with self._changed:
            is_known = self._renewals.remove(lease)
        if is_known:
            try:
                self.end(lease.number)
            except InvalidRequest:
                return  # It has run out, which is as good.

    def report_loss_to(self, lease: Lease, lost: threading.Event) -> None:
        """Have an event stand for the loss of a lease."""
        with self._changed:
            self._renewals.report_loss_to(lease, lost)

    def lose(self, lease: Lease) -> None:
        """Give up a lease without revoking it."""
        with self._changed:
            self._renewals.lose(lease)

    def close(self) -> None:
        """Stop keeping leases alive. They run out."""
        with self._changed:
            self._is_closed = True
            self._renewals.clear()
            self._changed.notify()

    def _run(self) -> None:
        with self._changed:
            while not self._is_closed:
                now = boot_ms()
                self._renewals.expire(now)
                if (question := self._renewals.due(now)) is not None and not self._ask(question):
                    return
                at = self._renewals.wakes_at()
                self._wakes_ms = inf if at is None else at
                self._changed.wait(None if at is None else max(0.0, at - boot_ms()) / 1_000)

    def _ask(self, question: KeepAlive) -> bool:
        """Send a keep-alive; return False if the client was closed."""
        try:
            asked = self._client.submit_query(LEASE_TIMES, _encode(question), commands.decode_times)
        except ZraftError:
            return False
        asked.add_done_callback(self._answered)
        return True

    def _answered(self, future: "Future[list[int]]") -> None:
        with self._changed:
            header = future.header if isinstance(future, Call) else None
            failed = future.cancelled() or future.exception() is not None
            self._renewals.answered(None if failed else future.result(), boot_ms(), header.revision if header else 0)
            self._changed.notify()
