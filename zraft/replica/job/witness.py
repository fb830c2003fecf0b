"""Writes down each run of the job that this node hears of, its own too. No I/O."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from math import inf

from msgspec.structs import replace

from zraft.raft.types import NodeId, Term
from zraft.wire.endings import Ending
from zraft.wire.run_record import REFRESH_MS, RunKey, RunRecord

WRITE_AFTER_MS = 250
"""How long news waits, so that no record is written while the next run is being started."""
REWRITE_MS = 600_000
"""How often an open run is written although nothing has happened. That bounds its end if all hosts lose power."""
READINGS_MAX = 30
"""How many readings of another node's clock are kept. The one that has travelled the fastest counts.

Each second has one at most, so that the old messages that a frozen node finds do not displace all others.
"""


class Witness:
    """Keeps the newest copy of each record, and publishes it when it has news. The event file has those `written`."""

    def __init__(self, publish: Callable[[RunRecord], None], written: Iterable[RunRecord] = ()) -> None:
        self._publish = publish
        self._known: dict[NodeId, dict[RunKey, RunRecord]] = defaultdict(dict)
        self._unwritten: dict[RunKey, RunRecord] = {}
        self._skews_ms: dict[NodeId, dict[float, int]] = defaultdict(dict)
        """The readings of each node's clock, by the second in which they were taken."""
        self.due_at = inf
        """When to call `write`."""
        self.take(written)
        self._unwritten.clear()

    def take(self, runs: Iterable[RunRecord]) -> bool:
        """Keep the copies that know more than the last ones; return whether one has news."""
        has_news = False
        for run in runs:
            known = self._known[run.node]
            before = known.get(run.key)
            if before is None or before.knowledge < run.knowledge:
                known[run.key] = self._unwritten[run.key] = run
                self._known[run.node] = {key: known[key] for key in sorted(known)[-2:]}
                has_news |= before is None or _news(before) != _news(run)
        return has_news

    def heard(self, runs: Sequence[RunRecord], now: float, wall_ms: int) -> None:
        """Take the newest runs of another node. One that has just been refreshed shows that node's clock."""
        for run in runs:
            before = self._known[run.node].get(run.key)
            if before is not None and not (before.ending or run.ending) and run.until_ms > before.until_ms:
                self._unwritten[run.key] = run
                self.read_clock(run.node, wall_ms - run.until_ms, now)
        if self.take(runs):
            self.write_soon(now)

    def read_clock(self, node: NodeId, skew_ms: int, now: float) -> None:
        """Note that this node's clock is ahead of that of `node` by this time at most."""
        readings = self._skews_ms[node]
        if not readings:
            self.write_soon(now)
        second = now // REFRESH_MS
        readings[second] = min(skew_ms, readings.get(second, skew_ms))
        if len(readings) > READINGS_MAX:
            del readings[min(readings)]

    def died(self, term: Term, now: float) -> None:
        """Note what the guard of a run's node has proved: that the node's process has ended."""
        runs = [run for known in self._known.values() for run in known.values() if run.term == term and not run.ending]
        if self.take(replace(run, ending=Ending.NODE_DIED.value) for run in runs):
            self.write_soon(now)

    def write_soon(self, now: float) -> None:
        """Have `write` called, if a run has lasted longer than the event file says."""
        if self._unwritten:
            self.due_at = min(self.due_at, now + WRITE_AFTER_MS)

    def write(self) -> None:
        """Publish all that is not written yet."""
        for run in self._unwritten.values():
            self._publish(replace(run, skew_ms=min(self._skews_ms[run.node].values(), default=None)))
        self._unwritten.clear()
        self.due_at = inf


def _news(run: RunRecord) -> tuple[bool, str, bool, bool, int]:
    """Return the part of a record whose change is worth an event."""
    return run.is_over, run.ending, run.ready_ms is None, run.needed_sigkill, run.until_ms // REWRITE_MS
