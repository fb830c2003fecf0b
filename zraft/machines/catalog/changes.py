"""The records and events of the catalog in the order of their revisions, for fetches and snapshots.

The `Ledger` has the records, also deleted ones. The `Journal` has one event for each revision. Its wall-clock times are
the same on every node: a leader's ballot has the time of its own clock, and cluster time tells how much has passed
since then. If the clock of the next leader is behind, this time goes back. The revision never does.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import islice

import msgspec

from zraft.machines.catalog.commands import EVENTS_PER_PAGE_MAX, PAGE_RECORDS_MAX, Bounds, Events, EventsPage, Page
from zraft.machines.catalog.records import (
    KINDS,
    Broker,
    Deleted,
    Happened,
    Known,
    Partition,
    Producer,
    Record,
    RegistrationChange,
    Topic,
)
from zraft.machines.machine import Applied
from zraft.wire.decoding import lazy_decoder

_CHUNK_ROWS = 500
"""Rows in one chunk of a snapshot: about 50 KiB, or a few times that for the largest records."""
_ROWS_READ_MAX = 20_000
"""A page ends after this many rows, even if few of them match, so that a query does not block the node for long."""


class Row(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An existing or deleted record."""

    revision: int
    """The revision of the catalog that last changed it."""
    known: Known


class _JournalHead(msgspec.Struct, frozen=True, array_like=True):
    """The state of a `Journal` except its events."""

    wall_ms: int = 0
    """Time of the last election by the clock of the new leader, in milliseconds since 1970."""
    time_ms: int = 0
    """Cluster time of that election."""
    chunks: int = 0
    """In a snapshot: the number of chunks with events that follow."""


_encode = msgspec.msgpack.Encoder().encode
_decode_ledger_head = lazy_decoder(tuple[int, int])
_decode_rows = lazy_decoder(list[Row])
_decode_journal_head = lazy_decoder(_JournalHead)
_decode_events = lazy_decoder(list[Happened])


class Ledger:
    """All records, existing and deleted, ordered by the revision of their last change.

    Rows are immutable, so a snapshot is a list of references and copies no data.
    """

    def __init__(self, bounds: Bounds) -> None:
        self._bounds = bounds
        self.revision = 0
        """Increases by one with each command that changed something."""
        self.forgotten = 0
        """The revision of the newest forgotten deletion."""
        self._rows: dict[str, Row] = {}
        """By uuid of the record, ordered by last change."""
        self._deleted: deque[str] = deque()
        """Uuids of deleted records, oldest deletion first."""
        self._changes: deque[str] = deque()
        """Uuids of registration changes, oldest first."""
        self._in_order: list[Row] | None = None
        """All rows as a list, never modified; None after a change, until the next read builds it again."""

    def get(self, uuid: str) -> Record | None:
        """Return an existing record, or None."""
        row = self._rows.get(uuid)
        return None if row is None or isinstance(row.known, Deleted) else row.known

    def records(self) -> Iterator[Record]:
        """Return every existing record."""
        return (row.known for row in self._rows.values() if not isinstance(row.known, Deleted))

    def put(self, record: Record, time_ms: int) -> None:
        """Add or replace a record at the current revision; delete the oldest registration change if over the limit."""
        self._set(record.uuid, record)
        if type(record) is RegistrationChange:
            self._changes.append(record.uuid)
            if len(self._changes) > self._bounds.registration_changes_max:
                oldest = self.get(self._changes[0])
                assert oldest is not None, "a registration change is deleted nowhere else"
                self.delete(oldest, time_ms)

    def delete(self, record: Record, time_ms: int) -> None:
        """Mark a record as deleted at the current revision; forget the oldest deletion if there are too many."""
        kind = KINDS[type(record)]
        self._set(record.uuid, Deleted(kind, record.uuid, self.revision, time_ms, record))
        if type(record) is RegistrationChange:
            self._changes.popleft()
        self._deleted.append(record.uuid)
        if len(self._deleted) > self._bounds.deletions_max:
            self.forgotten = self._rows.pop(self._deleted.popleft()).revision

    def _set(self, uuid: str, known: Known) -> None:
        self._rows.pop(uuid, None)
        self._rows[uuid] = Row(self.revision, known)
        self._in_order = None

    def _ordered(self) -> list[Row]:
        if self._in_order is None:
            self._in_order = list(self._rows.values())
        return self._in_order

    def page(self, after: int, wanted: Callable[[Record], bool]) -> Page:
        """Return the next page of `wanted` records that changed after `after`; never splits a revision."""
        rows = self._ordered()
        first = at = bisect_right(rows, after, key=lambda row: row.revision)
        records: list[Record] = []
        deleted: list[Deleted] = []
        until = after
        while at < len(rows):
            row = rows[at]
            full = len(records) + len(deleted) >= PAGE_RECORDS_MAX or at - first >= _ROWS_READ_MAX
            # `until` is the revision of the previous row, so a full page ends only between two revisions.
            if full and row.revision != until:
                return Page(self.revision, until, self.forgotten, records, deleted)
            known = row.known
            until = row.revision
            if isinstance(known, Deleted):
                if wanted(known.record):
                    deleted.append(known)
            elif wanted(known):
                records.append(known)
            at += 1
        return Page(self.revision, self.revision, self.forgotten, records, deleted)

    def leap(self, by: int) -> None:
        """Skip `by` revisions, and forget all deletions, since others may have happened in the skipped revisions."""
        self.revision += by
        self.forgotten = self.revision

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call: a chunk with `revision` and `forgotten`, then chunks of rows."""
        return _ledger_chunks((self.revision, self.forgotten), self._ordered())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of a snapshot."""
        remaining = iter(chunks)
        head = next(remaining, None)
        revision, forgotten = (0, 0) if head is None else _decode_ledger_head(head)
        rows = [row for chunk in remaining for row in _decode_rows(chunk)]
        self.revision = revision
        self.forgotten = forgotten
        self._rows = {row.known.uuid: row for row in rows}
        self._deleted = deque(row.known.uuid for row in rows if isinstance(row.known, Deleted))
        self._changes = deque(row.known.uuid for row in rows if type(row.known) is RegistrationChange)
        self._in_order = rows


