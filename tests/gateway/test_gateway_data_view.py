"""What the page gets of the data, without a browser."""

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock
from urllib.parse import urlencode

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.gateway.data_rig import TEXTS, Site, site_of
from tests.support.awaiting import PATIENCE_S, eventually
from zraft import AsyncClient
from zraft.client.lock_holders import Contender
from zraft.client.transactions import Delete
from zraft.errors import AccessDenied, Unavailable
from zraft.gateway.ui import data_view, key_list, lock_list, write_rate
from zraft.gateway.ui.key_list import ROWS, TEXT_BYTES, KeyList, beginning, typed
from zraft.gateway.ui.shown_text import shown
from zraft.gateway.ui.write_rate import Sample, WriteRate, spans
from zraft.machines.kv.commands import KeyValue, Range, printable

MIB = 1 << 20


@pytest.fixture(scope="module")
def running() -> Iterator[Site]:
    with site_of(1) as made:
        yield made


@pytest.fixture
def site(running: Site) -> Site:
    """Return the site with an empty store."""
    running.client.kv.transaction(then=[Delete(b"", prefix=True)])
    return running


def put(site: Site, keys: list[Any], value: bytes = b"v") -> None:
    for future in site.client.kv.submit_puts((key, value) for key in keys):
        future.result()


def listed(site: Site, **options: Any) -> dict[str, Any]:
    answer = site.gateway.get(f"/data/keys?{urlencode(options)}")
    assert answer.code == 200, answer
    return answer.json


def names(page: dict[str, Any]) -> list[str]:
    return [row["key"] for row in page["rows"]]


# -- keys --------------------------------------------------------------------------------------------------------------


@given(st.binary() | st.text().map(str.encode) | st.text("\\xunU0f\n").map(str.encode))
def test_key_can_be_typed_as_it_is_shown(key: bytes) -> None:
    assert typed(printable(key)) == key


@pytest.mark.parametrize("text", ["a\\", "\\d", "\\xg0", "\\ud800", "\\U00110000", "\\U0000dc00"])
def test_backslash_without_escape_is_itself(text: str) -> None:
    assert typed(text) == text.encode()


@pytest.mark.parametrize("text", [*TEXTS, "\u200f\u05d0\u200e", "soft\xadhyphen", "\ue000\U0001fae9"], ids=ascii)
def test_ordinary_text_is_shown_as_it_is(text: str) -> None:
    assert shown(text.encode()) == beginning(text.encode())["text"] == text
    assert beginning(msgspec.msgpack.encode({text: [text]}))["text"] == f"{{'{text}': ['{text}']}}"


def test_escapes_are_set_apart_from_typed_backslashes() -> None:
    pieces = ["\\n", "\\n", "\\xff", "\\xff", "", "\\u0085", "", "\\u2066", "", "\\x7f", ""]
    assert shown(b"\\n\n\\xff\xff" + "\x85\u2066\x7f".encode()) == pieces


def test_long_value_of_msgpack_is_cut() -> None:
    value = beginning(msgspec.msgpack.encode([1_000] * 1_000))
    assert (len(value["text"]), value["is_cut"]) == (TEXT_BYTES, True)


@pytest.mark.parametrize(
    ("start", "entries", "meant"),
    [(b"", [1], b"a\\n"), (b"", [], b"a\n"), (b"a\\nb", [], b"a\\n"), (b"a\nb", [1], b"a\n")],
)
def test_prefix_has_escapes_only_if_it_finds_nothing_as_it_is(start: bytes, entries: list[int], meant: bytes) -> None:
    store = SimpleNamespace(kv=SimpleNamespace(read=AsyncMock(return_value=SimpleNamespace(entries=entries))))
    assert asyncio.run(KeyList(store).meant(r"a\n", start)) == meant
    assert asyncio.run(KeyList(store).meant(r"a\\n", b"")) == rb"a\\n"


@pytest.mark.parametrize(
    ("value", "text", "is_binary", "is_cut"),
    [
        (b"", "", False, False),
        ("é\n\u202e".encode(), ["é", "\\n", "", "\\u202e", ""], False, False),
        (b"a" * TEXT_BYTES, "a" * TEXT_BYTES, False, False),
        (b"a" * (TEXT_BYTES - 1) + "é".encode(), "a" * (TEXT_BYTES - 1), False, True),
        (b"a\xc3", "61 c3", True, False),
        (bytes(24), " ".join(["00"] * 24), True, False),
        (bytes(25), " ".join(["00"] * 24), True, True),
    ],
    ids=range(7),
)
def test_beginning_of_a_value(value: bytes, text: str, is_binary: bool, is_cut: bool) -> None:
    assert beginning(value) == {"text": text, "is_binary": is_binary, "is_cut": is_cut, "size": f"{len(value)} B"}


