"""The checksums of the answers to the newest log entries that this process has applied."""

import sys
import zlib
from collections.abc import Iterator

import msgspec

from zraft.machines.digest import PICKLE, digest_of_pickles
from zraft.machines.registry import DESCRIBERS
from zraft.machines.state import Result
from zraft.raft.types import Index
from zraft.wire.requests import Answer

KEPT_MAX = 1 << 16
"""How many checksums are kept at least, and sent at most: over ten seconds of the busiest cluster, in 256 KiB."""
SIZE = 4
"""Bytes of one checksum."""
PICKLES_MAX = 512
"""The most bytes of pickled answers per entry that are compared. Hashing their values takes up to 2 ms at this size."""
_DONE = int(Answer.DONE)
_PICKLE_BEGINS = bytes([_DONE, 0x80])
"""The prefix of a pickled answer. Searching all answers for it at once is faster than matching each."""
_NO_ANSWERS = bytes(SIZE)
_UNKNOWN = b"\xff" * SIZE
"""The placeholder for answers that cannot be compared. It matches every checksum."""
_encode = msgspec.msgpack.Encoder().encode


def checksum_of(result: Result, *, may_pickle: bool = False) -> bytes:
    """Return the checksum of the answers to one batch; `may_pickle` if they are those of a user's machine.

    The text of a refusal is left out: it may quote an exception, which versions of Python word differently.
    """
    # The first byte of an answer says whether the command was done. The rest is its result, which may be a pickle.
    answers = result.value if isinstance(result.value, list) else ()
    results = [answer if answer[0] == _DONE else None for answer in answers]
    if may_pickle and _PICKLE_BEGINS in b"".join(filter(None, results)):
        # Equal values can have different pickles, so a digest of the value takes the place of each pickle.
        pickles = {place: each for place, each in enumerate(results) if each and PICKLE.match(each, 1)}
        if sum(map(len, pickles.values())) > PICKLES_MAX:
            return _UNKNOWN
        for place, answer in pickles.items():
            results[place] = digest_of_pickles(answer[1:])
    return zlib.crc32(_encode(results), result.outcome).to_bytes(SIZE)


class Checksums:
    """The checksums of the answers to the entries from `first` to `last`. The first entry is the one after `after`."""

    def __init__(self, after: Index) -> None:
        self.first: Index = after + 1
        self._sums = bytearray()
        self._machines: list[str] = []
        """The machine of each entry; empty if it has no commands."""

    @property
    def last(self) -> Index:
        """The index of the newest entry that has a checksum."""
        return self.first + len(self._machines) - 1

    def add(self, machine: str, result: Result) -> None:
        """Append the checksum of the next entry's result; `machine` is empty if the entry has no commands."""
        if machine:
            self._sums += checksum_of(result, may_pickle=machine not in DESCRIBERS)  # It lists the built-in machines.
        else:
            self._sums += _NO_ANSWERS
        self._machines.append(sys.intern(machine))  # Otherwise each entry keeps a copy of the name.
        if len(self._machines) == 2 * KEPT_MAX:
            del self._sums[: KEPT_MAX * SIZE], self._machines[:KEPT_MAX]
            self.first += KEPT_MAX

    def of(self, index: Index) -> bytes:
        """Return the checksum of one entry; empty if it is not known."""
        found = self._between(index, index) if index >= self.first else b""
        return b"" if found == _UNKNOWN else found

    def after(self, index: Index) -> tuple[Index, bytes]:
        """Return the first index and the concatenated checksums of the newest entries after `index`."""
        first = max(index + 1, self.first, self.last + 1 - KEPT_MAX)
        return first, self._between(first, self.last)

    def mismatches(self, first: Index, others: bytes) -> Iterator[tuple[Index, str]]:
        """Yield index and machine of each entry whose checksum differs in `others`, which starts at `first`."""
        begin = max(first, self.first)
        end = min(first + len(others) // SIZE - 1, self.last)
        if begin > end:
            return
        theirs = others[(begin - first) * SIZE : (end + 1 - first) * SIZE]
        ours = self._between(begin, end)
        if theirs == ours:
            return
        # Read each checksum as one integer.
        pairs = zip(memoryview(ours).cast("I"), memoryview(theirs).cast("I"), strict=True)
        unknown = int.from_bytes(_UNKNOWN)
        for index, (own, other) in enumerate(pairs, begin):
            if own != other and unknown not in (own, other) and (machine := self._machines[index - self.first]):
                yield index, machine

    def _between(self, first: Index, last: Index) -> bytes:
        return bytes(self._sums[(first - self.first) * SIZE : (last + 1 - self.first) * SIZE])
