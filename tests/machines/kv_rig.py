"""A store with a random history, and beside it the plain state of each revision and the plain list of all changes."""

from collections.abc import Iterable
from random import Random
from typing import Any

from msgspec.structs import astuple, replace

from zraft.machines import feature_level
from zraft.machines.kv import commands
from zraft.machines.kv.commands import Change, Field, Grant, KeyValue, Range, Remove, Transaction, Write
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.registry import builtin_machines
from zraft.machines.state import Machines
from zraft.raft.types import Entry, EntryKind
from zraft.wire.requests import Batch, SessionChange

KEYS = [b"\0", b"a", b"a\0", b"a\0\0", b"aa", b"b", b"c", b"\xff"]
LEASES = (1, 2)
State = dict[bytes, KeyValue]


def inside(keys: Iterable[bytes], of: Any) -> list[bytes]:
    """Return those keys that lie in the range of a query, an operation or a condition."""
    if of.end is None:
        return [key for key in keys if key == of.key]
    return [key for key in keys if of.key <= key and (key < of.end or not of.end)]


def size(entries: Iterable[KeyValue], query: Range | None = None) -> int:
    """Return the bytes of entries as they are sent. Those that are sent as they are stored have no field for no lease."""
    as_stored = query is None or (query.order is Field.KEY and not query.keys_only)
    sent = (astuple(each)[: 5 if as_stored and each.version and not each.lease else 6] for each in entries)
    return sum(len(commands.encode(each)) for each in sent)


def random_keys(random: Random) -> tuple[bytes, bytes | None]:
    """Return the first key of a range and its end. Most ranges are wide."""
    return min(random.choices(KEYS, k=2)), random.choice([None, b"", b"", random.choice(KEYS), KEYS[-1]])


def random_range(random: Random, history: History) -> Range:
    def recent() -> int:
        return max(1, history.revision - random.randrange(6))

    def bounds() -> tuple[int, int]:
        return random.choice([(0, 0)] * 7 + [(recent(), 0), (0, recent()), (recent(), recent())])

    return Range(
        *random_keys(random),
        revision=random.choice([0, recent()]),
        limit=random.choice([0, 0, 1, 2, 3]),
        order=random.choice([Field.KEY] * 3 + [Field.CREATED]),
        descending=random.random() < 0.5,
        keys_only=random.random() < 0.2,
        count_only=random.random() < 0.1,
        uncounted=random.random() < 0.2,
        changed=bounds(),
        created=bounds(),
    )


def written(state: State, step: Write, revision: int) -> KeyValue:
    """Return the entry that a write leaves."""
    old = state.get(step.key, KeyValue(step.key, b"", revision, 0, 0))
    value, lease = old.value if step.keep_value else step.value, old.lease if step.keep_lease else step.lease
    return KeyValue(step.key, value, old.create_revision, revision, old.version + 1, lease)


class History:
    """A store with two leases and some revisions."""

    def __init__(self, random: Random, level: int = 2) -> None:
        self.store, self._applied = KeyValueStore(), Applied(7, 3, 0, 1, "n1", None, level)
        self.store.raise_level(level, self._applied)
        self.states: list[State] = [{}, {}]
        """By revision."""
        self.changes: list[Change] = []
        for lease in LEASES:
            self.apply(Grant(lease, 60))
        while self.revision < 8:
            self.change(random)

    @property
    def revision(self) -> int:
        return len(self.states) - 1

    @property
    def now(self) -> State:
        return self.states[-1]

    def at(self, revision: int) -> State:
        return self.states[revision or -1]

    def apply(self, command: Any) -> bytes:
        return self.store.apply(commands.encode(command), self._applied)

    def change(self, random: Random) -> None:
        """Write and remove some keys in one revision."""
        steps = [
            Remove(key) if random.random() < 0.3 else Write(key, random.randbytes(length), random.choice([0, *LEASES]))
            for key, length in zip(
                random.sample(KEYS, random.randint(1, 4)), random.choices(range(7), k=4), strict=False
            )
        ]
        self.apply(Transaction([], steps, []))
        state = dict(self.now)
        for step in steps:
            if isinstance(step, Write):
                state[step.key] = written(state, step, self.revision + 1)
            else:
                state.pop(step.key, None)
        self.record(state, [step.key for step in steps if step.key in state or step.key in self.now])

    def record(self, state: State, changed: list[bytes]) -> None:
        """Add a revision to the model, if it has changed any keys."""
        for key in changed:
            entry = state.get(key, KeyValue(key, b"", 0, self.revision + 1, 0))
            self.changes.append(Change(entry, key not in state, self.now.get(key)))
        if changed:
            self.states.append(state)

    @staticmethod
    def shown(state: State, query: Range) -> list[KeyValue]:
        """Return the entries that a query asks for, in the order of their keys, and without a limit."""

        def lies_in(revision: int, low: int, high: int) -> bool:
            return low <= revision <= (high or revision)

        found = [] if query.count_only else [state[key] for key in sorted(inside(state, query))]
        return [
            replace(entry, value=b"") if query.keys_only else entry
            for entry in (found[::-1] if query.descending else found)
            if lies_in(entry.mod_revision, *query.changed) and lies_in(entry.create_revision, *query.created)
        ]


class Log:
    """The built-in machines and some others, and a client whose batches are applied to them."""

    def __init__(self, level: int = 3, **others: Any) -> None:
        mounted = builtin_machines(key_bytes_max=4_096, value_bytes_max=1 << 20)
        self.store, self.machines = mounted["kv"], Machines(mounted | others)
        self.pauses = 0
        """How often the last entry could have paused."""
        self.raise_level(level)
        self._batch = Batch(self._apply(EntryKind.SESSION, SessionChange()), 0, "", [])

    def _apply(self, kind: EntryKind, data: Any) -> Any:
        def applying():
            results.append((yield from self.machines.applying(entry)))

        entry, results = (
            Entry(index=self.machines.index + 1, term=1, time_ms=0, kind=kind, data=commands.encode(data)),
            [],
        )
        self.pauses = sum(1 for _ in applying())
        return results[0].value

    def raise_level(self, level: int) -> None:
        self._apply(EntryKind.COMMAND, Batch(0, 0, feature_level.MACHINE, [commands.encode(level)]))

    def own(self, command: Any) -> bytes:
        """Apply a command of the leader, and return its answer."""
        return self._apply(EntryKind.COMMAND, Batch(0, 0, "kv", [commands.encode(command)]))[0]

    def send(self, *batch: Any, machine: str = "kv") -> list[bytes]:
        self._batch = Batch(self._batch.session, self._batch.sequence + 1, machine, [*map(commands.encode, batch)])
        return self.repeat()

    def repeat(self) -> list[bytes]:
        return self._apply(EntryKind.COMMAND, self._batch)

    def kinds(self, *batch: Any, machine: str = "kv") -> list[int]:
        """Send a batch, and return the first byte of each answer."""
        return [answer[0] for answer in self.send(*batch, machine=machine)]

    def restored(self) -> Log:
        """Return another node that has got a snapshot of this one."""
        other = Log(0)
        other.machines.restore(self.machines.snapshot())
        other._batch = self._batch
        return other
