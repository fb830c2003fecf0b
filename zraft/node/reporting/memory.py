"""Warns in a node's log if the store's quota does not fit into memory, or if the store nears its quota.

The rule covers a full store whose keys are overwritten without a pause; ``scripts/soak -k without_end`` tests that.
Users' machines, waiting requests, unread answers and the answers that sessions keep come on top. A node that runs out
of memory exits, and says so. With msgspec up to 0.23, it may crash with SIGSEGV instead.
"""

from math import inf

from loguru import logger

from zraft.config import Config
from zraft.machines.quota import Quota
from zraft.system.resources import memory_limit

BASE_BYTES = 128 << 20
"""The memory that a node needs with an empty store: Python, the stacks of its threads, and messages in flight."""
COPIES = 7
"""How many copies of the data may be in memory.

They are in the state, in the log of three snapshot periods, in pages that change during a snapshot, and in
fragmentation.
"""
PERIODS = 12
"""How many times `snapshot_bytes` of log may also be in memory: a small store's log is several times its size."""
REPEAT_MS = 600_000.0
"""How often the log repeats that the store is nearly full."""
_MIB = 1 << 20


def needed_bytes(config: Config) -> int:
    """Return how much memory a node needs when its store is full; the manual has the same rule."""
    data = config.limits.store_bytes_max + config.limits.history_bytes_max
    return BASE_BYTES + COPIES * data + PERIODS * config.storage.snapshot_bytes


def check(config: Config) -> None:
    """Log a warning if a full store would need more memory than this process may have."""
    limit = memory_limit()
    needed = needed_bytes(config)
    if limit is not None and limit.bytes < needed:
        logger.warning(
            "the quota does not fit the memory: a full store needs {:,} MiB, and {} is {:,} MiB; lower"
            " limits.store_bytes_max or limits.history_bytes_max, or give the node more (zraft help limits)",
            -(-needed // _MIB),  # Rounded up.
            limit.source,
            limit.bytes // _MIB,
        )


class QuotaLog:
    """Logs that the store is nearly full, from time to time."""

    def __init__(self) -> None:
        self._logged_at = -inf

    def look(self, quota: Quota, now: float) -> None:
        """Log the warning of the quota, unless that was done a short while ago."""
        if now >= self._logged_at + REPEAT_MS and (warning := quota.warning()):
            self._logged_at = now
            logger.warning("{}", warning)
