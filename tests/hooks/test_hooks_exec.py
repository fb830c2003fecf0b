"""With ``sigterm: main``, the guard's order has ``exec``, so that the signal does not stop at zraft's own shell."""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.scheduler_rig import scheduler
from zraft.config.job.definition import SHELL, Mode
from zraft.floating_ip.command_line import Call
from zraft.hooks.programs import Program, RunContext, run_order
from zraft.job.shell_words import SHELL_WORDS, without_waiting_shell
from zraft.system.process_tree import SignalTo

SERVER = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
print(os.environ["MODE"], flush=True)
signal.sigwait({signal.SIGINT})
print("clean")
"""


def order(line, *, has_address=False, is_shown=False, signal_to=SignalTo.MAIN):
    words = (*SHELL, line)
    program = Program(
        (*HOLDER, *words) if has_address else words,
        mode=Mode.SERVICE,
        addresses=Call(("10.0.0.9/24",), words, program=HOLDER) if has_address else None,
        signal_to=signal_to,
        stop_signal=signal.SIGINT.value,
    )
    settings = scheduler({"leader": program}, base_env={"PATH": os.environ["PATH"]}, cwd="/", grace_ms=20_000).settings
    context = RunContext("leader", "follower", 1, "election", "n1", None, 1)
    return run_order(settings, "leader", 1, context, is_shown=is_shown)


@pytest.mark.parametrize(
    ("line", "changed"),
    [
        ("postgres -D $ZRAFT_NODE", "exec postgres -D $ZRAFT_NODE"),
        ("./server >>log 2>&1", "exec ./server >>log 2>&1"),
        ("MODE=fast '/opt/my app/run'", "MODE=fast exec '/opt/my app/run'"),
    ],
)
def test_one_program_replaces_the_shell(line, changed):
    assert order(line)["argv"] == [*SHELL, changed, "leader", "leader", "n1", "1"]


@pytest.mark.parametrize(
    "line",
    [
        "exec server",
        ". ./start.sh",
        "eval server",
        "cd app && server",
        "server | tee log",
        "server &",
        "$SERVER",
        "A=1",
    ],
)
def test_any_other_line_stays(line):
    assert order(line)["argv"][2] == line


def test_line_stays_for_other_receivers_and_in_displays():
    assert order("server", signal_to=SignalTo.GROUP)["argv"][2] == "server"
    assert order("server", is_shown=True)["argv"][2] == "server"


def test_line_behind_floating_ips_gets_it_too():
    call = Call(("10.0.0.9/24",), (*SHELL, "server", "server"))
    assert without_waiting_shell(call.run)[-2:] == ["exec server", "server"]


@pytest.mark.skipif(shutil.which("bash") is None, reason="needs bash")
def test_all_words_of_bash_are_known():
    listed = subprocess.run(["bash", "-c", "compgen -b -k"], capture_output=True, text=True, check=True).stdout
    assert {"exec", "if"} <= {*listed.split()} <= SHELL_WORDS


@pytest.mark.processes
def test_signal_reaches_the_program_of_a_line(guard, tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    guard.process.tell(order(f"MODE=fast {sys.executable} -S {tmp_path}/server.py"))
    guard.until_lines(1, 1)
    guard.end()
    guard.until("ended", seq=1, exit_code=0)
    assert guard.lines(1) == ["fast", "clean"]
