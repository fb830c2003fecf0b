"""The leader script goes to fit nodes, and each checker of that finds a fault that is made on purpose."""

from collections.abc import Callable

import msgspec
import pytest

from tests.simulation.serving_cluster import WITH_SERVICE, holders, serving
from zraft.hooks.guard.run_queue import RunEnd, RunQueue
from zraft.hooks.guard.script_lease import GuardLeases
from zraft.raft.types import EntryKind
from zraft.simulation import guard
from zraft.simulation.cluster import Simulation
from zraft.simulation.faults import Nemesis
from zraft.simulation.liveness import Liveness
from zraft.simulation.node import Process
from zraft.simulation.plan import LONG_GRACE_MS
from zraft.simulation.violation import Violation
from zraft.wire.script_lease import Drain, entry_data

pytestmark = pytest.mark.medium


def transfer(cluster: Simulation, holder: Process, standby: Process) -> None:
    holder.call_soon(lambda: holder.raft.transfer(standby.id, holder.clock.now_ms()))
    assert cluster.run_until(lambda: holders(cluster) == [standby.id], 10_000)


def drain(holder: Process, node: str) -> None:
    data = entry_data(Drain(node, True))
    holder.call_soon(lambda: holder.raft.propose(EntryKind.SCRIPT_LEASE, data, holder.clock.now_ms()))


def check_service(cluster: Simulation) -> None:
    Liveness(cluster, Nemesis(cluster), None).check_service(cluster.context.ids)


def change_plan(cluster: Simulation, **changes: object) -> None:
    """Change the plan for the checkers only, so that the running nodes disobey it."""
    cluster.context.plan = msgspec.structs.replace(cluster.context.plan, **changes)


@pytest.mark.parametrize("is_required", [False, True])
def test_script_moves_to_the_only_fit_node(is_required: bool) -> None:
    cluster, holder, standby = serving(is_check_required=is_required)
    drain(holder, standby.id)
    cluster.context.broken[holder.id].add("check")
    check_service(cluster)
    assert {*holders(cluster)} == {*cluster.nodes} - {holder.id, standby.id}


@pytest.mark.parametrize("is_required", [False, True])
def test_standby_that_never_followed_takes_over_unless_check_is_required(is_required: bool) -> None:
    cluster, holder, _ = serving(is_check_required=is_required, priorities=(1, 1, 0))
    standby = cluster.nodes["n2" if holder.id == "n1" else "n1"]
    cluster.context.broken[standby.id].add("leader_changed")
    standby.kill()
    assert cluster.run_until(lambda: standby.process and standby.process.scripts.has_failed_to_follow, 20_000)
    holder.node.stays_down = True
    holder.node.kill()
    cluster.run_for(3_000)
    cluster.context.broken[standby.id].clear()
    assert cluster.run_until(lambda: holders(cluster), 15_000) is not is_required
    check_service(cluster)


def test_lease_outlasts_a_script_that_is_slow_to_end() -> None:
    cluster, holder, standby = serving(leader_mode="service", grace_ms=LONG_GRACE_MS)
    transfer(cluster, holder, standby)
    assert cluster.context.checker.checked["I34"]


def test_script_that_stays_on_unfit_node_is_found() -> None:
    cluster, holder, _ = serving(faults={})  # No node runs the check.
    cluster.context.broken[holder.id].add("check")
    with pytest.raises(Violation, match=f"L7 .* runs on ..{holder.id}"):
        check_service(cluster)


def test_start_with_priority_0_is_found() -> None:
    cluster, holder, standby = serving(faults={})
    change_plan(cluster, priorities=(0, 0, 0))
    with pytest.raises(Violation, match="I32 .* has priority 0"):
        transfer(cluster, holder, standby)