@pytest.mark.processes
@pytest.mark.parametrize("count", [0, 1, ROWS, ROWS + 1, 2 * ROWS, 2 * ROWS + 7])
@pytest.mark.parametrize("prefix", [b"", b"p/", b"\xff"])
def test_pages_have_each_key_once_in_both_directions(site: Site, prefix: bytes, count: int) -> None:
    keys = [prefix + bytes([4 * number]) for number in range(count)]
    put(site, keys + ([b"p", b"p0", b"\xfe"] if prefix else []))
    wanted, text = [*map(shown, keys)], "".join(shown(prefix))
    pages = [listed(site, prefix=text)]
    while pages[-1]["next"] is not None:
        pages.append(listed(site, prefix=text, start=pages[-1]["next"]))
    assert [key for page in pages for key in names(page)] == wanted
    assert [(page["before"], page["count"]) for page in pages] == [(at, count) for at in range(0, count or 1, ROWS)]
    page, before = {"start": "", "before": 1}, count
    while page["before"]:
        page, before = listed(site, prefix=text, start=page["start"], back=True), max(0, before - ROWS)
        assert (names(page), page["before"], page["count"]) == (wanted[before : before + ROWS], before, count)


def lister_of(pattern: str) -> KeyList:
    """Return the list of a store that has a key of a lock for each L in `pattern`, and another key for each k."""
    blank = dict.fromkeys(KeyValue.__struct_fields__, 0) | {"value": b""}
    entries = [
        KeyValue(**blank | {"key": b"%04d/1" % at, "lease": int(each == "L")}) for at, each in enumerate(pattern)
    ]

    async def read(query: Range) -> SimpleNamespace:
        found = [each for each in entries if query.key <= each.key < (query.end or b"\xff")]
        found = found[::-1] if query.descending else found
        return SimpleNamespace(entries=found[: query.limit], more=len(found) > query.limit, count=len(found))

    return KeyList(SimpleNamespace(kv=SimpleNamespace(read=read)))


@pytest.mark.parametrize(
    ("pattern", "rows"),
    [
        (30 * "L" + 30 * "k", [25, 5]),
        (25 * "k" + 30 * "L", [25]),
        (60 * "LLLk", [25, 25, 10]),
        (30 * "L", [0]),
        ("k" + 700 * "L" + "k", [1, 0, 1]),
    ],
    ids=range(5),
)
def test_keys_of_locks_take_no_room_on_a_page(pattern: str, rows: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_list, "SPAN_MAX", 300)

    def page(start: str, *, back: bool = False) -> dict[str, Any]:
        return asyncio.run(lister_of(pattern).page(b"", start.encode(), back=back, fold=True))

    pages = [page("")]
    while pages[-1]["next"] is not None:
        pages.append(page(pages[-1]["next"]))
    wanted = [f"{at:04}/1" for at, each in enumerate(pattern) if each == "k"]
    assert [len(each["rows"]) for each in pages] == rows
    assert [key for each in pages for key in names(each)] == wanted
    assert sum(each["of_locks"] for each in pages) == pattern.count("L")
    assert pages[-1]["before"] + pages[-1]["covered"] == pages[-1]["count"] == len(pattern)
    backwards = [page("", back=True)]
    while backwards[-1]["before"]:
        backwards.append(page(backwards[-1]["start"], back=True))
    assert (len(backwards), len(backwards[0]["rows"])) == (len(rows), rows[0])
    assert sorted({key for each in backwards for key in names(each)}) == wanted


def test_page_ends_right_before_its_first_surplus_key() -> None:
    page = asyncio.run(lister_of(ROWS * "k" + "LLk").page(b"", b"", back=False, fold=True))
    assert (page["of_locks"], page["next"]) == (2, f"{ROWS + 2:04}/1")


def test_page_that_shows_locks_has_a_limit() -> None:
    page = asyncio.run(lister_of(300 * "L").page(b"", b"", back=False))
    assert (len(page["rows"]), page["next"]) == (key_list.ROWS_MAX, f"{key_list.ROWS_MAX:04}/1")


