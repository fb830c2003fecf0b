"""The channel on which the holder of floating IPs reports."""

import sys

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.hooks_rig import run_order
from zraft.config.job.definition import Mode
from zraft.floatingip.commandline import EXITED, STARTED, Call
from zraft.floatingip.reports import CHANNEL, sentence
from zraft.hooks.deciding.last_run import LastRun
from zraft.hooks.deciding.restart_policy import RestartPolicy
from zraft.hooks.guard.protocol import HOLDER_REPORTS, flaw
from zraft.hooks.programs import Program
from zraft.hooks.running.address_order import for_addresses
from zraft.hooks.running.guard_reports import Output, decode
from zraft.hooks.running.holder_reports import CommandStarted, decode_of_holder

CALL = Call(("10.0.0.9/24",), ("job",), program=HOLDER)
SENTENCES_OF_0_16 = {
    "the command has pid 7": {"kind": "started", "pid": 7},
    "the addresses stay; the command has ended with exit code 3": {"kind": "exited", "exit_code": 3},
    "the command has exited with 0 after 5 ms": {"kind": "succeeded", "duration_ms": 5, "has_processes": False},
    "the command has exited with 0 after 5 ms, and has left processes": {
        "kind": "succeeded",
        "duration_ms": 5,
        "has_processes": True,
    },
    "the command has exited, but left process 7, 8": {"kind": "left", "pids": [7, 8]},
    "those processes have ended": {"kind": "gone", "were_killed": False},
    "those processes have ended: they were killed at the time limit": {"kind": "gone", "were_killed": True},
}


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


@pytest.mark.parametrize(("words", "report"), SENTENCES_OF_0_16.items())
def test_sentences_of_0_16_are_written_and_read(words, report):
    line = f"floating-ip: {words}"
    assert sentence(report) == line
    assert flaw(report | {"line": line}, HOLDER_REPORTS) is None
    assert last_run().address_holder_report(Output(seq=1, stream="stdout", line=line)) == decode_of_holder(report)


@pytest.mark.parametrize("words", SENTENCES_OF_0_16)
def test_output_is_no_report_once_the_holder_has_a_channel(words):
    last = last_run()
    last.address_holder_report(Output(seq=1, stream="stdout", line="", holder=CommandStarted(5)))
    assert last.address_holder_report(Output(seq=1, stream="stdout", line=f"floating-ip: {words}")) is None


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


@pytest.mark.processes
def test_node_that_asks_for_no_channel_gets_plain_output(guard):
    """The guard of 0.16 does not survive a field that it does not know."""
    order = oneshot("true")
    del order["env"][CHANNEL]
    guard.process.tell(order)
    guard.until("output", line=f"{EXITED}0")
    assert not any("holder" in report for report in guard.reports)
