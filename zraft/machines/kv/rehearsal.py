"""Finds out what a transaction would cost, without changing anything; from feature level 2 on.

A node does nothing else while it carries out a transaction, and keeps the answer for a retry. So the limits are for all
conditions and operations together: the keys that they look at, the keys that they change, and the bytes that they read.
"""

from itertools import islice

from zraft.errors import InvalidRequest
from zraft.machines.kv import ranges
from zraft.machines.kv.commands import CHANGES_MAX, READ_BYTES_MAX, Field, KeyValue, Range, Remove, Write, decode_entry
from zraft.machines.kv.history import Past
from zraft.machines.kv.keyspace import NOW, KeySpace, View, encoded
from zraft.machines.kv.ranges import end_of

KEYS_MAX = 50_000
"""How many keys a transaction may look at. This takes about as long as the time between two heartbeats."""
BYTES_PER_KEY = 8_192
"""So many bytes of an entry count as one more key."""
CHANGES_PER_KEY = 8
"""To read an old revision, so many later changes count as one key. The whole history of the default size then fits."""
READS_TOO_MUCH = f"a transaction reads at most {READ_BYTES_MAX:,} bytes; read the rest with a range"


def check_changed(count: int) -> None:
    """Refuse to change so many keys, if they are too many."""
    if count > CHANGES_MAX:
        raise InvalidRequest(f"this would change {count:,} keys; {CHANGES_MAX:,} at a time")


class Rehearsal:
    """Adds up the costs of one transaction. Each method raises `InvalidRequest` as soon as a limit is exceeded."""

    def __init__(self, space: KeySpace) -> None:
        self._space = space
        self._changed = Past(NOW, space.entries)
        """The entries that the operations so far would leave; they cover the present ones, as those of an old revision do."""
        self._view = View(space, self._changed)
        self._looked_at = self._read_bytes = 0

    def compare(self, key: bytes, end: bytes | None) -> None:
        """Count a condition on a range."""
        self._look_at_range(self._view, Range(key, end))

    def carry_out(self, step: Range | Write | Remove) -> None:
        """Count the next operation, which must be valid by itself."""
        if isinstance(step, Range):
            self._read(step)
        elif isinstance(step, Write):
            self._write(step)
        else:
            self._remove(step)
        if self._read_bytes > READ_BYTES_MAX:
            raise InvalidRequest(READS_TOO_MUCH)

    def _read(self, query: Range) -> None:
        view = self._go_back(query.revision) if query.revision else self._view
        if query.count_only:
            return
        self._look_at_range(view, query)
        page = ranges.read(self._space, query, 0, view)
        self._read_bytes += sum(map(len, page.entries))
        if page.more and not 0 < query.limit == len(page.entries):  # A transaction has no second page.
            raise InvalidRequest(f"{READS_TOO_MUCH}, which may also have more than {ranges.LOOKED_AT_MAX:,} keys")

    def _write(self, step: Write) -> None:
        check_changed(len(self._changed.entries) + 1)
        kept, revision = self._view.entry(step.key), self._space.revision + 1
        self._read_bytes += len(kept) if kept and step.previous else 0
        old = decode_entry(kept) if kept else KeyValue(step.key, b"", revision, 0, 0)
        value, lease = old.value if step.keep_value else step.value, old.lease if step.keep_lease else step.lease
        new = KeyValue(step.key, value, old.create_revision, revision, old.version + 1, lease)
        self._changed.add([(step.key, encoded(new), None)])

    def _remove(self, step: Remove) -> None:
        end = end_of(step.key, step.end)
        check_changed(len(self._changed.entries) + self._view.count(step.key, end))
        keys = list(self._view.keys(step.key, end))
        self._look_at(len(keys))
        self._read_bytes += sum(len(self._view.entry(key) or b"") for key in keys) if step.previous else 0
        self._changed.add((key, None, None) for key in keys)

    def _go_back(self, revision: int) -> View:
        history = self._space.history
        assert history is not None, "called below feature level 1"
        later = islice(history.changes(revision + 1), KEYS_MAX * CHANGES_PER_KEY + 1)
        count = len(self._changed.entries) + sum(len(changes) for _, changes in later)
        self._look_at(1 + count // CHANGES_PER_KEY)
        return self._space.at(revision)

    def _look_at_range(self, view: View, query: Range) -> None:
        stops_early = query.limit and query.order == Field.KEY and query.changed == query.created == (0, 0)
        found = 0
        keys = view.keys(query.key, end_of(query.key, query.end), descending=query.descending)
        for key in islice(keys, ranges.LOOKED_AT_MAX):
            entry = view.entry(key)
            self._look_at(1 + len(entry or b"") // BYTES_PER_KEY)
            found += entry is not None
            if stops_early and found > query.limit:
                return

    def _look_at(self, count: int) -> None:
        self._looked_at += count
        if self._looked_at > KEYS_MAX:
            raise InvalidRequest(
                f"a transaction looks at {KEYS_MAX:,} keys at most, and at fewer if their values are long or their revision is"
                " old; use fewer or smaller ranges"
            )
