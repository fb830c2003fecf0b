"""The page on events: its programs run as written, without zraft, and its names are those of the code."""

import re
import sys

import pytest
import yaml

from tests.awaiting import eventually
from tests.cluster.cluster_rig import temporary_cluster
from tests.ports import free_port
from tests.sandbox import ROOT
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
    return re.sub('f"ipc:.*"', f"{events}[node]", FOLLOW.replace("for node", f"{given}{CURVE}for node"))


@pytest.mark.processes
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_example_follows_role_changes(is_encrypted):
    with temporary_cluster("ze") as cluster:
        program = start_encrypted(cluster) if is_encrypted else cluster.up(nodes=3) or FOLLOW
        with cluster.sandbox.running_command([sys.executable, "-c", program], cluster.place) as subscriber:
            output = subscriber.stdout
            eventually(
                "a line", lambda: is_readable(output.fileno(), 0.5), step=lambda: cluster.control("restart", "leader")
            )
            cluster.control("kill", "leader")
            led = cluster.whole(3)
            assert f"{led.node} leader {led.term}\n" in output
