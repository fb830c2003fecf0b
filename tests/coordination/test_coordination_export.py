"""`zraft kv export`, `import` and `delete --prefix` on real clusters, and with a real etcd."""

import base64
import http.client
import json
import os
import random
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.etcd.etcd_rig import real_etcd
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.sandbox import ZRAFT
from zraft import Client
from zraft.cli.kv import transfer
from zraft.cli.kv.formats import TtlKeys
from zraft.client.lock_holders import SINGLETON, own_note
from zraft.client.transactions import Delete, Put
from zraft.errors import ConfigError, OutcomeUnknown, Unavailable, ZraftError
from zraft.machines.kv.commands import CHANGES_MAX, OPERATIONS_MAX

pytestmark = pytest.mark.processes
SOAK = os.environ.get("ZRAFT_SOAK") == "1"
MANY = {b"k/%04d" % number: b"old" for number in range(2 * transfer.PAGE_KEYS + 1)}


@contextmanager
def cluster(**variables: str) -> Iterator[Cluster]:
    with temporary_cluster("zx") as made:
        made.environment |= variables
        made.run("cluster", "up", "--nodes", "3" if SOAK else "1", "--detach")
        made.remember()
        yield made


@pytest.fixture(scope="module")
def app() -> Iterator[Cluster]:
    with cluster() as made:
        yield made


@pytest.fixture
def client(app: Cluster) -> Iterator[Client]:
    with Client(app.directory / "cluster.yaml", timeout_s=20) as made:
        made.kv.transaction(then=[Delete(b"", prefix=True)])
        yield made


def fill(client: Client, values: dict[bytes, bytes]) -> None:
    for future in client.kv.submit_puts(values.items()):
        future.result()


def stored(client: Client) -> dict[bytes, bytes]:
    return {entry.key: entry.value for entry in client.kv.list()}


def saved(path: Path, values: dict[bytes, bytes]) -> str:
    path.write_text(json.dumps([{"key": key.decode(), "value": value.decode()} for key, value in values.items()]))
    return str(path)


def before_call(patch: pytest.MonkeyPatch, client: Client, name: str, number: int, act: Callable[[], object]) -> None:
    """Have something happen before that call of a method of the store."""
    method, calls = getattr(client.kv, name), []

    def counted(*arguments: object, **options: object) -> object:
        calls.append(None)
        if len(calls) == number:
            act()
        return method(*arguments, **options)

    patch.setattr(client.kv, name, counted)


def test_export_of_a_file_name_shows_how_to_write_a_file(app: Cluster) -> None:
    done = app.run("kv", "export", "backup.json")
    assert done.stdout == "[]\n"
    assert "no key has the prefix backup.json" in done.stderr
    assert "zraft kv export > backup.json" in done.stderr


def test_export_has_what_list_has(app: Cluster, client: Client) -> None:
    fill(client, MANY | {b"k": b"", b"k0": b"", b"k/\xff": b"\xff\n"})
    revision = client.kv.revision()
    done = app.run("kv", "export", "k/")
    assert done.stderr == f"zraft: note: exported {len(MANY) + 1} keys at revision {revision}\n"
    assert json.loads(done.stdout) == json.loads(app.run("kv", "list", "k/", "--json").stdout)
    client.kv.transaction(then=[Delete("k/", prefix=True)])
    assert app.run("kv", "export", "k/").stdout == "[]\n"
    assert app.run("kv", "export", "k/", "--revision", str(revision)).stdout == done.stdout


