"""Faults while hooks are paused: after `zraft hooks resume` exactly one leader script must run."""

import pytest

from tests.promises.promises_ledger import Ledger
from tests.support.awaiting import SOON_S
from tests.support.cluster_rig import Cluster
from tests.support.measuring import LIMIT_S
from tests.support.sandbox import Sandbox

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]


@pytest.fixture
def ledger(place: Sandbox) -> Ledger:
    place.environment["ZRAFT_HOOKS_GRACE_MS"] = "300"
    return Ledger(place)


def scripts_are(cluster: Cluster, verb: str) -> None:
    cluster.run("hooks", verb, "--config", cluster.file)


@pytest.mark.parametrize(
    "how", ["leads", *(pytest.param(each, marks=pytest.mark.thorough) for each in ("follows", "hangs"))]
)
def test_removed_node_ends_paused_leader_script(cluster: Cluster, ledger: Ledger, how: str) -> None:
    """It is never told that hooks are resumed, and the next leader waits until its script must have ended."""
    with ledger:
        cluster.up("--leader-script", ledger.leader, "--follower-script", ledger.follower, nodes=4)
        first = ledger.leads(0, SOON_S)
        scripts_are(cluster, "pause")
        led = cluster.await_leader(4)
        if how == "follows":
            cluster.transfer(led)
            cluster.led(after=led)
        elif how == "hangs":
            cluster.control("pause", first.node)
            cluster.led(after=led)
        cluster.run("member", "remove", first.node, "--config", cluster.file, *["--yes"] * (how != "leads"))
        if how == "hangs":
            cluster.control("resume", first.node)
        ledger.until("its follower script has run", lambda _: ledger.last(first.node) == "follower", SOON_S)
        scripts_are(cluster, "resume")
        second = ledger.leads(first.term, SOON_S)
        assert (second.what, second.node != first.node) == ("leader", True)


@pytest.mark.parametrize("how", ["power", pytest.param("down", marks=pytest.mark.thorough)])
def test_restarted_cluster_runs_leader_script_after_resume(cluster: Cluster, ledger: Ledger, how: str) -> None:
    """Also on another node: the former one has kept the proof that its script has ended, or can create it."""
    with ledger:
        scripts = ("--leader-script", ledger.leader, "--follower-script", ledger.follower)
        cluster.up(*scripts, nodes=3)
        first = ledger.leads(0, SOON_S)
        scripts_are(cluster, "pause")
        if how == "down":
            cluster.control("down")
        else:
            cluster.sandbox.clear()
        cluster.up(*scripts, nodes=3)
        led = cluster.await_leader(3)
        while led.node == first.node:
            cluster.transfer(led)
            led = cluster.led(after=led)
        scripts_are(cluster, "resume")
        assert ledger.leads(first.term, SOON_S).what == "leader"
