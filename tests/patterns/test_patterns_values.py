"""Values are never misread, and a client fits into its program."""

import copy
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client, DistDict
from zraft.client.patterns.mirror import Mirror
from zraft.client.transactions import Compare, Put
from zraft.errors import ConfigError, InvalidRequest, OutcomeUnknown, Unavailable

pytestmark = pytest.mark.processes


def python(program):
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done


def test_numbers_of_a_msgpack_dict_are_no_counters(zraft_client):
    data = DistDict(zraft_client)
    for number in range(47, 59):
        data["n"] = number
        assert msgspec.msgpack.decode(zraft_client.kv.get("n")) == number == data["n"]
        with pytest.raises(InvalidRequest):
            zraft_client.kv.increment("n")


@pytest.mark.parametrize("cached", [False, True])
def test_stored_digit_needs_an_explicit_encoding(zraft_client, cached):
    zraft_client.kv.increment("hits")
    data = DistDict(zraft_client, cached=cached)
    reads = [data.get, data.pop, data.increment, data.setdefault, lambda _: data.copy(), lambda _: [*data.values()]]
    for read in [*reads, copy.copy(data).get, lambda key: next(data.watch(key, initial=True))]:
        with pytest.raises(InvalidRequest, match='hits may be the text 1 .*encoding="json".*encoding="msgpack"'):
            read("hits")
    assert copy.copy(DistDict(zraft_client, encoding="msgpack", cached=cached))["hits"] == 49
    assert DistDict(zraft_client, encoding="json", cached=cached)["hits"] == 1


@pytest.mark.parametrize("cached", [False, True])
@pytest.mark.parametrize(("encoding", "zero"), [("json", "0"), ("msgpack", "\0")])
def test_increments_of_a_dict_count_each_once_and_keep_the_ttl(zraft_client, encoding, zero, cached):
    zraft_client.kv.put("n", zero, ttl_s=500)
    data, deadline_ms = DistDict(zraft_client, encoding=encoding, cached=cached), zraft_client.kv.entry("n").deadline_ms
    with ThreadPoolExecutor(6) as pool:
        assert sorted(pool.map(data.increment, ["n"] * 60)) == [*range(1, 61)]
    assert data["n"] == 60 and zraft_client.kv.entry("n").deadline_ms == deadline_ms and data.increment("m", -2) == -2
    for value in (True, "1", 1.0, 2**63 - 1):
        data["n"] = value
        with pytest.raises(InvalidRequest):
            data.increment("n")


def test_text_is_stored_as_utf8(zraft_client):
    kv = zraft_client.kv
    assert kv.put("a", "ä") and kv.compare_and_set("a", "ä", "ö")
    assert kv.transaction(when=[Compare("a", "value", "=", "ö")], then=[Put("a", "ü")]).succeeded
    for wrong in ("\ud800", 5, "ä" * zraft_client.limits.value_bytes_max):
        with pytest.raises(InvalidRequest):
            kv.put("a", wrong)
    assert kv.get("a") == b"\xc3\xbc"


def test_client_finds_the_run_directory(zraft_config, tmp_path, monkeypatch):
    monkeypatch.delenv("ZRAFT_CONFIG")
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ConfigError, match=r"\.zraft/cluster\.yaml"):
        Client()
    (tmp_path / ".zraft").symlink_to(zraft_config.parent)
    with Client(timeout_s=PATIENCE_S) as client:
        assert client.kv.increment("n") == 1


@pytest.mark.parametrize("year", [1960, 2040])
def test_client_works_under_freezegun(zraft_config, year):
    python(f"""
import asyncio, freezegun, zraft
async def main():
    async with zraft.AsyncClient() as other:
        assert not await other.lock("a").acquire(0.1)
with freezegun.freeze_time("{year}-01-01") as clock, zraft.Client() as client, client.lock("a") as lock:
    clock.tick(1_000_000)
    with client.semaphore("s", 2), client.semaphore("s", 2):
        assert not client.lock("a").acquire(0.1) and not lock.lost.is_set()
    asyncio.run(main())
""")


def test_plugin_needs_no_name_that_pytest_6_lacks():
    python("import pytest; del pytest.Parser, pytest.FixtureRequest, pytest.MonkeyPatch; import zraft.pytest_plugin")


def test_rate_limit_counts_long_keys_and_fails_at_once_during_an_outage(three):
    from zraft.contrib.limits import ZraftStorage  # noqa: PLC0415 - slow to import

    storage = ZraftStorage(f"zraft://{three.file}?timeout_s=2")
    with storage.client:
        keys = ["k" * 5_000, "k" * 5_001, "\ud800", "k" * 5_000]
        assert [storage.incr(key, 600, elastic_expiry=False, amount=2) for key in keys] == [2, 2, 2, 4]
        three.control_line("partition", "n1", "n2", "n3")
        with pytest.raises((Unavailable, OutcomeUnknown)):
            storage.incr("a", 600)
        with pytest.raises(Unavailable, match="not sent"):
            storage.incr(keys[0], 600)
        three.control_line("heal")
        eventually("the storage serves again", storage.check)
        assert storage.get(keys[0]) == 4


def test_cached_dict_counts_its_keys_without_listing_them(zraft_client, monkeypatch):
    data = DistDict(zraft_client, cached=True)
    monkeypatch.delattr(Mirror, "entries")
    assert not data and data.update(a=1, b=2) is None and len(data) == 2