def test_export_is_of_one_revision(client: Client, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    fill(client, MANY)
    changes = [Put("k/0300", b"new"), Delete("k/0400"), Put("k/z", b"new")]
    before_call(monkeypatch, client, "read", 2, lambda: client.kv.transaction(then=changes))
    monkeypatch.setattr(transfer, "PROGRESS_EVERY_S", 0)
    transfer.export(client, b"", None)
    out, error = capsys.readouterr()
    assert {each["key"].encode(): each["value"].encode() for each in json.loads(out)} == MANY
    assert error.splitlines()[:2] == [f"zraft: note: exported {count} of 513 keys" for count in (256, 512)]


def test_export_that_is_compacted_fails_and_cannot_be_imported(
    app: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch, capsys
) -> None:
    fill(client, MANY)
    before_call(monkeypatch, client, "read", 2, lambda: client.kv.compact(client.kv.put("other", b"")))
    with pytest.raises(Unavailable, match="the export is incomplete: revision .* was compacted"):
        transfer.export(client, b"k/", None)
    (app.place / "cut.json").write_text(capsys.readouterr().out)
    assert "cut.json: nothing was imported: it is cut off" in app.run("kv", "import", "cut.json", code=2).stderr


def test_wrong_last_entry_leaves_the_store_as_it_is(app: Cluster, client: Client, tmp_path: Path) -> None:
    file = saved(tmp_path / "f", MANY | {b"z": b"v" * (client.limits.value_bytes_max + 1)})
    assert "entry 514, key z: the value has 1,572,865 bytes" in app.run("kv", "import", file, code=2).stderr
    assert "No such file" in app.run("kv", "import", "missing", code=2).stderr
    assert stored(client) == {}


def test_import_overwrites_its_keys_and_keeps_others(app: Cluster, client: Client, tmp_path: Path) -> None:
    fill(client, {b"large/0": b"old", b"other": b"stays"})
    large = {b"large/%d" % number: b"v" * client.limits.value_bytes_max for number in range(9)}
    done = app.run("kv", "import", saved(tmp_path / "f", large), "--format", "zraft", "--json")
    assert json.loads(done.stdout) == {"format": "zraft", "imported": 9, "left_out": 0}
    assert stored(client) == large | {b"other": b"stays"}


def test_what_is_left_out_is_told(app: Cluster, client: Client) -> None:
    file = app.place / "f"
    with client.lease(30) as lease:
        client.kv.put("held", b"1", lease=lease)
        client.kv.put("plain", b"2")
        file.write_text(app.run("kv", "export").stdout)
    assert "left out 1 key with a lease; --leased" in app.run("kv", "import", "f").stderr
    assert stored(client) == {b"plain": b"2"}
    assert app.run("kv", "import", "f", "--leased").stdout == "imported 2 keys (format: zraft)\n"
    assert client.kv.entry("held").lease == 0
    file.write_text('[{"key": "c", "flags": 7, "value": "MQ=="}]')
    assert "left out the flags of 1 key" in app.run("kv", "import", "f", "--format", "consul").stderr


def test_keys_keep_their_time_left_and_the_export_writes_nothing(app: Cluster, client: Client) -> None:
    client.kv.put("day", b"1", ttl_s=86_400)
    client.kv.put("hour", b"2", ttl_s=3_600)
    client.kv.put("plain", b"3")
    with client.once("report", keep_s=600):
        pass
    (app.place / "f").write_text(text := app.run("kv", "export").stdout)
    assert [("deadline_ms" in each, "ttl_ms" in each) for each in json.loads(text)][1:3] == [(True,) * 2, (False,) * 2]
    assert "ask for the TTL" not in app.run("log", "show", "n1").stdout
    client.kv.transaction(then=[Delete(b"", prefix=True)])
    assert "left out 3 keys with a TTL" in app.run("kv", "import", "f", "--ttl-keys", "skip").stderr
    assert stored(client) == {b"plain": b"3"}
    assert app.run("kv", "import", "f").stdout == "imported 4 keys (format: zraft)\n"
    assert client.kv.entry("plain").deadline_ms == 0
    for key, seconds in {"day": 86_400, "hour": 3_600, "zraft.once.report": 600}.items():
        assert seconds - 100 < client.kv.time_left(key) < seconds


def test_export_asks_for_one_ttl_if_the_status_has_no_time(client: Client, monkeypatch, capsys) -> None:
    client.kv.put("a", b"", ttl_s=500)
    revision = client.kv.put("b", b"", ttl_s=900)
    monkeypatch.setattr(client, "status", lambda: {"n1": None})
    before_call(monkeypatch, client, "time_left", 2, lambda: client.kv.put("a", b"", ttl_s=5_000))
    transfer.export(client, b"", None)
    assert [round(each["ttl_ms"], -5) for each in json.loads(capsys.readouterr().out)] == [500_000, 900_000]
    transfer.export(client, b"", revision)
    out, error = capsys.readouterr()
    assert "ttl_ms" not in out and "needs --ttl-keys" in error


@pytest.mark.parametrize(
    ("options", "keys"),
    [
        ({"with_leased": False, "ttl_keys": TtlKeys.KEEP}, [b"old", b"plain"]),
        ({"with_leased": False, "ttl_keys": TtlKeys.SKIP}, [b"plain"]),
        ({"with_leased": True, "ttl_keys": TtlKeys.KEEP}, [b"closed/1f", b"held", b"old", b"plain"]),
    ],
)
def test_file_without_the_time_left_needs_a_choice(client: Client, tmp_path: Path, options: dict, keys: list) -> None:
    entries = [
        {"key": "plain", "value": ""},
        {"key": "old", "value": "", "deadline_ms": 7},
        {"key": "ended", "value": "", "deadline_ms": 7, "ttl_ms": 0},
        {"key": "held", "value": "", "lease": "1f"},
        {"key": "closed/1f", "value": own_note(SINGLETON).decode(), "deadline_ms": 7},
    ]
    (file := tmp_path / "f").write_text(json.dumps(entries))
    with pytest.raises(ConfigError, match="1 key with a TTL.*--ttl-keys keep.*--ttl-keys skip"):
        transfer.import_file(client, str(file), None, with_leased=options["with_leased"])
    assert stored(client) == {}
    transfer.import_file(client, str(file), None, **options)
    assert [(entry.key, entry.deadline_ms) for entry in client.kv.list()] == [(key, 0) for key in keys]


def test_import_does_not_claim_that_nothing_changed_after_a_later_put(client: Client, monkeypatch, tmp_path) -> None:
    failed, written = Future(), Future()
    failed.set_exception(Unavailable("no leader"))
    written.set_result(7)
    monkeypatch.setattr(client.kv, "submit_put", Mock(side_effect=[failed, written]))
    (file := tmp_path / "f").write_text(json.dumps([{"key": key, "value": "", "ttl_ms": 9_000} for key in "ab"]))
    with pytest.raises(OutcomeUnknown, match="first 0 of 2 keys, and perhaps"):
        transfer.import_file(client, str(file), None, with_leased=False)


def test_import_into_a_full_store_says_how_far_it_came(tmp_path: Path) -> None:
    file = saved(tmp_path / "f", MANY)
    with cluster(ZRAFT_LIMITS_STORE_BYTES_MAX="150000") as app, Client(app.directory / "cluster.yaml") as client:
        too_many = saved(tmp_path / "g", MANY | {b"z": b"v" * 50_000})
        assert "nothing was imported" in app.run("kv", "import", too_many, code=6).stderr
        assert stored(client) == {}
        client.kv.put("room", bytes(90_000))
        assert "imported the first 256 of 513 keys; the same" in app.run("kv", "import", file, code=6).stderr
        client.kv.delete("room")
        assert [*stored(client)] == [*MANY][:256]
        app.run("kv", "import", file)
        assert stored(client) == MANY


@pytest.mark.parametrize(
    ("number", "error", "code", "told"),
    [
        (1, Unavailable, 3, "first 0 of 513 keys; the same"),
        (2, Unavailable, 4, "first 128 of 513 keys; the same"),
        (2, OutcomeUnknown, 4, "first 128 of 513 keys, and perhaps up to 128 more"),
        (2, KeyboardInterrupt, None, "first 128 of 513 keys, and perhaps up to 128 more"),
    ],
)
def test_stopped_import_says_how_far_it_came(client, monkeypatch, capsys, tmp_path, *, number, error, code, told):
    def stop() -> None:
        raise error("no leader")

    before_call(monkeypatch, client, "transaction", number, stop)
    with pytest.raises((ZraftError, KeyboardInterrupt)) as raised:
        transfer.import_file(client, saved(tmp_path / "f", MANY), None, with_leased=False)
    assert getattr(raised.value, "exit_code", None) == code
    assert told in str(raised.value) + capsys.readouterr().err
    assert len(stored(client)) == (number - 1) * OPERATIONS_MAX


def test_delete_with_a_prefix_takes_any_number_of_keys_in_one_revision(app: Cluster, client: Client) -> None:
    fill(client, {b"d/%d" % number: b"" for number in range(CHANGES_MAX + 1)} | {b"d": b"", b"d0": b""})
    revision = client.kv.revision()
    app.run("kv", "delete", "", "--prefix", code=2)
    assert json.loads(app.run("kv", "delete", "d/", "--prefix", "--json").stdout) == {"key": "d/", "deleted": True}
    assert ([*stored(client)], client.kv.revision()) == ([b"d", b"d0"], revision + 1)
    assert json.loads(app.run("kv", "delete", "d/", "--prefix", "--json", code=1).stdout)["deleted"] is False


# -- from etcd ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def etcd() -> Iterator[str]:
    """Start an etcd; give its address."""
    if not (shutil.which("etcd") and shutil.which("etcdctl")):
        pytest.skip("etcd and etcdctl are not installed")
    with real_etcd() as address:
        yield address


def mixed_values(count: int) -> dict[bytes, bytes]:
    """Return keys and values of all kinds: text, binary, empty, and one of 1 MiB in each 5,000."""
    source, values = random.Random(1), {}
    for number in range(count):
        key = b"%d/" % number + (source.randbytes(12) if number % 7 == 0 else "ké y\n".encode())
        kinds = (b"", source.randbytes(200), '{"é": "\\"\x1b\0\r\n😀"}'.encode(), b"MQ==", b"%d" % number)
        values[key] = source.randbytes(1 << 20) if number % 5_000 == 1 else kinds[number % len(kinds)]
    return values


def fill_etcd(address: str, values: dict[bytes, bytes]) -> None:
    puts = [
        {"requestPut": {"key": base64.b64encode(key).decode(), "value": base64.b64encode(value).decode()}}
        for key, value in values.items()
    ]
    with closing(http.client.HTTPConnection(address, timeout=60)) as connection:
        for first in range(0, len(puts), OPERATIONS_MAX):
            connection.request("POST", "/v3/kv/txn", json.dumps({"success": puts[first : first + OPERATIONS_MAX]}))
            assert json.load(connection.getresponse())["succeeded"]


def test_keys_go_from_etcd_into_zraft_out_and_into_another_cluster(app: Cluster, client: Client, etcd: str) -> None:
    values = mixed_values(100_000 if SOAK else 1_000)
    fill_etcd(etcd, values)

    def step(name: str, where: Cluster, words: list[str], given: bytes = b"") -> bytes:
        began = time.monotonic()
        done = subprocess.run(
            words, cwd=where.place, env=where.environment, input=given, capture_output=True, check=False
        )
        assert done.returncode == 0, done.stderr
        print(f"{name}: {time.monotonic() - began:.1f} s, {len(given or done.stdout):,} bytes")
        return done.stdout

    get = ["etcdctl", f"--endpoints={etcd}", "--command-timeout=60s", "get", "", "--prefix", "-w", "json"]
    step("import from etcd", app, [*ZRAFT, "kv", "import", "-"], step("etcdctl get", app, get))
    assert stored(client) == values
    exported = step("export", app, [*ZRAFT, "kv", "export"])
    with cluster() as other, Client(other.directory / "cluster.yaml", timeout_s=20) as second:
        step("import from zraft", other, [*ZRAFT, "kv", "import", "-"], exported)
        assert stored(second) == values
