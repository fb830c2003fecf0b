"""What still runs when a real cluster is restored, begins anew, or gets other nodes."""

import json
import logging
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

import pytest

from tests.cli.command_process import Process
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster
from zraft import Client, config
from zraft.errors import ClusterReplaced
from zraft.monitor.feed import LiveFeed

pytestmark = pytest.mark.processes
Start = Callable[..., Process]


@pytest.fixture
def start(clusters: Cluster) -> Iterator[Start]:
    """Start a cluster of one node. Commands get a copy of its configuration, as on another machine."""
    clusters.control_line("up", "--nodes", "1", "--detach")
    clusters.remember()
    copy = str(shutil.copy(clusters.directory / "cluster.yaml", clusters.directory / "copy.yaml"))
    with ExitStack() as stack:

        def start(command: str, *words: str) -> Process:
            return stack.enter_context(closing(Process(*words, command=command, ZRAFT_CONFIG=copy)))

        yield start
    clusters.control_line("down")


def test_everything_that_follows_a_restored_cluster_ends_with_the_cause(clusters: Cluster, start: Start) -> None:
    old = config.load(clusters.directory / "copy.yaml")
    warnings: list[str] = []
    with Client(old, timeout_s=PATIENCE_S) as client, closing(LiveFeed(old, ["n1"], warnings.append)) as page:
        client.kv.put("k", b"saved")
        clusters.run("snapshot", "save", "b.snap")
        lease, held = client.leases.create(12)[0], client.lock("job", 60)
        held.acquire()
        commands = [
            start("kv", "watch", "k", "--from-revision", "1"),
            start("lease", "keep-alive", f"{lease:x}"),
            start("events", "-f"),
            start("leader", "--watch"),
            start("monitor", "--plain"),
            start("escort", "positions", "--watch"),
        ]
        waiter = start("lock", "job", "--", "true")
        for command in commands:
            command.until(bool, "its first line")
        eventually("the waiter is in line", lambda: len(client.kv.list("job/")) == 2)
        changes = client.kv.watch("k")
        clusters.control_line("down")
        clusters.directory.rename(clusters.place / "old")
        clusters.run("snapshot", "restore", "b.snap", "--dir", ".zraft", "--nodes", "1")
        shutil.copy(clusters.place / "old" / "copy.yaml", clusters.directory)
        clusters.run("cluster", "up", "--detach")
        clusters.remember()
        for call in (lambda: changes.take(PATIENCE_S), lambda: client.kv.put("k", b"late"), client.resume_hooks):
            with pytest.raises(ClusterReplaced, match="restored or replaced"):
                call()
        for command in [*commands, waiter, start("status")]:
            code, errors = command.finish()
            assert code != 0 and "restored or replaced" in errors, (command.child.args, errors)
        eventually("the gateway's page is told", lambda: page.take(page.wait(50)) is None or warnings)
    assert clusters.run("kv", "get", "k").stdout.strip() == "saved"


def test_watch_outlives_a_restart_but_not_the_loss_of_all_data(clusters: Cluster, start: Start, caplog) -> None:
    caplog.set_level(logging.INFO, "zraft.client")
    with Client(clusters.directory / "cluster.yaml", timeout_s=PATIENCE_S) as client:
        changes = client.kv.watch("k")
        client.kv.put("k", b"1")
        assert changes.take(PATIENCE_S).entry.value == b"1"
        clusters.control_line("restart", "n1")
        client.kv.put("k", b"2")
        assert changes.take(PATIENCE_S).entry.value == b"2"
        eventually("the move is logged", lambda: "the watches go on at" in caplog.text)
        assert caplog.text.count("the watches leave") == 1
        leader = start("leader", "--watch")
        leader.until(bool, "the leader")
        clusters.control_line("down")
        shutil.rmtree(clusters.directory / "data")
        clusters.run("cluster", "up", "--detach")
        clusters.remember()
        with pytest.raises(ClusterReplaced, match=r"has gone back from revision \d+ in term \d+ to"):
            changes.take(PATIENCE_S)
        code, errors = leader.finish()
        assert code == 3 and "restarted without their data" in errors
        again = client.kv.watch("k")
        clusters.control_line("restart", "n1")
        client.kv.put("k", b"3")
        assert again.take(PATIENCE_S).entry.value == b"3"


def test_followers_go_on_with_nodes_that_join_later(clusters: Cluster, start: Start) -> None:
    everything, one = start("events", "-f", "--json"), start("events", "-f", "--json", "--node", "n1")
    for command in (everything, one):
        command.until(bool, "the past")
    with Client(clusters.directory / "copy.yaml") as client:
        changes = client.kv.watch("k")
        clusters.run("cluster", "add")
        clusters.remember()
        clusters.run("leader", "--transfer", "n2")
        clusters.run("kv", "put", "k", "1")
        assert changes.take(PATIENCE_S).entry.value == b"1"
        eventually("a client that only watches knows n2", lambda: "n2" in client.topology().endpoints)
    recorded = json.loads(clusters.run("events", "--json", "--node", "n2").stdout)
    recorded = [each for each in recorded if each["kind"] != "process"]  # Those are the supervisor's.
    everything.until(lambda text: all(of_n2(text).count(each) == 1 for each in recorded), "each event of n2, once")
    assert recorded and one.end()[0] == 130 and not of_n2(one.text)


def of_n2(text: str) -> list[dict]:
    return [event for event in map(json.loads, text.split("\n")[:-1]) if event["node"] == "n2"]