def _ledger_chunks(head: tuple[int, int], rows: list[Row]) -> Iterator[bytes]:
    yield _encode(head)
    for at in range(0, len(rows), _CHUNK_ROWS):
        yield _encode(rows[at : at + _CHUNK_ROWS])


class Journal:
    """The newest events, oldest first.

    `events_max` must be the same on every node.
    """

    def __init__(self, events_max: int) -> None:
        self._events: deque[Happened] = deque(maxlen=events_max)
        self._head = _JournalHead()

    def elected(self, wall_ms: int, time_ms: int) -> None:
        """Use the clock of a new leader from here on."""
        self._head = _JournalHead(wall_ms, time_ms)

    def add(self, revision: int, verb: str, record: Record, key: str, at: Applied) -> None:
        """Add the event of a revision; drop the oldest one if there are too many."""
        wall_ms = self._head.wall_ms + at.time_ms - self._head.time_ms
        self._events.append(
            Happened(revision, KINDS[type(record)], verb, key, record.uuid, at.term, at.time_ms, wall_ms)
        )

    def page(self, query: Events) -> EventsPage:
        """Return the next page of matching events."""
        events: list[Happened] = []
        first = bisect_right(self._events, query.after, key=lambda event: event.revision)
        for event in islice(self._events, first, None):
            if len(events) == EVENTS_PER_PAGE_MAX:
                return EventsPage(events, True)
            if query.kind in (None, event.kind) and event.wall_ms >= query.since_ms:
                events.append(event)
        return EventsPage(events, False)

    def snapshot(self) -> Iterator[bytes]:
        """Return the state as of this call: a `_JournalHead`, then its chunks of events."""
        return _journal_chunks(self._head, list(self._events))

    def restore(self, chunks: Iterator[bytes]) -> None:
        """Replace the state by that of a snapshot; leave the chunks after those of the journal in `chunks`."""
        first = next(chunks, None)
        head = _JournalHead() if first is None else _decode_journal_head(first)
        events = [event for chunk in islice(chunks, head.chunks) for event in _decode_events(chunk)]
        self._head = _JournalHead(head.wall_ms, head.time_ms)
        self._events = deque(events, self._events.maxlen)


def _journal_chunks(head: _JournalHead, events: list[Happened]) -> Iterator[bytes]:
    starts = range(0, len(events), EVENTS_PER_PAGE_MAX)
    yield _encode(_JournalHead(head.wall_ms, head.time_ms, len(starts)))
    for at in starts:
        yield _encode(events[at : at + EVENTS_PER_PAGE_MAX])


def command_line_key(record: Record, owner: Callable[[str], Record | None]) -> str:
    """Return the key of a record as on the command line; `owner` returns the broker or topic with a given uuid."""
    if type(record) is Topic:
        return record.name
    if type(record) is Partition:
        topic = owner(record.topic_uuid)
        assert type(topic) is Topic, "a topic that has partitions is not deleted"
        return f"{topic.name} {record.partition_id}"
    if type(record) is Producer:
        broker = owner(record.broker_uuid)
        assert type(broker) is Broker, "a broker that a producer refers to is not deleted"
        return f"{broker.broker_id} {record.producer_id}"
    assert type(record) is Broker, "registration changes have no events"
    return str(record.broker_id)
