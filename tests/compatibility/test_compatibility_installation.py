"""The manual of the last release let users install over a running node. Such a node keeps its job, and can be stopped."""

import re

import pytest

from tests.compatibility.released_versions import LATEST, install_over, unpack
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from zraft import __version__

pytestmark = pytest.mark.processes

PAIR = ("--leader-mode", "oneshot", "--leader-script", "echo start >> runs", "--follower-script", "echo stop >> runs")


def test_running_node_keeps_its_job_and_stops_it_after_an_installation() -> None:
    """Each check gets a keeper of its own, which the old guard starts from the new files."""
    with temporary_cluster("zi") as cluster:
        code = unpack(LATEST, cluster.place / "code")
        cluster.environment["PYTHONPATH"] = str(code)
        cluster.environment["ZRAFT_HOOKS_KILL_MARGIN_MS"] = "5000"
        runs = cluster.place / "runs"
        checks = cluster.place / "checks"
        checks.touch()
        cluster.up("--wait", "--cwd", ".", *PAIR, "--leader-check", "echo >> checks", nodes=1)
        before = runs.read_text().split()
        assert before[-1] == "start"

        install_over(code)
        assert __version__ in cluster.run("--version").stdout
        wanted = checks.stat().st_size + 3
        eventually("more checks have run", lambda: checks.stat().st_size >= wanted)
        assert re.search(r"(?m)^OK\b", cluster.run("status").stdout)
        cluster.run("snapshot", "save", "backup.snap")
        assert (cluster.place / "backup.snap").stat().st_size > 0
        assert runs.read_text().split() == before

        cluster.control("down")
        assert runs.read_text().split() == [*before, "stop"]
        assert cluster.left() == []
