"""Leases: keys that go when the program that holds them has gone.

One thread keeps all leases of a client alive. It counts their time from when it has *sent* the last keep-alive that was
confirmed, and allows for a clock that is wrong by a tenth. The cluster counts from later. So a program learns that a lease
is lost before anything is removed.
"""

import secrets
import threading
from collections.abc import Callable
from concurrent.futures import Future
from types import TracebackType
from typing import NamedTuple, Self

from zraft.client.session import Caller
from zraft.client.transactions import number_of
from zraft.errors import InvalidRequest, ZraftError
from zraft.linux import boot_ms
from zraft.machines.kv import commands
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, Grant, KeepAlive, ListLeases, Revoke

RENEWALS = 5
"""How often a lease is kept alive within its time to live."""
AGAIN_MS = 200.0
"""How long to wait after a keep-alive that has failed."""
CLOCK_DRIFT_MAX = 0.1
"""How wrong the rate of a clock may be, as in `hooks.clock_drift_max`."""
_encode = commands.encode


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

    def __init__(self, keeper: "LeaseKeeper", number: int, ttl_s: int, sent_ms: float) -> None:
        self._keeper = keeper
        self.number = number
        self.ttl_s = ttl_s
        self.lost = threading.Event()
        self.on_renewal: Callable[[], None] | None = None
        self.turn: object = None
        """The turn of a lock that the lease stands for."""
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
        if self.on_renewal is not None:
            self.on_renewal()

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
        self._leases: set[Lease] = set()
        self._changed = threading.Condition()
        self._asked: Future[list[int]] | None = None
        """The keep-alive under way."""
        self._thread: threading.Thread | None = None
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
            self._leases.add(lease)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="zraft-leases", daemon=True)
                self._thread.start()
            self._changed.notify()
        return lease

    def is_known(self, lease: Lease) -> bool:
        """Return whether a lease may still exist, as far as this program knows."""
        return lease in self._leases or lease.was_given_up

    def revoke(self, lease: Lease) -> None:
        """End a lease."""
        with self._changed:
            is_known = self.is_known(lease)
            lease.was_given_up = False
            self._leases.discard(lease)
            lease.lost.set()
        if is_known:
            try:
                self.end(lease.number)
            except InvalidRequest:
                return  # It has run out, which is as good.

    def report_loss_to(self, lease: Lease, lost: threading.Event) -> None:
        """Have an event stand for the loss of a lease."""
        with self._changed:
            if lease.lost.is_set():
                lost.set()
            lease.lost = lost

    def lose(self, lease: Lease) -> None:
        """Give up a lease without revoking it."""
        with self._changed:
            if lease in self._leases:
                lease.was_given_up = True
                self._lose(lease)

    def close(self) -> None:
        """Stop keeping leases alive. They run out."""
        with self._changed:
            self._is_closed = True
            for lease in self._leases:
                lease.lost.set()
            self._leases.clear()
            self._changed.notify()

    def _run(self) -> None:
        with self._changed:
            while not self._is_closed:
                now = boot_ms()
                for lease in [lease for lease in self._leases if lease.valid_until_ms <= now]:
                    self._lose(lease)
                due = [lease for lease in self._leases if lease.renew_ms <= now]
                if due and self._asked is None:
                    self._ask(due, now)
                times = [each.valid_until_ms for each in self._leases]
                times += [each.renew_ms for each in self._leases if self._asked is None]
                self._changed.wait(max(0.0, min(times) - boot_ms()) / 1_000 if times else None)

    def _ask(self, due: list[Lease], now: float) -> None:
        """Keep leases alive; the others of more than fit into a query come after its answer."""
        due = due[: commands.CHANGES_MAX]
        question = _encode(KeepAlive([lease.number for lease in due]))
        try:
            asked = self._client.submit_query(LEASE_TIMES, question, commands.decode_times)
        except ZraftError:  # The client was closed.
            self._is_closed = True
            return
        self._asked = asked
        asked.add_done_callback(lambda future: self._answered(future, due, now))

    def _answered(self, future: "Future[list[int]]", due: list[Lease], sent_ms: float) -> None:
        with self._changed:
            self._asked = None
            failed = future.cancelled() or future.exception() is not None
            for lease, left_ms in zip(due, [0] * len(due) if failed else future.result(), strict=True):
                if failed:
                    lease.renew_ms = boot_ms() + AGAIN_MS
                elif left_ms < 0:
                    self._lose(lease)
                else:
                    lease.renewed(sent_ms)
            self._changed.notify()

    def _lose(self, lease: Lease) -> None:
        self._leases.discard(lease)
        lease.lost.set()
        if lease.on_renewal is not None:
            lease.on_renewal()
