"""Ranges and changes that come in pages and parts, compared with plain lists. The limits are so small that all are reached."""

from operator import attrgetter
from random import Random

import pytest
from msgspec.structs import replace

from tests.machines.kv_rig import KEYS, History, inside, random_range, size
from zraft.errors import InvalidRequest
from zraft.machines.kv import changes, commands, ranges
from zraft.machines.kv.commands import Change, Compact, Field, Found, KeyValue, News, Range, WatchRest
from zraft.machines.work import finish

SEEDS = range(8)
ORDERS = {
    Field.VERSION: "version",
    Field.CREATED: "create_revision",
    Field.CHANGED: "mod_revision",
    Field.VALUE: "value",
    Field.LEASE: "lease",
}


def read(history: History, query: Range) -> Found:
    return commands.decode_found(history.store.query(commands.encode(query)))


@pytest.mark.parametrize("seed", SEEDS)
def test_pages_of_a_range_are_the_whole_range(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each page is within its limits, and ends only at one of them."""
    random = Random(seed)
    history = History(random)
    monkeypatch.setattr(commands, "EXAMINED_MAX", 0)  # It is no limit for the order of the keys.
    for _ in range(150):
        history.change(random)
        bytes_max, keys_max = random.choice([random.randint(1, 40), 999]), random.choice([1, 2, 3, 99])
        monkeypatch.setattr(ranges, "PAGE_BYTES_MAX", bytes_max)
        monkeypatch.setattr(ranges, "LOOKED_AT_MAX", keys_max)
        query = replace(random_range(random, history), order=Field.KEY)
        state = history.at(query.revision)
        wanted = history.shown(state, query)
        keys = sorted(inside({*state, *history.now}, query), reverse=query.descending)
        while True:
            page = read(history, query)
            assert page.count == (0 if query.uncounted else len(inside(state, query)))
            assert (page.revision, page.more) == (history.revision, page.next is not None)
            assert page.entries == wanted[: len(page.entries)]
            assert size(page.entries[:-1], query) < bytes_max and len(page.entries) <= (query.limit or 99)
            del wanted[: len(page.entries)]
            if page.next is None:
                assert not wanted and (query.count_only or len(keys) <= keys_max)
                break
            query = replace(query, end=page.next) if query.descending else replace(query, key=page.next)
            looked_at, keys = len(keys) - len(inside(keys, query)), inside(keys, query)
            assert 0 < looked_at <= keys_max and keys
            at_limit = wanted and len(page.entries) == query.limit > 0
            assert at_limit or size(page.entries, query) >= bytes_max or looked_at == keys_max


@pytest.mark.parametrize("seed", SEEDS)
def test_sorted_range_begins_the_sorted_list(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(seed)
    history = History(random)
    for _ in range(100):
        history.change(random)
        query = replace(random_range(random, history), order=random.choice([*ORDERS]))
        state, bytes_max = history.at(query.revision), random.choice([random.randint(1, 40), 999])
        count = len(inside(state, query))
        monkeypatch.setattr(ranges, "PAGE_BYTES_MAX", bytes_max)
        monkeypatch.setattr(commands, "EXAMINED_MAX", count - 1)
        if not query.count_only:
            with pytest.raises(InvalidRequest, match="can be sorted"):
                read(history, query)
            monkeypatch.setattr(commands, "EXAMINED_MAX", count)
        field = attrgetter(ORDERS[query.order])
        wanted = history.shown(state, replace(query, descending=False))
        wanted.sort(key=lambda entry, field=field, state=state: field(state[entry.key]), reverse=query.descending)
        fit = [each for at, each in enumerate(wanted[: query.limit or None]) if size(wanted[:at], query) < bytes_max]
        page = read(history, query)
        assert (page.entries, page.more, page.next) == (fit, fit != wanted, None)
        assert (page.count, page.revision) == (0 if query.uncounted else count, history.revision)


def test_only_known_revisions_can_be_read() -> None:
    history = History(Random(0))
    oldest = history.revision - 3
    history.apply(Compact(oldest))
    for revision in range(1, history.revision + 3):
        query = Range(b"\0", b"", revision)
        if oldest <= revision <= history.revision:
            assert read(history, query).entries == history.shown(history.at(revision), query)
        else:
            with pytest.raises(InvalidRequest, match="has been compacted" if revision < oldest else "in the future"):
                read(history, query)


# -- changes -----------------------------------------------------------------------------------------------------------


def news_of(history: History, query: WatchRest) -> News:
    return commands.decode_news(commands.encode(finish(changes.read(history.store.space, query, 3))))


def entries(some: list[Change]) -> list[KeyValue]:
    return [entry for change in some for entry in (change.entry, change.previous) if entry is not None]


def of_revision(some: list[Change], revision: int) -> list[Change]:
    return [change for change in some if change.entry.mod_revision == revision]


def random_watch(random: Random, history: History) -> WatchRest:
    ends = [*sorted(random.sample(KEYS, random.choice([1, 1, 2, 3, 4, 5]))), b""]
    first = max(1, history.revision + 1 - random.randrange(12))
    return WatchRest(first, [*zip(ends[::2], ends[1::2], strict=False)], random.random() < 0.6)


def watched(history: History, query: WatchRest, bytes_max: int) -> list[Change]:
    """Return all changes that a query asks for. One that would not fit into a message lacks its previous entry."""
    return [
        change if query.previous and size(entries([change])) <= bytes_max else replace(change, previous=None)
        for change in history.changes
        if change.entry.mod_revision >= query.first
        and any(inside([change.entry.key], Range(*each)) for each in query.ranges)
    ]


@pytest.mark.parametrize("seed", SEEDS)
def test_answers_to_a_watch_are_all_its_changes(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each answer is within its limits, and ends only at one of them. Only a revision that is too long comes in parts."""
    random = Random(seed)
    history, parts = History(random), 0
    for _ in range(100):
        history.change(random)
        page_max, bytes_max = random.choice([random.randint(1, 60), 999]), random.randint(25, 90)
        revisions_max = random.choice([1, 2, 3, 99])
        monkeypatch.setattr(changes, "PAGE_BYTES_MAX", page_max)
        monkeypatch.setattr(changes, "NEWS_BYTES_MAX", bytes_max)
        monkeypatch.setattr(changes, "REVISIONS_MAX", revisions_max)
        query = random_watch(random, history)
        wanted = watched(history, query, bytes_max)
        while query.first <= history.revision:
            news = news_of(history, query)
            got = news.part or news.changes
            assert got == wanted[: len(got)] and size(entries(got)) <= bytes_max and news.term == 3
            del wanted[: len(got)]
            following = of_revision(wanted, news.next)
            if news.part:
                assert (news.changes, news.compacted, got) == ([], news.next + 1, of_revision(got, news.next))
                assert size(entries([*got, following[0]])) > bytes_max
                known = len(got) + (query.known if news.next == query.first else 0)
                query, parts = replace(query, first=news.next, known=known), parts + 1
                continue
            assert not news.compacted and 0 < news.next - query.first <= revisions_max
            assert all(change.entry.mod_revision < news.next for change in got)
            assert all(change.entry.mod_revision >= news.next for change in wanted)
            assert size(entries([each for each in got if each.entry.mod_revision < news.next - 1])) < page_max
            is_full = size(entries(got)) >= page_max or size(entries(got + following)) > bytes_max
            assert is_full or news.next in (history.revision + 1, query.first + revisions_max)
            query = replace(query, first=news.next, known=0)
        assert not wanted
    assert parts


@pytest.mark.parametrize("back", [0, 1, 3])
def test_watch_begins_at_a_known_or_later_revision(back: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """A compaction counts at once, though its memory is freed later."""
    monkeypatch.setattr("zraft.machines.kv.history.SWEPT_MAX", 1)
    history = History(Random(0))
    oldest, after = history.revision - back, history.revision + 1
    history.apply(Compact(oldest))
    for first in range(after + 3):
        news = news_of(history, WatchRest(first, [(b"", b"")], True))
        if 0 < first < oldest:
            assert news == News([], first, oldest, 3)
        else:
            wanted = [change for change in history.changes if change.entry.mod_revision >= (first or after)]
            assert news == News(wanted, max(first, after), 0, 3)


def test_watch_cannot_begin_before_the_history() -> None:
    """After a leap, as after an upgrade, the present revision can be read, and its changes are unknown."""
    history = History(Random(0))
    history.store.leap(10)
    present = history.store.revision
    assert news_of(history, WatchRest(present, [(b"", b"")])) == News([], present, present + 1, 3)
    assert news_of(history, WatchRest(present + 1, [(b"", b"")])) == News([], present + 1, 0, 3)
