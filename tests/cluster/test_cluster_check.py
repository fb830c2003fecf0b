"""`hooks.check` on real nodes, and the script lease in `zraft status`."""

import json

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script

pytestmark = pytest.mark.processes


def lease(clusters: Cluster) -> dict:
    """Return the script lease from `zraft status --json`."""
    found: dict = json.loads(clusters.run("status", "--json").stdout)["office"]
    return found


def test_failed_check_transfers_leadership(clusters: Cluster) -> None:
    check = write_script(clusters.place / "check.sh", f'test ! -e "{clusters.place}/unfit-$ZRAFT_NODE"')
    told = write_script(
        clusters.place / "told.sh", f'echo "$ZRAFT_NODE $ZRAFT_EVENT $ZRAFT_REASON" >> "{clusters.place}/told"'
    )
    clusters.environment |= {
        "ZRAFT_HOOKS_CHECK": f"{{run: {check}, interval_ms: 300, timeout_ms: 250, rise: 1, fall: 2}}",
        "ZRAFT_HOOKS_LEADER": str(told),
        "ZRAFT_HOOKS_FOLLOWER": str(told),
    }
    clusters.ready("--nodes", "3")
    leader = clusters.leader()
    eventually(
        "the leader holds the lease",
        lambda: lease(clusters)["node"] == leader and lease(clusters)["held"],
    )
    (clusters.place / f"unfit-{leader}").touch()
    eventually("another leads", lambda: clusters.leader() != leader)
    lines = lambda: (clusters.place / "told").read_text().splitlines()
    eventually("its follower program gets the reason", lambda: f"{leader} follower check_failed" in lines())
    other = clusters.leader()
    eventually("the new leader holds the lease", lambda: lease(clusters)["node"] == other)
    shown = clusters.run("status", "--wide").stdout
    assert f"Script lease: held by {other}, acquired in term " in shown
    assert f"warning: {leader}: its health check fails: exit code 1" in shown
    (clusters.place / f"unfit-{leader}").unlink()
    eventually("the check succeeds again", lambda: "its health check fails" not in clusters.run("status").stdout)
