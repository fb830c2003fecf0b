"""`Client.locks` and `zraft locks`: who holds, and who waits."""

import asyncio
import json
import os
import subprocess

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.sandbox import ZRAFT
from zraft import AsyncClient, Client
from zraft.client.lock_holders import VALUE_SHOWN_MAX, with_note
from zraft.client.transactions import Nested, Put
from zraft.config import Limits

pytestmark = pytest.mark.processes
HOST = os.uname().nodename


def join_as_of_old(client: Client, name: bytes, number: int, value: bytes = b"") -> None:
    """Join a line as a client that writes no note does."""
    client.leases.create(30, number)
    client.kv.put(b"%b/%x" % (name, number), value, lease=number)


def test_holder_and_waiters_are_listed_in_order(client: Client, app: Cluster) -> None:
    """The order of the keys is another one."""
    assert (app.run("locks").stdout, app.run("locks", "job", "--json").stdout) == ("", "[]\n")
    with client.lock("job", ttl_s=60) as lock:
        join_as_of_old(client, b"job", 0xF1)
        waiting = subprocess.Popen([*ZRAFT, "lock", "job", "true"], cwd=app.place, env=app.environment)
        eventually("it is in line", lambda: len(client.locks("job")) == 3)
        join_as_of_old(client, b"job", 0x1001)
        found = json.loads(app.run("locks", "--json").stdout)
        expected = [
            ("holds", HOST, os.getpid()),
            ("waits", None, None),
            ("waits", HOST, waiting.pid),
            ("waits", None, None),
        ]
        assert [(each["state"], each["host"], each["pid"]) for each in found] == expected
        assert [each["behind"] for each in found] == [None, *(each["key"] for each in found[:-1])]
        assert (found[0]["token"], found[0]["value"], found[1]["lease"]) == (lock.token, "", "f1")
        assert found[1]["left_s"] < 29.95 and 30 < found[0]["left_s"] <= 60, "to look keeps no lease alive"
        header, first, second, *_ = map(str.split, app.run("locks", "job").stdout.splitlines())
        assert [header[:4], first[:4]] == [["NAME", "STATE", "HOST", "PID"], ["job", "holds", HOST, str(os.getpid())]]
        assert second[:4] == ["job", "waits", "-", "-"]
        waiting.terminate()
        waiting.wait()


def test_value_of_an_election_stays_the_users(client: Client, app: Cluster) -> None:
    """Also one that looks like a note. Nothing is left of the real note afterwards."""
    election, value = client.election("e\x1b[2J"), b'{"host": "other", "pid": 1}'
    election.campaign(value)
    (leader,) = client.locks()
    assert (leader.holds, leader.pid, leader.value, election.leader()) == (True, os.getpid(), value, value)
    election.proclaim(b"\x1b[31m\xff\n" + bytes(1 << 19))
    assert [(each.host, len(each.value)) for each in client.locks()] == [(HOST, VALUE_SHOWN_MAX)]
    _, row = app.run("locks").stdout.splitlines()
    assert row.isprintable() and row.startswith(r"e\x1b[2J ") and r"\x1b[31m\xff\n" in row
    election.resign()
    assert client.kv.list() == []


def test_ordinary_keys_are_no_locks(client: Client) -> None:
    with client.lease() as lease:
        for key in ("workers/7", f"{lease.number:x}", f"/{lease.number:x}", f"workers/0{lease.number:x}"):
            client.kv.put(key, b"", lease=lease)
        client.kv.put(f"plain/{lease.number:x}", b"")
        client.kv.put("plain/0", b"")
        assert client.locks() == client.locks("workers") == client.locks("plain") == []


def test_key_that_keeps_a_lock_taken_is_named(client: Client, app: Cluster) -> None:
    with client.lock("job/daily"):
        join_as_of_old(client, b"job", 0xF2, b"old")
        outer, inner = client.locks()
        assert (outer.name, outer.behind, outer.value, inner.holds) == (b"job", inner.key, b"old", True)
        assert f"key {inner.key.decode()} keeps job taken" in app.run("locks").stdout


def test_more_locks_than_are_asked_for_at_once(client: Client, app: Cluster) -> None:
    async def listed() -> list[bytes]:
        async with AsyncClient(app.directory / "cluster.yaml") as other:
            return [each.name for each in await other.locks()]

    names = [b"%03d" % number for number in range(300)]
    with client.lease() as lease:
        for put in [client.kv.submit_put(b"%b/%x" % (name, lease.number), b"", lease=lease) for name in names]:
            put.result()
        assert asyncio.run(listed()) == names


@pytest.mark.parametrize("limits", [Limits(key_bytes_max=8), Limits(value_bytes_max=8)])
def test_note_that_is_too_long_does_not_prevent_a_turn(limits: Limits) -> None:
    joining = Nested(then=[Put(b"e/7", b"me", 7)])
    assert with_note(joining, limits, is_lock=False) is joining
