"""Checks watches: a client has seen each change of its keys once, in order, and whole revisions (C4).

The changes come from a replay of the log: each is noted right after the entry that has made it.

C4 is the number of the invariant.
"""

from collections.abc import Iterable, Mapping

from zraft.machines.kv import commands as kv
from zraft.machines.kv.store import KeyValueStore
from zraft.simulation.violation import Violation
from zraft.simulation.watch_client import Seen, WatchClient


class Changes:
    """All changes of the store, by revision."""

    def __init__(self) -> None:
        self.by_revision: dict[int, list[kv.Change]] = {}

    def note(self, store: KeyValueStore) -> None:
        """Add the changes of the newest revisions."""
        history = store.space.history
        if history is None or store.revision in self.by_revision:
            return
        first = max(self.by_revision, default=1) + 1
        for revision, changed in history.changes(first):
            self.by_revision[revision] = [_change(after, key, revision) for key, _, after in changed]


def _change(entry: bytes | None, key: bytes, revision: int) -> kv.Change:
    """Return the change that leaves a key with this encoded entry; None means that the key was deleted."""
    if entry is None:
        return kv.Change(kv.KeyValue(key, b"", 0, revision, 0), True, None)
    found = kv.decode_entry(entry)
    assert found is not None, "an entry is never nil"
    return kv.Change(found, False, None)


def check(clients: Iterable[WatchClient], changes: Mapping[int, list[kv.Change]], forgotten: int) -> int:
    """Compare what the clients have seen with all changes; return how many they have seen.

    Call this after the clients' last answers. `changes` is by revision. Only revisions before `forgotten`, which the
    store has compacted, may be missing.
    """
    count = 0
    for client in clients:
        for seen in client.seen:
            _check_seen(client, seen, changes)
            count += len(seen.changes)
            # A compaction may end a watch only if the watch needs an older revision, and the store really has forgotten
            # that one.
            if seen.compacted and not seen.watch.next < seen.compacted <= forgotten:
                raise Violation(
                    "C4",
                    f"{_describe(client, seen)}: ended at {seen.watch.next}, as if all before"
                    f" {seen.compacted} was forgotten",
                )
    return count


def _describe(client: WatchClient, seen: Seen) -> str:
    return f"{client.name}, {seen.watch.start!r} to {seen.watch.end!r} from revision {seen.first} on"


def _check_seen(client: WatchClient, seen: Seen, changes: Mapping[int, list[kv.Change]]) -> None:
    """Check that a watch has shown exactly the changes of its keys, up to the revision that it has reached."""
    watch = seen.watch
    wanted = [
        change
        for revision in range(seen.first, watch.next)
        for change in changes.get(revision, ())
        if watch.start <= change.entry.key and (change.entry.key < watch.end or not watch.end)
    ]
    found = [kv.Change(each.entry, each.removed, None) if watch.previous else each for each in seen.changes]
    if found != wanted:
        # Show the first pair that differs. If there is none (-1), one list is a prefix of the other; show the lengths.
        place = next((at for at, pair in enumerate(zip(found, wanted, strict=False)) if pair[0] != pair[1]), -1)
        shown = (found[place : place + 1], wanted[place : place + 1]) if place >= 0 else (len(found), len(wanted))
        raise Violation("C4", f"{_describe(client, seen)}: saw {shown[0]}, not {shown[1]}")
