"""The leases of the store: creates, ends and shows them.

`@operation` carries out the `Call` or `Program` that a method returns, so the user gets an ``X`` where the annotation
says ``Call[X]`` or ``Program[X]``. In a `Program`, ``yield call`` sends a call and gives its result. The *keeper* is
the client's `LeaseKeeper`, whose thread renews and revokes leases.
"""

from random import SystemRandom

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, operation, steps
from zraft.client.leases import Lease, LeaseView
from zraft.client.transactions import number_of
from zraft.client.transport.keepalive import revoking
from zraft.errors import InvalidRequest
from zraft.machines.kv import commands
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, Grant, KeepAlive, ListLeases, encode
from zraft.system.clock import boot_ms
from zraft.wire.requests import From


class LeaseClient:
    """All leases of the store; use it as `Client.leases`."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    @operation
    def create(self, ttl_s: float, number: int | None = None) -> Call[tuple[int, int]]:
        """Create a lease that is not kept alive; return its number, which can be chosen, and its time to live."""
        if isinstance(ttl_s, bool) or not isinstance(ttl_s, int | float) or not 0 <= ttl_s <= commands.LEASE_S_MAX:
            raise InvalidRequest(f"{ttl_s!r} s: a lease lasts from 2 s to {commands.LEASE_S_MAX:,} s")
        number = number_of(number) or new_lease_number()
        whole_s = int(-(-ttl_s // 1))  # Rounded up.
        grant = Grant(number, whole_s)
        return Call(MACHINE, encode(grant), lambda result: (number, commands.decode_done(result).seconds))

    @operation
    def end(self, number: int) -> Call[None]:
        """End a lease and remove its keys; raise `LeaseNotFound` if there is none."""
        return revoking(number_of(number))

    @operation
    def numbers(self) -> Call[list[int]]:
        """Return the numbers of all leases, oldest first."""
        return Call(MACHINE, encode(ListLeases()), lambda result: commands.decode_leases(result).leases, From.LEADER)

    @operation
    def view(self, number: int, *, renews: bool = False) -> Program[LeaseView | None]:
        """Return a lease's TTL, remaining time and keys, or None if it does not exist; `renews` renews it first."""
        number = number_of(number)
        found = yield Call(MACHINE, encode(ListLeases(number)), commands.decode_leases, From.LEADER)
        (left_ms,) = yield Call(LEASE_TIMES, encode(KeepAlive([number], renews)), commands.decode_times, From.LEADER)
        if not found.leases or left_ms < 0:  # A negative time means that the lease has ended in between.
            return None
        return LeaseView(number, found.seconds, left_ms // 1_000, found.keys)

    @operation
    def renew(self, number: int) -> Call[int]:
        """Reset a lease to its full TTL, and return the TTL in seconds; 0 if there is no such lease."""

        def read(result: bytes) -> int:
            (left_ms,) = commands.decode_times(result)
            return max(0, round(left_ms / 1_000))

        return Call(LEASE_TIMES, encode(KeepAlive([number_of(number)])), read, From.LEADER)

    @operation
    def grant(self, ttl_s: float) -> Program[Lease]:
        """Return a new lease that is kept alive."""
        return self._grant(ttl_s, new_lease_number())

    def _grant(self, ttl_s: float, number: int) -> Program[Lease]:
        """Create the lease `number`, and start keeping it alive."""
        keeper = self._caller.keeper
        sent_ms = boot_ms()
        try:
            _, seconds = yield from steps(self.create)(ttl_s, number)
        except BaseException as error:
            if not isinstance(error, Exception):  # The caller was cancelled or interrupted, and the request goes on.
                keeper.give_back(number)  # Revoke the lease that the request may still create.
            raise
        lease = keeper.keep(number, seconds, sent_ms)
        lease.owner = self._caller
        return lease

    def revoke(self, lease: Lease | int) -> None:
        """Revoke a lease, given as a `Lease` or by number. Does nothing if the lease does not exist."""
        if isinstance(lease, Lease):
            lease.revoke()
        else:
            self._caller.wait(self._caller.keeper.give_back(number_of(lease)))


def new_lease_number() -> int:
    """Return a random number for a lease."""
    return SystemRandom().getrandbits(62) + 1
