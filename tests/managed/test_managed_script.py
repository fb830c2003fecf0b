"""The job and the follower hook of ``--managed``, with a stand-in for the manager and in virtual time."""

import signal
import subprocess
import sys
import time
from functools import partial
from math import inf
from types import SimpleNamespace

import pytest

from zraft.job.script_env import SHIM_DIRECTORY
from zraft.managed import script
from zraft.managed.command_line import split
from zraft.managed.service import ManagerError, Phase, State

DOWN = State(Phase.DOWN, result="exit code 3")
CHANGING = State(Phase.CHANGING)


def up(pid):
    return State(Phase.UP, pid, str(pid))


class Manager:
    """Has the state that `timeline` gives for the present time, and notes each order."""

    def __init__(self, monkeypatch):
        self.now = 0.0
        self.timeline = {}
        self.orders = []
        self.asked = 0
        self.errors = {}
        self.living = set()
        """Processes that live although the manager does not say so."""
        monkeypatch.setattr(script, "time", SimpleNamespace(monotonic=lambda: self.now, sleep=self._pass))
        monkeypatch.setattr(script, "_is_alive", self._is_alive)
        monkeypatch.setattr(script, "service_of", lambda text, node: self)

    def _pass(self, seconds):
        self.now += seconds
        assert self.now < 1_000, "the program does not end"

    def _present(self):
        return self.timeline[max(at for at in self.timeline if at <= self.now)]

    def _is_alive(self, pid):
        return pid in self.living or 0 != pid == getattr(self._present(), "pid", None)

    def _order(self, name):
        self.orders.append(name)
        if name in self.errors:
            raise self.errors[name]

    def state(self):
        self.asked += 1
        if isinstance(state := self._present(), ManagerError):
            raise state
        return state

    def start(self):
        self._order("start")

    def begin_stop(self):
        self._order("stop")

    def kill(self, state):
        self._order("kill")

    def sweep(self):
        self._order("sweep")

    def watch(self, until_s):
        return script.Run(self, partial(self.is_told_to_stop, until_s)).watch()

    def is_told_to_stop(self, at_s, within_s):
        self._pass(min(within_s, at_s - self.now))
        return self.now >= at_s


@pytest.fixture
def manager(monkeypatch):
    return Manager(monkeypatch)


def test_job_lasts_as_long_as_its_service_and_asks_rarely(manager):
    manager.timeline = {0: up(7)}
    assert manager.watch(until_s=100) == ""
    assert manager.orders == ["start"]
    assert 40 <= manager.asked <= 51


def test_end_of_the_service_is_noticed_at_once(manager):
    manager.timeline = {0: CHANGING, 30: up(7), 40.5: DOWN}
    assert manager.watch(until_s=100) == "has ended (exit code 3)"
    assert manager.now < 40.7


@pytest.mark.parametrize(
    ("restarts_s", "fails"),
    [([5], False), ([5, 10], False), ([5, 10, 15], True), ([5, 35, 66, 97], False), ([5, 70, 80, 129], True)],
)
def test_only_three_restarts_within_a_minute_are_a_failure(manager, restarts_s, fails):
    manager.timeline = {0: up(1)}
    for pid, at in enumerate(restarts_s, 2):
        manager.timeline |= {at - 1: CHANGING, at: up(pid)}
    assert manager.watch(until_s=200) == ("was restarted 3 times within a minute" if fails else "")


def test_manager_that_is_restarted_does_not_end_a_service_that_runs(manager):
    manager.timeline = {0: up(7), 5: ManagerError("no answer"), 20: up(7)}
    manager.living = {7}
    assert manager.watch(until_s=30) == ""


def test_manager_that_is_gone_with_its_service_is_a_failure(manager):
    manager.timeline = {0: up(7), 5: ManagerError("no answer")}
    with pytest.raises(ManagerError, match="no answer"):
        manager.watch(until_s=30)


@pytest.mark.parametrize(("is_ours", "orders"), [(True, ["sweep"]), (False, [])])
def test_known_processes_are_killed_although_the_manager_is_gone(manager, is_ours, orders):
    manager.timeline = {0: ManagerError("no answer")}
    with pytest.raises(ManagerError):
        script.kill(manager, is_ours=is_ours)
    assert manager.orders == orders


def test_planned_stop_waits_for_what_the_main_process_has_left(manager):
    manager.timeline = {0: up(7), 0.5: DOWN._replace(has_leftovers=True), 1.5: DOWN}
    script.Run(manager, lambda _: True).stop()
    assert manager.orders == ["stop", "stop"]
    assert manager.now >= 1.5


def test_what_an_ended_service_has_left_gets_the_grace_period(manager, monkeypatch):
    monkeypatch.setenv("ZRAFT_NODE", "n1")
    monkeypatch.setenv("ZRAFT_GRACE_MS", "7000")
    monkeypatch.setattr(script, "catch_stop_signal", lambda: partial(manager.is_told_to_stop, inf))
    manager.timeline = {0: up(7), 3: DOWN._replace(has_leftovers=True)}
    assert script.main(["run", "docker:web"]) == 1
    assert manager.now == pytest.approx(10, abs=0.3)
    assert set(manager.orders) == {"start", "stop"}


