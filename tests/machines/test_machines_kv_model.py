"""The store from feature level 1 on, compared with a plain model that keeps the whole state of every revision."""

from collections.abc import Iterator
from operator import attrgetter
from random import Random
from typing import Any

import msgspec
import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from zraft.errors import InvalidRequest
from zraft.machines.kv import commands, history
from zraft.machines.kv.commands import (
    Compact,
    CompareAndSet,
    Condition,
    Delete,
    Done,
    Field,
    Found,
    Grant,
    KeyValue,
    Leases,
    ListLeases,
    Put,
    Range,
    Relation,
    Remove,
    Revoke,
    SetHistoryLimit,
    Sweep,
    Transaction,
    TransactionResult,
    Write,
)
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied

AT = Applied(7, 3, 0, 1, "n1", None, 2)
OWN = Applied(7, 3, 0, 0, "n1", None)
KEYS = st.sampled_from([b"\x00", b"a", b"a\x00", b"aa", b"ab", b"b", b"\xff"])
ENDS = st.none() | st.just(b"") | KEYS
VALUES = st.binary(max_size=2)
LEASES = st.integers(1, 3)
State = dict[bytes, KeyValue]


def new_store() -> KeyValueStore:
    store = KeyValueStore()
    store.raise_level(1, AT)
    return store


def within(state: State, key: bytes, end: bytes | None) -> list[KeyValue]:
    """Return the entries of a range, in order."""
    stop = key + b"\0" if end is None else end
    return [state[each] for each in sorted(state) if key <= each and (each < stop or not stop)]


