"""The programs that a `zraft lock` or `zraft leader --watch` starts by path, also after an upgrade has replaced them."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import zraft
from tests.support.awaiting import PATIENCE_S, alive, eventually
from zraft.system.clock import boot_ms

pytestmark = pytest.mark.processes
CLI = Path(zraft.__file__).parent / "cli"


def keeper(program: str) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-I", "-S", CLI / "commandkeeper.py", "sh", "-c", program]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)


def test_guard_of_a_lock_takes_the_orders_of_old() -> None:
    (its_orders, orders), (reports, its_reports) = os.pipe(), os.pipe()
    os.write(orders, f"begin 7 {boot_ms() + 600_000}\n".encode())
    guard = [sys.executable, "-S", "-E", "-s", CLI / "lockguard.py", str(its_orders), str(its_reports), "3000"]
    subprocess.run([*guard, "sh", "-c", "exit $ZRAFT_FENCING_TOKEN"], pass_fds=(its_orders, its_reports), check=True)
    assert os.read(reports, 100) == b"exit 7"
    for descriptor in (its_orders, orders, reports, its_reports):
        os.close(descriptor)


@pytest.mark.parametrize(("end", "code"), [("exit 7", 7), ("kill -PIPE $$", -signal.SIGPIPE)])
def test_keeper_exits_as_its_command_and_spares_what_that_leaves(end: str, code: int) -> None:
    with keeper(f"cat; sleep 60 >&- & echo $!; {end}") as process:
        assert process.wait(PATIENCE_S) == code
        process.stdin.close()
        left = int(process.stdout.read())  # It closes when nothing of the keeper is left.
    assert alive(left)
    os.kill(left, signal.SIGKILL)


def test_keeper_kills_the_group_when_its_watch_has_gone() -> None:
    with keeper("trap '' TERM; sleep 60 & echo $!; wait") as process:
        child = int(process.stdout.readline())
        os.killpg(process.pid, signal.SIGTERM)
        process.stdin.close()
        assert process.wait(PATIENCE_S) == -signal.SIGKILL
    eventually("its child has ended", lambda: not alive(child))
