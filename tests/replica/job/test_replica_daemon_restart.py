"""``zraft job restart`` of a daemon that a leader hook has started, without a follower hook. In virtual time."""

import pytest

from tests.replica.virtual_cluster import VirtualCluster
from zraft.config.job.definition import Mode
from zraft.hooks.programs import Program
from zraft.hooks.running.guard_reports import Ended


def leader_whose_hook_has_ended(mode, daemon_exit):
    cluster = VirtualCluster(1, script_lease=True)
    cluster.programs = {"leader": Program(("/start",), 30_000 if mode is Mode.ONESHOT else None, mode)}
    node = cluster.start().led()
    cluster.until(lambda: node.guard.running == "leader")
    seq = node.scheduler.runs.leader_run
    node.replica.guard_reported(Ended(seq=seq, exit_code=0, duration_ms=1, reason="exit", daemon_exit=daemon_exit))
    node.turn()
    return node


@pytest.mark.parametrize("mode", [Mode.ONESHOT, Mode.ANY])
def test_crashed_daemon_can_be_restarted(mode):
    node = leader_whose_hook_has_ended(mode, daemon_exit=-9)
    placement = node.replica.placement
    assert placement.why_no_restart(node.term) == ""
    seq = placement.restart_script()
    assert (node.guard.orders[-1]["seq"], node.guard.orders[-1]["event"]) == (seq, "leader")


@pytest.mark.parametrize("mode", [Mode.ONESHOT, Mode.ANY])
def test_service_that_may_be_up_is_not_started_twice(mode):
    node = leader_whose_hook_has_ended(mode, daemon_exit=None)
    assert "no follower hook stops it" in node.replica.placement.why_no_restart(node.term)