class AgainstAllRevisions(RuleBasedStateMachine):
    """The model has the state of every revision, and the keys that each has changed."""

    def __init__(self) -> None:
        super().__init__()
        self.store = new_store()
        self.states: dict[int, State] = {1: {}}
        self.changes: dict[int, list[bytes]] = {}
        self.leases: dict[int, int] = {}
        self.backup: tuple[list[bytes], Iterator[bytes]] = [], iter(())

    # -- the model -----------------------------------------------------------------------------------------------------

    @property
    def revision(self) -> int:
        return max(self.states)

    @property
    def now(self) -> State:
        return self.states[self.revision]

    def step(self, state: State, changed: list[bytes]) -> None:
        if changed:
            self.changes[self.revision + 1] = changed
            self.states[self.revision + 1] = state

    def written(self, state: State, key: bytes, value: bytes, lease: int = 0) -> KeyValue:
        old = state.get(key)
        new = self.revision + 1
        return KeyValue(key, value, old.create_revision if old else new, new, old.version + 1 if old else 1, lease)

    def apply(self, command: Any) -> bytes:
        return self.store.apply(commands.encode(command), AT)

    # -- commands ------------------------------------------------------------------------------------------------------

    @rule(key=KEYS, value=VALUES)
    def put(self, key: bytes, value: bytes) -> None:
        self.step(self.now | {key: self.written(self.now, key, value)}, [key])
        assert commands.decode_revision(self.apply(Put(key, value))) == self.revision

    @rule(key=KEYS)
    def delete(self, key: bytes) -> None:
        existed = key in self.now
        self.step({each: entry for each, entry in self.now.items() if each != key}, [key] if existed else [])
        assert commands.decode_deleted(self.apply(Delete(key))) == commands.Deleted(existed, self.revision)

    @rule(key=KEYS, value=VALUES, expected=st.none() | VALUES)
    def compare_and_set(self, key: bytes, value: bytes, expected: bytes | None) -> None:
        old = self.now.get(key)
        holds = (old.value if old else None) == expected
        if holds:
            self.step(self.now | {key: self.written(self.now, key, value)}, [key])
        found = commands.decode_swapped(self.apply(CompareAndSet(key, expected, value)))
        assert found == (self.revision if holds else None)

    @rule(lease=LEASES, seconds=st.integers(0, 5))
    def grant(self, lease: int, seconds: int) -> None:
        if lease in self.leases:
            with pytest.raises(InvalidRequest, match=f"there is a lease {lease:x} already"):
                self.apply(Grant(lease, seconds))
            return
        self.leases[lease] = max(seconds, 2)
        assert commands.decode_done(self.apply(Grant(lease, seconds))) == Done(self.revision, 3, max(seconds, 2))

    @rule(lease=LEASES)
    def revoke(self, lease: int) -> None:
        if self.leases.pop(lease, None) is None:
            with pytest.raises(InvalidRequest, match=f"there is no lease {lease:x}"):
                self.apply(Revoke(lease))
            return
        gone = sorted(key for key, entry in self.now.items() if entry.lease == lease)
        self.step({key: entry for key, entry in self.now.items() if key not in gone}, gone)
        assert commands.decode_done(self.apply(Revoke(lease))) == Done(self.revision, 3)

    @rule(
        condition=st.tuples(KEYS, ENDS, st.sampled_from(Relation), VALUES | st.integers(0, 9)),
        field=st.sampled_from([Field.VERSION, Field.CREATED, Field.CHANGED, Field.LEASE]),
        writes=st.dictionaries(KEYS, st.tuples(VALUES, st.just(0) | LEASES), max_size=3),
        removes=st.lists(st.tuples(KEYS, ENDS), max_size=2),
        reads=st.tuples(KEYS, ENDS),
        also=st.none() | st.booleans(),
    )
    def transaction(self, *, condition: Any, field: Field, writes: Any, removes: Any, reads: Any, also: Any) -> None:
        key, end, relation, operand = condition
        field = Field.VALUE if isinstance(operand, bytes) else field
        when = Condition(key, field, relation, operand, end)
        changes = [Write(key, value, lease, previous=True) for key, (value, lease) in writes.items()]
        gone = [Remove(*each, previous=True) for each in removes]
        inner = Transaction([], [Range(*reads)], [])
        conditions = (
            [when] if also is None else [when, Condition(b"none", Field.VERSION, Relation.EQUAL, int(not also))]
        )
        holds = self.holds(when) and also is not False
        command = Transaction(conditions, [Range(*reads), *changes, *gone, inner], [Range(*reads, count_only=True)])
        clash = any(entry.key in writes for each in removes for entry in self.ends(writes, *each))
        unknown = any(lease and lease not in self.leases for _, lease in writes.values())
        if clash or (holds and unknown):
            before = self.store.revision
            with pytest.raises(InvalidRequest, match="cannot write a key twice|there is no lease"):
                self.apply(command)
            assert self.store.revision == before
            return
        result = commands.decode_transaction(self.apply(command))
        assert (result.succeeded, result.term) == (holds, 3)
        if result.succeeded:
            self.check_changes(result, changes, gone, reads)
        else:
            assert result.results[0].found.count == len(within(self.now, *reads))  # type: ignore[union-attr]
        assert result.revision == self.revision

    def ends(self, writes: Any, key: bytes, end: bytes | None) -> list[KeyValue]:
        return within({each: KeyValue(each, b"", 0, 0, 0) for each in writes}, key, end)

    def holds(self, condition: Condition) -> bool:
        names = {Field.VERSION: "version", Field.CREATED: "create_revision", Field.CHANGED: "mod_revision"}
        name = (names | {Field.LEASE: "lease", Field.VALUE: "value"})[condition.field]
        found = [getattr(entry, name) for entry in within(self.now, condition.key, condition.end)]
        if not found and condition.field is Field.VALUE:
            return False
        compare = {
            Relation.EQUAL: lambda a, b: a == b, Relation.NOT_EQUAL: lambda a, b: a != b,
            Relation.GREATER: lambda a, b: a > b, Relation.LESS: lambda a, b: a < b,
        }[condition.relation]  # fmt: skip
        return all(compare(each, condition.operand) for each in found or [0])

    def check_changes(self, result: TransactionResult, writes: list[Write], removes: list[Remove], reads: Any) -> None:
        first, *rest, last = result.results
        state, changed = dict(self.now), []
        assert first.found.entries == within(state, *reads)  # type: ignore[union-attr]
        for write, answer in zip(writes, rest, strict=False):
            assert answer.previous == state.get(write.key)  # type: ignore[union-attr]
            state[write.key] = self.written(state, write.key, write.value, write.lease)
            changed.append(write.key)
        for remove, answer in zip(removes, rest[len(writes) :], strict=True):
            gone = within(state, remove.key, remove.end)
            assert (answer.count, answer.previous) == (len(gone), gone)  # type: ignore[union-attr]
            for entry in gone:
                del state[entry.key]
                changed.append(entry.key)
        self.step(state, changed)
        assert last.results[0].found.entries == within(self.now, *reads)  # type: ignore[union-attr]

    # -- forgetting ----------------------------------------------------------------------------------------------------

    @rule(back=st.integers(-1, 4))
    def compact(self, back: int) -> None:
        revision, compacted = max(0, self.revision - back), self.store.compacted
        if compacted < revision <= self.revision:
            assert commands.decode_done(self.apply(Compact(revision))) == Done(self.revision, 3)
            assert self.store.compacted == revision
            return
        with pytest.raises(InvalidRequest, match="in the future" if back < 0 else "has been compacted"):
            self.apply(Compact(revision))

    @rule(size=st.sampled_from([0, 300, 10_000]))
    def limit(self, size: int) -> None:
        self.store.apply(commands.encode(SetHistoryLimit(size)), OWN)
        while self.store.space.history.must_sweep:  # type: ignore[union-attr]
            self.store.apply(commands.encode(Sweep()), OWN)

    @rule()
    def restore(self) -> None:
        """Go on from a snapshot: that equals the log so far."""
        chunks = list(self.store.snapshot())
        other = KeyValueStore()
        other.restore(chunks)
        assert list(other.snapshot()) == chunks
        assert other.space.history.bytes == self.store.space.history.bytes  # type: ignore[union-attr]
        self.store = other

    @rule()
    def begin_backup(self) -> None:
        self.backup = [*self.store.snapshot()], self.store.snapshot()

    @rule()
    def end_backup(self) -> None:
        """Read a backup while commands are applied: it has the state as it was at its beginning."""
        wanted, chunks = self.backup
        assert [*chunks] == wanted
        self.backup = [], iter(())

    # -- reads ---------------------------------------------------------------------------------------------------------

    @rule(key=KEYS, end=ENDS, back=st.integers(0, 9), limit=st.integers(0, 3), descending=st.booleans())
    def read(self, key: bytes, end: bytes | None, back: int, limit: int, descending: bool) -> None:
        revision = max(self.revision - back, self.store.compacted)
        wanted = within(self.states[revision], key, end)
        query = Range(key, end, revision, limit=limit, descending=descending)
        pages = list(self.pages(query))
        assert [entry for page in pages for entry in page.entries] == (wanted[::-1] if descending else wanted)
        assert (pages[0].count, pages[0].revision, pages[0].term) == (len(wanted), self.revision, 3)

    def pages(self, query: Range) -> Iterator[Found]:
        while True:
            found = commands.decode_found(self.store.query(commands.encode(query)))
            yield found
            if found.next is None:
                return
            changed = {"end": found.next} if query.descending else {"key": found.next}
            query = msgspec.structs.replace(query, end=query.end or (None if query.end is None else b""))
            query = msgspec.structs.replace(query, **changed)

    @rule(field=st.sampled_from([f for f in Field if f is not Field.KEY]), down=st.booleans(), low=st.integers(0, 9))
    def sort(self, field: Field, down: bool, low: int) -> None:
        query = Range(b"\0", b"", order=field, descending=down, changed=(low, 0), keys_only=True)
        found = commands.decode_found(self.store.query(commands.encode(query)))
        names = ["key", "version", "create_revision", "mod_revision", "value", "lease"]
        wanted = sorted(self.now.values(), key=attrgetter(names[field]), reverse=down)
        shown = [msgspec.structs.replace(each, value=b"") for each in wanted if each.mod_revision >= low]
        assert sorted(found.entries, key=attrgetter("key")) == sorted(shown, key=attrgetter("key"))
        if field is not Field.VALUE:
            values = [getattr(each, names[field]) for each in found.entries]
            assert values == sorted(values, reverse=down)
        assert found.count == len(self.now)

    @precondition(lambda self: self.revision > 1)
    @rule(back=st.integers(0, 9))
    def changed_keys(self, back: int) -> None:
        past = self.store.space.history
        assert past is not None
        first = max(self.revision - back, past.first)
        wanted = [(each, tuple(self.changes.get(each, ()))) for each in range(first, self.revision + 1)]
        assert [(each, tuple(key for key, _, _ in changes)) for each, changes in past.changes(first)] == wanted

    @invariant()
    def leases_have_their_keys(self) -> None:
        found: Leases = commands.decode_leases(self.store.query(commands.encode(ListLeases())))
        assert found.leases == [*self.leases]
        for lease, seconds in self.leases.items():
            one = commands.decode_leases(self.store.query(commands.encode(ListLeases(lease))))
            keys = sorted(key for key, entry in self.now.items() if entry.lease == lease)
            assert (one.seconds, one.keys) == (seconds, keys)

    @invariant()
    def nothing_is_kept_for_ever(self) -> None:
        past = self.store.space.history
        assert past is not None
        if past.first > self.revision:
            assert past.bytes == 0


