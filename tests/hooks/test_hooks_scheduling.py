"""Users and priorities of scripts, priority of the guard, and start times."""

import os
import resource
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.hooks.hooks_rig import run_order
from zraft.system import procfs

pytestmark = pytest.mark.processes
AS_ROOT = pytest.mark.skipif(os.getuid() != 0, reason="NOT RUN: only root can become somebody else")
NOBODY = {"uid": 65_534, "gid": 65_533, "groups": [65_533, 65_532]}
LOOKS = "import os; print(os.getresuid(), os.getresgid(), sorted(os.getgroups()), os.getpriority(os.PRIO_PROCESS, 0))"


@AS_ROOT
def test_script_runs_as_configured_user_and_groups(guard: Any) -> None:
    guard.shell(1, "follower", "id -u; id -g; id -G; grep -E '^(Uid|Gid|CapEff)' /proc/self/status", user=NOBODY)
    guard.until("ended", seq=1, exit_code=0)
    uid, gid, groups, uids, gids, capabilities = guard.lines(1)
    assert (uid, gid, groups) == ("65534", "65533", "65533 65532")
    assert (uids.split()[1:], gids.split()[1:]) == (["65534"] * 4, ["65533"] * 4)
    assert int(capabilities.split()[1], 16) == 0


@AS_ROOT
def test_script_of_other_user_dies_with_keeper(guard: Any, gone: Any) -> None:
    guard.shell(1, "leader", "echo $$; exec sleep 60", user=NOBODY)
    script = int(guard.until_lines(1, 1)[0])
    os.kill(guard.process.pid, 19)
    os.kill(procfs.parent_of(script), 9)
    gone(script, 1)
    os.kill(guard.process.pid, 18)
    guard.until("ended", seq=1, reason="keeper_died")
    guard.shell(2, "leader", "echo $$; exec sleep 60", user=NOBODY)
    guard.until_lines(2, 1)
    guard.end()
    assert guard.until("ended", seq=2)["signal"] == 15


@AS_ROOT
def test_script_cannot_use_directory_closed_to_its_user(guard: Any, tmp_path: Path) -> None:
    (tmp_path / "closed").mkdir(mode=0o700)
    guard.run(1, "follower", "/bin/true", user=NOBODY, cwd=str(tmp_path / "closed"))
    failed = guard.until("failed", seq=1)
    assert (failed["exit_code"], failed["reason"]) == (126, f"{tmp_path}/closed: Permission denied")


@AS_ROOT
def test_impossible_user_change_is_reported(start_node: Any) -> None:
    node = start_node("setpriv", "--bounding-set=-setuid,-setgid")
    node.tell(run_order(1, "follower", "/bin/true", user=NOBODY))
    failed = node.until("failed", seq=1)
    assert (failed["exit_code"], failed["reason"]) == (126, "cannot become user 65534: Operation not permitted")


def test_invalid_user_id_is_reported(guard: Any) -> None:
    guard.run(1, "follower", "/bin/true", user={"uid": 1 << 40, "gid": 1, "groups": []})
    failed = guard.until("failed", seq=1)
    assert failed["exit_code"] == 126
    assert failed["reason"].startswith("cannot become user 1099511627776: ")


def test_only_guard_has_higher_priority(guard: Any) -> None:
    guard.until_ready()
    mine = os.getpriority(os.PRIO_PROCESS, 0)
    assert os.getpriority(os.PRIO_PROCESS, guard.process.pid) == guard.process.nice
    assert guard.process.nice == (min(mine, -10) if os.getuid() == 0 else mine)
    guard.run(1, "follower", sys.executable, "-S", "-c", LOOKS)
    guard.until("ended", seq=1, exit_code=0)
    assert int(guard.lines(1)[0].rpartition(" ")[2]) == mine


def test_memory_is_locked_as_reported(guard: Any) -> None:
    guard.until_ready()
    status = dict(line.split(":", 1) for line in Path(f"/proc/{guard.process.pid}/status").read_text().splitlines())
    assert (int(status["VmLck"].split()[0]) > 0) is guard.process.locked
    assert guard.process.locked is (os.getuid() == 0 or resource.RLIM_INFINITY in _limit())
    guard.shell(1, "follower", "grep VmLck /proc/self/status; ulimit -l")
    guard.until("ended", seq=1)
    assert guard.lines(1)[0].split() == ["VmLck:", "0", "kB"]
    soft = resource.getrlimit(resource.RLIMIT_MEMLOCK)[0]
    assert guard.lines(1)[1] == ("unlimited" if soft == resource.RLIM_INFINITY else str(soft // 1024))


@AS_ROOT
def test_guard_works_without_privileges(start_node: Any) -> None:
    """Under a limit, memory that is asked for later would be refused: so then nothing is locked at all."""
    node = start_node("sh", "-c", 'ulimit -l 64; exec setpriv --bounding-set=-ipc_lock,-sys_nice "$@"', "sh")
    ready = node.until("ready")
    assert (ready["locked"], ready["nice"]) == (False, os.getpriority(os.PRIO_PROCESS, 0))
    node.tell(run_order(1, "follower", "/bin/sh", "-c", "ulimit -l"))
    node.until("ended", seq=1, exit_code=0)
    assert node.until("output")["line"] == "64"


def test_guard_and_script_start_times(start_guard: Any, record_property: Any) -> None:
    """Measured; asserted only within what a busy machine takes."""
    took: dict[str, list[float]] = {"ready": [], "started": []}
    for seq in range(1, 6):
        began = time.monotonic()
        guard = start_guard()
        guard.until_ready()
        took["ready"].append(time.monotonic() - began)
        guard.keepers(1)
        began = time.monotonic()
        guard.run(seq, "follower", "/bin/true")
        guard.until("started", seq=seq)
        took["started"].append(time.monotonic() - began)
        guard.process.close(5, guard.take)
    for name, each in took.items():
        record_property(f"{name}_ms", [round(seconds * 1_000, 1) for seconds in each])
        assert min(each) < 1


def _limit() -> tuple[int, int]:
    return resource.getrlimit(resource.RLIMIT_MEMLOCK)
