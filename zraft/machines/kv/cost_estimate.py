"""Finds out what a transaction would cost, without changing anything; from feature level 2 on.

All other requests wait while a node carries out a transaction, and it keeps the answer for a retry. So there are
limits for all conditions and operations together: the keys that they look at, and the bytes that they read. From
level 3 on, the growth of the store must fit its quota. Below that, the limits are lower, and there is one for the
keys that are changed.
"""

from zraft.errors import TooLarge
from zraft.machines.feature_level import QUOTA
from zraft.machines.kv import ranges
from zraft.machines.kv.commands import (
    CHANGES_MAX,
    EXAMINED_MAX,
    READ_BYTES_MAX,
    Field,
    KeyValue,
    Range,
    Remove,
    Write,
)
from zraft.machines.kv.keyspace import KeySpace, decode_kept, encoded, size_of_entry
from zraft.machines.kv.ranges import RangePage, end_of
from zraft.machines.kv.views import Draft, Slice, View, view_at
from zraft.machines.quota import Quota
from zraft.machines.work import Work

KEYS_MAX = 50_000
"""How many keys a transaction may look at below feature level 3."""
RETURNED_BYTES_MAX = 17 << 20
"""How much a transaction may read from level 3 on: a little over twice the largest configurable entry."""
BYTES_PER_KEY = 8_192
"""Looking at this many bytes of an entry costs as much as looking at one more key."""
CHANGES_PER_KEY = 8
"""In a read at an old revision, this many later changes cost as much as looking at one key."""


def reads_too_much(bytes_max: int, more: str = "") -> TooLarge:
    """Return the error for a transaction that reads too much."""
    return TooLarge(f"a transaction reads at most {bytes_max:,} bytes; read the rest with a range{more}")


def check_changed(count: int) -> None:
    """Raise `TooLarge` if a command would change more keys than the feature levels below 3 allow."""
    if count > CHANGES_MAX:
        raise TooLarge(f"this would change {count:,} keys; {CHANGES_MAX:,} at a time")


def kept_by(step: Write, old: bytes | None, deadline_ms: int) -> tuple[bytes, int, int]:
    """Return the value, the lease and the deadline that a write leaves.

    A write that keeps the lease keeps the deadline too.
    """
    if old is None or not (step.keep_value or step.keep_lease):
        return step.value, step.lease, deadline_ms
    kept = decode_kept(old)
    value = ranges.field_of(Field.VALUE)(kept) if step.keep_value else step.value
    return (value, kept.lease, kept.deadline_ms) if step.keep_lease else (value, step.lease, deadline_ms)


