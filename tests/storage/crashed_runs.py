"""One script of writes, cut off at each of its crash points."""

from functools import cache
from itertools import count

from tests.storage.crashfs import CrashFS
from tests.storage.logmodel import State, entry, open_log, write
from zraft.raft.types import EntryId, HardState
from zraft.simulation.disk import Ended
from zraft.storage import Storage


class Run:
    """A scripted sequence of writes, and what was acknowledged before the power loss."""

    def __init__(self, fs: CrashFS) -> None:
        self.fs = fs
        self.states = [State()]
        """The state after each acknowledged write."""
        self.in_flight: State | None = None
        """The state after the write under way."""

    def live(self) -> None:
        """Open, write, begin segments, truncate, close, open again, and write more; `Ended` may end it anywhere."""
        storage = open_log(self.fs)
        self._write(storage, write(hard_state=HardState(1, "n1")))
        self._write(storage, write(entry(1), entry(2, data=bytes(1_300)), entry(3)))
        for index in range(4, 8):
            self._write(storage, write(entry(index, data=bytes([index]) * 1_100)))
            storage.prepare()
            if index % 2:
                storage.settle()
        self._write(
            storage, write(entry(6, term=2), truncate_from=6, hard_state=HardState(2, None)), write(entry(7, 2))
        )
        storage.close()
        storage = open_log(self.fs)
        self._write(storage, write(hard_state=HardState(2, "n3")))
        storage.settle()
        self._write(storage, write(entry(7, 3), truncate_from=7, hard_state=HardState(3)))
        for index in range(8, 11):
            self._write(storage, write(entry(index, 3, bytes([index]) * 2_000)))
            storage.prepare()
        self._write(storage, write(entry(11, 3, bytes(9_000)), entry(12, 3)))
        for index in range(13, 25):
            self._write(storage, write(entry(index, 3, bytes([index]) * 2_400)))
            if index % 4 == 0:
                self._write(storage, write(begins_after=EntryId(3, index - 3)))
            storage.prepare()
        while storage.prepare():
            pass
        self._write(storage, write(begins_after=EntryId(3, 40)), write(entry(41, 4), hard_state=HardState(4)))
        storage.settle()
        storage.close()

    def _write(self, storage: Storage, *writes) -> None:
        self.in_flight = self.states[-1].after(*writes)
        storage.write(writes)
        self.states.append(self.in_flight)
        self.in_flight = None

    def allowed(self) -> list[State]:
        """List what recovery may return: all acknowledged writes, and the one under way completely or not at all."""
        return [self.states[-1], *([self.in_flight] if self.in_flight else [])]


def crashed_at(point: int) -> Run | None:
    """Run until crash point `point`; return None if the script ends before."""
    run = Run(CrashFS())
    run.fs.crash_at = point
    try:
        run.live()
    except Ended:
        return run
    return None


@cache
def every_crash() -> list[Run]:
    """Return a run for each point at which the power may fail; the last one ends by itself."""
    runs = []
    for point in count(1):
        run = crashed_at(point)
        if run is None:
            return runs
        runs.append(run)
    raise AssertionError("a script without an end")
