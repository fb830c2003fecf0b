"""Work that can pause, so that a node sends its heartbeats in time however long a request takes.

Such work is a generator. It has a bare ``yield`` wherever it may be paused, and returns its result. Its driver decides
when to go on (`zraft.replica.budget`). The work itself never learns of a pause, so no result depends on a clock.
"""

from collections.abc import Generator, Iterable, Iterator
from itertools import islice

type Work[Item] = Generator[None, None, Item]
SLICE_ITEMS = 256
"""How many keys, changes or commands are handled between two possible pauses: about a millisecond of work."""
_FIRST_SLICE_ITEMS = 4


def finish[Item](work: Work[Item]) -> Item:
    """Do work without a pause, and return its result."""
    try:
        while True:
            next(work)
    except StopIteration as end:
        result: Item = end.value
        return result


def sliced[Item](items: Iterable[Item]) -> Iterator[list[Item]]:
    """Yield the items in short lists. The first lists are shorter still, since many readers stop early."""
    remaining = iter(items)
    length = _FIRST_SLICE_ITEMS
    while part := list(islice(remaining, length)):
        yield part
        length = min(4 * length, SLICE_ITEMS)
