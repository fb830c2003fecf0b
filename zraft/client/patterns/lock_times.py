"""When the work under a lock must end, for ``zraft lock`` and singletons."""

from math import ceil, isfinite
from typing import NamedTuple

from zraft.client.leases import RENEWALS
from zraft.config import Config
from zraft.errors import ConfigError
from zraft.machines.kv.commands import LEASE_S_MAX


class LockTimes(NamedTuple):
    """The grace period, safety margin and clock drift that determine when work under a lock must stop.

    The margin and the drift are those configured for the job.
    """

    grace_ms: float
    margin_ms: float
    drift: float

    def certain_ms(self, ttl_s: float) -> float:
        """Return how long a lease is guaranteed to last, given the worst clock drift on both client and leader."""
        return ttl_s * 1_000 * (1 - self.drift) / (1 + self.drift)

    def until_ms(self, confirmed_ms: float, ttl_s: float) -> float:
        """Return by when the work must have ended, if the last confirmed keep-alive was sent at `confirmed_ms`."""
        return confirmed_ms + self.certain_ms(ttl_s) - self.margin_ms

    def shortest_ttl_s(self, outage_ms: float, renewals: int) -> float:
        """Return the minimum TTL with which the work survives an outage that begins just before a keep-alive."""
        # Each second of TTL gives `certain_ms(1)`, less the share that has passed when the next of `renewals` is due.
        return (self.grace_ms + self.margin_ms + outage_ms) / (self.certain_ms(1) - 1_000 / renewals)


def checked_times(config: Config, ttl_s: float, grace_s: float, names: tuple[str, str]) -> LockTimes:
    """Return the `LockTimes` for a lock; raise `ConfigError` if the TTL is too short to survive a leader failover.

    `names` are the names of the TTL and grace options, for error messages.
    """
    if not all(isinstance(each, int | float) for each in (ttl_s, grace_s)):
        raise ConfigError(f"{' and '.join(names)} must be numbers, not {ttl_s!r} and {grace_s!r}")
    # Each option with its value, for the messages.
    ttl = f"{names[0]} {ttl_s:g}"
    grace = f"{names[1]} {grace_s:g}"
    if not ttl_s <= LEASE_S_MAX or not isfinite(grace_s) or grace_s < 0:
        raise ConfigError(f"{ttl} {grace}: give seconds, at most {LEASE_S_MAX:,}")
    times = LockTimes(grace_s * 1_000, config.hooks.kill_margin_ms, config.hooks.clock_drift_max)
    # A failover may take two election timeouts and a heartbeat.
    shortest = times.shortest_ttl_s(2 * config.election.timeout_upper_ms + config.heartbeat.interval_ms, RENEWALS)
    if not 0 < shortest <= ttl_s:
        raise ConfigError(
            f"{ttl} is too short for {grace}, a change of leader and late clocks: "
            f"give {ceil(shortest * 10) / 10:.1f} or more"
        )
    return times
