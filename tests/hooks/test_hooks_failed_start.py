"""A leader hook that fails after it has started a daemon, and a daemon that crashes at its start."""

import os
import resource
import sys
from math import inf
from unittest.mock import Mock

import pytest

from tests.hooks.holder_rig import HOLDER
from tests.hooks.hooks_rig import await_gone
from tests.hooks.scheduler_rig import BOTH, cleaned, established, following, scheduler
from tests.support.awaiting import alive
from zraft.config.job.definition import Mode
from zraft.floating_ip.command_line import Call
from zraft.hooks.deciding.health_check import CheckResult
from zraft.hooks.guard import run as run_module
from zraft.hooks.guard.protocol import KEEPER_WAIT_MS
from zraft.hooks.programs import Program, RunContext, run_order
from zraft.hooks.restart_policy import OnFailure
from zraft.system import process_tree
from zraft.system.process_tree import Exit

LAUNCH = "setsid sleep 600 >/dev/null 2>&1 & echo $!"
LEAVES = """
import os, sys, time
if os.fork():
    os._exit(0)
exec(sys.argv[1])
time.sleep(float(sys.argv[2]))
exec(sys.argv[3])
"""
DAEMON = "os.setsid()"
TWICE_FORKED = "os.setsid(); os.fork() and os._exit(0)"


def order(*words, event="leader", has_address=False, **changed):
    addresses = Call(("10.0.0.9/24",), words, program=HOLDER) if has_address else None
    program = Program((*HOLDER, *words) if has_address else words, addresses=addresses, **changed)
    settings = scheduler({event: program}, base_env={"PATH": os.environ["PATH"]}, cwd="/", grace_ms=300).settings
    return run_order(settings, event, 1, RunContext("leader", "follower", 1, "election", "n1", None, 1))


@pytest.mark.processes
@pytest.mark.parametrize(("ending", "result"), [("exit 3", {"exit_code": 3}), ("kill -SEGV $$", {"signal": 11})])
@pytest.mark.parametrize("mode", [Mode.ONESHOT, Mode.ANY])
def test_failed_hook_ends_its_daemon(guard, mode, ending, result):
    """pg_ctl gave up while its server lived on in patroni/patroni#295."""
    guard.process.tell(order("/bin/sh", "-c", f"ulimit -c 0; {LAUNCH}; {ending}", mode=mode))
    guard.until("ended", seq=1, reason="exit", **result)
    await_gone(int(guard.lines(1)[0]), 1)


@pytest.mark.processes
def test_holder_reports_a_failed_hook_while_its_daemon_is_still_stopping(guard):
    guard.process.tell(order("/bin/sh", "-c", f"trap '' TERM; {LAUNCH}; exit 3", has_address=True))
    guard.until("ended", seq=1, exit_code=3)
    reports = [each["holder"] for each in guard.reports if "holder" in each]
    assert reports[1:] == [{"kind": "exited", "exit_code": 3}]


SLOW_FILTER = "echo 'not mounted' | (read line; sleep 0.4; echo \"$line\") &"


@pytest.mark.processes
@pytest.mark.parametrize("has_address", [False, True])
@pytest.mark.parametrize("mode", [Mode.ONESHOT, Mode.ANY])
def test_log_filter_of_a_failed_hook_passes_on_its_last_line(guard, mode, has_address):
    guard.process.tell(order("/bin/sh", "-c", f"{SLOW_FILTER} exit 3", mode=mode, has_address=has_address))
    guard.until("ended", seq=1, reason="exit", exit_code=3)
    assert "not mounted" in guard.lines(1)


class Keeper:
    """A run in this process, with a stand-in for the processes of a hook that has just failed at the time 0."""

    def __init__(self, monkeypatch, *, leaves=True, **changed):
        self.now = 0
        self.tree = Mock(started_ms=0, due_ms=inf, is_gone=not leaves, is_killed=False, exit=Exit(3, 0))
        self.tree.reap.return_value = self.tree.exit
        self.tree.act.return_value = []
        monkeypatch.setattr(run_module, "boot_ms", lambda: self.now)
        monkeypatch.setattr(run_module, "spawn", lambda _: Mock(channel=None))
        monkeypatch.setattr(run_module, "ProcessTree", Mock(return_value=self.tree))
        monkeypatch.setattr(run_module, "LEFT_AFTER_MS", inf)
        self.run = run_module.Run(order("/start", **changed), Mock(), Mock())
        self.has_processes = self.run.reap()

    def signals_until(self, now):
        while (due := self.run.due_ms()) <= now:
            self.now = due
            self.run.act(due)
        return self.tree.terminate.call_count

    @property
    def kill_at(self):
        return min(call.args[0] for call in self.tree.kill_at.call_args_list)


