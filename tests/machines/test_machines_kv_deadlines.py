"""TTLs and increments in the store, against a dict."""

from random import Random

import msgspec
import pytest

from zraft.client.calls.pages import Pages
from zraft.errors import AccessDenied, InvalidRequest, StoreFull, TooLarge
from zraft.machines.feature_level import DEADLINES, EXACT_DEADLINES
from zraft.machines.kv import commands
from zraft.machines.kv.commands import (
    CompareAndSet,
    Delete,
    Expire,
    Expiring,
    Field,
    Get,
    Grant,
    Increment,
    List,
    Put,
    Range,
    SetQuota,
    TimeLeft,
    Transaction,
    User,
    Write,
)
from zraft.machines.kv.store import KeyValueStore
from zraft.machines.machine import Applied
from zraft.machines.work import finish


class Store:
    def __init__(self, level=DEADLINES):
        self.inner, self.now, self.level = KeyValueStore(), 0, level
        self.inner.raise_level(level, self.at(0))
        self.lead()

    def at(self, session):
        return Applied(1, 1, self.now, session, "n1", None, self.level)

    def send(self, command, user=None, session=1):
        data = commands.encode(command)
        return msgspec.msgpack.decode(
            self.inner.apply(commands.for_user(user, data) if user else data, self.at(session))
        )

    def lead(self):
        """Carry out the errands that are due; return how many there were."""
        count = 0
        while (errand := self.inner.errand(Random(0))) is not None and errand.due_ms <= self.now:
            self.inner.apply(errand.command, self.at(0))
            count += 1
        return count

    def values(self):
        page = commands.decode_page(self.inner.query(commands.encode(List(b""))))
        return {each.key: (each.value, each.deadline_ms) for each in page.entries}

    def restart(self):
        chunks, used, self.inner = [*self.inner.snapshot()], self.inner.space.used_bytes, KeyValueStore()
        self.inner.restore(chunks)
        assert self.inner.space.used_bytes == used and [*self.inner.snapshot()] == chunks


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(20))
def test_store_agrees_with_a_dict(seed):
    random, store, model = Random(seed), Store(), {}
    for _ in range(400):
        key, value, ttl = random.choice([b"a", b"b", b"c"]), b"%d" % random.randrange(9), random.choice([0, 1, 5, 20])
        deadline, (old, old_deadline) = ttl and store.now + ttl, model.get(key, (None, 0))
        match random.randrange(9):
            case 0:
                store.send(Put(key, value))
                model[key] = value, 0
            case 1:
                writes = [Put(key, value), CompareAndSet(key, old, value), Transaction([], [Write(key, value)], [])]
                store.send(Expiring(ttl, random.choice(writes)))
                model[key] = value, deadline
            case 2:
                is_new = old is None or 0 < old_deadline <= store.now
                total = -3 if is_new else int(old) - 3
                assert store.send(Increment(key, -3, ttl)) == total
                model[key] = b"%d" % total, deadline if is_new else old_deadline
            case 3:
                store.send(Delete(key))
                model.pop(key, None)
            case 4:
                assert store.send(TimeLeft(key)) == (max(0, old_deadline - store.now) if old_deadline else None)
            case 5:
                store.restart()
            case 6:
                store.lead()
                model = {key: each for key, each in model.items() if not 0 < each[1] <= store.now}
            case 7 if old is not None:
                store.send(Transaction([], [Write(key, value, keep_lease=True)], []))
                model[key] = value, old_deadline
            case _:
                store.now += random.randrange(6)
        assert store.values() == model


def test_many_keys_expire_in_bounded_steps_and_the_log_gets_the_time():
    store = Store()
    for number in range(2_500):
        store.send(Expiring(60_000, Put(b"%d" % number, b"")))
    store.now = 59_999
    assert store.lead() == 1 and len(store.values()) == 2_500
    store.now = 60_000
    assert store.lead() == 3 and not store.values() and store.inner.space.used_bytes == 0
    assert store.inner.errand(Random(0)) is None


@pytest.mark.parametrize("value", [b"", b"1.0", b" 1", b"1\n", b"+1", b"01", b"-0", b"1_0", b"9" * 19, b"9" * 5_000])
def test_increment_refuses_other_text_and_keeps_it(value):
    store = Store()
    store.send(Put(b"a", value))
    with pytest.raises(InvalidRequest, match="not a whole decimal number"):
        store.send(Increment(b"a", -1, 0))
    assert store.values() == {b"a": (value, 0)}


