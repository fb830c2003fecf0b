"""No command opens a tcp port without a secret by itself, and the sample cluster is closed to other accounts."""

import json
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster_rig import Cluster
from tests.support.example import shipped_text
from tests.support.ports import free_port
from tests.support.procfile import ENDS, start_honcho
from tests.support.sandbox import ROOT, Sandbox
from zraft import config

pytestmark = pytest.mark.processes

ALLOWED = {"ZRAFT_SECURITY_PLAIN_TEXT": "true"}
NAMED = ("--config", "cluster.yaml")
AS_TWO_ACCOUNTS = """
import os, zraft
with zraft.Client("config/cluster.yaml", timeout_s=30) as owner:  # This also loads all that the second client needs.
    owner.kv.put("password", b"secret")
    assert owner.kv.get("password") == b"secret"
os.setgroups([]), os.setgid(65534), os.setuid(65534)
open("config/cluster.yaml").close()
try:
    with zraft.Client("config/cluster.yaml", timeout_s=2) as other:
        print(other.kv.get("password"))
except zraft.ZraftError:
    print("refused")
"""


def write_tcp_file(cluster: Cluster, **more: str) -> None:
    node = {"id": "n1", **{end: f"tcp://127.0.0.1:{free_port()}" for end in ENDS}, **more}
    cluster.file = cluster.place / "cluster.yaml"
    cluster.file.write_text(json.dumps({"nodes": [node]}))


@pytest.mark.parametrize("command", ["node run", "cluster up", "cluster up --detach", "service unit"])
def test_node_on_tcp_is_refused_once_and_leaves_nothing(clusters: Cluster, command: str):
    write_tcp_file(clusters, listen="127.0.0.1")
    done = clusters.run(*command.split(), *NAMED, code=2)
    assert (done.stdout, done.stderr.count("tcp needs a secret")) == ("", 1)
    assert [*clusters.place.iterdir()] == [clusters.file]


def test_replica_is_refused_and_leaves_nothing(clusters: Cluster):
    done = clusters.run("node", "run", code=2, ZRAFT_DISCOVERY_DNS="localhost")
    assert "ZRAFT_DISCOVERY_DNS: discovery.dns: tcp needs a secret" in done.stderr
    assert not [*clusters.place.iterdir()]


def test_unit_keeps_the_variable(clusters: Cluster):
    write_tcp_file(clusters)
    assert "\nEnvironment=ZRAFT_SECURITY_PLAIN_TEXT=true\n" in clusters.run("service", "unit", *NAMED, **ALLOWED).stdout


def test_only_the_start_needs_the_variable(clusters: Cluster):
    write_tcp_file(clusters)
    clusters.run("cluster", "up", "--detach", *NAMED, **ALLOWED)
    for command in ("kv put a 1", "cluster add", "cluster restart n2", "job reload", "config show", "cluster down"):
        assert "secret" not in clusters.run(*command.split(), *NAMED).stderr


def test_edit_that_needs_a_secret_stops_no_node_and_adds_none(clusters: Cluster):
    write_tcp_file(clusters)
    edited = clusters.file.read_text()
    clusters.file.write_text(json.dumps(json.loads(edited) | {"security": {"plain_text": True}}))
    clusters.run("cluster", "up", "--detach", *NAMED)
    clusters.file.write_text(edited)
    for verb in ("add", "restart"):
        assert "tcp needs a secret" in clusters.run("cluster", verb, *NAMED, code=2).stderr
    assert clusters.file.read_text() == edited
    clusters.run("kv", "put", "a", "1", *NAMED)


def test_cluster_on_sockets_adds_no_member_on_tcp(clusters: Cluster):
    clusters.up(nodes=3)
    endpoints = [f"--{end}=tcp://127.0.0.1:{free_port()}" for end in ENDS]
    assert "tcp needs a secret" in clusters.run("member", "add", "n4", *endpoints, code=2).stderr
    assert "n4" not in clusters.run("member", "list").stdout


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to become another account")
def test_sample_is_closed_to_other_accounts(clusters: Cluster):
    place = clusters.place
    place.chmod(0o755)
    shutil.copytree(ROOT / "scripts", place / "scripts")
    (place / "config").mkdir()
    clusters.file = place / "config/cluster.yaml"
    clusters.file.write_text(shipped_text())
    clusters.run("cluster", "up", "--config", clusters.file, "--detach")
    said = subprocess.check_output([sys.executable, "-c", AS_TWO_ACCOUNTS], cwd=place, env=clusters.environment)
    assert said == b"refused\n"


def test_honcho_starts_in_a_clone_with_a_long_path(clusters: Cluster):
    place = clusters.place / ("long" * 30)
    place.mkdir()
    cluster = Cluster(Sandbox(place))
    try:
        start_honcho(cluster)
        cluster.printed("cluster ready")
        cluster.run("kv", "put", "greeting", "hello")
        cluster.end(signal.SIGINT)
    finally:
        cluster.destroy()
    sockets = Path(config.load(cluster.file, env={}).nodes[0].client.removeprefix("ipc://")).parent
    assert not sockets.is_relative_to(place)
    assert sockets.stat().st_mode & 0o777 == 0o700
    shutil.rmtree(sockets)
