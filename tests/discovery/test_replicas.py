"""``zraft node run`` without an id: processes on one volume wait, found a cluster, and come back."""

import json
import shutil
import signal

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from zraft import Client, config
from zraft.config.secret import write_secret
from zraft.discovery.bootstrap import Identity
from zraft.discovery.resolver import resolver_of
from zraft.keys import new_pair
from zraft.node import identical

pytestmark = pytest.mark.processes


def hellos():
    return [each.hello for each in resolver_of(config.load(None)).recent().answers.values() if each]


def led(count):
    """Wait until so many nodes follow one leader; return their answers."""

    def agreed():
        found = hellos()
        leaders = [each["leader"] for each in found]
        return len(found) == count and leaders[0] and leaders == leaders[:1] * count and found

    return eventually(f"{count} nodes have a leader", agreed)


def stop(*processes):
    for each in processes:
        each.terminate()
    assert [each.wait(PATIENCE_S) for each in processes] == [0] * len(processes)


def test_replicas_wait_found_and_come_back_at_other_addresses(name):
    first, second = name.start_replica(1), name.start_replica(2)
    name.says("1", "waiting for a look-up of nodes.test that succeeds")
    name.has(1, 2)
    waiting = "waiting for 3 nodes at nodes.test (discovery.expect); it leads to 2"
    eventually("both say so", lambda: [each["waiting"] for each in hellos()] == [waiting] * 2)
    waiters = {each["node"] for each in hellos()}
    stop(second)
    assert "stopping on SIGTERM" in name.said("2")
    name.has(1, 2, 3)
    running = [first, name.start_replica(2), name.start_replica(3)]
    found = led(3)
    nodes, cluster = {each["node"] for each in found}, found[0]["cluster_id"]
    assert nodes > waiters
    assert cluster != config.load(None).cluster_id
    assert name.said("1").count(waiting) == 1
    assert {path.stem for path in (name.place / "log").iterdir()} == nodes
    eventually("all have voted", lambda: len(list(name.place.glob("data/*/voted"))) == 3)
    stop(*running)

    lost = name.place / "data" / min(nodes)
    assert json.loads((lost / "identity.json").read_text())["has_log"]
    for segment in lost.glob("*.wal"):
        segment.unlink()
    name.has(4, 5, 6)
    running = [name.start_replica(host) for host in (4, 5, 6)]
    eventually("a new node answers", lambda: {each["node"] for each in hellos()} - nodes)
    eventually("they are back", lambda: sum(each["leader"] is not None for each in hellos()) >= 2)
    eventually("all answer", lambda: [each["cluster_id"] for each in hellos()] == [cluster] * 3)
    assert {each["node"] for each in hellos()} & nodes == nodes - {lost.name}
    stop(*running)
    assert "but cluster.id is 00000000000000ff" in name.run("node", "run", code=2, ZRAFT_CLUSTER_ID=f"{255:016x}")


def test_replica_reports_another_cluster_and_ends_on_ctrl_c(name):
    name.has(1, 2)
    with name.greeter(2, "n1", cluster="other"):
        replica = name.start_replica(1, ZRAFT_DISCOVERY_EXPECT="1")
        name.says("1", "n1 at 127.0.33.2, which belongs to another cluster")
        replica.send_signal(signal.SIGINT)
        assert replica.wait(PATIENCE_S) == 130


def test_replica_with_a_mistake_ends_before_it_waits(name):
    assert "choose their ids themselves" in name.run("node", "run", "--id", "n1", code=2)
    assert "missing" in name.run("node", "run", code=2, ZRAFT_SECURITY_SECRET_FILE="missing")
    assert not (name.place / "data").exists()
    assert "script: there is no such file" in name.run("node", "run", code=2, ZRAFT_HOOKS_LEADER="/no/such/script")


def test_replicas_are_restored_from_a_backup(name, monkeypatch):
    write_secret(name.place / "secret", [new_pair()])
    name.variables["ZRAFT_SECURITY_SECRET_FILE"] = str(name.place / "secret")
    monkeypatch.setenv("ZRAFT_SECURITY_SECRET_FILE", str(name.place / "secret"))
    name.has(1)
    alone = name.start_replica(1, ZRAFT_DISCOVERY_EXPECT="1")
    before = led(1)[0]["cluster_id"]
    name.run("kv", "put", "greeting", "hello")
    name.run("key", "create", "app", "--role", "read")
    name.run("snapshot", "save", "backup")
    stop(alone)
    assert "data: is not empty" in name.run("snapshot", "restore", "backup", code=2)
    (name.place / "data").rename(name.place / "old")
    (name.place / "data" / "lost+found").mkdir(parents=True)
    restored = json.loads(name.run("snapshot", "restore", "backup", "--json"))
    name.has(1, 2, 3)
    running = [name.start_replica(host) for host in (1, 2, 3)]
    assert {each["node"] for each in led(3)} == restored["directories"].keys()
    assert hellos()[0]["cluster_id"] == int(restored["cluster_id"], 16) != before
    assert name.run("kv", "get", "greeting").strip() == "hello"
    (dropped,) = restored["dropped_keys"]
    assert dropped["command"] == "zraft key create app --role read --output -"
    assert "cluster_keys: " in name.run(*dropped["command"].split()[1:])
    stop(*running)


