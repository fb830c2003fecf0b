"""Other accounts and hosts at real gateways, with curl and etcdctl."""

import shutil
import subprocess

import pytest

from tests.etcd.etcd_rig import needs_etcdctl
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import PATIENCE_S
from tests.support.cluster_rig import temporary_cluster
from tests.support.networktools import needs_root_and
from tests.support.ports import free_ports_in_a_row

pytestmark = [pytest.mark.processes, needs_root_and("curl", "ip", "unshare", untested="other accounts are")]
NOBODY = 65_534
OPEN = ("/livez", "/readyz", "/health", "/version", "/metrics")


def run_as(uid, *command):
    done = subprocess.run(
        command, user=uid, cwd="/", env={}, capture_output=True, text=True, timeout=PATIENCE_S, check=False
    )
    return done.stdout + done.stderr


def curl(uid, port, path, *more):
    """Return the body, a blank, and the status."""
    return run_as(uid, shutil.which("curl"), "-qs", "-w", " %{http_code}", f"http://127.0.0.1:{port}{path}", *more)


def test_other_account_is_refused_until_it_runs_the_advised_command():
    """The second gateway loads on demand. The account stays admitted at later starts."""
    first = free_ports_in_a_row(2)
    with temporary_cluster("za") as cluster:
        cluster.environment.pop("SUDO_UID", None)
        cluster.run("cluster", "up", "--nodes", "2", "--http", str(first), "--detach")
        cluster.run("kv", "put", "password", "hunter2")
        for port in (first, first + 1):
            for request in (
                ("/kv/password",),
                ("/kv/password", "-X", "PUT", "-d", "changed"),
                ("/v3/kv/range", "-d", '{"key": "AA==", "range_end": "AA=="}'),
                ("/faults/kill", "-d", '{"node": "n1"}'),
                ("/live",),
            ):
                answer = curl(NOBODY, port, *request)
                assert answer.endswith(" 403") and "the account nobody" in answer
            assert all(curl(NOBODY, port, path).endswith(" 200") for path in OPEN)
            assert curl(0, port, "/kv/password") == "hunter2 200"
        reason, _, advice = curl(NOBODY, first, "/").splitlines()[0].rpartition(": ")
        assert "zraft cluster restart" in reason and "as root" in reason
        assert advice.startswith(f"zraft cluster down --dir {cluster.directory}; ")
        cluster.environment["ZRAFT_GATEWAY_ACCOUNTS"] = "daemon"  # The flag wins.
        for command in advice.split("; "):
            cluster.run(*command.split()[1:])
        del cluster.environment["ZRAFT_GATEWAY_ACCOUNTS"]
        assert curl(NOBODY, first + 1, "/kv/password") == "hunter2 200"
        by_hand = Gateway(cluster, "--http-account", "daemon")
        try:
            assert [curl(uid, by_hand.port, "/kv/password")[-3:] for uid in (NOBODY, 1, 2)] == ["200", "200", "403"]
        finally:
            by_hand.end()
        cluster.file.write_text(cluster.file.read_text().replace('["nobody"]', "[]"))
        cluster.run("cluster", "restart")
        assert curl(NOBODY, first + 1, "/kv/password").endswith(" 403")
        cluster.run("cluster", "down")
        done = cluster.run("cluster", "up", "--config", str(cluster.file), "--detach", "--http-account", "nobody")
        assert "for this start only" in done.stdout and curl(NOBODY, first, "/kv/password") == "hunter2 200"
        cluster.run("cluster", "down")


@needs_etcdctl
@pytest.mark.parametrize(
    "lookup", ["kernel", pytest.param("lsof", marks=needs_root_and("lsof", untested="that lookup is"))]
)
def test_etcdctl_works_only_for_trusted_accounts(cluster, tmp_path, lookup):
    (tmp_path / "sitecustomize.py").write_text("import socket; del socket.AF_NETLINK" if lookup == "lsof" else "")
    gateway = Gateway(cluster, SUDO_UID="1", PYTHONPATH=str(tmp_path))
    etcdctl = shutil.which("etcdctl"), f"--endpoints=127.0.0.1:{gateway.port}", "--command-timeout=30s"
    try:
        assert [run_as(uid, *etcdctl, "get", "missing") for uid in (0, 1)] == ["", ""]
        for words in (("get", "missing"), ("put", "missing", "x"), ("lease", "grant", "5")):
            refusal = run_as(NOBODY, *etcdctl, *words)
            assert "PermissionDenied" in refusal and "--listen 127.0.0.1:0 --http-account nobody" in refusal
        assert [curl(uid, gateway.port, "/kv/missing")[-3:] for uid in (0, NOBODY)] == ["404", "403"]
    finally:
        assert gateway.end() == 0


def test_other_network_namespace_gets_only_probes_and_metrics(cluster):
    """The client is root, and the gateway admits any account."""
    paths = " ".join((*OPEN, "/live", "/kv/a"))
    client = (
        "ip link add zraft-inner type veth peer name zraft-outer netns $PPID"
        " && nsenter -t $PPID -n sh -c 'ip addr add 198.18.7.1/30 dev zraft-outer && ip link set zraft-outer up'"
        " && ip addr add 198.18.7.2/30 dev zraft-inner && ip link set zraft-inner up"
        f" && for path in {paths}; do curl -qs --noproxy '*' -o /dev/null -w '%{{http_code}} ' 198.18.7.1:$0$path; done"
    )
    gateway = Gateway(cluster, "--listen", "0.0.0.0:0", "--http-account", "any")
    try:
        command = ["unshare", "--net", "sh", "-c", client, str(gateway.port)]
        codes = subprocess.check_output(command, text=True, timeout=PATIENCE_S).split()
        assert codes == ["200"] * len(OPEN) + ["403"] * 2
        assert curl(NOBODY, gateway.port, "/kv/missing").endswith(" 404")
    finally:
        assert gateway.end() == 0