TestAgainstAllRevisions = AgainstAllRevisions.TestCase


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(12))
def test_long_histories(seed: int) -> None:
    """Take hundreds of steps with all rules: hypothesis leaves out many of them in each of its short histories."""
    random, model = Random(seed), AgainstAllRevisions()

    def key() -> bytes:
        return random.choice([b"\0", b"a", b"a\0", b"aa", b"ab", b"b", b"\xff"])

    def end() -> bytes | None:
        return random.choice([None, b"", key()])

    def transaction() -> None:
        operand = random.choice([b"1", random.randrange(9)])
        writes = {key(): (b"%d" % random.randrange(9), random.choice([0, 1, 2])) for _ in range(random.randrange(4))}
        model.transaction(
            condition=(key(), end(), random.choice(list(Relation)), operand),
            field=random.choice([Field.VERSION, Field.CREATED, Field.CHANGED, Field.LEASE]),
            writes=writes,
            removes=[(key(), end())] if random.random() < 0.2 else [],
            reads=(key(), end()),
            also=random.choice([None, True, False]),
        )

    def read() -> None:
        model.read(key=key(), end=end(), back=random.randrange(10), limit=0, descending=random.random() < 0.5)

    steps = [
        *([transaction] * 4 + [read] * 4),
        *([lambda: model.put(key=key(), value=b"1")] * 2),
        lambda: model.delete(key=key()),
        lambda: model.grant(lease=random.randrange(1, 3), seconds=3),
        lambda: model.revoke(lease=random.randrange(1, 3)) if random.random() < 0.3 else None,
        lambda: model.compact(back=random.randrange(8)) if random.random() < 0.3 else None,
        lambda: model.limit(size=random.choice([0, 3_000, 10_000])) if random.random() < 0.2 else None,
        model.restore,
        lambda: model.changed_keys(back=random.randrange(9)) if model.revision > 1 else None,
        model.begin_backup,
        model.end_backup,
    ]
    for _ in range(400):
        random.choice(steps)()
        model.leases_have_their_keys()
        model.nothing_is_kept_for_ever()


@pytest.fixture(autouse=True)
def _few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "SWEPT_MAX", 2)