@pytest.mark.parametrize("timeout_ms", [None, 100])
def test_leftovers_of_a_failed_hook_get_one_second_and_do_not_change_the_result(monkeypatch, timeout_ms):
    keeper = Keeper(monkeypatch, timeout_ms=timeout_ms)
    assert [keeper.signals_until(now) for now in (999, 1_000, 9_000)] == [0, 1, 1]
    assert (keeper.run.reason, keeper.kill_at) == ("exit", 1_300)


def test_failed_hook_without_leftovers_is_over_at_once(monkeypatch):
    assert not Keeper(monkeypatch, leaves=False).has_processes


def test_leftovers_of_an_ignored_failure_get_no_signal(monkeypatch):
    assert Keeper(monkeypatch, on_failure=OnFailure.IGNORE).signals_until(9_000) == 0


def test_lease_deadline_cuts_that_second_short(monkeypatch):
    keeper = Keeper(monkeypatch)
    keeper.run.deadline_ms = 200
    assert keeper.signals_until(200 + KEEPER_WAIT_MS) == keeper.signals_until(9_000) == 1
    assert (keeper.run.reason, keeper.kill_at) == ("exit", 500)


@pytest.mark.parametrize(("reason", "grace_ms", "kill_at"), [("end", 300, 300), ("finish", 60_000, 1_300)])
def test_order_cuts_that_second_short(monkeypatch, reason, grace_ms, kill_at):
    keeper = Keeper(monkeypatch)
    keeper.run.end(reason, grace_ms)
    assert keeper.signals_until(0) == keeper.signals_until(9_000) == 1
    assert (keeper.run.reason, keeper.kill_at) == ("exit", kill_at)


@pytest.mark.processes
def test_ignored_failure_leaves_the_daemon(guard):
    guard.process.tell(order("/bin/sh", "-c", f"{LAUNCH}; exit 3", on_failure=OnFailure.IGNORE))
    guard.until("exited", seq=1, exit_code=3)
    guard.never("ended", 1.6)  # The leftovers of any other failure are ended after a second.
    assert alive(int(guard.lines(1)[0]))


@pytest.mark.processes
@pytest.mark.parametrize("has_address", [False, True])
@pytest.mark.parametrize(
    ("start", "ending", "code"),
    [
        (DAEMON, "os._exit(3)", 3),
        (TWICE_FORKED, "os._exit(255)", 255),
        (DAEMON, "os.kill(os.getpid(), 9)", -9),
        (DAEMON, "os._exit(0)", None),
        ("pass", "os._exit(7)", 7),
        ("os.fork() and (time.sleep(0.3), os._exit(3))", "os._exit(0)", 3),
    ],
    ids=["error", "forked twice", "killed", "helper", "same session", "a helper outlives it"],
)
def test_end_of_the_last_process_is_reported_unless_all_were_helpers(guard, start, ending, code, has_address):
    """Gunicorn --daemon exits with 0 although the application cannot load (benoitc/gunicorn#78)."""
    guard.process.tell(order(sys.executable, "-S", "-c", LEAVES, start, "0.6", ending, has_address=has_address))
    if has_address:
        guard.until("output", holder={"kind": "gone", "were_killed": False})
        reports = [each["holder"] for each in guard.reports if "holder" in each]
    else:
        reports = [guard.until("ended", seq=1, exit_code=0)]
    assert [each["daemon_exit"] for each in reports if "daemon_exit" in each] == ([] if code is None else [code])


@pytest.mark.processes
def test_daemon_that_zraft_ends_has_not_crashed(guard):
    guard.process.tell(order("/bin/sh", "-c", LAUNCH))
    guard.until("exited", seq=1)
    guard.end()
    assert "daemon_exit" not in guard.until("ended", seq=1)