def test_page_that_has_only_locks_left_becomes_the_last() -> None:
    assert names(asyncio.run(lister_of("kLL").page(b"", b"0001", back=False, fold=True))) == ["0000/1"]


@pytest.mark.processes
def test_page_whose_keys_are_gone_becomes_the_last(site: Site) -> None:
    put(site, [f"a{number:02}" for number in range(30)])
    assert names(listed(site, start="b")) == [f"a{number:02}" for number in range(30 - ROWS, 30)]
    assert listed(site, prefix="c", start="cc")["count"] == 0
    assert site.gateway.get("/data/keys?prefix=b&start=a").json == {"error": "start must begin with prefix"}


@pytest.mark.processes
def test_row_follows_its_key(site: Site) -> None:
    created = site.client.kv.put(b"/a &+\xff", b"old")
    assert listed(site)["rows"][0]["value"]["text"] == "old"
    with site.client.lease(60) as lease:
        changed = site.client.kv.put(b"/a &+\xff", b"new", lease=lease)
        (row,) = listed(site)["rows"]
        assert site.ask("GET", f"/{row.pop('address')}").body == row.pop("value")["text"].encode() == b"new"
    revisions = {"create_revision": created, "mod_revision": changed, "version": 2}
    assert row == {"key": ["/a &+", "\\xff", ""], "is_lock": False, "lease": f"{lease.number:x}", **revisions}