def test_script_that_names_leader_of_priority_0_is_found() -> None:
    cluster, _, standby = serving()
    standby.node.kill()
    assert cluster.run_until(lambda: standby.node.process, 10_000)
    change_plan(cluster, priorities=(0, 0, 0))
    with pytest.raises(Violation, match="I33 .* leader_changed script"):
        cluster.run_for(5_000)


def test_start_on_drained_node_is_found() -> None:
    cluster, holder, standby = serving()
    drain(holder, standby.id)
    cluster.run_for(1_000)
    for each in cluster.running():
        each.machines.lease_state.keep_drains_of(())
    with pytest.raises(Violation, match="I32 .* is drained"):
        cluster.run_for(200)
        transfer(cluster, holder, standby)


def test_start_before_required_check_is_found() -> None:
    cluster, holder, standby = serving(faults={})
    change_plan(cluster, faults=WITH_SERVICE, is_check_required=True)
    with pytest.raises(Violation, match="I32 .* has not passed"):
        transfer(cluster, holder, standby)


@pytest.mark.parametrize(
    "mistake",
    [lambda leases: leases.give_up_retries(float("inf")), lambda leases: leases.ended("follower")],
    ids=["no wait for retries", "no wait for the cleanup"],
)
@pytest.mark.parametrize("mode", ["oneshot", None])
def test_release_before_cleanup_is_found(mode: str | None, mistake: Callable[[GuardLeases], None]) -> None:
    cluster, holder, _ = serving(leader_mode=mode, grace_ms=LONG_GRACE_MS, follower_retries=True)
    assert cluster.run_until(lambda: holder.guard._queue.active is None, 60_000)
    cluster.context.broken[holder.id].add("follower")
    holder.node.kill()
    with pytest.raises(Violation, match="I34"):
        cluster.run_until(lambda: mistake(holder.guard._queue.leases), 5_000)


@pytest.mark.parametrize("is_node_killed", [False, True])
@pytest.mark.parametrize("mode", ["service", "oneshot", None])
def test_failed_stop_blocks_the_job_until_it_is_repaired(mode: str | None, is_node_killed: bool) -> None:
    """Without its node, only the guard can tell the next leader of the failure."""
    cluster, holder, standby = serving(leader_mode=mode, follower_retries=False)
    cluster.context.broken[holder.id].add("follower")
    if is_node_killed:
        holder.node.stays_down = True
        holder.node.kill()
    else:
        holder.call_soon(lambda: holder.raft.transfer(standby.id, holder.clock.now_ms()))
    assert cluster.run_until(lambda: cluster.context.hits["failures_told"], 10_000)
    assert not cluster.run_until(lambda: holders(cluster), 30_000)
    cluster.context.broken[holder.id].clear()
    holder.node.stays_down = False
    if is_node_killed:
        holder.node.start_now()
    check_service(cluster)
    assert holders(cluster)


def with_daemon(monkeypatch: pytest.MonkeyPatch) -> tuple[Simulation, Process, Process]:
    """Return a cluster whose leader hook has left a daemon that only SIGKILL ends."""
    monkeypatch.setattr(guard, "DAEMON_SHARE", 1.0)
    monkeypatch.setattr(guard, "STUBBORN_SHARE", 1.0)
    cluster, holder, standby = serving(follower_retries=False)
    assert cluster.run_until(lambda: holder.replica.placement._scheduler.leader_hook.leftovers.has_processes, 60_000)
    return cluster, holder, standby


def test_daemon_is_parked_at_a_transfer(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, holder, standby = with_daemon(monkeypatch)
    transfer(cluster, holder, standby)
    assert cluster.context.hits["parked"] == cluster.context.hits["parked_signalled"] == 1


def test_release_beside_a_parked_daemon_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, holder, standby = with_daemon(monkeypatch)
    monkeypatch.setattr(RunQueue, "_end_parked", lambda queue: queue.parked_ended(RunEnd(0), 0))
    with pytest.raises(Violation, match="I34"):
        transfer(cluster, holder, standby)
