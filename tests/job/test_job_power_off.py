"""The power-off hook on real nodes. A host is the processes of one node, and a file stands for its service."""

import os
import signal

import pytest

from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster

pytestmark = pytest.mark.processes
SCRIPTS = {
    "start.sh": "touch up/$ZRAFT_NODE; ls up | wc -l >>copies\n",
    "stop.sh": (
        "test -e up/$ZRAFT_NODE || exit 0\ntest ! -e broken || exit 1\ntest ! -e slow || sleep 4\nrm up/$ZRAFT_NODE\n"
    ),
    "off.sh": (
        'echo "$ZRAFT_TARGET" >>targets\n'
        "test ! -e pids || kill -KILL $(cat pids)\n"
        "rm -f up/$ZRAFT_TARGET\n"
        "sleep 600 &\n"  # As the master of a shared SSH connection does.
    ),
}
JOB = (
    *("--leader-mode", "oneshot", "--leader-script", "sh start.sh", "--follower-script", "sh stop.sh"),
    *("--power-off-script", "sh off.sh", "--grace", "0.3"),
)


@pytest.fixture
def cluster():
    with temporary_cluster("zo") as made:
        (made.place / "up").mkdir()
        (made.place / "targets").touch()
        for name, text in SCRIPTS.items():
            (made.place / name).write_text(text)
        yield made


def start(cluster, follower_timeout_s):
    """Return the node that runs the service, once the others have heard that it has the hook."""
    cluster.up("--wait", *JOB, "--follower-timeout", str(follower_timeout_s), nodes=3)
    cluster.remember()
    (holder,) = os.listdir(cluster.place / "up")
    (cluster.place / "copies").write_text("")
    return holder


def lines(cluster, name):
    return (cluster.place / name).read_text().split()


def await_next_start(cluster):
    eventually("the service starts again", lambda: lines(cluster, "copies"))
    assert lines(cluster, "copies") == ["1"]


def test_frozen_host_is_powered_off_long_before_its_lease_has_expired(cluster):
    holder = start(cluster, 600)
    row = cluster.status()[holder]
    pids = [row["pid"], row["guard_pid"]]
    (cluster.place / "pids").write_text(" ".join(map(str, pids)))
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    await_next_start(cluster)
    assert lines(cluster, "targets") == [holder]


def test_host_whose_guard_is_stopping_the_service_stays_on(cluster):
    holder = start(cluster, 600)
    (cluster.place / "slow").touch()
    os.kill(cluster.status()[holder]["pid"], signal.SIGSTOP)
    await_next_start(cluster)
    assert lines(cluster, "targets") == []


def test_host_whose_stop_has_failed_at_a_shutdown_is_powered_off(cluster):
    holder = start(cluster, 1)
    (cluster.place / "broken").touch()
    cluster.run("cluster", "stop", holder, code=None)
    await_next_start(cluster)
    assert lines(cluster, "targets") == [holder]
