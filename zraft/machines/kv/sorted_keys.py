"""An ordered set of keys, in which adding a key, finding a range and counting one are cheap."""

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import chain, islice

from zraft.machines.work import Work

ROW_KEYS = 1_000
"""Keys in a row of `SortedKeys`; a row is split when it exceeds twice this number."""
RUN_KEYS = 5_000
"""How many keys `in_order` sorts without a pause."""


class SortedKeys:
    """An ordered set of keys, kept in short rows so that adding one is cheap.

    Sorting a million keys for each listing would take a second. A node cannot delay its heartbeats for that long.
    """

    def __init__(self, keys: Iterable[bytes] = ()) -> None:
        ordered = sorted(keys)
        self._rows = [ordered[at : at + ROW_KEYS] for at in range(0, len(ordered), ROW_KEYS)] or [[]]
        self._bounds = [b"", *(row[0] for row in self._rows[1:])]
        """Lower bound of the keys in each row."""

    def add(self, key: bytes) -> None:
        """Add a key, which must not be in the set."""
        number = bisect_right(self._bounds, key) - 1
        row = self._rows[number]
        insort(row, key)
        if len(row) > 2 * ROW_KEYS:
            self._rows.insert(number + 1, row[ROW_KEYS:])
            self._bounds.insert(number + 1, row[ROW_KEYS])
            del row[ROW_KEYS:]

    def remove(self, key: bytes) -> None:
        """Remove a key, which must be in the set."""
        number = bisect_right(self._bounds, key) - 1
        row = self._rows[number]
        del row[bisect_left(row, key)]
        if not row and number:  # The first row stays, even if it is empty.
            del self._rows[number], self._bounds[number]

    def since(self, key: bytes) -> Iterator[bytes]:
        """Return all keys from `key` on, in order; `key` itself only if it is in the set."""
        number, at = self._place(key)
        rest_of_row = islice(self._rows[number], at, None)
        return chain(rest_of_row, chain.from_iterable(islice(self._rows, number + 1, None)))

    def before(self, key: bytes) -> Iterator[bytes]:
        """Yield all keys before `key`, the last one first; with an empty `key`, all keys."""
        number, at = self._place(key) if key else (len(self._rows) - 1, len(self._rows[-1]))
        yield from reversed(self._rows[number][:at])
        for earlier in range(number - 1, -1, -1):
            yield from reversed(self._rows[earlier])

    def count(self, start: bytes, end: bytes) -> int:
        """Return the number of keys from `start` up to, but not including, `end`. An empty `end` means no bound."""
        if end and end <= start:
            return 0
        first, begin = self._place(start)
        last, stop = self._place(end) if end else (len(self._rows) - 1, len(self._rows[-1]))
        return sum(map(len, self._rows[first:last])) - begin + stop

    def _place(self, key: bytes) -> tuple[int, int]:
        """Return row and position of the first key that is not before `key`."""
        number = bisect_right(self._bounds, key) - 1
        return number, bisect_left(self._rows[number], key)


def in_order(keys: Iterable[bytes]) -> Work[Iterator[bytes]]:
    """Sort any number of keys. Runs of them are sorted here, and merged while the result is read."""
    remaining = iter(keys)
    runs = []
    while run := sorted(islice(remaining, RUN_KEYS)):
        runs.append(run)
        yield
    return merge(*runs)


def within(keys: Sequence[bytes], start: bytes, end: bytes) -> range:
    """Return the positions of sorted keys that are in a range; an empty `end` is the end of all keys."""
    return range(bisect_left(keys, start), bisect_left(keys, end) if end else len(keys))
