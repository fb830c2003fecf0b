"""Snapshots of the catalog: consistent, in chunks, and equal to the log before them."""

import pytest
from hypothesis import given, settings

from tests.machines.catalog.catalog_rig import Book
from tests.machines.catalog.catalog_steps import STEPS, Step, begun, tried
from zraft.client.catalog import Metadata
from zraft.errors import InvalidRequest
from zraft.machines.catalog import commands
from zraft.machines.catalog.commands import Events, Fetch, TopicKey

pytestmark = pytest.mark.long


@settings(max_examples=300)
@given(STEPS, STEPS)
def test_restored_catalog_behaves_like_original(before: list[Step], after: list[Step]) -> None:
    book = begun()
    for step in before:
        tried(book, step)
    other = book.restored()
    assert other.chunks() == book.chunks()
    for step in after:
        tried(book, step)
        tried(other, step)
    assert other.chunks() == book.chunks()
    assert other.fetch() == book.fetch()


def test_snapshot_ignores_later_changes_and_has_chunks() -> None:
    book = Book()
    for number in range(1_200):
        book.topic(f"t{number}")
    before, taken = book.chunks(), book.catalog.snapshot()
    book.delete(TopicKey("t0"))
    book.topic("new")
    assert list(taken) == before
    assert len(before) == 7, "two heads, two chunks of events and three of records"
    assert max(map(len, before)) < 128 << 10


def test_restore_without_chunks_empties_catalog() -> None:
    book = Book()
    book.topic("t")
    book.catalog.restore(())
    assert book.fetch() == Metadata(0, [], [], [], [], [], [])
    assert book.broker(1).epoch == 0


def test_leap_skips_revisions_and_requires_full_fetch() -> None:
    book = Book()
    book.topic("a")
    known = book.fetch()
    book.catalog.leap(1_000_000)
    book.catalog.restore(iter(book.chunks()))
    assert book.revision == 1_000_001
    book.topic("b")
    assert book.revision == 1_000_002
    for since in (known.revision, 7):
        with pytest.raises(InvalidRequest, match="is too old: deletions up to revision 1000001 are forgotten"):
            book.catalog.query(commands.encode(Fetch(since=since)))
    assert [topic.name for topic in book.fetch().topics] == ["a", "b"]
    page = commands.decode_events(book.catalog.query(commands.encode(Events(after=1))))
    assert [event.revision for event in page.events] == [1_000_002], "the gap is no hole in the events"
    assert len(commands.decode_events(book.catalog.query(commands.encode(Events()))).events) == 2
