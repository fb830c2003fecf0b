"""Large requests at feature level 3: they pause often, are carried out whole, and keep their answers."""

from random import Random

import pytest

from tests.machines.kv_cost_model import Model, clashes, random_transaction
from tests.machines.kv_rig import KEYS, History, Log, random_range
from zraft.machines import state, work
from zraft.machines.kv import commands as kv
from zraft.machines.kv import history as kv_history
from zraft.machines.kv import sorted_keys
from zraft.machines.kv.commands import (
    Compact,
    Condition,
    Field,
    Grant,
    Put,
    Range,
    Relation,
    Remove,
    Revoke,
    SetLimits,
    Transaction,
    Write,
)
from zraft.wire.requests import Answer

pytestmark = pytest.mark.medium

DONE, DEFERRED = Answer.DONE, Answer.DEFERRED
MANY = 20_000


def transaction(*steps: object, when: tuple = ()) -> Transaction:
    return Transaction([*when], [*steps], [])


def filled(count: int, value: bytes = b"") -> Log:
    log = Log()
    log.send(*(Put(b"k%06d" % number, value) for number in range(count)))
    return log


def test_one_delete_removes_100000_keys_in_one_revision() -> None:
    log = filled(100_000)
    before = log.store.revision
    (answer,) = log.send(transaction(Remove(b"k", b"l")))
    result = kv.decode_transaction(answer[1:])
    assert (result.results[0].count, result.revision, log.store.space.entries) == (100_000, before + 1, {})
    assert log.pauses > 100_000 / work.SLICE_ITEMS
    found = kv.decode_found(log.store.query(kv.encode(Range(b"k099990", b"l", before))))
    assert (len(found.entries), found.count) == (10, 10)


def test_lease_with_many_keys_ends_in_one_revision_in_order() -> None:
    log, keys = Log(), [b"%05d" % number for number in range(12_800)]
    log.send(Grant(1, 60), *(transaction(*(Write(key, lease=1) for key in keys[at::100])) for at in range(100)))
    assert kv.decode_leases(log.store.query(kv.encode(kv.ListLeases(1)))).keys == keys
    log.send(Revoke(1))
    ((_, changes),) = log.store.space.history.changes(log.store.revision)
    assert [key for key, _, _ in changes] == keys and log.pauses > len(keys) / work.SLICE_ITEMS


@pytest.mark.parametrize(
    "heavy",
    [
        transaction(Range(b"k", b"l", limit=1, order=Field.CREATED)),
        transaction(Range(b"k", b"l")),
        transaction(Range(b"k", b"l", revision=2, count_only=True)),
        transaction(when=(Condition(b"k", Field.VERSION, Relation.EQUAL, 1, b"l"),)),
    ],
)
def test_heavy_transaction_pauses(heavy: Transaction) -> None:
    log = filled(MANY)
    assert log.kinds(heavy) == [DONE] and log.pauses >= MANY // work.SLICE_ITEMS


@pytest.mark.parametrize("query", [kv.List(b"k"), Range(b"k", b"l"), Range(b"k", b"l", limit=1, order=Field.VALUE)])
def test_heavy_query_pauses(query: object) -> None:
    assert sum(1 for _ in filled(MANY).store.answering(kv.encode(query))) >= MANY // work.SLICE_ITEMS


def test_largest_value_is_returned_twice() -> None:
    log, key, value = Log(), bytes(kv.KEY_BYTES_HIGHEST), bytes(kv.VALUE_BYTES_HIGHEST)
    log.own(SetLimits(len(key), len(value)))
    log.send(Put(key, value))
    (answer,) = log.send(transaction(Range(key), Write(key, value, previous=True)))
    read, written = kv.decode_transaction(answer[1:]).results
    assert read.found.entries[0].value == written.previous.value == value
    assert log.kinds(transaction(*[Range(key)] * 3, Remove(key))) == [Answer.TOO_LARGE] and log.store.space.entries


def test_commands_without_room_for_answers_are_deferred() -> None:
    log = filled(60, bytes(500_000))
    commands = [transaction(Remove(b"k%06d" % number, previous=True)) for number in range(60)] + [Put(b"a", b"")] * 300
    assert log.kinds(*commands) == [DONE] * 26 + [DEFERRED] * 334
    assert len(log.store.space.entries) == 34
    assert [answer[0] for answer in log.repeat()] == [DONE] * 26 + [DEFERRED] * 334 and len(
        log.store.space.entries
    ) == 34


