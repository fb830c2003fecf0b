"""Waits in the queue of a lock or an election on behalf of a client, under that client's lease.

It is the queue of `zraft.client.locks`, and of etcd's own clients: a key for each waiter, and the oldest key
holds the lock.
"""

import asyncio
from collections import Counter
from contextlib import suppress
from typing import NamedTuple

from zraft.client.asynchronous import AsyncClient
from zraft.client.locks import predecessor_range, queue_key
from zraft.client.transactions import Compare, Delete, Get, Put
from zraft.errors import Compacted, InvalidRequest
from zraft.gateway.etcd.failures import Code, Failure
from zraft.gateway.etcd.fields import lease_of
from zraft.gateway.etcd.grants import grant_lease
from zraft.gateway.users import User
from zraft.machines.kv.commands import Read

LEASE_S = 60
"""The time to live of the lease that is created for a client that names none."""


class QueueEntry(NamedTuple):
    """A client's key in the queue of a lock or an election."""

    key: bytes
    lease: int
    token: int
    """The revision in which its key was created."""
    joined_at: int
    """The store's revision when this call had joined."""
    is_new: bool
    """Whether this call has created the key."""


class LockQueues:
    """The calls of one gateway that wait for locks or elections."""

    def __init__(self, store: AsyncClient) -> None:
        self._store = store
        self._calls: Counter[bytes] = Counter()
        """The number of waiting calls, by key.

        A client that retries has two calls for a moment, and the end of the first must not remove the key.
        """
        self._told: set[bytes] = set()
        """The keys in `_calls` whose client has been told that it holds the lock."""

    async def acquire(self, user: User, name: bytes, lease: int, value: bytes | None = None) -> tuple[QueueEntry, int]:
        """Join a queue; return the entry and the store's revision once all earlier entries have gone.

        A call that ends before that leaves the queue. A `value` replaces the value of an earlier call.
        """
        if not name:
            raise InvalidRequest("the name is empty")
        # A client that names no lease gets a new one. `grant_lease` returns its number, and its time to live.
        lease = lease_of(lease) or (await grant_lease(self._store, user, LEASE_S))[0]
        key = queue_key(name, lease)
        self._calls[key] += 1
        # A task of its own, so that a cancelled call still learns which key it has to remove.
        joining = asyncio.create_task(self._join(key, lease, value))
        has_waited = False
        try:
            entry = await asyncio.shield(joining)
            while True:
                found = await self._store.kv.read(predecessor_range(name, entry.token))
                # The read returns this client's key, and then its predecessor, if it has one. The empty key stands in
                # if the read finds nothing.
                newest_key, *predecessors = [entry.key for entry in found.entries] or [b""]
                if newest_key != key:
                    raise Failure(Code.UNKNOWN, "mutex: session is expired")
                if not predecessors:
                    self._told.add(key)
                    return entry, found.revision
                has_waited = True
                await self._until_removed(name, {key, *predecessors}, found.revision + 1)
        except BaseException:
            await asyncio.shield(self._leave(joining, has_waited=has_waited))
            raise
        finally:
            self._calls[key] -= 1
            if not self._calls[key]:
                del self._calls[key]
                self._told.discard(key)

    async def _join(self, key: bytes, lease: int, value: bytes | None) -> QueueEntry:
        """Create the client's key in the queue, or reuse the key of an earlier call."""
        kv = self._store.kv
        put = Put(key, value or b"", lease)
        result = await kv.transaction(when=[Compare(key, "create_revision", "=", 0)], then=[put], otherwise=[Get(key)])
        if result.succeeded:
            return QueueEntry(key, lease, result.revision, result.revision, is_new=True)
        (known,) = result.results
        assert isinstance(known, Read), "a transaction answers each operation in turn"
        (entry,) = known.found.entries
        if value is not None and value != entry.value:
            result = await kv.transaction(when=[still_there(key, entry.create_revision)], then=[put])
        return QueueEntry(key, lease, entry.create_revision, result.revision, is_new=False)

    async def _until_removed(self, name: bytes, keys: set[bytes], first: int) -> None:
        """Wait until one of `keys` is removed, in the revision `first` or later."""
        with suppress(Compacted):  # The caller looks again.
            async with self._store.kv.watch(prefix=name + b"/", start_revision=first, puts=False) as removals:
                async for removal in removals:
                    if removal.entry.key in keys:
                        return

    async def _leave(self, joining: asyncio.Task[QueueEntry], *, has_waited: bool) -> None:
        """Remove the key of a failed call, unless its client holds the lock through another call, or still waits."""
        entry = await joining
        if (entry.is_new or has_waited) and self._calls[entry.key] <= 1 and entry.key not in self._told:
            await self._store.kv.transaction(when=[still_there(entry.key, entry.token)], then=[Delete(entry.key)])


def still_there(key: bytes, token: int) -> Compare:
    """Return the condition that a queue entry still exists.

    It is false for the token 0, which no entry has, and which a missing key would match.
    """
    relation = "=" if token > 0 else "<"  # No revision is below 0, so "<" never holds.
    return Compare(key, "create_revision", relation, max(0, token))
