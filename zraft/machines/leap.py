"""The number at which terms, indexes and revisions continue after a recovery or a restore.

The recovered state may be older than what clients have seen, by an unknown amount. A fencing token is a term, the
number of a session is an index, and a lock is a revision; none of these may be given out twice. So they *leap* (skip
ahead) to the time in microseconds since 1970. No cluster commits a million changes per second, so the clock stays ahead
of every earlier generation, known or not. The numbers stay below 2**53, which JSON and Prometheus hold exactly.
"""

from random import Random

from zraft.errors import ConfigError
from zraft.wire.generations import LEAP_MIN, Generation

NUMBER_MAX = 1 << 53
TARGET_MAX = NUMBER_MAX - 10**15
"""The highest number to leap to: the year 2223 in microseconds. The numbers above it are left for normal use."""
SPREAD = 1_000
"""The limit of the random amount that is added, so that two hosts differ even if their clocks show the same time."""


def leap_target(highest: int, clock_us: int, random: Random) -> int:
    """Return the number to leap to: the clock, or at least `LEAP_MIN` above the `highest` number that is known.

    Raises
    ------
    ConfigError
        The clock is centuries ahead, or it was that far ahead at an earlier leap.
    """
    least = highest + LEAP_MIN
    if clock_us >= least:
        target = clock_us + random.randrange(SPREAD)
    else:
        # Without a usable clock, only chance keeps the tokens of two recoveries from the same log apart.
        target = least + random.randrange(LEAP_MIN)
    if target > TARGET_MAX:
        raise ConfigError(f"fencing tokens would continue at {target}, too near 2^53; correct the clock of this host")
    return target


def new_generation(target: int, random: Random) -> Generation:
    """Return the generation of a recovery that leaps to `target`."""
    return Generation(target, random.randrange(1, NUMBER_MAX))
