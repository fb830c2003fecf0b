"""The page on upgrading: stop, install and start, and both ways back."""

import pytest

from tests.compatibility.released_versions import LATEST, NEW, install_over, old_cluster, unpack
from tests.promises.promises_pair_hosts import HOSTS, PairHosts, pair_hosts
from tests.support.awaiting import eventually
from tests.support.sandbox import ROOT
from zraft import Client, __version__

pytestmark = pytest.mark.processes


def upgraded(hosts: PairHosts) -> set[str]:
    """Return the hosts whose nodes run this version."""
    with Client(hosts.cluster.place / HOSTS[0] / "cluster.yaml", timeout_s=30) as client:

        def versions() -> dict[str, str] | None:
            found = {host: status.version for host, status in client.status().items() if status}
            return found if len(found) == len(HOSTS) else None

        return {host for host, version in eventually("all nodes answer", versions).items() if version == __version__}


def test_cluster_goes_back_with_its_data_until_its_last_node_is_upgraded():
    """A pair of hooks runs all the while, and each start follows the stop on the host before."""
    with pair_hosts() as hosts:
        old = unpack(LATEST, hosts.cluster.place / "code")
        hosts.code = dict.fromkeys(HOSTS, old)
        hosts.start()
        for host in "ab":
            hosts.restart(host, ROOT)
        assert upgraded(hosts) == {"a", "b"}
        hosts.on("a", "leader", "--transfer", "a")
        hosts.on("a", "kv", "put", "key", "new")
        for host in "ab":
            hosts.restart(host, old)
        assert upgraded(hosts) == set()
        assert hosts.on("a", "kv", "get", "key").strip() == "new"
        hosts.check_that_starts_and_stops_alternate()


def test_backup_from_before_the_upgrade_leads_back_to_an_older_format():
    with old_cluster("zb", nodes=1) as (cluster, _):
        cluster.run("kv", "put", "a", "old")
        cluster.run("snapshot", "save", "before.snap")
        cluster.control("down")
        cluster.run(*cluster.up_words("--detach", nodes=1), **NEW)
        cluster.run("kv", "put", "a", "new", **NEW)
        cluster.run("cluster", "down", **NEW)
        cluster.directory.rename(cluster.place / "aside")
        cluster.run("snapshot", "restore", "before.snap", "--dir", ".zraft", "--nodes", "1")
        cluster.up(nodes=1)
        assert cluster.run("kv", "get", "a").stdout.strip() == "old"


def test_saved_job_runs_again_after_stop_installation_and_start():
    with old_cluster("zj") as (cluster, code):
        led = cluster.place / "led"
        eventually("the job runs", led.exists)
        cluster.run("kv", "put", "a", "old")
        cluster.control("down")
        led.unlink()
        install_over(code)
        cluster.up("--wait", nodes=3)
        eventually("the job runs again", led.exists)
        eventually("the verdict is OK", lambda: not cluster.run("status", "--strict", code=None).returncode)
        assert {each["version"] for each in cluster.reports().values()} == {__version__}
        assert cluster.run("kv", "get", "a").stdout.strip() == "old"
