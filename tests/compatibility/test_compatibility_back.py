"""The page on upgrading: the supervisor is upgraded too, and both ways back work."""

import pytest

from tests.cluster.cluster_rig import NODES
from tests.compatibility.released_versions import LATEST, NEW, install_over, old_cluster
from tests.support.awaiting import eventually
from zraft import __version__

pytestmark = pytest.mark.processes


def swap_back(code):
    (code / "zraft").rename(code / "newer")
    (code / "before").rename(code / "zraft")


def test_cluster_goes_back_with_its_data_until_its_last_node_is_upgraded():
    with old_cluster("zb", LATEST) as (cluster, code):
        install_over(code)
        for node in NODES[:2]:
            cluster.control("restart", node)
            cluster.await_leader(3)
        cluster.run("leader", "--transfer", NODES[0])
        cluster.run("kv", "put", "a", "new")
        cluster.control("down")
        swap_back(code)
        cluster.up("--wait", nodes=3)
        cluster.await_leader(3)
        assert __version__ not in {each["version"] for each in cluster.reports().values()}
        assert cluster.run("kv", "get", "a").stdout.strip() == "new"


def test_backup_from_before_the_upgrade_leads_back_to_an_older_format():
    with old_cluster("zb", LATEST, nodes=1) as (cluster, _):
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


def test_job_runs_through_a_rolling_upgrade_and_that_of_the_supervisor():
    with old_cluster("zj", LATEST) as (cluster, code):
        runs = cluster.place / "runs"
        job = (
            "--",
            "flock",
            "--nonblock",
            "--conflict-exit-code",
            "99",
            "lock",
            "sh",
            "-c",
            "echo $ZRAFT_TERM >> runs; exec sleep 1000",
        )

        def runs_the_job():
            eventually("the verdict is OK", lambda: not cluster.run("status", "--strict", code=None).returncode)
            eventually(
                "the job of this term", lambda: runs.read_text().split()[-1] == str(cluster.await_leader(3).term)
            )

        cluster.control("down")
        cluster.up("--wait", *job, nodes=3)
        install_over(code)
        for node in NODES[:3]:
            cluster.control("restart", node)
            runs_the_job()
            cluster.transfer(cluster.await_leader(3))
            runs_the_job()
        cluster.control("down")
        cluster.up("--wait", nodes=3)
        runs_the_job()
        assert {each["version"] for each in cluster.reports().values()} == {__version__}
        assert "exit code 99" not in cluster.run("hooks", "history").stdout, "two jobs have run at once"
