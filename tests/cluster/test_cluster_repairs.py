"""The repair of one of three real hosts keeps all writes, and starts no second cluster."""

import json
import re
import shutil

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_ports_in_a_row

pytestmark = pytest.mark.processes
PATIENT = {"ZRAFT_ELECTION_TIMEOUT_LOWER_MS": "30000", "ZRAFT_ELECTION_TIMEOUT_UPPER_MS": "60000"}
"""For b and c, so that only the test changes their term."""


class Hosts:
    """The run directories a, b and c, and the image of a from before the joins."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.place = cluster.place
        port = free_ports_in_a_row(3)
        flags = {host: ("--id", host, "--listen", f"tcp://127.0.46.{ord(host)}:{port}") for host in "abc"}
        token = re.search(r"zraft1\w+", self.on("a", "init", *flags["a"]).stdout)[0]
        shutil.copytree(self.place / "a", self.place / "image", ignore=shutil.ignore_patterns("*.sock"))
        for host in "bc":
            cluster.run("join", token, *flags[host], ZRAFT_DIR=host, **PATIENT)
        self.on("a", "snapshot", "save", "night.snap")
        self.on("a", "kv", "put", "late", "write")

    def on(self, host, *words, code=0):
        return self.cluster.run(*words, code=code, ZRAFT_DIR=host)

    def verdict(self, host):
        return " ".join(map(str, json.loads(self.on(host, "status", "--json", code=None).stdout)["verdict"].values()))

    def replace(self, host):
        self.on(host, "cluster", "up", "--detach")
        eventually(lambda: self.verdict(host), lambda: "cluster recover" not in self.verdict(host))
        self.on("b", "member", "replace", host)
        eventually(lambda: self.verdict(host), lambda: re.match("OK.*3 of 3", self.verdict(host)))
        assert self.on(host, "kv", "get", "late").stdout.strip() == "write"


@pytest.fixture
def hosts():
    with temporary_cluster("zr") as cluster:
        yield Hosts(cluster)


def test_restore_on_one_member_is_refused_until_the_others_are_silent(hosts):
    """Operators reach for the snapshot to repair one member, as in etcd-io/website#671."""
    file = hosts.place / "c/cluster.yaml"
    text = file.read_text()
    with_new_id = re.sub(r"(?m)^  id: .*", '  id: "00000000000000ab"', text)
    restore = ("snapshot", "restore", "night.snap", "--config", file)
    hosts.on("c", "cluster", "down")
    shutil.rmtree(hosts.place / "c/data")
    for written in (with_new_id, text):
        file.write_text(written)
        refusal = hosts.on("c", *restore, code=2).stderr
        assert "zraft member replace c" in refusal and ("cluster.id back" in refusal) == (written != text)
        assert not (hosts.place / "c/data").exists()
    hosts.on("c", "snapshot", "restore", "night.snap", "--dir", "trial")
    hosts.replace("c")
    for host in "abc":
        hosts.on(host, "cluster", "down")
    shutil.rmtree(hosts.place / "c/data")
    file.write_text(with_new_id)
    assert "no answer from a b" in hosts.on("c", *restore).stderr


@pytest.mark.parametrize(("successors", "said"), [("b", "SPLIT BRAIN"), ("cb", "contradicts")])
def test_first_host_from_its_first_image_is_reported_on_both_sides_and_repaired(hosts, successors, said):
    """The image elects itself in term 2, and each transfer is one term for the others."""
    for host in successors:
        hosts.on("a", "leader", "--transfer", host)
    hosts.on("a", "cluster", "down")
    shutil.rmtree(hosts.place / "a")
    (hosts.place / "image").rename(hosts.place / "a")
    hosts.on("b", "cluster", "pause", "b")  # As with a link that comes up after the node.
    hosts.on("a", "cluster", "up", "--detach")
    hosts.on("a", "kv", "put", "only", "here")
    hosts.on("b", "cluster", "resume", "b")
    for host in "ab":
        eventually(lambda host=host: hosts.verdict(host), lambda host=host: said in hosts.verdict(host))
        assert "zraft member replace a" in hosts.verdict(host)
    if said == "SPLIT BRAIN":
        for host in "abc":
            assert said in hosts.on(host, "verify", "--timeout", "1", code=5).stderr
    hosts.on("a", "snapshot", "save", "a.snap", "--node", "a", "--stale")
    assert b"here" in (hosts.place / "a.snap").read_bytes()
    hosts.on("a", "cluster", "down")
    (hosts.place / "a/data/a").rename(hosts.place / "aside")
    hosts.replace("a")


def test_change_of_the_job_works_on_a_voter_that_the_majority_needs(hosts):
    hosts.on("c", "cluster", "down")
    assert "Applied on b." in hosts.on("b", "job", "set", "--grace", "6").stdout
