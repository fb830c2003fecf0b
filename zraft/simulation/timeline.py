"""Virtual time, the clocks of simulated hosts, and seeded randomness.

Virtual time is a heap of planned events. An event takes no time: `now` changes only when the next event is taken off
the heap. Events with the same time happen in the order in which they were planned.

The *trace* is a hash over all events that have happened. Two runs with the same trace have behaved the same.
"""

from collections.abc import Callable
from hashlib import blake2b
from heapq import heappop, heappush
from random import Random
from struct import Struct
from typing import Final

Action = Callable[[], object]
"""What an event does. It returns `STALE` if it has become obsolete and did nothing."""
STALE: Final = "stale"
"""The result of an obsolete event, such as a timer that was reset. It is neither counted nor added to the trace."""
SAMPLE_EVENTS: Final = 1_000
"""The trace is sampled every this many events, to show where two runs begin to differ."""
_stamp = Struct("<dQ").pack


class Timeline:
    """Planned events, and a hash over all events that have happened.

    Attributes
    ----------
    now : float
        Milliseconds of true time since the simulation began. No node can read it.
    events : int
        Number of events that have happened.
    samples : list of str
        The trace after each `SAMPLE_EVENTS` events.
    """

    def __init__(self) -> None:
        self.now = 0.0
        self.events = 0
        self.samples: list[str] = []
        self._heap: list[tuple[float, int, Action]] = []
        """Each planned event as its time, its number and its action."""
        self._planned = 0
        """How many events were ever planned. Their numbers order events with the same time."""
        self._trace = blake2b(digest_size=8)
        self.note = self._trace.update
        """Adds bytes to the trace. They must be the same in each run of a seed."""

    def at(self, time_ms: float, action: Action) -> None:
        """Plan `action` for `time_ms`. If that has passed, it happens at the current time."""
        self._planned += 1
        heappush(self._heap, (time_ms, self._planned, action))

    def after(self, delay_ms: float, action: Action) -> None:
        """Plan `action` for `delay_ms` from now."""
        self.at(self.now + delay_ms, action)

    @property
    def next_at(self) -> float:
        """Time of the next event; infinite if none is planned."""
        return self._heap[0][0] if self._heap else float("inf")

    def step(self) -> None:
        """Take the next event off the heap and carry it out. There must be one."""
        due, number, action = heappop(self._heap)
        self.now = max(self.now, due)
        if action() is STALE:
            return
        self.note(_stamp(due, number))
        self.events += 1
        if self.events % SAMPLE_EVENTS == 0:
            self.samples.append(self.trace)

    @property
    def trace(self) -> str:
        """The hash over everything so far, as 16 hexadecimal digits."""
        return self._trace.hexdigest()


class HostClock:
    """The clock of one host; implements `Clock`. It may run fast or slow, and its wall time may jump.

    It continues while processes start and stop, and while the host is suspended.

    `offset_ms` is what the clock shows at true time 0. It differs between hosts, as they do not start at the same time.
    """

    def __init__(self, timeline: Timeline, offset_ms: float) -> None:
        self._timeline = timeline
        self._since = 0.0
        """True time at which the current `rate` began."""
        self._shown = offset_ms
        """What the clock showed at `_since`."""
        self.rate = 1.0
        """Milliseconds on this clock per millisecond of true time."""
        self.wall_offset_ms = 1_700_000_000_000
        """Difference between wall time and `now_ms`."""

    def now_ms(self) -> float:
        """Return the milliseconds since the host started."""
        return self._shown + (self._timeline.now - self._since) * self.rate

    def wall_ms(self) -> int:
        """Return the milliseconds since 1970 by this host's wall clock."""
        return int(self.now_ms()) + self.wall_offset_ms

    def true_time(self, shown_ms: float) -> float:
        """Return the true time at which the clock will show `shown_ms`, at its current rate."""
        return self._since + (shown_ms - self._shown) / self.rate

    def run_at(self, rate: float) -> None:
        """Change the rate from now on."""
        self._shown = self.now_ms()
        self._since = self._timeline.now
        self.rate = rate


class SeededRandom:
    """Random generators by name, all derived from one seed.

    Each part of a simulation has its own generator, so an additional draw in one part changes nothing in the others.
    The same seed and name give the same numbers in every process, independent of PYTHONHASHSEED: `random.seed` hashes
    strings by SHA-512.
    """

    def __init__(self, seed: int) -> None:
        self._seed = seed
        self._generators: dict[str, Random] = {}

    def of(self, name: str) -> Random:
        """Return the generator of that name; the same object every time."""
        found = self._generators.get(name)
        if found is None:
            found = self._generators[name] = Random(f"{self._seed}/{name}")  # noqa: S311 - not for cryptography
        return found


def log_uniform(random: Random, low: float, high: float) -> float:
    """Draw between two positive bounds, with the same probability for each order of magnitude."""
    return float(low * (high / low) ** random.random())


def chance(random: Random, probability: float) -> bool:
    """Return True with `probability`."""
    return random.random() < probability