class CostEstimate:
    """Adds up the costs of one transaction. Each method raises an error as soon as a limit is exceeded."""

    def __init__(self, space: KeySpace, level: int, deadline_ms: int = 0) -> None:
        self._space = space
        self._deadline_ms = deadline_ms
        # Old data: below level 3, the limits are lower and are counted differently, wherever this is read.
        self._has_quota = level >= QUOTA
        self._keys_max = EXAMINED_MAX if self._has_quota else KEYS_MAX
        self._bytes_max = RETURNED_BYTES_MAX if self._has_quota else READ_BYTES_MAX
        self._draft = Draft(space)
        """The entries that the operations so far would leave."""
        self._pages: dict[int, RangePage] = {}
        """The result of each `Range` so far, by the `id` of that operation, so that it need not be read again."""
        self._changed = 0
        self._read_bytes = 0
        self._growth = 0
        self.looked_at = 0
        """How many keys the transaction has looked at so far, with the surcharges for long values and old revisions."""
        self.kept_bytes = 0
        """The size of the values that writes with `keep_value` must copy."""

    def compare(self, key: bytes, end: bytes | None) -> Work[None]:
        """Count a condition on a range."""
        return self._look_at_range(self._draft, Range(key, end))

    def carry_out(self, step: Range | Write | Remove) -> Work[None]:
        """Count the next operation, which must be valid by itself."""
        if isinstance(step, Range):
            yield from self._read(step)
        elif isinstance(step, Write):
            self._write(step)
        else:
            yield from self._remove(step)
        if self._read_bytes > self._bytes_max:
            raise reads_too_much(self._bytes_max)
        yield

    def check_room(self, quota: Quota) -> Work[None]:
        """Raise `StoreFull` if the store would grow beyond its quota.

        The removed entries are subtracted from the growth only until the rest fits.
        """
        growth = self._growth
        for part in (part for start, end in self._draft.removed for part in View(self._space).slices(start, end)):
            if quota.has_room(growth):
                return
            growth -= sum(self._space.size_of_key(key) for key, _ in part)
            self.looked_at += len(part)
            yield
        quota.check(growth)

    def end(self) -> None:
        """Free the copies of the written entries."""
        self._draft = Draft(self._space)

    def page_of(self, query: Range) -> RangePage | None:
        """Return what an operation has read, if it would read the same when it is carried out."""
        return self._pages.get(id(query))

    def _read(self, query: Range) -> Work[None]:
        view = self._go_back(query) if query.revision else self._draft
        if query.count_only:
            return
        yield from self._look_at_range(view, query)
        # The bytes and keys at which the page ends: one byte beyond the limit, so that an excess shows.
        page_max = (self._bytes_max - self._read_bytes + 1, self._keys_max) if self._has_quota else None
        page = yield from ranges.read(self._space, query, 0, view, page_max)
        self._read_bytes += sum(map(len, page.entries))
        if self._has_quota:
            self._read_bytes += len(page.next or b"")
        has_reached_limit = query.limit > 0 and len(page.entries) == query.limit
        if page.more and not has_reached_limit:  # A transaction has no second page.
            more = "" if self._has_quota else f", which may also have more than {ranges.LOOKED_AT_MAX:,} keys"
            raise reads_too_much(self._bytes_max, more)
        # Old data: below level 3, a page by key may end sooner here, since it also looks at keys to be removed.
        if self._has_quota or query.order != Field.KEY:
            self._pages[id(query)] = page

    def _write(self, step: Write) -> None:
        self._change(1)
        old = self._draft.entry(step.key)
        revision = self._space.revision + 1
        if old and step.previous:
            self._read_bytes += len(old)
        value, *lease_and_deadline = kept_by(step, old, self._deadline_ms)
        if self._has_quota and step.keep_value:
            self.kept_bytes += len(value)
            self._look_at(len(value) // BYTES_PER_KEY)
        kept = None if old is None else decode_kept(old)
        if kept is None:
            created = revision
            version = 1
        else:
            created = kept.create_revision
            version = kept.version + 1
        self._draft.write(step.key, encoded(KeyValue(step.key, value, created, revision, version, *lease_and_deadline)))
        self._growth += size_of_entry(step.key, len(value), *lease_and_deadline) - self._space.size_of_key(step.key)

    def _remove(self, step: Remove) -> Work[None]:
        end = end_of(step.key, step.end)
        count = yield from self._draft.count(step.key, end)
        self._change(count)
        # From level 3 on, a key that is removed is free: it has been paid for when it was written.
        self._look_at(self._space.keys.count(step.key, end) - (count if self._has_quota else 0))
        if step.previous:
            self._read_bytes += yield from self._draft.bytes_of(step.key, end)
        self._draft.remove(step.key, end)

    def _change(self, count: int) -> None:
        """Count keys that are changed."""
        self._changed += count
        if not self._has_quota:
            check_changed(self._changed)

    def _go_back(self, query: Range) -> View:
        """Count the cost of a read at an old revision, and return the view of that revision."""
        history = self._space.history
        assert history is not None, "called below feature level 1"
        is_cheap = self._has_quota and query.end is None
        later_changes = 0 if is_cheap else self._changed + history.count_after(query.revision)
        self._look_at(1 + later_changes // CHANGES_PER_KEY)
        return view_at(self._space, query.revision)

    def _look_at_range(self, view: View, query: Range) -> Work[None]:
        """Count the keys that a read of this range would look at."""
        stops_early = query.limit and query.order == Field.KEY and query.changed == query.created == (0, 0)
        entries_left = query.limit + 1 if stops_early else self._keys_max + 1
        keys_left = self._keys_max + 1 if self._has_quota else ranges.LOOKED_AT_MAX
        for part in view.slices(query.key, end_of(query.key, query.end), descending=query.descending):
            seen = _up_to(part[:keys_left], entries_left)
            lengths = [len(entry) for _, entry in seen if entry is not None]
            self._look_at(len(seen) + sum([length // BYTES_PER_KEY for length in lengths]))
            entries_left = entries_left - len(lengths)
            keys_left = keys_left - len(seen)
            if not entries_left or not keys_left:
                return
            yield

    def _look_at(self, count: int) -> None:
        """Count keys that are looked at; raise `TooLarge` above the limit."""
        self.looked_at += count
        if self.looked_at > self._keys_max:
            raise TooLarge(
                f"a transaction looks at {self._keys_max:,} keys at most, and at fewer if their values are long or"
                " their revision is old; use fewer or smaller ranges"
            )


def _up_to(part: Slice, count: int) -> Slice:
    """Return the shortest beginning of a slice that has `count` existing entries; all of it if it has fewer."""
    if len(part) < count:
        return part
    places = [at for at, (_, entry) in enumerate(part) if entry is not None]
    return part[: places[count - 1] + 1] if len(places) >= count else part
