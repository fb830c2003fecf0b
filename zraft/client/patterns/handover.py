"""Keeps the lock of a closed singleton for as long as its work may go on, so that the program need not wait.

The singleton's key in the lock's queue is detached from its lease, and gets the rest of the grace period as a TTL.
Standbys of all versions wait for that key. If a step fails, the lease expires by itself. That is late enough: work is
stopped a grace period before the lease can expire.

`release_at` is written as a generator that yields its calls to the cluster. `@operation` makes it a blocking method.
"""

from copy import copy
from math import ceil

from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.operations import Program, operation, steps
from zraft.client.kv import KeyValueClient
from zraft.client.leases import awaiting_end
from zraft.client.locks import Waiter
from zraft.client.transactions import Compare, Put, encoded, expiring
from zraft.machines.kv import commands
from zraft.system.clock import boot_ms


class LateHandover:
    """Takes over the key and the lease of a lock holder, after its client has stopped renewing that lease.

    With `outlives_client`, a connection of its own renews the lease until `close`.
    """

    def __init__(self, caller: Caller, holder: Waiter, *, outlives_client: bool) -> None:
        self._caller = copy(caller) if outlives_client else caller  # A copy opens a new connection.
        self._holder = holder
        self._outlives_client = outlives_client
        self.lease = self._caller.keeper.keep(holder.lease.number, holder.lease.ttl_s, holder.lease.confirmed_ms)

    @operation
    def release_at(self, when_ms: float) -> Program[None]:
        """Have the cluster delete the key at `when_ms`, on the clock of `boot_ms`."""
        key = self._holder.key
        left_ms = when_ms - boot_ms()
        if left_ms > 0:
            # A TTL counts from the last heartbeat round. A read begins a round, so the TTL does not end early.
            yield from steps(KeyValueClient(self._caller).get)(key)
            # If the key is still this holder's, write it again without a lease, and with a TTL.
            holds = Compare(key, "create_revision", "=", self._holder.token)
            write = encoded([holds], [Put(key, keep_value=True)], [])
            yield Call(commands.MACHINE, expiring(ceil(left_ms), write), commands.decode_transaction)
        yield from awaiting_end(self.lease.submit_revoke())

    def close(self) -> None:
        """Stop renewing the lease."""
        self._caller.keeper.forget(self.lease)
        if self._outlives_client:
            self._caller.close()
