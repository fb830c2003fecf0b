"""``zraft health``: the node of this machine works, whatever the others do; with ``--ready`` it can serve a read."""

import signal
import socket
import time
from pathlib import Path

import msgspec
import pytest

from tests.cli.whole_command import run_short as run
from tests.support.ports import free_port
from zraft import config
from zraft.admin.observe import health
from zraft.cli.common.target import local_node
from zraft.config.secret import write_secret
from zraft.errors import ConfigError, Unavailable
from zraft.keys import new_pair

PATIENT = ("--timeout", "25")


def probe(cluster, *words):
    done = run("health", "--config", str(cluster.file), *words, cwd=cluster.place)
    return done.returncode, (done.stdout + done.stderr).strip()


@pytest.mark.processes
def test_node_works_without_a_majority_and_is_ready_only_with_one(rig):
    cluster = rig()
    cluster.start("n2").printed("started")
    assert probe(cluster, *PATIENT) == (0, "n2 works"), "only n2 has data here"
    code, said = probe(cluster, "--ready", "--timeout", "1")
    assert (code, said.startswith("zraft: n2 is not ready: ")) == (3, True), said
    leader = cluster.up()
    for id in cluster.ids:
        assert probe(cluster, "--ready", "--id", id, *PATIENT) == (0, f"{id} is ready")
    follower, other = (id for id in cluster.ids if id != leader)
    for id in (leader, other):
        cluster.nodes[id].signal(signal.SIGSTOP)
    assert probe(cluster, "--ready", "--id", follower, "--timeout", "0.5")[0] == 3
    assert probe(cluster, "--id", follower, *PATIENT)[0] == 0
    code, said = probe(cluster, "--id", other, "--timeout", "0.5")
    assert (code, said.startswith(f"zraft: {other} does not answer at ipc://")) == (3, True), said


@pytest.mark.processes
def test_node_that_calls_itself_unhealthy_does_not_work(rig):
    cluster = rig(nodes=1)
    cluster.up()
    assert health.check(cluster.config, "n1", ready=False, timeout_s=25) == "n1 works"
    status = health.read_status(cluster.status("n1", within_s=25))
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Unavailable, match="its guard does not answer"):
        patch.setattr(health, "read_status", lambda _: msgspec.structs.replace(status, healthy=False))
        health.check(cluster.config, "n1", ready=False, timeout_s=0.5)


@pytest.mark.processes
def test_replica_works_while_it_waits_and_while_the_name_server_is_silent(name):
    write_secret(name.place / "secret", [new_pair()])
    own = {"ZRAFT_SECURITY_SECRET_FILE": str(name.place / "secret"), "ZRAFT_DISCOVERY_EXPECT": "1"}
    assert "the node of this host does not answer at tcp://127.0.0.1:" in name.run("health", "--timeout=0.1", code=3)
    name.start_replica("127.0.0.1", **own)
    assert " works; waiting for " in name.run("health", *PATIENT, **own)
    assert " is not ready: waiting for " in name.run("health", "--ready", "--timeout=1", code=3, **own)
    name.has("127.0.0.1")
    assert name.run("health", "--ready", *PATIENT, **own).endswith(" is ready\n")
    name.is_silent()
    assert name.run("health", *PATIENT, **own).endswith(" works\n")


@pytest.mark.medium
@pytest.mark.parametrize(("host", "listen"), [("127.0.0.1", None), ("127.0.33.9", "0.0.0.0")])
def test_probe_asks_where_the_node_listens_and_gives_up_in_time(tmp_path, host, listen):
    settings = listed(tmp_path, host)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # So that no other process can answer there.
        port, began = closed.getsockname()[1], time.monotonic()
        node = msgspec.structs.replace(settings.nodes[0], client=f"tcp://{host}:{port}", listen=listen)
        with pytest.raises(Unavailable, match=f"n1 does not answer at tcp://127.0.0.1:{port};"):
            health.check(msgspec.structs.replace(settings, nodes=(node,)), "n1", ready=True, timeout_s=0.2)
    assert time.monotonic() - began < 5


def meant(settings, node):
    return local_node(settings, Path("c.yaml"), node)


def listed(place, *hosts):
    nodes = [
        f"- {{id: n{number}, "
        + ", ".join(f'{end}: "tcp://{host}:{free_port()}"' for end in ("peer", "client", "events"))
        + "}"
        for number, host in enumerate(hosts, 1)
    ]
    return config.load(place / "cluster.yaml", text="\n".join(["nodes:", *nodes]), env={})


def test_local_node_is_the_named_one_the_only_one_that_with_data_or_that_with_an_address_here(tmp_path):
    three = listed(tmp_path, "203.0.113.1", "127.0.0.1", "203.0.113.3")
    assert meant(three, "n3") == "n3"
    assert meant(listed(tmp_path, "203.0.113.1"), None) == "n1"
    assert meant(three, None) == "n2"
    three.data_directory("n3").mkdir(parents=True)
    assert meant(three, None) == "n3", "as behind NAT"
    three.data_directory("n1").mkdir()
    assert meant(three, None) == "n2"


@pytest.mark.parametrize(
    ("hosts", "wanted", "said"),
    [
        (
            ("127.0.0.1", "203.0.113.2", "127.0.0.1"),
            None,
            "several nodes are on this host; name one with --id: n1, n3",
        ),
        (("203.0.113.1", "203.0.113.2"), None, "no node is on this host; name one with --id: n1, n2"),
        (("127.0.0.1",), "n9", "there is no node 'n9' in it"),
    ],
)
def test_local_node_that_is_not_clear_is_a_mistake(tmp_path, hosts, wanted, said):
    with pytest.raises(ConfigError, match=said):
        meant(listed(tmp_path, *hosts), wanted)
