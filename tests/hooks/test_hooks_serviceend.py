"""How a real guard ends a service: its helpers, the order of the signals, and its last words."""

import sys

import pytest

from tests.hooks.hooks_rig import as_message, await_gone
from tests.support.awaiting import eventually

pytestmark = pytest.mark.processes
SERVICE = {"ends_at_exit": True, "signal_to": "group", "grace_ms": 60_000}
TASK = """import os, signal, sys
os.setpgid(0, 0)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM, signal.SIGQUIT})
print("task runs", flush=True)
print("task got", signal.sigwait({signal.SIGTERM, signal.SIGQUIT}).name)
"""


def test_helper_is_ended_when_the_service_exits_with_0(guard):
    """As in getpaseo/paseo#1258."""
    guard.shell(1, "leader", "sleep 600 & echo $!", **SERVICE, daemon_within_ms=0)
    end = guard.until("ended", seq=1)
    assert (end["exit_code"], end["reason"]) == (0, "exit")
    assert guard.find("exited", seq=1)["left"] == [int(guard.lines(1)[0])]
    await_gone(int(guard.lines(1)[0]))


def test_service_that_goes_into_the_background_at_once_runs_on(guard):
    guard.shell(1, "leader", "sleep 600 &", **SERVICE, daemon_within_ms=60_000)
    guard.until("exited", seq=1)
    guard.never("ended", 0.3)


@pytest.mark.parametrize(("changed", "name"), [({}, "SIGTERM"), ({"stop_signal": 3}, "SIGQUIT")])
def test_task_in_another_group_is_signalled_once_the_group_is_empty(guard, tmp_path, changed, name):
    """The task of a cron daemon, as in webdevops/go-crond#51, or a worker under ``timeout``."""
    daemon = f"""import signal, subprocess, sys, time
subprocess.Popen([sys.executable, "-S", "-c", {TASK!r}])
print("daemon got", (signal.pthread_sigmask(0, {{3, 15}}), print("daemon runs"), signal.sigwait({{3, 15}}))[2].name)
time.sleep(0.3)
print("daemon exits")
"""
    guard.run(1, "leader", sys.executable, "-u", "-S", "-c", daemon, **SERVICE, **changed)
    guard.until_lines(1, 2)
    guard.end()
    guard.until("ended", seq=1)
    assert guard.lines(1)[2:] == [f"daemon got {name}", "daemon exits", f"task got {name}"]


def test_error_after_a_flood_arrives(guard):
    guard.shell(1, "leader", "seq 30000; echo 'no database' >&2; exit 1", **SERVICE)
    guard.until("ended", seq=1)
    assert set(guard.lines(1)[-21:]) == {*map(str, range(29_981, 30_001)), "no database"}


def test_node_takes_a_burst_in_small_parts_and_loses_nothing(guard):
    """As in kubernetes/kubernetes#74340, other work must not keep a leader from renewing its lease."""
    guard.shell(1, "leader", "seq 900", **SERVICE)
    turns = []

    def turn():
        guard.process.flush()
        turns.append([*map(as_message, guard.process.receive(10))])

    eventually("the end", lambda: turns and any(each["kind"] == "ended" for each in turns[-1]), step=turn)
    assert max(map(len, turns)) == 10
    assert [each["line"] for reports in turns for each in reports if "line" in each] == [*map(str, range(1, 901))]
