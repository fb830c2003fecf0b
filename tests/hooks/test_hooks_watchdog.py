"""The guard of a node that systemd runs kills that node when it hangs."""

import os
import signal

import pytest

from tests.hooks.hooks_rig import NodeUnderTest, await_gone, in_ms, lease, run_order
from zraft.hooks.guard.watchdog import Watchdog
from zraft.node.reporting import service_manager


def hung_at_s(watchdog, times_s):
    return next((each for each in times_s if watchdog.is_hung(each * 1_000)), None)


def test_node_is_hung_after_a_silence_of_its_limit():
    watchdog = Watchdog(60_000, 0, lambda now_ms: False)
    assert hung_at_s(watchdog, range(60)) is None
    watchdog.heard(59_000)
    assert hung_at_s(watchdog, range(60, 200)) == 119


def test_time_in_which_the_host_stood_still_does_not_count():
    watchdog = Watchdog(60_000, 0, lambda now_ms: False)
    assert hung_at_s(watchdog, [*range(11), *range(3_600, 4_000)]) == 3_648


def test_long_call_of_a_state_machine_is_spared():
    watchdog = Watchdog(60_000, 0, lambda now_ms: now_ms <= 500_000)
    assert hung_at_s(watchdog, range(1_000)) == 560


@pytest.mark.parametrize(
    ("variables", "is_run"),
    [
        ({"NOTIFY_SOCKET": "/run/systemd/notify"}, True),
        ({"SYSTEMD_EXEC_PID": "self"}, True),
        ({"SYSTEMD_EXEC_PID": "1", "INVOCATION_ID": "of the terminal"}, False),
    ],
)
def test_only_a_node_that_systemd_runs_is_watched(monkeypatch, variables, is_run):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, str(os.getpid()) if value == "self" else value)
    assert service_manager.runs_this_process() is is_run


@pytest.mark.processes
def test_guard_kills_only_the_frozen_node_and_runs_the_follower_script(tmp_path):
    node = NodeUnderTest(tmp_path)
    cleanup = run_order(2, "follower", "/bin/sh", "-c", f"echo $ZRAFT_REASON > {tmp_path}/cleaned", follows=1)
    node.tell(
        run_order(
            1, "leader", "/bin/sleep", "600", deadline_ms=in_ms(600_000), script_lease=lease(), afterwards=cleanup
        )
    )
    node.until("started")
    node.tell({"kind": "watch", "limit_ms": 300})
    assert node.process.wait(60) == -signal.SIGKILL
    await_gone(node.guard)
    assert (tmp_path / "cleaned").read_text() == "node_died\n"
    node.kill()


@pytest.mark.processes
def test_watch_ends_when_the_node_begins_to_stop(tmp_path):
    """As in patroni/patroni#609, a slow but clean stop must not end in a kill."""
    node = NodeUnderTest(tmp_path)
    node.tell({"kind": "watch", "limit_ms": 1_500})
    node.tell({"kind": "watch", "limit_ms": 0})
    node.tell(run_order(1, "follower", "/bin/sleep", "2"))
    assert node.until("ended")["exit_code"] == 0
    node.kill()
    await_gone(node.guard)
