"""Keeps the leases of a simulated client alive.

It drives the product's `Renewals` in virtual time, as `zraft.client.transport.keepalive` does.
"""

from zraft.client.leases import Lease, Renewals
from zraft.machines.kv import commands as kv
from zraft.simulation.client_process import Timer
from zraft.simulation.history import Kind
from zraft.simulation.session_client import SessionClient


class SimulatedKeeper(Renewals):
    """Keeps the leases of the current process of `client` alive. It has nothing to do with a guard's keeper."""

    def __init__(self, client: SessionClient) -> None:
        super().__init__()
        self._client = client
        self._timer = Timer(client.process, self._turn)

    def keep(self, number: int, ttl_s: int, sent_ms: float) -> Lease:
        """Return a lease that was granted for a request sent at `sent_ms`, and keep it alive."""
        lease = Lease(self, number, ttl_s, sent_ms)
        self.add(lease)
        self._timer.set(self.wakes_at())
        return lease

    def revoke(self, lease: Lease) -> None:
        """Revoke a lease. If that fails, the lease expires."""
        if self.remove(lease):
            self._client.request(Kind.WRITE, kv.MACHINE, kv.encode(kv.Revoke(lease.number)))

    # `revoke` never waits here, so it also serves as the variant that must not wait.
    submit_revoke = revoke

    def _turn(self) -> None:
        """Expire leases, send the renewal that is due, and schedule the next turn."""
        now = self._client.context.now
        self.expire(now)
        if (question := self.due(now)) is not None:
            self._client.request(Kind.READ, kv.LEASE_TIMES, kv.encode(question), self._answered)
        self._timer.set(self.wakes_at())

    def _answered(self, answer: bytes | None) -> None:
        self.answered(None if answer is None else kv.decode_times(answer), self._client.context.now)
        self._turn()
