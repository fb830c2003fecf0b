"""The lock of the guard: the next guard of a node waits while a script of the previous one runs."""

import os
import signal
import stat
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.hooks.hooks_rig import await_gone, lease, run_order
from tests.support.awaiting import eventually
from zraft.hooks.deciding.previous_runs import ORPHAN
from zraft.hooks.guard.lock import HookLock
from zraft.hooks.running.guard_process import GUARD

pytestmark = pytest.mark.processes

STUBBORN = "trap '' TERM; echo $$; while :; do sleep 0.05; done"


def test_next_guard_waits_for_previous_script(start_node: Any, start_guard: Any) -> None:
    """The old one's node has died, and its script takes its time to clean up."""
    node = start_node()
    node.tell(run_order(1, "follower", "/bin/sh", "-c", "echo $$; exec sleep 1.2", timeout_ms=10_000))
    script = int(node.until("output")["line"])
    node.kill()
    guard = start_guard()
    guard.shell(1, "leader", f"test -e /proc/{script} && echo overlap || echo alone")
    what = guard.until("waiting")["what"]
    assert what == f"a script of another guard still runs: {guard.directory}/hooks.lock"
    assert guard.find("started") is None
    guard.until("ended", seq=1)
    assert guard.lines(1) == ["alone"]
    assert [kind for kind, _ in ((each["kind"], each) for each in guard.reports)].count("waiting") == 1


def test_cleanup_by_previous_guard_cancels_recovery(start_node: Any, start_guard: Any, tmp_path: Path) -> None:
    node = start_node()
    until_told = f"while ! test -e {tmp_path}/go; do sleep 0.02; done"
    after = run_order(2, "follower", "/bin/sh", "-c", until_told, follows=1)
    node.tell(run_order(1, "leader", "/bin/sh", "-c", "echo up; sleep 60", script_lease=lease(), afterwards=after))
    node.until("output")
    node.kill()
    eventually("it cleans up", lambda: [each["seq"] for each in node.journal() if each["kind"] == "started"] == [2])
    (tmp_path / ORPHAN).unlink()  # A node that starts has read it, and found that the run was interrupted.
    guard = start_guard()
    env = {"PATH": os.environ["PATH"], "ZRAFT_REASON": "recovery"}
    guard.shell(1, "follower", "echo $ZRAFT_REASON", env=env)
    guard.until("waiting")
    (tmp_path / "go").touch()
    guard.until("ended", seq=1)
    assert guard.lines(1) == ["startup"]
    (tmp_path / ORPHAN).unlink()  # The node has taken the later reports too. A retry keeps the reason.
    guard.shell(2, "follower", "echo $ZRAFT_REASON", env=env)
    guard.until("ended", seq=2)
    assert guard.lines(2) == ["startup"]


def test_keeper_holds_lock_after_guard_has_died(start_node: Any, start_guard: Any) -> None:
    node = start_node()
    node.tell(run_order(1, "leader", "/bin/sh", "-c", STUBBORN))
    script = int(node.until("output")["line"])
    keeper = int(Path(f"/proc/{script}/stat").read_text().rpartition(")")[2].split()[1])
    os.kill(keeper, signal.SIGSTOP)
    os.kill(node.guard, signal.SIGKILL)
    await_gone(node.guard)
    guard = start_guard()
    guard.run(1, "follower", "/bin/true")
    guard.until("waiting")
    guard.never("started", 0.3)
    os.kill(keeper, signal.SIGCONT)
    guard.until("ended", seq=1)
    await_gone(script, 0)


def test_script_does_not_inherit_lock(start_node: Any, start_guard: Any) -> None:
    """What escapes all of them keeps nobody waiting for ever: here a script whose keeper and guard were killed at once."""
    node = start_node()
    node.tell(run_order(1, "leader", "/bin/sh", "-c", "setsid sleep 30 & echo $!; wait"))
    child = int(node.until("output")["line"])
    script = node.until("started")["pid"]
    keeper = int(Path(f"/proc/{script}/stat").read_text().rpartition(")")[2].split()[1])
    os.kill(node.guard, signal.SIGSTOP)
    os.kill(keeper, signal.SIGKILL)
    os.kill(node.guard, signal.SIGKILL)
    guard = start_guard()
    guard.run(1, "follower", "/bin/true")
    guard.until("ended", seq=1)
    os.kill(child, signal.SIGKILL)


def test_order_expires_while_waiting_for_lock(start_guard: Any) -> None:
    """Nor is its lease over while the script of an older one may live: that of the other guard."""
    first, second = start_guard(), start_guard()
    first.shell(1, "leader", "echo up; exec sleep 60", script_lease=lease(3))
    first.until_lines(1, 1)
    second.run(1, "leader", "/bin/true", deadline_ms=1 << 62, script_lease=lease(5))
    second.until("waiting")
    second.process.renew(1, 1, [], 1)
    assert second.until("skipped", seq=1)["reason"] == "deadline"
    second.never("released", 0.3)
    first.process.close(5, first.take)
    assert first.find("released", term=3)
    second.until("released", term=5)


def test_idle_guard_needs_no_lock(start_guard: Any) -> None:
    first, second = start_guard(), start_guard()
    first.until_ready()
    second.run(1, "follower", "/bin/true")
    second.until("ended", seq=1)


def test_lock_file_is_private_and_never_a_link(tmp_path: Path) -> None:
    lock = HookLock(str(tmp_path / "lock"))
    assert stat.S_IMODE((tmp_path / "lock").stat().st_mode) == 0o600
    other = HookLock(str(tmp_path / "lock"))
    assert lock.take()
    assert lock.take()
    assert not other.take()
    lock.release()
    assert other.take()
    (tmp_path / "link").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(OSError, match="symbolic links"):
        HookLock(str(tmp_path / "link"))
    assert not (tmp_path / "elsewhere").exists()
    for each in (lock, other):
        os.close(each.fd)


@pytest.mark.parametrize("arguments", [[], ["relative"], ["/no/such/directory/hooks.lock"]])
def test_guard_without_lock_reports_error_and_exits(arguments: list[str]) -> None:
    command = [sys.executable, "-S", "-E", "-s", str(GUARD), *arguments]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 2
    assert done.stderr.startswith("the guard")
    assert done.stdout == ""
