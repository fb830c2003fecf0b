"""The record of the last attempt of a `once`, and the list that is made from it."""

import asyncio
import json
import os
import sys
from contextlib import suppress

import msgspec
import pytest

from tests.client.fake_cluster import SERVE
from tests.client.fake_store import FAILS, fake_store_for_once
from zraft import AsyncClient, DistDict
from zraft.cli.kv import formats, transfer
from zraft.client.lock_holders import ONCE, attempt_key, own_note
from zraft.client.patterns.attempt_list import last_attempts
from zraft.client.patterns.attempts import read_record
from zraft.errors import InvalidRequest, LockLost
from zraft.machines.kv.commands import once_key

cluster = pytest.fixture(fake_store_for_once)


def succeed(client, name="job", **options):
    with client.once(name, **options) as first:
        assert first


def fail(client, name="job", **options):
    with suppress(KeyError), client.once(name, **options):
        raise KeyError("a secret")


def last(client):
    (found,) = last_attempts(client)
    return found


def refuse_writes(cluster, is_refused):
    cluster.behaviour = lambda _, __, batch: FAILS if batch and any(map(is_refused, batch.commands)) else SERVE


def test_attempts_are_counted_until_the_success(connect):
    client = connect()
    for number in (1, 2):
        fail(client)
        found = last(client)
        assert (found.result, found.exit_code, found.error, found.attempts) == ("failed", None, "KeyError", number)
    assert b"secret" not in client.kv.get(attempt_key(b"job"))
    with client.once("job"):
        running = last(client)
        assert (running.result, running.ended_ms, running.attempts) == ("running", None, 3)
    with client.once("job") as first:
        assert not first
    found = last(client)
    assert (found.result, found.exit_code, found.attempts, found.is_done) == ("succeeded", 0, 3, True)
    assert (found.host, found.pid) == (os.uname().nodename, os.getpid())
    assert running.started_ms == found.started_ms <= found.ended_ms


def test_count_begins_again_after_a_deleted_success(connect):
    client = connect()
    succeed(client)
    client.kv.delete(once_key(b"job"))
    assert (last(client).result, last(client).is_done) == ("succeeded", False)
    fail(client)
    assert last(client).attempts == 1


@pytest.mark.parametrize(
    ("code", "expected"),
    [(37, ("failed", 37, "")), ("text", ("failed", None, "SystemExit")), (0, ("succeeded", 0, ""))],
)
def test_exit_is_recorded_with_its_code(connect, code, expected):
    client = connect()
    with pytest.raises(SystemExit), client.once("job"):
        sys.exit(code)
    found = last(client)
    assert (found.result, found.exit_code, found.error) == expected


def test_task_leaves_the_same_record(cluster, connect):
    async def work():
        async with AsyncClient(cluster.config) as client:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as limit, client.once("a"):
                    limit.reschedule(0)
                    await asyncio.Event().wait()
            async with client.once("b"):
                pass

    asyncio.run(work())
    found = [(each.result, each.error, each.attempts) for each in last_attempts(connect())]
    assert found == [("failed", "CancelledError", 1), ("succeeded", "", 1)]


def test_attempt_that_has_lost_its_lock_is_interrupted_and_writes_nothing(cluster, connect):
    client = connect()
    with cluster.untold(), pytest.raises(LockLost), client.once("job", ttl_s=600):
        client.leases.end(client.locks("job")[0].lease)
        with client.lock("job"):
            assert last(client).result == "interrupted"
        fail(client)
        later = last(client)
    assert last(client) == later and (later.error, later.attempts) == ("KeyError", 2)


def test_attempt_that_begins_or_ends_during_the_listing_is_not_interrupted(connect, monkeypatch):
    client = connect()
    once = connect().once("job")
    locks = client.locks
    for before, after, result in ((int, once.enter, "running"), (lambda: once.exit(has_failed=True), int, "failed")):
        monkeypatch.setattr(client, "locks", lambda before=before, after=after: (before(), locks(), after())[1])
        assert last(client).result == result


@pytest.mark.parametrize(("keep_s", "expected_s"), [(None, 30 * 86_400), (500, 500), (4e6, 4e6)])
def test_record_expires(connect, keep_s, expected_s):
    client = connect()
    with client.once("job", keep_s):
        assert client.kv.time_left(attempt_key(b"job")) == expected_s
    assert client.kv.time_left(attempt_key(b"job")) == expected_s
    assert client.kv.time_left(once_key(b"job")) == keep_s


def test_work_that_outlasts_its_record_is_listed_and_keeps_its_number(connect):
    client = connect()
    fail(client)
    with client.once("job"):
        client.kv.delete(attempt_key(b"job"))
        assert (last(client).result, last(client).pid) == ("running", os.getpid())
    assert last(client).attempts == 2


