"""The ranges of a query, compared with sets of keys; and many watches of one client, with the list of all changes."""

import gc
import os
from itertools import pairwise, product
from random import Random
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.client.fake_store import FakeStore, fake_store
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client
from zraft.client import watches
from zraft.client.transactions import Delete, Put
from zraft.client.watches import Watch, widened
from zraft.client.watching import watch_lanes, watcher
from zraft.errors import Compacted, Unavailable
from zraft.machines.kv import changes, commands
from zraft.machines.kv.commands import Change, KeyValue, News
from zraft.machines.kv.range_index import merged
from zraft.wire.requests import Answer, Outcome, Reply

cluster = pytest.fixture(fake_store)
Ranges = list[tuple[bytes, bytes]]
KEYS = [b"a", b"a\0", b"a/", b"a/1", b"a/2", b"a0", b"b", b"\xff", b"\xff\xff"]
RANGES = [(start, end) for start, end in product([b"", *KEYS], repeat=2) if start < end or not end]


def keys_of(ranges: Ranges) -> set[bytes]:
    every = {key + more for key in [b"", *KEYS] for more in (b"", b"\0")}
    return {key for key in every for start, end in ranges if start <= key and (key < end or not end)}


def are_apart(ranges: Ranges) -> bool:
    return all(end and end < start for (_, end), (start, _) in pairwise(ranges))


@settings(max_examples=200)
@given(st.lists(st.sampled_from(RANGES), max_size=5))
def test_merged_ranges_have_the_same_keys(ranges: Ranges) -> None:
    assert keys_of(merged(ranges)) == keys_of(ranges) and are_apart(merged(ranges))


