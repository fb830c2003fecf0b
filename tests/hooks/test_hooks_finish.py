"""The order ``finish`` with a real guard and keeper: one stop signal, a long wait, and a short one after a fault."""

import os
import signal

import pytest

from tests.hooks.hooks_rig import GRACE_MS, in_ms, lease, run_order
from zraft.system import procfs

pytestmark = pytest.mark.processes
WORKER = "exec 2> /dev/null; trap 'echo 15' TERM; trap 'exit 0' USR1; echo $$; while :; do sleep 0.05; done"
FINISH = {"kind": "finish", "seq": 1, "grace_ms": 600_000}


@pytest.fixture
def worker(guard):
    """Return the pid of a job that is finishing."""
    guard.shell(1, "leader", WORKER, script_lease=lease())
    pid = int(guard.until_lines(1, 1)[0])
    guard.process.tell(FINISH)
    guard.until_lines(1, 2)
    return pid


def test_job_outlasts_the_short_grace_and_keeps_its_lease(guard, worker):
    guard.never("ended", 3 * GRACE_MS / 1_000)
    os.kill(worker, signal.SIGUSR1)
    assert "cut_short" not in guard.until("ended", seq=1, reason="finish", exit_code=0)
    guard.never("released", 0.2)


def test_job_is_killed_at_the_end_of_the_stop_grace(guard, worker):
    guard.process.tell(FINISH | {"grace_ms": 50})
    assert "cut_short" not in guard.until("ended", seq=1, reason="finish", signal=signal.SIGKILL)


@pytest.mark.parametrize(
    ("reason", "fault"),
    [
        ("end", lambda guard, _: guard.end()),
        ("replaced", lambda guard, _: guard.shell(2, "follower", "true")),
        ("fault", lambda guard, _: guard.process.tell(FINISH | {"grace_ms": None})),
        ("deadline", lambda guard, _: guard.process.renew(1, in_ms(50), [], 0)),
        ("keeper_died", lambda _, worker: os.kill(procfs.parent_of(worker), signal.SIGKILL)),
    ],
)
def test_fault_cuts_the_stop_short_without_a_second_signal(guard, worker, reason, fault):
    fault(guard, worker)
    guard.process.tell(FINISH)  # A late order must not give the time back.
    guard.until("ended", seq=1, reason=reason, signal=signal.SIGKILL, cut_short=True)
    assert guard.lines(1).count("15") == 1


def test_keeper_watches_the_lease_while_the_guard_is_frozen(guard, worker, gone):
    guard.process.renew(1, in_ms(2_000), [], 0)
    guard.until_answered()
    guard.never("ended", 0.2)
    os.kill(guard.process.pid, signal.SIGSTOP)
    try:
        gone(worker, 15)
    finally:
        os.kill(guard.process.pid, signal.SIGCONT)
    guard.until("ended", seq=1, reason="deadline", cut_short=True)


def test_guard_records_that_the_death_of_its_node_cut_the_stop_short(start_node, gone):
    node = start_node()
    node.tell(run_order(1, "leader", "/bin/sh", "-c", WORKER, script_lease=lease()))
    (worker,) = node.numbers(1)
    node.tell(FINISH)
    node.numbers(2)
    node.kill()
    gone(worker)
    gone(node.guard)
    (ended,) = [each for each in node.journal() if each["kind"] == "ended"]
    assert (ended["reason"], ended["cut_short"]) == ("node_died", True)
