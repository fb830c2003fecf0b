"""Clients of a simulation that watch the key-value store, with the product's code of `zraft.client.watches`.

Such a client has one *lasting* watch for the whole simulation, and *passing* watches that begin and end. So its watches
overlap in keys and are at different revisions. `checkers.watches` compares what each has shown with the log.
"""

from functools import partial

import msgspec

from zraft.client.watches import Watch
from zraft.errors import Compacted
from zraft.machines.kv import commands as kv
from zraft.simulation.client_process import ClientProcess
from zraft.simulation.context import Context
from zraft.simulation.timeline import chance
from zraft.simulation.watcher import SimulatedWatcher

LASTING = ((b"", b""), (b"k", b"l"), (b"w2", b"w5"))
"""Ranges of keys; each client watches one of them all the time."""
PASSING = (
    *LASTING,
    (b"k1", b"k1\0"),
    (b"k2", b"lock0"),
    (b"lock/", b"lock0"),
    (b"w1", b"w2"),
    (b"w3", b"w3\0"),
    (b"w4", b""),
)
"""The key ranges of passing watches. They lie within the lasting ranges, next to them, and across their ends."""
PASSING_MAX = 3
"""The most passing watches that a client has at a time."""
CHANGE_TIMEOUTS = 5
"""The mean time until a client begins or ends a passing watch, in election timeouts."""
FIRST_REVISION = 2
EARLIER_MAX = 30
"""How many revisions before the position of the lasting watch a new watch may begin."""
LATER_MAX = 3
"""How many revisions after that position it may begin."""


class Seen(msgspec.Struct):
    """What one watch has shown."""

    watch: Watch
    first: int
    """Its first revision."""
    changes: list[kv.Change] = []
    compacted: int = 0
    """If a compaction has ended it: the oldest revision that was still known."""


class WatchClient:
    """One client.

    Attributes
    ----------
    seen : list of Seen
        What each of its watches has shown.
    """

    def __init__(self, context: Context, number: int) -> None:
        self._context = context
        self._random = context.random.of(f"watch-client/{number}")
        self.name = f"w{number}"
        self.seen: list[Seen] = []
        self._process = ClientProcess(context)
        self._watcher = SimulatedWatcher(context, self._process, self.name)
        self._lasting = self._watch(*LASTING[number % len(LASTING)], FIRST_REVISION)
        self._passing: list[Watch] = []

    def start(self) -> None:
        """Begin or end a watch now and then."""
        delay_ms = self._random.expovariate(1 / (CHANGE_TIMEOUTS * self._context.plan.election_upper_ms))
        self._process.after(delay_ms, self._change)

    def lacks(self, revision: int) -> bool:
        """Return whether an open watch has not come to that revision yet."""
        return any(watch.next <= revision for watch in (self._lasting, *self._passing) if not watch.is_closed)

    def _change(self) -> None:
        """End a passing watch or begin one, and schedule the next change."""
        if len(self._passing) > self._random.randrange(PASSING_MAX):
            self._passing.pop(self._random.randrange(len(self._passing))).close()
        else:
            first = max(FIRST_REVISION, self._lasting.next + self._random.randint(-EARLIER_MAX, LATER_MAX))
            self._passing.append(self._watch(*self._random.choice(PASSING), first))
        self.start()

    def _watch(self, start: bytes, end: bytes, first: int) -> Watch:
        watch = self._watcher.watch(start, end, first, previous=chance(self._random, 0.3))
        self.seen.append(Seen(watch, first))
        watch.on_change = partial(self._read, self.seen[-1])
        return watch

    def _read(self, seen: Seen) -> None:
        """Note what a watch shows. After a compaction, the lasting one begins again with what is still known."""
        watch = seen.watch
        try:
            while (change := watch.take(0)) is not None:
                seen.changes.append(change)
        except Compacted as error:
            seen.compacted = error.revision
            if watch is self._lasting:
                self._lasting = self._watch(watch.start, watch.end, error.revision)