@given(st.sets(st.sampled_from([b"", *KEYS]), min_size=1), st.integers(1, 5), st.integers(6, 20))
def test_widened_ranges_fit_and_lose_no_key(borders: set[bytes], count_max: int, bytes_max: int) -> None:
    def fit(ranges: Ranges) -> bool:
        return len(ranges) <= count_max and len(b"".join(sum(ranges, ()))) <= bytes_max

    ordered = [*sorted(borders), b""]
    ranges = [*zip(ordered[::2], ordered[1::2], strict=False)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(commands, "CHANGES_MAX", count_max)
        patch.setattr(watches, "QUERY_BYTES_MAX", bytes_max)
        wide = widened(ranges)
    assert fit(wide) and are_apart(wide) and keys_of(wide) >= keys_of(ranges)
    assert (wide[0][0], wide[-1][1]) == (ranges[0][0], ranges[-1][1])
    assert wide == ranges or not fit(ranges)


class Reader:
    """A watch, and how far it has come in the list of all changes."""

    def __init__(self, model: Model) -> None:
        random, self.model = model.random, model
        self.key, self.is_prefix = random.choice([(key, False) for key in KEYS] + [(b"", True), *product(KEYS, [True])])
        self.previous, initial = random.random() < 0.5, random.random() < 0.3
        start = 0 if initial else random.choice([0, max(1, model.revision + random.randint(-6, 3))])
        self.first, self.read = start or model.revision + 1, 0
        there = sorted(model.state.items()) if initial else []
        self.initial = [Change(entry, False, None) for key, entry in there if self.has(key)]
        what = {"prefix" if self.is_prefix else "key": self.key}
        self.watch = model.client.kv.watch(**what, initial=initial, start_revision=start, previous=self.previous)

    def has(self, key: bytes) -> bool:
        return key.startswith(self.key) if self.is_prefix else key == self.key

    def take(self, count: int | None = None) -> None:
        """Take so many of the changes that are due, or all."""
        own = [
            each for each in self.model.changes if each.entry.mod_revision >= self.first and self.has(each.entry.key)
        ]
        wanted = self.initial + [
            Change(each.entry, each.removed, each.previous if self.previous else None) for each in own
        ]
        for change in wanted[self.read :][:count]:
            assert self.watch.take(PATIENCE_S) == change
            self.read += 1
        assert self.read < len(wanted) or self.watch.take(0) is None


class Model:
    """Changes keys, and knows all changes."""

    def __init__(self, client: Client, random: Random) -> None:
        self.client, self.random, self.revision = client, random, 1
        self.state: dict[bytes, KeyValue] = {}
        self.changes: list[Change] = []

    def change(self, count: int) -> None:
        self.revision += 1
        steps = []
        for key in self.random.sample(KEYS, count):
            old, value = self.state.pop(key, None), b"%d" % self.revision
            if old and self.random.random() < 0.3:
                steps.append(Delete(key))
                self.changes.append(Change(KeyValue(key, b"", 0, self.revision, 0), True, old))
                continue
            created, version = (old.create_revision, old.version + 1) if old else (self.revision, 1)
            self.state[key] = KeyValue(key, value, created, self.revision, version)
            steps.append(Put(key, value))
            self.changes.append(Change(self.state[key], False, old))
        assert self.client.kv.transaction(then=steps).revision == self.revision


LIMITS = {
    "usual": [],
    "parts": [(changes, "NEWS_BYTES_MAX", 70), (changes, "REVISIONS_MAX", 2)],
    "slow readers": [(watches, "BEHIND_MAX", 3), (changes, "PAGE_BYTES_MAX", 30)],
    "long values": [(watches, "BEHIND_BYTES_MAX", 12), (changes, "NEWS_BYTES_MAX", 70)],
    "short queries": [(watches, "QUERY_BYTES_MAX", 8)],
    "sweeps": [(watch_lanes, "NEAR", 1), (changes, "REVISIONS_MAX", 2)],
    "failed trials": [(watch_lanes, "NEAR", 5), (changes, "REVISIONS_MAX", 1), (watches, "BEHIND_MAX", 3)],
}


@pytest.mark.long
@pytest.mark.parametrize(("seed", "limits"), [*enumerate(LIMITS)])
def test_each_watch_shows_its_changes_once(
    cluster: FakeStore, seed: int, limits: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Watches overlap, begin at any revision, are read at any pace, and are closed."""
    for module, name, value in LIMITS[limits]:
        monkeypatch.setattr(module, name, value)
    random = Random(seed)
    with Client(cluster.config, timeout_s=PATIENCE_S) as client:
        model = Model(client, random)
        readers = [Reader(model)]
        for _ in range(150):
            kind = random.random()
            if kind < 0.45:
                model.change(random.choice([1, 1, 2, 4, len(KEYS)]))
            elif kind < 0.8:
                random.choice(readers).take(random.choice([1, 3, None]))
            elif len(readers) < 4:
                readers.append(Reader(model))
            else:
                with readers.pop(random.randrange(4)).watch as closed:
                    pass
                assert [*closed] == []
        for _ in range(4):
            model.change(len(KEYS))
        for reader in readers:
            reader.take()


def values(watch: Watch, count: int) -> list[bytes]:
    return [watch.take(PATIENCE_S).entry.value for _ in range(count)]


def test_watch_inside_another_leaves_the_wider_one_whole(cluster: FakeStore, connect) -> None:
    kv = connect().kv
    with kv.watch(prefix="a/") as wide, kv.watch("a/1") as narrow:
        for key in ("a/1", "a/2", "a/1"):
            kv.put(key, key.encode())
            assert values(wide, 1) == [key.encode()]
        assert values(narrow, 2) == [b"a/1"] * 2


def test_compaction_ends_only_the_watches_behind_it(cluster: FakeStore, connect) -> None:
    """What has arrived before can still be read."""
    kv = connect().kv
    early = kv.watch("a")
    kv.put("a", b"0")
    cluster.wait_for(lambda: [query.first for query in cluster.watched()] == [3])
    with cluster.untold():
        revisions = [kv.put("a", b"%d" % number) for number in (1, 2, 3)]
        kv.compact(revisions[1])
        behind, at, after = (kv.watch("a", start_revision=revision) for revision in revisions)
    assert (values(at, 2), values(after, 1), values(early, 1)) == ([b"2", b"3"], [b"3"], [b"0"])
    for watch in (early, behind, behind):
        with pytest.raises(Compacted) as ended:
            watch.take(PATIENCE_S)
        assert ended.value.revision == revisions[1]


def test_watches_from_far_back_do_not_hold_up_a_current_one(
    cluster: FakeStore, connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nodes give no answer to a query that begins in the past, while `held_before` is set."""
    monkeypatch.setattr(watch_lanes, "NEAR", 3)
    kv = connect().kv
    with kv.watch("now") as current:
        first, *_ = [kv.put("old", b"%d" % number) for number in range(10)]
        kv.put("now", b"0")
        assert values(current, 1) == [b"0"]
        cluster.held_before = first + 10
        behind = []
        for number in range(1, 4):
            behind.append(kv.watch("old", start_revision=first + number))
            cluster.wait_for(lambda: any(query.first < cluster.held_before for query in cluster.watched()))
            kv.put("now", b"%d" % number)
            assert values(current, 1) == [b"%d" % number]
        cluster.held_before = 0
        kv.put("old", b"10")
        for number, watch in enumerate(behind, 1):
            assert values(watch, 11 - number) == [b"%d" % each for each in range(number, 11)]


def test_idle_watch_goes_on_from_a_replaced_query(cluster: FakeStore, connect) -> None:
    """The answer to that query says that nothing has happened, so the next query need not look there again."""
    kv = connect().kv
    idle = kv.watch("idle")
    cluster.wait_for(cluster.watched)
    last = kv.put("other", b"")
    with kv.watch("second", start_revision=last + 1):
        cluster.wait_for(lambda: [len(query.ranges) for query in cluster.watched()] == [2])
        with cluster.untold():
            kv.compact(kv.put("idle", b"1"))
        assert values(idle, 1) == [b"1"]


@pytest.mark.parametrize(("limit", "value"), [("BEHIND_MAX", 4), ("BEHIND_BYTES_MAX", 4 * len("a" + "new" + "old"))])
def test_full_watch_is_left_out_until_half_is_read(
    cluster: FakeStore, connect, limit: str, value: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watches, limit, value)
    kv = connect().kv
    kv.put("a", b"old")
    with kv.watch("a", previous=True) as slow, kv.watch(prefix="") as quick:
        full = []
        for _ in range(7):
            for key in ("a", "z"):  # Once the second has come, all watches have got the first.
                kv.put(key, b"new")
                assert values(quick, 1) == [b"new"]
            full.append(slow.is_full)
        assert full == [False] * 4 + [True] * 3
        assert values(slow, 2) and slow.is_full
        assert values(slow, 1) and not slow.is_full
        assert values(slow, 4) == [b"new"] * 4


def test_watch_goes_on_at_another_node(cluster: FakeStore, connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "first_node", lambda: 0)
    kv = connect().kv
    cluster.leader = "n2"
    with kv.watch("a") as watch:
        kv.put("a", b"1")
        assert values(watch, 1) == [b"1"]
        cluster.wait_for(lambda: cluster.nodes["n1"].waiting)
        cluster.stop("n1")
        kv.put("a", b"2")
        assert values(watch, 1) == [b"2"]


@pytest.mark.parametrize("meanwhile", ["new watch", "node ends"])
def test_revision_in_parts_outlasts_an_interruption(
    cluster: FakeStore, connect, meanwhile: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only its first part has arrived by then."""
    monkeypatch.setattr(changes, "NEWS_BYTES_MAX", 30)
    kv, wanted = connect(timeout_s=PATIENCE_S).kv, [b"%d" % number for number in range(10)]
    cluster.leader, cluster.is_telling_rest = "n2", False
    opened = [kv.watch(prefix="a/")]
    kv.transaction(then=[Put(b"a/" + value, value) for value in wanted])
    cluster.wait_for(lambda: any(query.known for query in cluster.watched()))
    if meanwhile == "new watch":
        opened.append(kv.watch("a/next"))
    else:
        cluster.stop(next(name for name, node in cluster.nodes.items() if node.waiting))
        cluster.leader = next(name for name, node in cluster.nodes.items() if node.thread)
    cluster.is_telling_rest = True
    assert values(opened[0], len(wanted)) == wanted
    kv.put("a/next", b"next")
    assert all(values(watch, 1) == [b"next"] for watch in opened)


def test_revision_in_parts_outlasts_an_answer_without_news() -> None:
    """A busy node gives that after five seconds. The first part must be neither shown twice nor shown alone."""
    driver = Mock()
    queries, watch = watches.WatchQueries(driver), Watch(driver, b"", b"", 5, previous=False)
    first, second = (Change(KeyValue(key, b"", 5, 5, 1), False, None) for key in (b"a", b"b"))

    def answer(news: News):
        return queries.received(Reply(queries.number, Outcome.DONE, [bytes([Answer.DONE]) + commands.encode(news)]))

    queries.regroup([watch])
    queries.ask()
    rest = answer(News([], 5, 6, 1, [first]))
    again = answer(News([], 5, 0, 1))
    assert watch.take(0) is None and again.queries == rest.queries
    assert answer(News([second], 6, 0, 1)) is None
    assert [watch.take(0) for _ in range(3)] == [first, second, None]

    queries.ask()
    answer(News([], 6, 7, 1, [first]))
    assert answer(News([], 6, 9, 1)) is None
    with pytest.raises(Compacted):
        watch.take(0)


def test_watch_leaves_a_silent_node(cluster: FakeStore, connect, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "SILENCE_S", 0.1)
    kv = connect().kv
    with kv.watch("a"):
        cluster.wait_for(lambda: all(node.waiting for node in cluster.nodes.values()))


def test_closed_client_ends_its_watches(cluster: FakeStore, connect) -> None:
    """Each change is announced, and so is the end. What has arrived can still be read."""
    client, told = connect(), []
    watch = client.kv.watch("a")
    watch.on_change = lambda: told.append(watch.is_closed)
    revision = client.kv.put("a", b"1")
    cluster.wait_for(lambda: [query.first for query in cluster.watched()] == [revision + 1])
    client.close()
    assert ([change.entry.value for change in watch], told) == ([b"1"], [False, True])
    with pytest.raises(Unavailable, match="closed"):
        client.kv.watch("a", start_revision=1)


@pytest.mark.long
def test_closed_client_leaves_no_descriptor_of_a_watch(cluster: FakeStore) -> None:
    def descriptors() -> int:
        gc.collect()  # A client keeps one until it is collected.
        return len(os.listdir("/proc/self/fd"))

    def use() -> None:
        with Client(cluster.config) as client, client.kv.watch("a") as watch:
            client.kv.put("a", b"1")
            assert values(watch, 1) == [b"1"]

    before = descriptors()
    use()
    eventually("the nodes have closed their ends too", lambda: descriptors() <= before)


def test_watch_leaves_a_node_that_tells_no_progress(
    cluster: FakeStore, connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watcher, "SILENCE_S", 600)
    monkeypatch.setattr(watcher, "ANSWER_S", 0.05)
    with cluster.untold(), connect().kv.watch("a") as watch:
        cluster.wait_for(cluster.watched)
        watch.ask_again()
        cluster.wait_for(lambda: all(node.waiting for node in cluster.nodes.values()))


def test_closed_watch_leaves_the_query(cluster: FakeStore, connect) -> None:
    kv = connect().kv
    quiet, loud = [kv.watch(f"quiet/{number}") for number in range(20)], kv.watch("loud")
    cluster.wait_for(lambda: [len(query.ranges) for query in cluster.watched()] == [21])
    loud.close()
    for _ in range(3):
        kv.put("loud", b"")
    cluster.wait_for(lambda: [len(query.ranges) for query in cluster.watched()] == [20])
    kv.put("quiet/7", b"1")
    assert values(quiet[7], 1) == [b"1"]
