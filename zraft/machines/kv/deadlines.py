"""The keys that have a TTL, in the order of their deadlines; from feature level 6 on.

A deadline is a cluster time in the entry itself, so snapshots, history and elections keep it. This index is derived
from the entries.
"""

from itertools import islice, takewhile

from zraft.machines.kv.sorted_keys import SortedKeys

EXPIRED_MAX = 1_000
"""How many keys one `Expire` removes. All nodes must agree on it."""
_TIME_BYTES = 8


class Deadlines:
    """Pairs of a deadline and a key. Each is kept as the big-endian deadline followed by the key, to sort by time."""

    def __init__(self) -> None:
        self._ordered = SortedKeys()
        self._count = 0

    def add(self, deadline_ms: int, key: bytes) -> None:
        """Add a key, which must not be here."""
        self._ordered.add(deadline_ms.to_bytes(_TIME_BYTES) + key)
        self._count += 1

    def remove(self, deadline_ms: int, key: bytes) -> None:
        """Remove a key, which must be here with this deadline."""
        self._ordered.remove(deadline_ms.to_bytes(_TIME_BYTES) + key)
        self._count -= 1

    @property
    def next_ms(self) -> int | None:
        """The earliest deadline; None if there is none."""
        return int.from_bytes(next(self._ordered.since(b""))[:_TIME_BYTES]) if self._count else None

    def due(self, time_ms: int) -> list[bytes]:
        """Return the keys whose deadline has come, the earliest first, and at most `EXPIRED_MAX`."""
        end = (time_ms + 1).to_bytes(_TIME_BYTES)
        earliest = islice(self._ordered.since(b""), EXPIRED_MAX)
        return [each[_TIME_BYTES:] for each in takewhile(end.__gt__, earliest)]  # Those that sort before `end`.
