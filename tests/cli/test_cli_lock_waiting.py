"""How long ``zraft lock`` and ``zraft once`` wait for a quorum."""

import signal
import subprocess
import sys
from math import inf
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster
from zraft.cli.common import locked_run
from zraft.cli.common.locked_run import Waiting
from zraft.errors import AccessDenied, ClusterReplaced, OutcomeUnknown, SessionExpired, Unavailable

CALL_S = 5


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0)
    monkeypatch.setattr(locked_run, "time", SimpleNamespace(monotonic=lambda: clock.now))
    monkeypatch.setattr(locked_run, "AGAIN_S", 0)
    return clock


def outage(clock, until, error=Unavailable):
    """Return a call that times out until that time."""

    def call():
        if clock.now < until:
            clock.now += CALL_S
            raise error("no quorum")

    return call


@pytest.mark.parametrize(
    ("lock_s", "quorum_s", "has_joined", "waited_s"),
    [
        (None, None, False, CALL_S),
        (0, 0, False, CALL_S),
        (60, 60, False, 60),
        (0, 60, False, 60),
        (0, 60, True, 60),
        (60, None, True, 60),
    ],
)
def test_wait_ends_with_the_error_of_the_outage(clock, lock_s, quorum_s, has_joined, waited_s):
    with pytest.raises(Unavailable):
        Waiting(Mock(), Mock(has_joined=has_joined), lock_s, quorum_s).outlast_outages(outage(clock, 1_000))
    assert clock.now == waited_s


@pytest.mark.parametrize("error", [Unavailable, OutcomeUnknown, SessionExpired])
@pytest.mark.parametrize(("wait_s", "left_s"), [(60, 40), (inf, None)])
def test_lock_is_requested_after_the_outage_with_the_time_left(clock, error, wait_s, left_s):
    client = Mock()
    client.kv.revision = outage(clock, 20, error)
    lock = Mock(has_joined=False)
    waiting = Waiting(client, lock, wait_s, wait_s)
    assert waiting.outlast_outages(waiting.acquire) is lock.join.return_value
    assert [each.args[1] for each in lock.join.call_args_list] == [left_s]


@pytest.mark.parametrize("error", [ClusterReplaced, AccessDenied])
def test_lasting_error_ends_the_wait_at_once(clock, error):
    with pytest.raises(error):
        Waiting(Mock(), Mock(), 60, 60).outlast_outages(outage(clock, 20, error))


@pytest.mark.processes
def test_commands_wait_for_a_quorum_and_hear_signals():
    with temporary_cluster("zw") as cluster:
        cluster.up(nodes=3)
        cluster.run("cluster", "partition", "n1", "n2", "n3")
        eventually("the quorum is lost", lambda: cluster.run("status", "--check", code=None).returncode)

        def start(line):
            words = [sys.executable, "-m", "zraft", *line.split(), "--", "sh", "-c", "exit 37"]
            return cluster.adopt(subprocess.Popen(words, cwd=cluster.place, env=cluster.environment))

        patient = [start(line) for line in ("once a -n --wait 600", "lock b --wait inf", "lock c -w 600")]
        ended = start("once d --wait inf")
        assert start("once e --wait 6").wait(PATIENCE_S) == 125
        ended.terminate()
        assert ended.wait(PATIENCE_S) == 128 + signal.SIGTERM
        cluster.run("cluster", "heal")
        assert [each.wait(PATIENCE_S) for each in patient] == [37] * 3
