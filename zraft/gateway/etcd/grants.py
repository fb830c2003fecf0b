"""Creates the leases of etcd's clients."""

import secrets
import time

from zraft.client.asynchronous import AsyncClient
from zraft.client.calls.on_behalf import on_behalf_of
from zraft.errors import InvalidRequest
from zraft.gateway.users import User
from zraft.machines.kv.commands import UNKNOWN_COMMAND


async def grant_lease(store: AsyncClient, user: User, seconds: int, number: int = 0) -> tuple[int, int]:
    """Create a lease that records its user; return its number and its time to live.

    A cluster that is being upgraded cannot record a user. The lease is then created without one, unless the user has
    prefixes: only such a user depends on the record.
    """
    number = number or _new_number()
    try:
        with on_behalf_of(user.in_store):
            granted: tuple[int, int] = await store.leases.create(seconds, number)
    except InvalidRequest as error:
        if user.prefixes or not str(error).startswith(UNKNOWN_COMMAND):
            raise
        granted = await store.leases.create(seconds, number)
    return granted


def _new_number() -> int:
    """Return a new lease id. As in etcd the ids rise, so that the keys of a lock sort in the order of their leases."""
    # The time in microseconds, followed by 11 random bits.
    return (time.time_ns() // 1_000) << 11 | secrets.randbits(11)
