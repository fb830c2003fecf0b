"""The main paths of real guards and keepers. These tests are quick, so that `scripts/test` sees a broken guard.

They need no root. A time that must not be reached is far away, so that a busy machine changes nothing.
"""

import os
import select
import signal
from contextlib import closing
from pathlib import Path

import pytest

from tests.hooks.hooks_rig import PATIENCE_S, GuardUnderTest
from tests.support.awaiting import eventually
from tests.support.linux_only import needs_proc
from zraft.hooks.running.command_runner import Result, Runner
from zraft.system import file_lock

pytestmark = [pytest.mark.processes, pytest.mark.quick]
FAR_MS = 600_000


def test_guard_reports_start_output_and_exit_of_a_script(guard: GuardUnderTest) -> None:
    """The order is longer than the pipe to the keeper."""
    guard.run(1, "follower", "/bin/sh", "-c", 'echo "${#1}"; exit 3', "sh", "x" * 100_000)
    assert guard.until("ended", seq=1)["exit_code"] == 3
    assert guard.kinds() == [("started", 1), ("ended", 1)]
    assert guard.lines(1) == ["100000"]


@needs_proc
def test_guard_starts_a_spare_keeper_while_a_script_runs(guard: GuardUnderTest) -> None:
    guard.shell(1, "leader", "exec sleep 600")
    script = guard.until("started", seq=1)["pid"]
    guard.keepers(2)
    assert guard.family() == [script]


def test_keeper_reports_no_sigkill_for_a_child_that_ends_within_the_grace(guard: GuardUnderTest) -> None:
    guard.shell(1, "leader", "sh -c 'trap \"\" TERM; echo $$; exec sleep 600' & wait", grace_ms=FAR_MS)
    child = int(guard.until_lines(1, 1)[0])
    guard.end()
    guard.until("exited", seq=1)
    os.kill(child, signal.SIGUSR1)
    ended = guard.until("ended", seq=1)
    assert (ended["reason"], ended["signal"]) == ("end", signal.SIGTERM)


def test_stopping_guard_stays_until_the_node_has_read_its_reports(guard: GuardUnderTest) -> None:
    """The output is longer than the pipe to the node, and too short for any line to be dropped."""
    lines = [f"{number:0200}" for number in range(500)]
    guard.run(1, "follower", "/bin/sh", "-c", 'printf "%s\\n" "$@"', "sh", *lines)
    guard.until("started", seq=1)
    guard.process.tell({"kind": "stop"})
    eventually("the guard has nothing left to run", lambda: not file_lock.is_held(guard.directory / "hooks.lock"))
    guard.until_closed()
    assert guard.kinds() == [("started", 1), ("ended", 1)]
    assert guard.lines(1) == lines


def test_guard_of_a_command_gives_each_run_its_input_and_variables(tmp_path: Path) -> None:
    """The first input is longer than the pipe to the command."""
    copy = tmp_path / "copy"
    command = ["sh", "-c", 'cat > "$1"; exit "$CODE"', "sh", str(copy)]
    with closing(Runner(command, has_input=False, has_terminal=False)) as runner:
        for code, data in enumerate([b"x" * 200_000, None, b"again"]):
            runner.begin({"CODE": str(code)}, data)
            assert select.select([runner], [], [], PATIENCE_S)[0], "the command does not end"
            assert runner.wait() == Result("exit", code)
            assert copy.read_bytes() == (data or b"")