def test_planned_stop_outlasts_a_manager_that_is_away(manager):
    manager.timeline = {0: up(7), 1: ManagerError("no answer"), 9: DOWN}
    manager.living = {7}
    manager.errors = {"stop": ManagerError("no answer")}
    script.Run(manager, lambda _: True).stop()
    assert manager.now >= 9


def test_planned_stop_waits_for_the_manager_and_never_kills(manager):
    manager.timeline = {0: up(7), 1: State(Phase.CHANGING, 7), 90: DOWN}
    script.Run(manager, lambda _: True).stop()
    assert 90 <= manager.now < 90.1
    assert set(manager.orders) == {"stop"}


def test_quick_stop_is_noticed_at_once_and_a_slow_one_asks_rarely(manager):
    manager.timeline = {0: up(7), 0.01: DOWN}
    script.Run(manager, lambda _: True).stop()
    assert manager.now < 0.02
    manager.timeline = {0: up(7), 10: DOWN}
    script.Run(manager, lambda _: True).stop()
    assert manager.asked < 220


def test_stop_signal_ends_the_wait_and_is_remembered():
    program = """
from zraft.managed.script import catch_stop_signal
is_told_to_stop = catch_stop_signal()
print(is_told_to_stop(0), flush=True)
print(is_told_to_stop(3_600), is_told_to_stop(0))
"""
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "False\n"
        process.send_signal(signal.SIGTERM)
        assert process.stdout.readline() == "True True\n"


def test_wait_for_the_stop_signal_lasts_without_one(monkeypatch):
    monkeypatch.setattr(script.signal, "signal", lambda *_: None)
    began = time.monotonic()
    assert not script.catch_stop_signal()(0.05)
    assert time.monotonic() - began >= 0.05


@pytest.mark.parametrize("action", ["check", "run"])
def test_program_fails_with_the_reason(tmp_path, action):
    environment = {"_ZRAFT_PYTHON": sys.executable, "ZRAFT_NODE": "n1", "DOCKER_HOST": f"unix://{tmp_path}/gone"}
    command = ["/bin/sh", f"{SHIM_DIRECTORY}/zraft-managed", action, "docker:web", "n1"]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert result.stderr.startswith("Docker does not answer")


def test_restart_is_cancelled_before_each_kill(manager):
    manager.timeline = {0: up(7), 1.5: DOWN}
    script.kill(manager, is_ours=True)
    assert manager.orders == ["stop", "kill", "stop", "kill"]
    assert manager.now >= 1.5


def test_leftovers_of_a_service_that_is_down_are_killed(manager):
    manager.timeline = {0: DOWN._replace(has_leftovers=True), 0.1: DOWN}
    script.kill(manager, is_ours=True)
    assert manager.orders == ["stop", "kill"]


def test_service_that_is_down_gets_no_order(manager):
    manager.timeline = {0: DOWN}
    script.kill(manager, is_ours=True)
    assert manager.orders == []


def test_refused_kill_fails_only_if_the_service_stays_up(manager):
    manager.errors = {"kill": ManagerError("denied")}
    manager.timeline = {0: up(7), 0.5: DOWN, 10: up(8)}
    script.kill(manager, is_ours=True)
    manager.now = 10
    with pytest.raises(ManagerError, match="denied"):
        script.kill(manager, is_ours=True)


@pytest.mark.parametrize(
    ("previous_role", "reason", "orders"),
    [
        ("leader", "lost_quorum", ["stop", "kill"]),
        ("", "recovery", ["stop", "kill"]),
        ("", "startup", ["stop"]),
        ("candidate", "election_lost", ["stop"]),
    ],
)
def test_copy_that_zraft_has_not_started_is_only_asked_to_stop(manager, monkeypatch, previous_role, reason, orders):
    for name, value in {"NODE": "n1", "PREV_ROLE": previous_role, "REASON": reason}.items():
        monkeypatch.setenv(f"ZRAFT_{name}", value)
    manager.timeline = {0: up(7), 0.5: DOWN}
    assert script.main(["kill", "docker:web"]) == 0
    assert manager.orders == orders


def test_silent_manager_proves_no_stop(manager, monkeypatch, capsys):
    monkeypatch.setenv("ZRAFT_NODE", "n1")
    manager.timeline = {0: ManagerError("no answer")}
    assert script.main(["kill", "docker:web"]) == 1
    assert capsys.readouterr().err == "no answer\n"


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("systemd:redis@$ZRAFT_NODE.service", "redis@n2.service"),
        ("docker:${ZRAFT_NODE}_web", "n2_web"),
        ("supervisord:redis:$ZRAFT_NODE", "redis:n2"),
        ("supervisord:a;b", "a;b"),
    ],
)
def test_node_in_a_name_is_replaced(text, name):
    assert split(text, "n2") == (text.partition(":")[0], name)


@pytest.mark.parametrize(
    "text",
    ["nginx", "podman:a", "docker:", "docker:a/../b", "docker:$HOME", "systemd:a*", "systemd:a b", "supervisord:web:*"],
)
def test_what_is_not_one_service_is_refused(text):
    with pytest.raises(ValueError, match="service"):
        split(text, "n1")
