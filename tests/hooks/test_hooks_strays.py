"""A node that starts ends what is left of its last job, and nothing else."""

import os
import signal

import pytest

from tests.hooks.hooks_rig import GRACE_MS, await_gone
from zraft.hooks.deciding.previous_runs import read_previous_runs
from zraft.hooks.guard import strays as module
from zraft.hooks.guard.strays import MARK, Strays
from zraft.system.procfs import Process
from zraft.wire.events import Event

OURS = [f"{MARK}=ours".encode()]


class Host:
    """Processes by their pids, and the signals that they get."""

    def __init__(self, monkeypatch):
        self.running = {}
        self.variables = {}
        self.sent = []
        self.told = []
        monkeypatch.setattr(module.procfs, "processes", lambda: dict(self.running))
        monkeypatch.setattr(module.procfs, "variables", lambda pid: self.variables[pid])
        monkeypatch.setattr(module.family, "may_signal", lambda pid: True)
        monkeypatch.setattr(module.family, "send", lambda *signalled: self.sent.append(signalled))
        self.strays = Strays("ours", signal.SIGINT, 1_000, self.told.append)

    def start(self, pid, parent=1, variables=(), started=5):
        self.running[pid] = Process(parent, started)
        self.variables[pid] = variables


@pytest.fixture
def host(monkeypatch):
    return Host(monkeypatch)


PID = 1 << 23
"""Above the pid of any real process."""


def test_children_get_the_signal_after_their_parent_and_sigkill_after_the_grace(host):
    host.start(PID, variables=OURS)
    host.start(PID + 1, parent=PID)
    host.start(PID + 2, variables=[f"{MARK}=ours too".encode()])
    assert not host.strays.end(0) and not host.strays.end(10)
    assert host.sent == [(PID, signal.SIGINT)]
    del host.running[PID]
    host.start(PID + 1)
    assert not host.strays.end(999) and host.strays.may_run
    assert not host.strays.end(1_000) and not host.strays.may_run
    assert host.sent[1:] == [(PID + 1, signal.SIGINT), (PID + 1, signal.SIGKILL)]
    assert host.told[-1] == f"SIGKILL was needed for what is left of the last job: process {PID + 1}"


def test_signal_passes_through_a_shell_but_not_to_its_trap(host, monkeypatch):
    monkeypatch.setattr(module.procfs, "executable_name", {PID: "bash"}.get)
    host.start(PID, variables=OURS)
    host.start(PID + 1, parent=PID)
    host.strays.end(0)
    host.start(PID + 2, parent=PID)
    host.strays.end(10)
    assert host.sent == [(PID, signal.SIGINT), (PID + 1, signal.SIGINT)]


def test_process_with_a_reused_pid_is_never_signalled(host):
    host.start(PID, variables=OURS)
    host.strays.end(0)
    host.start(PID, started=6)
    assert host.strays.end(5_000)
    assert host.sent == [(PID, signal.SIGINT)]


def test_node_that_a_stray_has_started_ends_nothing(host):
    host.start(PID, variables=OURS)
    host.start(os.getpid(), parent=PID)
    assert host.strays.end(0) and host.sent == []


@pytest.mark.parametrize(
    ("ends", "may_have_strays"),
    [
        ([], True),
        ([{"state": "killed", "reason": "guard_died"}], True),
        ([{"state": "killed", "reason": "end"}], False),
    ],
)
def test_strays_are_sought_unless_a_keeper_has_reported_the_end(tmp_path, ends, may_have_strays):
    run = {"hook": "/a", "seq": 2, "event": "leader", "term": 1}
    bodies = [
        run | {"state": "started"},
        *(run | each for each in ends),
        run | {"seq": 3, "event": "follower", "state": "ended"},
    ]
    events = [Event(1, "c", "n1", "a", 1, 0, 1, None, "hook", each) for each in bodies]
    assert read_previous_runs(events, tmp_path).may_have_strays is may_have_strays


@pytest.mark.parametrize("after_cleanup", [True, False])
def test_next_guard_ends_the_worker_before_or_after_the_follower_hook(start_guard, after_cleanup):
    first = start_guard()
    first.shell(1, "leader", "sleep 600 & echo $!; wait")
    worker = int(first.until_lines(1, 1)[0])
    killed = [first.process.pid, *first.keepers(2)]
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in killed:
            os.kill(pid, number)
    second = start_guard()
    order = {"kind": "strays", "stop_signal": signal.SIGTERM, "grace_ms": GRACE_MS, "after_cleanup": after_cleanup}
    second.process.tell(order)
    second.shell(1, "follower", f"grep -q '^State:.S' /proc/{worker}/status")
    assert (second.until("ended", seq=1)["exit_code"] == 0) is after_cleanup
    await_gone(worker, 0.1)
