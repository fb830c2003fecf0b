"""`zraft monitor --json` shows role changes without delay."""

import pytest

from tests.promises.promises_monitor import Monitor, monitoring
from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import Cluster, Led
from tests.support.measuring import LIMIT_S, figures, median, percentile, size

pytestmark = [pytest.mark.processes, pytest.mark.alone, pytest.mark.timeout(LIMIT_S)]

CHANGES, KILLS = size((5, 1), (100, 5))
LATE_MS = 200


def test_monitor_shows_role_change_within_200_ms(cluster: Cluster):
    cluster.up()
    with monitoring(cluster) as monitor:
        led = cluster.await_leader()
        past = len(monitor.roles())
        for change in range(CHANGES):
            led = changed(cluster, monitor, led, kill=change % (CHANGES // KILLS) == 0)
        changes = monitor.roles()[past:]
    delays = [seen.at_ms - seen.event.wall_ms for seen in changes]
    new = [seen.at_ms - seen.event.wall_ms for seen in changes if seen.event.role == "leader"]
    figures(
        "4 monitor",
        f"{len(new)} changes of leader ({KILLS} by SIGKILL): seen after median {median(new):.1f} ms, p99"
        f" {percentile(new, 99):.1f} ms, max {max(new):.1f} ms; all {len(delays)} role changes: p99 {percentile(delays, 99):.1f} ms",
    )
    assert len(new) >= CHANGES
    assert percentile(new, 99) < LATE_MS
    assert percentile(delays, 99) < LATE_MS


def changed(cluster: Cluster, monitor: Monitor, old: Led, *, kill: bool) -> Led:
    """Force another leader; return it once the monitor shows it and all nodes follow it."""
    if kill:
        cluster.kill(old.node)
    else:
        cluster.transfer(old)
    eventually("the monitor shows another leader", lambda: max(monitor.leaders()) > old.term, SOON_S)
    return cluster.await_leader()
