"""The page on upgrading: the supervisor is upgraded too, and both ways back work."""

import pytest

from tests.compatibility.released_versions import LATEST, NEW, V0_12, old_cluster
from zraft import __version__

pytestmark = pytest.mark.processes


def test_supervisor_is_upgraded_and_the_cluster_goes_back_with_its_data():
    with old_cluster("zb", LATEST) as (cluster, code):
        cluster.run("kv", "increment", "starts")
        for count, variables in enumerate((NEW, {"PYTHONPATH": str(code)}), 2):
            cluster.environment |= NEW
            cluster.control("down")
            cluster.environment |= variables
            cluster.up(nodes=3)
            cluster.whole(3)
            assert {each["version"] == __version__ for each in cluster.reports().values()} == {variables is NEW}
            assert int(cluster.run("kv", "increment", "starts").stdout) == count


def test_backup_from_before_the_upgrade_leads_back_to_an_older_format():
    with old_cluster("zb", V0_12, nodes=1) as (cluster, _):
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
