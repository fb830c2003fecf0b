"""A cached `DistDict` sees its own writes, follows the others, and serves through an outage. A TTL outlasts an election."""

import gc
import multiprocessing
import pickle
import threading
from random import Random

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client, DistDict, Unavailable
from zraft.client.patterns.mirror import Mirror
from zraft.client.transactions import Put
from zraft.client.watches import Watch
from zraft.errors import Compacted

pytestmark = pytest.mark.processes


@pytest.mark.parametrize("follows", [True, False])
def test_it_is_a_dict_at_once_however_late_its_watch_is(zraft_client, monkeypatch, follows):
    if not follows:
        monkeypatch.setattr(Mirror, "_run", lambda *_: None)
    random, model, data = Random(1), {}, DistDict(zraft_client, "p/", cached=True)
    for value in range(400):
        key = random.choice("abcd")
        method, *arguments = random.choice(
            [
                ("__setitem__", key, [value]),
                ("pop", key, None),
                ("setdefault", key, value),
                ("update", {key: 1, "e": value}),
            ]
            * 3
            + [("clear",), ("__delitem__" if key in model else "get", key)]
        )
        assert getattr(data, method)(*arguments) == getattr(model, method)(*arguments)
        assert dict(data.items()) == model and (key in data) == (key in model)
    data["list"] = [1]
    data["list"].append(2)
    assert data["list"] == [1] and dict(DistDict(zraft_client, "p/").items()) == dict(data.items())


def test_late_change_does_not_undo_an_own_write(zraft_client, monkeypatch):
    may_take, has_taken, take = threading.Event(), threading.Event(), Watch.take_revisions

    def take_only_the_older(watch):
        may_take.wait(PATIENCE_S)
        watch.progress()
        if not (taken := take(watch, until=older)).changes:
            has_taken.set()
        return taken

    monkeypatch.setattr(Watch, "take_revisions", take_only_the_older)
    with DistDict(zraft_client, cached=True) as data:
        older = zraft_client.kv.put("a", b"\1")
        data["a"] = 2
        may_take.set()
        assert has_taken.wait(PATIENCE_S) and data["a"] == 2


def test_it_follows_whole_transactions_and_never_goes_back(zraft_client):
    data, seen = DistDict(zraft_client, encoding="json", cached=True), []
    for value in range(200):
        zraft_client.kv.submit_transaction(then=[Put(key, b"%d" % value) for key in "ab"])
    eventually("all have come", lambda: seen.append([*data.values()]) or seen[-1] == [199, 199])
    assert seen == sorted(seen) and all(len({*each}) <= 1 and len(each) != 1 for each in seen)


def test_it_reads_all_again_after_a_compaction(zraft_client, monkeypatch):
    DistDict(zraft_client).update(gone=1, kept=2)
    changed, take = threading.Event(), Watch.take_revisions

    def fail_once(watch):
        changed.wait(PATIENCE_S)
        monkeypatch.setattr(Watch, "take_revisions", take)
        raise Compacted("too old", 1)

    monkeypatch.setattr(Watch, "take_revisions", fail_once)
    data = DistDict(zraft_client, cached=True)
    zraft_client.kv.delete("gone")
    zraft_client.kv.compact(zraft_client.kv.put("new", b"\3"))
    changed.set()
    eventually("it has read again", lambda: dict(data.items()) == {"kept": 2, "new": 3})


def await_change(data):
    DistDict(Client())["a"] = 2
    eventually("the child follows", lambda: data["a"] == 2)


def test_fork_and_copy_follow_too_and_an_unused_one_ends(zraft_client):
    data = DistDict(zraft_client, cached=True)
    data["a"] = 1
    copied = pickle.loads(pickle.dumps(data))
    (child := multiprocessing.get_context("fork").Process(target=await_change, args=(data,))).start()
    child.join(PATIENCE_S)
    assert child.exitcode == 0
    eventually("the copy follows", lambda: copied["a"] == 2)
    copied._client.close()
    del data
    gc.collect()
    eventually(
        "their threads have ended", lambda: not any(each.name == "zraft-cache" for each in threading.enumerate())
    )
    with pytest.raises(Unavailable, match="closed"):
        copied["a"]


def test_it_serves_through_an_outage_and_follows_afterwards(three):
    with DistDict(three.file, "p/", encoding="msgpack", cached=True, timeout_s=1) as data:
        three.run("kv", "put", "p/a", "1", "--timeout=30")
        eventually("it follows", lambda: data.get("a") == ord("1"))
        three.remember()
        three.run("cluster", "down")
        with pytest.raises(Unavailable):
            data.pop("a")
        assert dict(data) == {"a": ord("1")}
        three.run("cluster", "up", "--detach")
        three.remember()
        three.run("kv", "delete", "p/a", "--timeout=30")
        eventually("it follows again", lambda: not data)


def test_election_does_not_restart_a_ttl(three):
    with Client(three.file, timeout_s=PATIENCE_S) as client:
        client.kv.put("long", b"", ttl_s=500)
        client.kv.put("short", b"", ttl_s=2)
        eventually("two seconds have passed", lambda: client.kv.get("short") is None)
        three.control_line("kill", leader := three.leader())
        assert 400 < client.kv.time_left("long") <= 498
        three.control_line("start", leader)
        three.run("verify")
