"""etcd's own command line, unchanged."""

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.etcd.etcd_rig import (
    OF_ETCDCTL,
    Json,
    Served,
    b64,
    etcdctl,
    etcdctl_words,
    needs_etcd,
    needs_etcdctl,
    real_etcd,
)
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster
from zraft import Client

pytestmark = [pytest.mark.processes, needs_etcdctl]


@contextmanager
def running(address: str, *words: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(etcdctl_words(address, *words), env=OF_ETCDCTL, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def lines(process: subprocess.Popen[str], count: int) -> list[str]:
    return [process.stdout.readline().rstrip("\n") for _ in range(count)]


def test_keys_transactions_and_watches(three: Served) -> None:
    first = json.loads(etcdctl(three.all, "put", "ctl/a", "1", "-w", "json"))["header"]["revision"]
    with running(three.all, "watch", "ctl/", "--prefix", "--rev", str(first), "--prev-kv") as watch:
        assert (
            etcdctl(three.all, "txn", given='value("ctl/a") = "1"\n\nput ctl/b 2\n\nget ctl/a\n\n') == "SUCCESS\n\nOK\n"
        )
        assert etcdctl(three.all, "txn", given='mod("ctl/a") = "1"\n\n\nget ctl/a\n\n') == "FAILURE\n\nctl/a\n1\n"
        assert etcdctl(three.all, "get", "ctl/", "--prefix", "--order", "DESCEND") == "ctl/b\n2\nctl/a\n1\n"
        assert etcdctl(three.all, "del", "ctl/a") == "1\n"
        assert lines(watch, 11) == ["PUT", "ctl/a", "1", "PUT", "ctl/b", "2", "DELETE", "ctl/a", "1", "ctl/a", ""]
    assert etcdctl(three.all, "get", "ctl/a", "--rev", str(first), "--print-value-only") == "1\n"
    assert three.clusters.run("kv", "get", "ctl/b").stdout.strip() == "2"


def test_leases(three: Served) -> None:
    lease = etcdctl(three.all, "lease", "grant", "300").split()[1]
    etcdctl(three.all, "put", "leased", "1", "--lease", lease)
    assert "attached keys([leased])" in etcdctl(three.all, "lease", "timetolive", lease, "--keys")
    assert "TTL(300)" in etcdctl(three.all, "lease", "keep-alive", "--once", lease)
    assert lease in etcdctl(three.all, "lease", "list")
    etcdctl(three.all, "lease", "revoke", lease)
    assert etcdctl(three.all, "get", "leased") == ""
    assert "requested lease not found" in etcdctl(three.all, "lease", "revoke", lease, code=1)


def test_lock_and_election_share_their_lines_with_zraft(three: Served) -> None:
    caller = Json(three.leader())
    with running(three.all, "lock", "ctl-lock") as holder:
        assert lines(holder, 1)[0].startswith("ctl-lock/")
        with Client(three.config) as client:
            assert not client.lock("ctl-lock").acquire(timeout_s=0.1)
        with running(three.all, "lock", "ctl-lock", "echo", "mine") as waiter:
            eventually("it waits", lambda: len(caller.keys("ctl-lock/")) == 2)
            holder.send_signal(signal.SIGINT)
            assert lines(waiter, 1) == ["mine"] and waiter.wait(PATIENCE_S) == 0
    three.clusters.run("lock", "ctl-lock", "--", "true")
    with running(three.all, "elect", "ctl-vote", "one") as first:
        assert lines(first, 2)[1] == "one"
        with running(three.all, "elect", "ctl-vote", "two") as second:
            eventually("it waits", lambda: len(caller.keys("ctl-vote/")) == 2)
            first.send_signal(signal.SIGINT)
            assert lines(second, 2)[1] == "two"


def test_members_health_and_moving_the_leader(three: Served) -> None:
    one = three.addresses["n1"]
    members = {each["name"]: each["ID"] for each in json.loads(etcdctl(one, "member", "list", "-w", "json"))["members"]}
    assert etcdctl(one, "endpoint", "health", "--cluster").count("is healthy") == 3
    assert etcdctl(one, "defrag").startswith("Finished") and etcdctl(one, "alarm", "list") == ""
    leader = three.clusters.leader()
    target = next(node for node in members if node != leader)
    assert "bad leader transferee" in etcdctl(three.all, "move-leader", "1234", code=1)
    refusal = Json(three.addresses[target]).refusal("maintenance/transfer-leadership", {"targetID": members[target]})
    assert refusal == (9, "etcdserver: not leader")
    assert etcdctl(three.all, "move-leader", f"{members[target]:x}").startswith("Leadership transferred")
    statuses = json.loads(etcdctl(one, "endpoint", "status", "--cluster", "-w", "json"))
    assert members[target] in [each["Status"].get("leader") for each in statuses] and three.clusters.leader() == target
    assert "zraft member remove" in etcdctl(one, "member", "remove", f"{members['n3']:x}", code=1)


def test_saved_snapshot_is_restored(three: Served, tmp_path: Path) -> None:
    caller, file = Json(three.follower()), tmp_path / "saved.db"
    for number in range(3):
        caller.put(f"saved/{number}", str(number) * 700_000)
    assert "Snapshot saved" in etcdctl(caller.address, "snapshot", "save", str(file))
    with caller.open("maintenance/snapshot", {}) as stream:
        remaining = [int(each.get("remaining_bytes", 0)) for each in iter(stream.next, None)]
    assert remaining[0] > 2_000_000 and remaining[-2:] == [0, 0] and remaining == sorted(remaining, reverse=True)
    with temporary_cluster("ze") as restored:
        restored.run("snapshot", "restore", str(file), "--dir", ".zraft", "--nodes", "1")
        restored.run("cluster", "up", "--detach")
        restored.remember()
        assert restored.run("kv", "get", "saved/2").stdout.strip() == "2" * 700_000
        whole = file.read_bytes()
        for at in (
            9_000,
            len(whole) - 33,
            len(whole) - 1,
        ):  # In the data, at the end of the padding, and in the trailer.
            file.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
            assert "damaged" in restored.run("snapshot", "inspect", str(file), code=5).stderr
    caller.call("kv/deleterange", {"key": b64("saved/"), "range_end": b64("saved0")})


@needs_etcd
def test_snapshot_of_etcd_itself_is_named(three: Served, tmp_path: Path) -> None:
    with real_etcd() as etcd:
        etcdctl(etcd, "snapshot", "save", str(tmp_path / "etcd.db"))
    done = three.clusters.run("snapshot", "restore", str(tmp_path / "etcd.db"), "--dir", str(tmp_path / "new"), code=5)
    assert "a snapshot of etcd itself" in done.stderr and "zraft help etcd" in done.stderr
