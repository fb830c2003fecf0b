"""Sets of key ranges, and an index that finds the ranges which a key may be in. Nodes and clients use them for watches.

A range is a pair of its first key and its exclusive end. An empty end means that the range has no upper bound. The
*stem* of a range is a prefix that all its keys share.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from operator import itemgetter

from zraft.text import common_prefix

STEM_BYTES_MAX = 128
"""Longer stems are truncated, to limit the number of distinct lengths that a lookup must try."""
_START = itemgetter(0)


def merged(ranges: Iterable[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Return the same keys as ranges in order that do not overlap."""
    found: list[tuple[bytes, bytes]] = []
    for start, end in sorted(ranges):
        if found and (not found[-1][1] or start <= found[-1][1]):  # The last range is unbounded, or reaches this one.
            last_start, last_end = found[-1]
            joint_end = b"" if not last_end or not end else max(last_end, end)
            found[-1] = last_start, joint_end
        else:
            found.append((start, end))
    return found


def is_in(ranges: Sequence[tuple[bytes, bytes]], key: bytes) -> bool:
    """Return whether a key is in one of some ranges, which are in order and do not overlap."""
    at = bisect_right(ranges, key, key=_START) - 1
    if at < 0:
        return False
    end = ranges[at][1]
    return key < end or not end


def stem_of(start: bytes, end: bytes) -> bytes:
    """Return a prefix that all keys of a range share. For a single key or a prefix range, it is that key or prefix."""
    at = len(end) - 1
    if end and end.startswith(start):
        stem = start
    elif 0 <= at < len(start) and start[:at] == end[:at] and start[at] + 1 == end[at]:
        stem = start[: at + 1]  # The end is this prefix with its last byte incremented.
    else:
        stem = common_prefix(start[:STEM_BYTES_MAX], end[:STEM_BYTES_MAX])
    return stem[:STEM_BYTES_MAX]


class RangeIndex[Owner: Hashable]:
    """Owners of key ranges, indexed by the `stem_of` each range.

    The cost of a lookup grows with the number of distinct stem lengths, not of stems.
    """

    def __init__(self) -> None:
        self._owners: dict[bytes, dict[Owner, None]] = {}
        """The owners of each stem, as an ordered set."""
        self._lengths: Counter[int] = Counter()
        """The number of stems of each length."""

    def add(self, stem: bytes, owner: Owner) -> None:
        """Note that an owner has a range with this stem."""
        if stem not in self._owners:
            self._owners[stem] = {}
            self._lengths[len(stem)] += 1
        self._owners[stem][owner] = None

    def remove(self, stem: bytes, owner: Owner) -> None:
        """Undo `add`."""
        del self._owners[stem][owner]
        if not self._owners[stem]:
            del self._owners[stem]
            self._lengths[len(stem)] -= 1
            if not self._lengths[len(stem)]:
                del self._lengths[len(stem)]

    def groups(self, keys: Sequence[bytes]) -> Iterator[tuple[list[int], Iterable[Owner]]]:
        """Yield the positions of the keys that begin with a stem, and the owners of that stem.

        A range can contain a key only if its owner is yielded for that key.
        """
        for length in sorted(self._lengths):  # Stems are added in the order of a set, which differs in each process.
            stems = list(map(itemgetter(slice(length)), keys))  # A fast form of ``key[:length]`` for each key.
            if self._owners.keys().isdisjoint(stems):
                continue
            places: defaultdict[bytes, list[int]] = defaultdict(list)
            for at, stem in enumerate(stems):
                if len(stem) == length and stem in self._owners:
                    places[stem].append(at)
            for stem, found in places.items():
                yield found, self._owners[stem]
