"""The quota: what counts, what is refused at its edge, and what a store that is too large at the upgrade may do."""

from random import Random

import pytest

from tests.machines.kv_rig import History, Log
from zraft.machines.catalog import commands as catalog
from zraft.machines.kv import commands as kv
from zraft.machines.kv.commands import CompareAndSet, Delete, Grant, Put, Remove, Revoke, SetQuota, Transaction, Write
from zraft.machines.kv.store import KeyValueStore
from zraft.wire.requests import Answer

DONE, FULL = Answer.DONE, Answer.STORE_FULL
ENTRY = 2 * len(b"a") + 200
"""What an entry with a key of one byte counts beyond its value."""


def limited(bytes_max: int) -> Log:
    log = Log()
    log.own(SetQuota(bytes_max))
    return log


def transaction(*steps: object) -> Transaction:
    return Transaction([], [*steps], [])


@pytest.mark.parametrize("seed", range(4))
def test_size_is_that_of_keys_values_and_leases(seed: int) -> None:
    random = Random(seed)
    history = History(random, 3)
    for length in (0, 255, 256, 65_535, 65_536, 1) * 5:
        history.change(random)
        history.apply(Put(b"long", bytes(length)))
        entries = [kv.decode_entry(each) for each in history.store.space.entries.values()]
        wanted = sum(2 * len(each.key) + len(each.value) + 200 + 100 * bool(each.lease) for each in entries) + 2 * 700
        restored = KeyValueStore()
        restored.restore(history.store.snapshot())
        assert history.store.quota.used_bytes == restored.quota.used_bytes == wanted
    for command in (Revoke(1), Revoke(2), transaction(Remove(b"\0", b""))):
        history.apply(command)
    assert history.store.quota.used_bytes == 0


@pytest.mark.parametrize(
    ("command", "growth"),
    [
        (Put(b"b", b"123"), ENTRY + 3),
        (Put(b"a", b"123"), 2),
        (CompareAndSet(b"b", None, b""), ENTRY),
        (Grant(2, 60), 700),
        (transaction(Write(b"b"), Write(b"c", b"1")), 2 * ENTRY + 1),
        (transaction(Write(b"a", lease=1, keep_value=True)), 100),
        (transaction(Write(b"b", bytes(9)), Remove(b"a"), Remove(b"a", b"b")), 8),
    ],
)
def test_write_fits_exactly(command: object, growth: int) -> None:
    for room, answer in ((growth, DONE), (growth - 1, FULL)):
        log = limited(700 + ENTRY + 1 + room)
        log.send(Grant(1, 60), Put(b"a", b"1"))
        before = list(log.store.snapshot())
        assert log.kinds(command) == [answer]
        assert answer == DONE or list(log.store.snapshot()) == before


def test_batch_of_puts_is_taken_up_to_the_quota() -> None:
    log = limited(3 * ENTRY)
    assert log.kinds(*(Put(key, b"") for key in (b"a", b"b", b"c", b"d", b"a"))) == [DONE, DONE, DONE, FULL, DONE]


def test_full_store_can_shrink_and_then_grow() -> None:
    log = limited(10_000)
    log.send(Grant(1, 60), *(Put(key, bytes(1_000)) for key in (b"a", b"b", b"c")))
    log.own(SetQuota(3_000))
    (refusal,) = log.send(Put(b"d", b""))
    assert refusal[0] == FULL and b"delete keys" in refusal and b"limits.store_bytes_max" in refusal
    same_size = (Put(b"a", bytes(1_000)), transaction(Remove(b"a"), Write(b"d", bytes(1_000))))
    assert log.kinds(*same_size, Put(b"b", b""), Revoke(1), Delete(b"c"), Put(b"e", bytes(1_000))) == [DONE] * 6


def test_store_counts_as_full_until_the_refused_write_fits_or_another_has() -> None:
    log = limited(2 * ENTRY + 100)
    quota = log.store.quota
    assert log.kinds(Put(b"a", bytes(90))) == [DONE] and not quota.is_full
    assert log.kinds(Put(b"b", bytes(20)), Put(b"a", bytes(81))) == [FULL, DONE] and quota.is_full
    assert log.kinds(Put(b"a", bytes(80))) == [DONE] and not quota.is_full
    assert log.kinds(Put(b"b", bytes(1_000))) == [FULL] and quota.is_full
    assert log.kinds(Put(b"b", bytes(19))) == [DONE] and not quota.is_full
    assert log.kinds(Put(b"b", bytes(20))) == [DONE] and quota.is_full, "not one byte is left"


def test_catalog_shares_the_quota() -> None:
    log = limited(2_000)
    topics = [catalog.RegisterTopic(name) for name in "abc"]
    assert log.kinds(*topics, topics[0], machine="catalog") == [DONE, DONE, FULL, DONE]
    assert log.kinds(Put(b"a", bytes(200))) == [FULL]
    assert log.kinds(catalog.ChangeTopic(catalog.TopicKey("a"), "a" * 240), machine="catalog") == [DONE]
    assert log.kinds(catalog.ChangeTopic(catalog.TopicKey("b"), "b" * 240), machine="catalog") == [FULL]
    assert log.restored().machines.quota.used_bytes == log.machines.quota.used_bytes
    log.send(catalog.Delete(catalog.TopicKey("b")), machine="catalog")
    assert log.kinds(Put(b"a", bytes(200))) == [DONE]


def upgraded() -> Log:
    log = Log(level=2)
    log.send(Put(b"a", bytes(5_000)))
    assert log.own(SetQuota(2_000))[0] == Answer.INVALID, "older nodes do not know it"
    log.raise_level(3)
    log.own(SetQuota(2_000))
    return log


@pytest.mark.parametrize("is_restored", [False, True])
def test_larger_store_takes_writes_until_it_fits(is_restored: bool) -> None:
    log = upgraded().restored() if is_restored else upgraded()
    log.own(SetQuota(2_000))
    assert log.kinds(Put(b"b", bytes(5_000))) == [DONE] and "larger at the upgrade" in log.machines.quota.warning()
    assert log.kinds(Delete(b"a"), Put(b"b", b""), Put(b"c", bytes(5_000))) == [DONE, DONE, FULL]


def test_batch_of_puts_ends_the_waiver_as_single_ones_do() -> None:
    assert upgraded().kinds(Put(b"a", b""), Put(b"b", bytes(5_000))) == [DONE, FULL]


def test_another_quota_ends_the_waiver() -> None:
    log = upgraded()
    log.own(SetQuota(3_000))
    assert log.kinds(Put(b"b", b"")) == [FULL] and "are refused" in log.machines.quota.warning()


def test_growth_after_the_upgrade_earns_no_waiver() -> None:
    log = Log()
    log.send(Put(b"a", bytes(5_000)))
    log.own(SetQuota(2_000))
    assert log.kinds(Put(b"b", b"")) == [FULL]


def test_only_the_leader_sets_the_quota() -> None:
    log = Log()
    assert log.kinds(SetQuota(1)) == [Answer.INVALID]
    assert kv.decode_command(log.store.errand(Random(0)).command) == SetQuota(1 << 30)


def test_warning_begins_at_four_fifths() -> None:
    log = limited(1_000)
    log.send(Put(b"a", bytes(799 - ENTRY)))
    assert not log.machines.quota.warning()
    log.send(Put(b"a", bytes(800 - ENTRY)))
    assert "80 % of its quota" in log.machines.quota.warning()