@pytest.mark.parametrize(("level", "done"), [(2, 600), (3, 256)])
def test_batch_ends_after_its_share_of_work(level: int, done: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Plain puts do not overtake a deferred command. Earlier levels carry out all."""
    monkeypatch.setattr(state, "EFFORT_MAX", 256 * (8 + 10))
    log = Log(level=level)
    log.send(*(Put(b"k%d" % number, b"") for number in range(10)))
    kinds = log.kinds(*[transaction(Range(b"k", b"l"))] * 256, *[Put(b"a", b"")] * 344)
    assert kinds == [DONE] * done + [DEFERRED] * (600 - done)


def test_too_long_answer_of_an_own_machine_is_no_refusal() -> None:
    class Long:
        def apply(self, command: bytes, at: object) -> bytes:
            return bytes(kv.decode_revision(command) << 20)

    log = Log(own=Long())
    assert log.kinds(11, 17, 1, machine="own") == [DONE, DONE, DEFERRED]
    assert log.kinds(18, 1, machine="own") == [Answer.ANSWER_TOO_LONG, DONE]


@pytest.mark.parametrize(
    ("command", "code"),
    [
        (Compact(2), Answer.COMPACTED),
        (transaction(Range(b"a", revision=99)), Answer.FUTURE_REVISION),
        (Revoke(9), Answer.LEASE_NOT_FOUND),
        (Grant(1, 9), Answer.LEASE_EXISTS),
        (transaction(Write(b"z", keep_value=True)), Answer.KEY_NOT_FOUND),
        (Put(b"", b""), Answer.EMPTY_KEY),
        (transaction(Write(b"a"), Remove(b"a")), Answer.DUPLICATE_KEY),
        (transaction(*[Range(b"a")] * 129), Answer.TOO_MANY_OPERATIONS),
        (Put(bytes(5_000), b""), Answer.TOO_LARGE),
    ],
)
def test_refusal_has_its_code_from_level_3_on(command: object, code: Answer) -> None:
    answers = []
    for level in (2, 3):
        log = Log(level=level)
        log.send(Put(b"a", b""), Put(b"a", b""), Compact(3), Grant(1, 9))
        answers += log.send(command)
    assert answers == [bytes([kind]) + answers[0][1:] for kind in (Answer.INVALID, code)]


@pytest.mark.parametrize(
    ("command", "kinds"),
    [
        (Transaction([], [], [Write(b"")]), [DONE, Answer.EMPTY_KEY]),
        (Transaction([], [], [Write(b"a", b"1", keep_value=True)]), [DONE, Answer.INVALID]),
        (Compact(1), [Answer.INVALID, DONE]),
    ],
)
def test_level_3_answers_as_etcd_does(command: object, kinds: list[Answer]) -> None:
    assert [*Log(level=2).kinds(command), *Log().kinds(command)] == kinds


@pytest.mark.parametrize("seed", range(6))
def test_results_do_not_depend_on_slices_and_blocks(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Transactions and reads of any revision that is still known, compared with the plain model."""
    random = Random(seed)
    monkeypatch.setattr(kv_history, "BLOCK_CHANGES", random.choice([2, 3, 7]))
    monkeypatch.setattr(sorted_keys, "RUN_KEYS", 2)
    monkeypatch.setattr(work, "SLICE_ITEMS", 2)
    monkeypatch.setattr(work, "_FIRST_SLICE_ITEMS", 1)
    history = History(random, 3)
    for _ in range(200):
        history.change(random)
        if not clashes(command := random_transaction(random, history)):
            model = Model(history, command)
            assert kv.decode_transaction(history.apply(command)) == model.result
            history.record(model.state, model.changed)
        if history.revision > history.store.compacted + 30:
            history.apply(Compact(history.revision - random.randint(10, 25)))
        if random.random() < 0.05:
            history.store.restore(list(history.store.snapshot()))
        revision = random.randint(history.store.compacted, history.revision)
        query = random_range(random, history)
        query = Range(query.key, query.end, revision, descending=query.descending)
        found = kv.decode_found(history.store.query(kv.encode(query)))
        assert (found.entries, found.count) == (wanted := history.shown(history.at(revision), query), len(wanted))


def test_forgotten_entries_leave_the_index() -> None:
    log = Log()
    log.send(Put(b"a", b"first"), Put(b"a", b"second"), Put(b"b", b""), Put(b"b", b""), Compact(4))
    kept = [entry for block in log.store.space.history._blocks for entry in block.replaced.values()]
    assert not [entry for entry in kept if entry and b"first" in entry]


def test_kept_values_count_as_work() -> None:
    log = filled(1, bytes(1 << 20))
    assert log.kinds(*[transaction(Write(b"k000000", keep_value=True))] * 100) == [DONE] * 92 + [DEFERRED] * 8


def test_revision_that_moves_to_a_new_block_counts_once() -> None:
    history, many = kv_history.History({}, 1), kv_history.BLOCK_CHANGES + 1
    for count in (1, many):
        for number in range(count):
            history.add((b"%d" % number, None, b"entry"))
        history.finish()
    assert [history.count_after(revision) for revision in (1, 2, 3)] == [many + 1, many, 0]


@pytest.mark.parametrize("history_bytes", [0, 1_000, 20_000])
def test_puts_in_one_pass_leave_what_single_ones_do(history_bytes: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(history_bytes)
    monkeypatch.setattr(kv_history, "BLOCK_CHANGES", 7)
    monkeypatch.setattr(kv_history, "SWEPT_MAX", 3)
    together, single = History(Random(1), 3), History(Random(1), 3)
    for each in (together, single):
        each.store.space.history.bytes_max = history_bytes
    for _ in range(60):
        puts = [Put(random.choice(KEYS), random.randbytes(random.randrange(9))) for _ in range(random.randint(1, 12))]
        assert [*together.store.apply_puts([*map(kv.encode, puts)])] == [*map(single.apply, puts)]
        assert [*together.store.snapshot()] == [*single.store.snapshot()]
        assert together.store.quota.used_bytes == single.store.quota.used_bytes
        assert all(block.revisions for block in together.store.space.history._blocks)
        for revision in range(single.store.compacted, single.store.revision + 1):
            assert together.store.space.history.count_after(revision) == single.store.space.history.count_after(
                revision
            )
            for query in (Range(b"\0", b"", revision), Range(b"\0", b"", revision, count_only=True)):
                assert together.store.query(kv.encode(query)) == single.store.query(kv.encode(query))
        if single.store.compacted < single.store.revision and random.random() < 0.1:
            compact = Compact(single.store.revision)
            assert together.apply(compact) == single.apply(compact)