def test_increment_refuses_an_overflow_and_keeps_the_lease():
    store = Store()
    store.send(Grant(7, 60))
    store.send(Transaction([], [Write(b"a", b"1", 7)], []))
    assert store.send(Increment(b"a", 2**63 - 2, 5)) == 2**63 - 1
    with pytest.raises(TooLarge):
        store.send(Increment(b"a", 1, 0))
    assert store.inner.space.leases[7].keys == {b"a"} and store.values() == {b"a": (b"%d" % (2**63 - 1), 0)}


@pytest.mark.parametrize("write", [Put(b"a", b""), Transaction([], [Write(b"a")], [])])
def test_ttl_counts_for_the_quota(write):
    store = Store()
    store.send(SetQuota(220), session=0)
    with pytest.raises(StoreFull):
        store.send(Expiring(5, write))
    store.send(write)


@pytest.mark.parametrize("command", [Expiring(1, Put(b"a", b"")), Increment(b"a", 1, 0), TimeLeft(b"a"), Expire()])
def test_cluster_with_older_nodes_refuses_as_they_do(command):
    with pytest.raises(InvalidRequest, match=f"^{commands.UNKNOWN_COMMAND}$"):
        Store(DEADLINES - 1).send(command)


def test_only_the_leader_expires_keys():
    with pytest.raises(InvalidRequest, match="only the leader"):
        Store().send(Expire())


def test_entries_without_a_ttl_are_answered_as_by_older_nodes():
    store = Store()
    store.send(Put(b"a", b"1"))
    results = store.send(Transaction([], [Range(b"a"), Range(b"a", keys_only=True)], []))[2]
    assert [each[1][0] for each in results] == [[[b"a", b"1", 2, 2, 1]], [[b"a", b"", 2, 2, 1, 0]]]


@pytest.mark.parametrize(
    ("key", "is_allowed"),
    [
        (b"a/1", True),
        (b"b/1", False),
        (b"zraft.once.a%2Fx", True),
        (b"zraft.once.b%2Fx", False),
        (b"zraft.once.a", False),
    ],
)
def test_prefix_confines_the_new_commands_and_the_records_of_once(key, is_allowed):
    store, user = Store(), User("ann", (b"a/",))
    for command in (Expiring(5, Put(key, b"1")), Increment(key, 1, 0), TimeLeft(key), Get(key)):
        try:
            data = commands.for_user(user, commands.encode(command))
            store.inner.query(data) if isinstance(command, Get) else store.send(command, user)
        except AccessDenied:
            assert not is_allowed
        else:
            assert is_allowed


def ask(store, query):
    return finish(store.inner.answering(commands.encode(query), None, store.now))


@pytest.mark.parametrize("order", [Field.KEY, Field.CREATED])
@pytest.mark.parametrize("limit", [0, 7])
def test_reads_hide_expired_keys_on_all_pages_while_the_leader_removes_them(order, limit):
    store, keys = Store(), [b"%02d" % number for number in range(30)]
    for number, key in enumerate(keys):
        store.send(Expiring([0, 10, 11][number % 3], Put(key, bytes(300_000))))
    store.now, live = 10, [key for number, key in enumerate(keys) if number % 3 != 1]
    assert [key for key in keys if commands.decode_entry(ask(store, Get(key)))] == live
    assert [each.key for each in commands.decode_page(ask(store, List(b"", b"", 3))).entries] == live[:3]
    assert commands.decode_found(ask(store, Range(b"01", revision=store.inner.revision))).count == 1
    pages, entries = Pages(Range(b"0", b"", limit=limit, order=order)), []
    while pages.next is not None:
        entries += pages.add(commands.decode_found(ask(store, pages.next)))
        store.lead()
    found = pages.found(entries)
    assert [each.key for each in found.entries] == live[: limit or None] and found.count == 20


@pytest.mark.parametrize("level", [DEADLINES, EXACT_DEADLINES])
def test_commands_see_an_expired_key_only_at_the_old_level(level):
    store = Store(level)
    for key in (b"a", b"b", b"c", b"d1", b"e"):
        store.send(Expiring(10, Put(key, b"1")))
    store.now, reading = 10, Transaction([], [Transaction([], [Range(b"d", b"e")], [])], [])
    result = commands.decode_transaction(commands.encode(store.send(reading)))
    seen = [
        result.results[0].results[0].found.count == 1,
        store.send(CompareAndSet(b"a", None, b"2")) is None,
        store.send(CompareAndSet(b"b", b"1", b"2")) is not None,
        store.send(Delete(b"c"))[0],
    ]
    assert seen == [level == DEADLINES] * 4
