"""A leader hook may start a daemon, which runs until the node stops leading."""

import os

import pytest
from msgspec.structs import replace

from tests.hooks.holder_rig import HOLDER
from tests.hooks.hooks_rig import await_gone, run_order
from tests.hooks.scheduler_rig import BOTH, cleaned, established, scheduler
from tests.replica.virtual_cluster import VirtualCluster
from tests.support.awaiting import alive
from zraft import config
from zraft.config.job.definition import Mode
from zraft.floating_ip.command_line import Call
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import OnFailure
from zraft.hooks.running.address_order import for_addresses
from zraft.hooks.running.guard_reports import Exited

TIMEOUT_MS = 2_000
LAUNCH = "sleep 600 >/dev/null 2>&1 & echo $!"
NODES = 'nodes: [{id: a, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}]\n'


def order(event, line, seq=1, *, has_address=False):
    env = {"PATH": os.environ["PATH"], "ZRAFT_EVENT": event, "ZRAFT_TIMEOUT_MS": str(TIMEOUT_MS)}
    words = ("/bin/sh", "-c", line)
    if not has_address:
        return run_order(seq, event, *words, env=env, timeout_ms=TIMEOUT_MS)
    plain = run_order(seq, event, *HOLDER, *words, env=env, timeout_ms=TIMEOUT_MS)
    return for_addresses(plain, Call(("10.0.0.9/24",), words, program=HOLDER), {}, may_exit=True, may_fail=False)


@pytest.mark.processes
@pytest.mark.parametrize("has_address", [False, True])
def test_daemon_outlives_the_timeout_and_is_gone_before_the_follower_hook(guard, has_address):
    """A script that ran pg_ctl took the database with it in EnterpriseDB/repmgr#278."""
    guard.process.tell(order("leader", LAUNCH, has_address=has_address))
    pid = int(guard.until_lines(1, 1 + has_address)[has_address])
    guard.never("ended", TIMEOUT_MS / 1_000 + 1)
    assert alive(pid)
    guard.process.tell(order("follower", f"kill -0 {pid}", 2))
    assert guard.until("ended", seq=2)["exit_code"] == 1


@pytest.mark.processes
@pytest.mark.parametrize(("event", "code"), [("leader", 3), ("follower", 0), ("leader_changed", 0)])
def test_other_leftovers_are_ended_at_the_timeout(guard, event, code):
    guard.process.tell(order(event, f"{LAUNCH}; exit {code}"))
    assert guard.until("ended", seq=1)["reason"] == "timeout"
    await_gone(int(guard.lines(1)[0]))


def launched():
    hooks = cleaned(scheduler(BOTH | {"leader": Program(("/start",), TIMEOUT_MS, Mode.ONESHOT)}))
    hooks.observe_now(established(1))
    hooks.report_now(kind="started", seq=2, pid=1)
    return hooks


@pytest.mark.parametrize(("daemon_exit", "is_lost"), [(None, False), (0, True)])
def test_processes_count_as_lost_unless_they_were_helpers(daemon_exit, is_lost):
    hooks = launched()
    hooks.report_now(kind="exited", seq=2, exit_code=0, signal=None, left=[7])
    assert not hooks.leader_hook.leftovers.warning
    hooks.report_now(kind="ended", seq=2, exit_code=0, signal=None, reason="exit", daemon_exit=daemon_exit)
    assert not hooks.last_run(0).daemon_crash
    assert hooks.leader_hook.has_lost_processes is is_lost
    hooks.node_condition.check_changed(CheckResult(passed_after_loss=2))
    assert not hooks.leader_hook.has_lost_processes


@pytest.mark.parametrize(
    ("cleanups", "can_finish", "awaits_stop_hook"),
    [
        ({"follower": Program(("/down",), 60_000)}, False, False),
        ({"follower": Program(("/down",), 60_000, on_failure=OnFailure.RETRY)}, True, False),
        ({"stop": Program(("/down",), 60_000)}, True, True),
    ],
)
def test_planned_stop_signals_no_daemon_before_a_hook_that_blocks(cleanups, can_finish, awaits_stop_hook):
    cluster = VirtualCluster(1, script_lease=True)
    cluster.programs = {"leader": Program(("/start",)), **cleanups}
    node = cluster.start().led()
    cluster.until(lambda: node.guard.running == "leader")
    hooks = node.scheduler
    hooks.settings = replace(hooks.settings, stop_grace_ms=30_000)
    node.replica.guard_reported(Exited(seq=hooks.runs.leader_run, exit_code=0, duration_ms=1, left=[7]))
    assert (hooks.can_finish, bool(hooks.last_run(0).stop_grace_ms)) == (can_finish, can_finish)
    assert node.replica.placement.finish_before_shutdown() is (can_finish and not awaits_stop_hook)


def test_timeout_of_the_leader_hook_names_its_key():
    hooks = launched()
    hooks.ended(2, None, "timeout")
    assert "hooks.leader.timeout_ms" in hooks.last_run(0).advice


@pytest.mark.parametrize(
    ("leader", "start_period_ms", "timeout_ms"),
    [
        ("mode: oneshot", 90_000, 90_000),
        ("mode: oneshot", 5_000, 60_000),
        ("mode: oneshot, timeout_ms: 4000", 90_000, 4_000),
        ("mode: service", 90_000, None),
    ],
)
def test_oneshot_gets_at_least_its_start_period(tmp_path, leader, start_period_ms, timeout_ms):
    """A database needed longer to recover than its start was given in omniosorg/omnios-extra#1510."""
    check = f"{{run: /c, start_period_ms: {start_period_ms}}}"
    text = f"{NODES}hooks: {{leader: {{run: /a, {leader}}}, follower: /b, check: {check}}}"
    hooks = config.load(tmp_path / "cluster.yaml", text=text, env={}).hooks
    assert (hooks.timeout_of("leader"), hooks.timeout_of("follower")) == (timeout_ms, 60_000)