def test_success_outranks_the_record(connect):
    """The last release writes only the success, and a user may write any value there."""
    client = connect()
    client.kv.put(once_key(b"job"), own_note(ONCE, token=1_000))
    found = last(client)
    assert (found.result, found.pid, found.started_ms, found.attempts) == ("succeeded", os.getpid(), None, None)
    client.kv.delete(once_key(b"job"))
    fail(client)
    for value, attempts in ((own_note(ONCE, token=1_000), 2), (own_note(ONCE, token=1), None), (b"done", None)):
        client.kv.put(once_key(b"job"), value)
        found = last(client)
        assert (found.result, found.error, found.started_ms, found.attempts) == ("succeeded", "", None, attempts)


def test_refused_record_changes_no_result(cluster, connect, caplog):
    client = connect()
    refuse_writes(cluster, lambda command: b"%last" in bytes(command))
    with pytest.raises(KeyError), client.once("job"):
        raise KeyError
    with client.once("job") as first:
        assert first and last(client).result == "running"
    assert last(client).is_done and "may lack the start" in caplog.text


def test_name_that_leaves_no_room_for_the_record_still_succeeds(connect):
    client = connect()
    succeed(client, "n" * (client.limits.key_bytes_max - len(b"/0123456789abcdef")))
    assert last(client).is_done


def test_work_begins_although_its_record_is_delayed(cluster, connect):
    def hold_after_the_check(_, __, batch):
        if batch and batch.commands and once_key(b"job") in bytes(batch.commands[0]) and client_holds():
            cluster.nodes["n1"].hold = True
        return SERVE

    def client_holds():
        return once.lock.holder is not None

    client = connect(timeout_s=600)
    once = client.once("job", ttl_s=600)
    cluster.behaviour = hold_after_the_check
    with once as first:
        assert first and cluster.nodes["n1"].hold
        cluster.serve()
    assert last(client).attempts == 1


def test_refused_success_is_a_failed_attempt(cluster, connect):
    client = connect()
    with pytest.raises(InvalidRequest), client.once("job"):
        refuse_writes(cluster, lambda command: b'"kind":"once"' in bytes(command))
    assert (last(client).result, last(client).error) == ("failed", "InvalidRequest")


def test_each_name_has_its_own_row(connect):
    client = connect()
    names = [b"a", b"a%last", b"a%2Fb", b"a/b", b"a b\n", b"\xff%"]
    for name in names:
        fail(client, name)
    client.kv.put(attempt_key(b"damaged"), b"[")
    client.kv.put(once_key(b"a") + b"/other", b"")
    with client.lock("a/lock"), client.once("b"):
        assert [each.name for each in last_attempts(client)] == sorted([*names, b"b"])
        assert [each.name for each in last_attempts(client, b"a/")] == [b"a/b"]


def test_list_takes_no_request_for_each_name(cluster, connect):
    client = connect()
    fail(client)
    record = msgspec.structs.replace(read_record(client.kv.get(attempt_key(b"job"))), ended_ms=None)
    client.kv.submit_puts((attempt_key(b"%d" % each), msgspec.json.encode(record)) for each in range(3_000))[
        -1
    ].result()
    cluster.seen.clear()
    assert sum(each.result == "interrupted" for each in last_attempts(client)) == 3_000
    assert sum(len(getattr(each.request, "queries", ())) for each in cluster.seen) < 30


@pytest.mark.parametrize("cached", [False, True])
@pytest.mark.parametrize("prefix", ["", "zraft."])
def test_record_is_no_item_of_a_dict(connect, prefix, cached):
    client = connect()
    fail(client)
    with DistDict(client, prefix, cached=cached) as data, data.watch() as changes:
        fail(client)
        assert (len(data), data.copy(), [*data.items()]) == (0, {}, [])
        with pytest.raises(KeyError):
            data.popitem()
        data.clear()
        assert client.kv.delete(attempt_key(b"job"))
        data["item"] = 1
        assert next(changes) == ("item", 1)


def test_record_is_neither_exported_nor_imported(connect, capsys, tmp_path):
    client = connect()
    succeed(client)
    client.kv.put("mine%last", b"")
    transfer.export(client, b"", None)
    printed = capsys.readouterr()
    assert [each["key"] for each in json.loads(printed.out)] == ["mine%last", "zraft.once.job"]
    assert "exported 2 keys" in printed.err
    (tmp_path / "listed").write_text(json.dumps([*map(formats.shown, client.kv.list())]))
    client.kv.delete(attempt_key(b"job"))
    imported = transfer.import_file(client, str(tmp_path / "listed"), None, with_leased=False)
    assert (imported.imported, imported.left_out, client.kv.get(attempt_key(b"job"))) == (2, 1, None)