@pytest.mark.processes
def test_long_values_are_read_once_and_few_at_a_time(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also behind one that changes all the time. What is kept of them has a limit."""
    put(site, ["a", "b", "c", "d"], b"x" * MIB)
    sizes = []

    async def look() -> None:
        async with AsyncClient(site.gateway.clusters.directory / "cluster.yaml", timeout_s=PATIENCE_S) as store:

            async def query(*arguments: Any) -> bytes:
                sizes.append(len(answer := await store.query(*arguments)))
                return answer

            keys = KeyList(SimpleNamespace(kv=store.kv, query=query))

            async def known() -> str:
                sizes.clear()
                rows = (await keys.page(b"", b"", back=False))["rows"]
                assert sum(sizes) < 2 * MIB
                return "".join(row["key"] for row in rows if row["value"] is not None)

            assert await known() == "a"
            for expected in ("b", "bc", "bcd", "abcd"):
                await store.kv.put("a", b"y" * MIB)
                assert await known() == expected
            assert (await known(), sizes) == ("abcd", [])
            await store.kv.put("a", b"short")
            await store.kv.put("d", b"short")
            assert (await known(), sum(sizes) < 1_000) == ("abcd", True)
            monkeypatch.setattr(key_list, "KEPT_MAX", 2)
            assert [await known(), await known()] == ["abcd", "abcd"]
            assert sum(sizes) > MIB, "a and b were forgotten"
            for prefix, reads in ((b"c", 0), (b"b", 1), (b"c", 0), (b"d", 1)):  # What is looked at stays.
                sizes.clear()
                await keys.page(prefix, b"", back=False)
                assert len(sizes) == reads, prefix

    asyncio.run(look())


# -- locks -------------------------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_locks_tell_of_strangers_elections_and_keys_in_the_way(site: Site) -> None:
    site.client.kv.put("taken/plain", b"")
    with ExitStack() as held:
        lease = held.enter_context(site.client.lease(60))
        token = site.client.kv.put(f"taken/{lease.number:x}", b"", lease=lease)
        election = site.client.election("boss")
        election.campaign(b"me\n")
        held.callback(election.resign)
        boss, taken = eventually(
            "two", lambda: (found := site.gateway.get("/data/locks").json)["count"] == 2 and found
        )["locks"]
    place = {"holds": False, "host": None, "pid": None, "token": token, "lease": f"{lease.number:x}", "value": ""}
    assert taken == {"name": "taken", "taken_by": "taken/plain", "places": [place], "count": 1}
    assert [(each["holds"], each["value"]) for each in boss["places"]] == [(True, ["me", "\\n", ""])]


def test_many_locks_are_cut_and_read_less_often(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, reads = SimpleNamespace(now=100.0), []
    monkeypatch.setattr(lock_list, "time", SimpleNamespace(monotonic=lambda: clock.now))
    found = [
        Contender(b"%03d" % name, b"x" if at else None, "h", 1, at, at, 1, b"")
        for name in range(125)
        for at in range(12)
    ]

    async def numbers() -> list[int]:
        return [*range(500)]

    async def locks() -> list[Contender]:
        reads.append(clock.now)
        return found

    async def look() -> None:
        lister = lock_list.LockList(SimpleNamespace(locks=locks, leases=SimpleNamespace(numbers=numbers)))
        one, other = await asyncio.gather(lister.answer(), lister.answer())
        assert (one == other, one["count"], len(one["locks"])) == (True, 125, lock_list.LOCKS_MAX)
        assert (one["locks"][0]["count"], len(one["locks"][0]["places"])) == (12, lock_list.PLACES_MAX)
        clock.now = 109.0
        assert (await lister.answer())["age_s"] == 9
        clock.now = 110.0  # 500 leases and 1,500 programs take 5,000 queries.
        assert ((await lister.answer())["age_s"], reads) == (0, [100.0, 110.0])

    asyncio.run(look())


# -- writes and the escort ---------------------------------------------------------------------------------------------


def test_rates_have_gaps_and_end_with_the_window() -> None:
    samples = [(90, 0), (98, 1), (102, 9), (104, 9), (110, None), (390, 1_000_000), (392, 1_000_003)]
    assert spans([Sample(*each) for each in samples], 400) == [(300, 298, 2), (298, 296, 0), (10, 8, 1.5)]


def test_rate_goes_on_after_errors_and_waits_after_a_refusal(monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = [5, Unavailable("no leader"), AccessDenied("not with this key"), 7, 7, AccessDenied("revoked")]

    async def revision() -> int:
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    async def look() -> None:
        rate = WriteRate(SimpleNamespace(kv=SimpleNamespace(revision=revision)))
        monkeypatch.setattr(write_rate, "EVERY_S", 0)
        following = asyncio.create_task(rate.follow())
        for _ in range(20):
            await asyncio.sleep(0)  # One turn of the loop.
        assert len(outcomes) == 3
        with pytest.raises(AccessDenied, match="not with this key"):
            rate.answer()
        while len(outcomes) > 1:
            await asyncio.sleep(0)
        answer = rate.answer()
        assert (answer["revision"], [span[2] for span in answer["spans"]]) == (7, [0])
        following.cancel()

    asyncio.run(asyncio.wait_for(look(), PATIENCE_S))


@pytest.mark.processes
def test_trail_has_the_last_moves_of_the_escort(site: Site) -> None:
    assert site.gateway.get("/data/escort").json["trail"] == []
    steps = data_view.TRAIL_STEPS + 5
    for future in [site.client.escort.submit_move(1, -0.5) for _ in range(steps)]:
        future.result()
    found = eventually("all moves", lambda: (seen := site.gateway.get("/data/escort").json)["step"] == steps and seen)
    assert found["trail"] == [[x, -x / 2] for x in range(5, steps)]
    assert found["positions"] == [{"node": "n1", "role": "leader", "position": [steps, -steps / 2]}]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (b"\xa4blue", "'blue'"),
        (b"\x08", "8"),
        (b"\x82\xa1a\x92\x01\xc0\x02\xc4\x01\xff", ["{'a': [1, None], 2: b'", "\\xff", "'}"]),
        (b"\xa3\xe2\x80\xae", ["'", "\\u202e", "'"]),
        (b"\xa4blue and more", None),
        (b"\xdd\xff\xff\xff\xff", None),
        (b"\x91" * 100_000 + b"\x01", None),
        (b"\x81\x80\x01", None),
    ],
    ids=lambda each: repr(each)[:20],
)
def test_whole_value_of_msgpack_is_decoded_and_marked(value: bytes, text: str | None) -> None:
    found = beginning(value)
    assert (found["text"] if found.get("is_msgpack") else None) == text


def test_single_character_is_shown_as_a_number_of_msgpack_too() -> None:
    assert (beginning(b"A")["text"], beginning(b"A")["as_msgpack"]) == ("A", "65")
    assert "as_msgpack" not in beginning(b"AA")


def test_digit_is_shown_as_text_alone() -> None:
    assert "as_msgpack" not in beginning(b"1")


@pytest.mark.processes
def test_keys_of_locks_are_marked(site: Site) -> None:
    election = site.client.election("vote")
    with site.client.lock("job"), site.client.lease() as lease:
        election.campaign(b"me")
        site.client.kv.put("workers/7", b"up", lease=lease)
        site.client.kv.put("zraft.candidate.0", b"without a lease")
        rows = listed(site)["rows"]
        election.resign()
    assert len(rows) == 5
    assert [row["key"] for row in rows if not row["is_lock"]] == ["workers/7", "zraft.candidate.0"]
