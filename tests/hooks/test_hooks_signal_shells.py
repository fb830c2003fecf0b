"""The stop signal passes through shells: by default through all, and with ``sigterm: main`` through zraft's own."""

import os
import signal
import sys

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.scheduler_rig import scheduler
from tests.support.executables import write_script
from zraft.config.job.definition import SHELL, Mode
from zraft.floating_ip.command_line import Call
from zraft.hooks.programs import Program, RunContext, run_order
from zraft.system.process_tree import SignalTo

pytestmark = pytest.mark.processes
SERVER = """
import os, signal
os.setpgrp()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
print("ready", flush=True)
signal.sigwait({signal.SIGINT})
print("clean")
"""
"""It cannot make its own process group if it leads the session."""


@pytest.fixture
def server(tmp_path):
    (tmp_path / "server.py").write_text(SERVER)
    return f"{sys.executable} -S {tmp_path}/server.py"


def start(guard, words, signal_to, *, has_address=False):
    """Run a service whose stop signal is SIGINT, at which a shell goes on waiting for its program."""
    program = Program(
        (*HOLDER, *words) if has_address else words,
        mode=Mode.SERVICE,
        addresses=Call(("10.0.0.9/24",), words, program=HOLDER) if has_address else None,
        signal_to=signal_to,
        stop_signal=signal.SIGINT.value,
    )
    settings = scheduler({"leader": program}, base_env={"PATH": os.environ["PATH"]}, cwd="/", grace_ms=600_000).settings
    guard.process.tell(run_order(settings, "leader", 1, RunContext("leader", "follower", 1, "election", "n1", None, 1)))
    guard.until("output", line="ready")


@pytest.mark.parametrize("has_address", [False, True])
@pytest.mark.parametrize("line", ["{}; :", "cd / && ({}; :); :"])
def test_main_reaches_the_program_of_a_line(guard, server, line, has_address):
    start(guard, (*SHELL, line.format(server)), SignalTo.MAIN, has_address=has_address)
    guard.end()
    guard.until("output", line="clean")
    guard.until("ended", seq=1)


@pytest.mark.parametrize("line", ["exec {}", "exec /bin/sh -c '. {}'"])
def test_main_stops_at_a_shell_of_the_user(guard, server, tmp_path, line):
    script = write_script(tmp_path / "wrapper", f"trap 'echo trapped' INT; {server} & wait; wait")
    start(guard, (*SHELL, line.format(script)), SignalTo.MAIN)
    guard.end()
    guard.until("output", line="trapped")
    guard.never("ended", 0.4)
    assert "clean" not in guard.lines(1)
    guard.process.tell({"kind": "finish", "seq": 1, "grace_ms": 1})
    guard.until("ended", seq=1)


@pytest.mark.parametrize("has_address", [False, True])
def test_default_passes_through_nested_shells_and_spares_their_traps(guard, server, tmp_path, has_address):
    inner = write_script(tmp_path / "inner", f"trap 'sleep 0.2 && echo tidy' INT; {server}")
    outer = write_script(tmp_path / "outer", f"trap : INT; {inner}")
    start(guard, (str(outer),), SignalTo.GROUP, has_address=has_address)
    guard.end()
    guard.until("ended", seq=1)
    assert [line for line in guard.lines(1) if line in ("clean", "tidy")] == ["clean", "tidy"]
