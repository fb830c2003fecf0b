"""The page on events: its programs run as written, without zraft, and its names are those of the code."""

import os
import re
import sys

import pytest
import yaml

from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_port
from tests.support.sandbox import ROOT
from zraft.system.descriptors import is_readable
from zraft.wire.events import KINDS, Event

PAGE = (ROOT / "zraft/docs/reference/events.md").read_text()
FOLLOW, CURVE = re.findall(r"```py\n(.*?)```", PAGE, re.DOTALL)


def test_page_has_each_kind_and_each_key():
    assert sorted(re.findall(r"^\| `(\w+)`", PAGE, re.MULTILINE)) == sorted(KINDS)
    assert all(f"`{key}`" in PAGE for key in Event.__struct_fields__)


def start_encrypted(cluster):
    """Start three nodes on tcp; return the program for them."""
    ends = ("peer", "client", "events")
    nodes = [{"id": f"n{n}"} | {end: f"tcp://127.0.0.1:{free_port()}" for end in ends} for n in (1, 2, 3)]
    cluster.directory.mkdir()
    cluster.file.write_text(yaml.safe_dump({"nodes": nodes, "security": {"secret_file": "secret"}}))
    cluster.run("secret", "create", cluster.directory / "secret")
    cluster.up(nodes=3)
    cluster.run("key", "create", "eye", "--role", "monitor")
    keys = yaml.safe_load((cluster.place / "eye.yaml").read_text())["security"]
    given = f"key, cluster_key = {keys['key']!r}, {keys['cluster_keys']!r}\n"
    events = {node["id"]: node["events"] for node in nodes}
    program = FOLLOW.replace("socket.recv_multipart()", "receive()")
    return re.sub('f"ipc:.*"', f"{events}[node]", program.replace("for node", f"{given}{CURVE}for node"))


@pytest.mark.processes
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_example_follows_role_changes(is_encrypted):
    with temporary_cluster("ze") as cluster:
        program = start_encrypted(cluster) if is_encrypted else cluster.up(nodes=3) or FOLLOW
        with cluster.sandbox.running_command([sys.executable, "-c", program], cluster.place) as subscriber:
            hear_each_node_lead(cluster, subscriber)
            cluster.control("kill", "leader")
            cluster.await_leader(3)
            hear_each_node_lead(cluster, subscriber)


def hear_each_node_lead(cluster, subscriber):
    """Pass leadership round. A subscriber misses what happens while it connects, so one round may not be enough."""
    output = subscriber.stdout.fileno()
    since = cluster.await_leader(3).term
    printed = bytearray()

    def leaders():
        while is_readable(output, 0) and (more := os.read(output, 4096)):
            printed.extend(more)
        return {node for node, term in re.findall(r"(n\d) leader (\d+)\n", printed.decode()) if int(term) > since}

    for node in ("n1", "n2", "n3") * 4:
        cluster.run("leader", "--transfer", node)
        if len(leaders()) == 3:
            break
    assert leaders() == {"n1", "n2", "n3"}
