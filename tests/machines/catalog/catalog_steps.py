"""Random histories of a small catalog, which soon forgets deletions."""

from collections.abc import Callable
from typing import Any

from hypothesis import strategies as st

from tests.machines.catalog.catalog_rig import Book, change_producer, change_topic
from zraft.errors import InvalidRequest
from zraft.machines.catalog.commands import Bounds, BrokerKey, PartitionKey, ProducerKey, TopicKey

SMALL = Bounds(registration_changes_max=3, deletions_max=5)
Step = Callable[[Book], Any]
"""One command, which may be refused."""
FEW = st.integers(0, 2)


def begun() -> Book:
    """Return a catalog with records of every kind, so that most random commands are valid."""
    book = Book(SMALL)
    for number in range(3):
        book.broker(number)
        book.topic(f"t{number}")
        book.partition(f"t{number}", 0, [number])
        book.producer(number, 0)
    return book


def tried(book: Book, act: Step) -> None:
    """Apply a command, even if it is refused."""
    try:
        act(book)
    except InvalidRequest:
        return


ACTS: list[Callable[[int, int], Step]] = [
    lambda a, b: lambda book: book.broker(a, port=1 + b),
    lambda a, b: lambda book: book.change_broker(a, port=1 + b),
    lambda a, b: lambda book: book.topic(f"t{a}"),
    lambda a, b: lambda book: book.send(change_topic(f"t{a}", f"t{b}")),
    lambda a, b: lambda book: book.partition(f"t{a}", b, [a, b][: 1 + (a != b)]),
    lambda a, b: lambda book: book.change_partition((f"t{a}", b), adding_replicas=(a,)),
    lambda a, b: lambda book: book.producer(a, b),
    lambda a, b: lambda book: book.send(change_producer((a, b))),
    lambda a, b: lambda book: book.delete(BrokerKey(a)),
    lambda a, b: lambda book: book.delete(TopicKey(f"t{a}")),
    lambda a, b: lambda book: book.delete(PartitionKey((f"t{a}", b))),
    lambda a, b: lambda book: book.delete(ProducerKey((a, b))),
]
STEPS = st.lists(st.builds(lambda act, a, b: act(a, b), st.sampled_from(ACTS), FEW, FEW), max_size=60)