@pytest.mark.processes
def test_keeper_names_the_program_that_a_follower_hook_leaves(guard, tmp_path):
    """A stop command starts pm2's daemon (Unitech/pm2#937). The process runs another program at first."""
    os.mkfifo(tmp_path / "go")
    line = f"(read _ < {tmp_path}/go; exec sleep 600) >/dev/null 2>&1 &"
    guard.process.tell(order("/bin/sh", "-c", line, event="follower", timeout_ms=60_000))
    guard.until("exited", seq=1, programs=["sh"])
    (tmp_path / "go").write_text("\n")
    guard.until("exited", seq=1, programs=["sleep"])
    guard.never("ended", 1.2)
    assert [kind for kind, _ in guard.kinds()].count("exited") == 2


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can limit another process")
def test_keeper_that_can_open_no_file_leaves_the_program_running(guard, tmp_path):
    """The program that a follower hook has left may be what stops the service."""
    os.mkfifo(tmp_path / "go")
    line = f"echo $PPID; (read _ < {tmp_path}/go; echo stopped) &"
    guard.process.tell(order("/bin/sh", "-c", line, event="follower", timeout_ms=60_000))
    guard.until("exited", seq=1, programs=["sh"])
    keeper = int(guard.until_lines(1, 1)[0])
    _, hard_limit = resource.prlimit(keeper, resource.RLIMIT_NOFILE)
    lowest_free = min(set(range(100)) - set(map(int, os.listdir(f"/proc/{keeper}/fd"))))
    resource.prlimit(keeper, resource.RLIMIT_NOFILE, (lowest_free, hard_limit))
    guard._until(lambda: guard.kinds().count(("exited", 1)) == 2, "report without names")
    (tmp_path / "go").write_text("\n")
    assert guard.until("ended", seq=1)["reason"] == "exit"
    assert guard.lines(1)[-1] == "stopped"


@pytest.mark.parametrize(
    ("exits", "code"),
    [
        ([(4_999, 0)], None),
        ([(5_000, 0)], 0),
        ([(10, 3)], 3),
        ([(10, 3), (20, 0)], 3),
        ([(10, 3), (5_000, 0)], 0),
        ([(9_000, 0, 3, 0)], 3),
    ],
)
def test_only_an_exit_with_0_within_5_s_of_the_hook_does_not_count(monkeypatch, exits, code):
    """Each item of `exits` has the time since the hook's exit, and the codes of the processes that end then."""
    clock = Mock(return_value=0)
    family = Mock(living_groups=list, knows_only_groups=lambda: False)
    monkeypatch.setattr(process_tree, "boot_ms", clock)
    monkeypatch.setattr(process_tree, "family", family)
    tree = process_tree.ProcessTree(1)
    clock.return_value = 60_000
    family.ended_children.return_value = [(1, 0), (None, 0)]
    tree.reap()
    for number, (after_ms, *codes) in enumerate(exits, 1):
        assert tree.daemon_exit is None
        clock.return_value = 60_000 + after_ms
        others = [(None, 0)] if number < len(exits) else []
        family.ended_children.return_value = [(2, each << 8) for each in codes] + others
        tree.reap()
    assert tree.daemon_exit == code


def started(**changed):
    hooks = cleaned(scheduler(BOTH | {"leader": Program(("/start",), **changed)}))
    hooks.observe_now(established(1))
    hooks.report_now(kind="started", seq=2, pid=1)
    return hooks


def daemon_crashes(hooks):
    hooks.report_now(kind="ended", seq=2, exit_code=0, signal=None, duration_ms=1, reason="exit", daemon_exit=-9)


def test_crashed_daemon_is_lost_until_a_check_passes():
    hooks = started(timeout_ms=60_000, mode=Mode.ONESHOT)
    daemon_crashes(hooks)
    run = hooks.last_run(0)
    assert (run.has_lost_processes, run.daemon_crash) == (True, "killed by signal 9")
    hooks.node_condition.check_changed(CheckResult(passed_after_loss=2))
    run = hooks.last_run(0)
    assert (run.has_lost_processes, run.daemon_crash) == (False, "")


def test_crash_of_a_run_that_the_node_has_given_up_does_not_count():
    hooks = started()
    hooks.observe_now(following(2))
    daemon_crashes(hooks)
    assert not hooks.last_run(0).has_lost_processes


def test_warning_names_the_program_that_the_job_waits_for():
    hooks = scheduler()
    hooks.observe_now(following(0))
    event = hooks.report_now(kind="exited", seq=1, exit_code=0, signal=None, left=[7, 8], programs=["PM2"])
    assert "process 7, 8 (PM2)" in event.line
    left = "the follower hook exited, but left process 7, 8"
    assert hooks.leader_hook.leftovers.warning.startswith(f"{left} (PM2)")
    assert "the job waits" in hooks.leader_hook.leftovers.warning
