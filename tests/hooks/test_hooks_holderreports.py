"""The channel on which the holder of floating IPs reports."""

import sys

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.hooks_rig import run_order
from zraft.config.job.definition import Mode
from zraft.floating_ip.command_line import Call
from zraft.floating_ip.reports import CHANNEL
from zraft.hooks.deciding.last_run import LastRun
from zraft.hooks.programs import Program
from zraft.hooks.restart_policy import RestartPolicy
from zraft.hooks.running.address_order import for_addresses
from zraft.hooks.running.guard_reports import decode

CALL = Call(("10.0.0.9/24",), ("job",), program=HOLDER)
EXITED = "floating-ip: the addresses stay; the command has ended with exit code "
STARTED = "floating-ip: the command has pid "


def oneshot(*command):
    order = run_order(1, "leader", *HOLDER, *command)
    return for_addresses(order, CALL, order["env"], may_exit=True, may_fail=True)


def last_run():
    return LastRun(Program(HOLDER, mode=Mode.ONESHOT, addresses=CALL), RestartPolicy(Mode.ONESHOT))


def seen_by_node(guard):
    last = last_run()
    for report in guard.reports:
        if "seq" in report:
            last.reported("leader", 1, decode(report), 0, is_current=True)
    return last


@pytest.mark.processes
def test_exit_arrives_while_a_child_exceeds_the_rate_limit(guard):
    guard.process.tell(oneshot("sh", "-c", "timeout 60 yes & seq 50000"))
    guard.until("output", holder={"kind": "exited", "exit_code": 0})
    assert seen_by_node(guard).course.has_succeeded


@pytest.mark.processes
def test_last_line_comes_before_the_exit(guard):
    guard.process.tell(oneshot("sh", "-c", "seq 30000; echo 'no database'; exit 3"))
    guard.until("output", holder={"kind": "exited", "exit_code": 3})
    assert guard.lines(1)[-2] == "no database"


@pytest.mark.processes
def test_job_that_prints_the_words_of_the_holder_reports_nothing(guard):
    guard.process.tell(oneshot("sh", "-c", f"echo '{EXITED}0'; echo '{STARTED}1'; echo $$; exec sleep 60"))
    pid = int(guard.until_lines(1, 4)[-1])
    assert seen_by_node(guard).pid == pid
    assert not seen_by_node(guard).course.has_succeeded


@pytest.mark.processes
def test_job_does_not_inherit_the_channel(guard):
    looks = f"import os; print(len(os.listdir('/proc/self/fd')), {CHANNEL!r} in os.environ)"
    guard.process.tell(oneshot(sys.executable, "-S", "-c", looks))
    assert guard.until_lines(1, 2)[1] == "4 False", "the standard streams, and the directory itself"