@pytest.mark.parametrize("has_stopped", [False, True])
def test_writes_of_the_last_replica_with_data_are_restored(name, has_stopped):
    """Follows the steps for lost data in the manual."""

    def start(host):
        return name.start_replica(host, ZRAFT_STORAGE_DIRECTORY=f"volume{host}")

    name.has(1, 2, 3)
    running = {host: start(host) for host in (1, 2, 3)}
    led(3)
    name.run("kv", "put", "order", "42")
    name.run("verify")  # It waits until every replica has applied the write.
    for host in (1, 2, 3) if has_stopped else (1, 2):
        running[host].kill()
        running[host].wait()
    for host in (1, 2):
        shutil.rmtree(name.place / f"volume{host}")
    running = {host: each if each.poll() is None else start(host) for host, each in running.items()}
    eventually("all answer, and none leads", lambda: [not each["leader"] for each in hellos()] == [True] * 3)
    assert 'see "Lost data" in zraft help containers' in name.run("status")
    name.run("snapshot", "save", "left.snap", "--stale", ZRAFT_STORAGE_DIRECTORY="volume1")
    stop(*running.values())
    name.run("snapshot", "restore", "left.snap")
    running = [name.start_replica(host) for host in (1, 2, 3)]
    led(3)
    assert name.run("kv", "get", "order").strip() == "42"
    stop(*running)


def test_replicas_with_different_secrets_found_nothing(name):
    name.has(1, 2)
    for host in (1, 2):
        write_secret(name.place / f"secret{host}", [new_pair()])
        name.start_replica(host, ZRAFT_DISCOVERY_EXPECT="1", ZRAFT_SECURITY_SECRET_FILE=f"secret{host}")
    name.says("1", "waiting for an answer from 127.0.33.2: a node there")
    assert "waiting for an answer" in name.run("status", code=3, ZRAFT_SECURITY_SECRET_FILE="secret1")


def test_replica_keeps_the_pledge_that_it_has_shown_through_a_crash(name):
    name.has(1, 2)
    replica = name.start_replica(1, ZRAFT_DISCOVERY_EXPECT="2")
    node = eventually("it answers", hellos)[0]["node"]
    proposal = {"founders": ["00000000", node], "number": 1, "cluster": f"{7:016x}"}
    with name.greeter(2, "00000000", 0, cluster="zraft", founding={"expect": 2, "pledge": proposal, "given_up": 0}):
        eventually("it pledges", lambda: [each["founding"]["pledge"] for each in hellos()] == [proposal] * 2)
        replica.kill()
    replica.wait()
    name.has(3)
    name.start_replica(3, ZRAFT_DISCOVERY_EXPECT="1")
    name.says("3", "waiting for 00000000 to bootstrap the cluster")


def test_replica_with_join_founds_nothing_and_is_not_preferred_as_a_learner(name):
    """It also warns of another cluster, as every member does."""
    variables = {"ZRAFT_DISCOVERY_EXPECT": "1", "ZRAFT_MEMBERSHIP_PROMOTE": "manual"}
    name.has(1)
    name.start_replica(1, "--join", **variables)
    name.says("1", "with --join, none is bootstrapped")
    name.has(2)
    name.start_replica(2, **variables)
    founder = led(1)[0]["node"]
    name.has(1, 2)
    led(2)
    name.has(1, 2, 3)
    with name.greeter(3, "n1", 7):
        warning = "n1 at 127.0.33.3 belongs to another cluster, 0000000000000007"
        name.says("1", warning)
        assert warning in name.run("status", ZRAFT_CLUSTER_ID=f"{hellos()[0]['cluster_id']:016x}")
    eventually("the founder has voted", (name.place / "data" / founder / "voted").exists)
    assert len(list(name.place.glob("data/*/voted"))) == 1


def test_replica_runs_with_its_priority(name, monkeypatch):
    monkeypatch.setenv("ZRAFT_PRIORITY", "7")
    monkeypatch.setattr(identical.server, "run", lambda settings, node, **_: settings.node(node).priority)
    directory = identical.take_directory(config.load(None))
    directory.store(Identity(directory.identity.node, f"{7:016x}"))
    assert identical.run(config.load(None), directory) == 7


def warnings():
    """Return those of each node that answers."""
    with Client() as client:
        return {node: " ".join(status.warnings) for node, status in client.status().items() if status}


def test_replicas_found_a_cluster_on_partial_answers(name):
    name.has(1, 2, 3, 4, limit=2)
    for host in (1, 2, 3, 4):
        name.start_replica(host)
    assert len({each["cluster_id"] for each in led(4)}) == 1


def test_replica_that_the_name_lacks_is_named_on_both_sides(name):
    name.has(1)
    name.start_replica(1, ZRAFT_DISCOVERY_EXPECT="1")
    member = led(1)[0]["node"]
    name.start_replica(2)
    name.says("2", "this is ")
    (node,) = {path.name for path in (name.place / "data").iterdir()} - {member}
    warning = f"the name nodes.test does not lead to {node}, so the leader cannot add it"
    name.says("2", warning)
    name.says("1", warning)
    assert warning in name.run("status", code=0)
    name.has(1, 2)
    led(2)
    eventually("no warning is left", lambda: warnings() == {member: "", node: ""})
    assert [name.said(each).count(warning) for each in "12"] == [1, 1]


def test_copy_of_a_replica_counts_no_more_than_the_replica_until_one_is_gone(name):
    name.has(1, 2)
    for host in (1, 2):
        name.start_replica(host, ZRAFT_DISCOVERY_EXPECT="2")
    first, second = (each["node"] for each in led(2))
    shutil.copytree(name.place / "data" / second, name.place / "copy" / second)
    copy = name.start_replica(3, ZRAFT_STORAGE_DIRECTORY="copy")
    name.has(1, 2, 3)
    warning = f"several processes run as {second}, at 127.0.33.2 and at 127.0.33.3, so none of them counts"
    for output in "123":
        name.says(output, warning)
    eventually("there is no majority", lambda: [each["leader"] for each in hellos()] == [None] * 3)
    assert warning in warnings()[first]
    stop(copy)
    name.says("1", f"{second} counts again")
    name.run("kv", "put", "greeting", "hello", "--timeout", "30")
