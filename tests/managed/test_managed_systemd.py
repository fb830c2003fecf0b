"""What zraft concludes from systemd's answers, with a stand-in for its clients. ``tests/engines`` has the real one."""

import re
import subprocess

import pytest

from zraft import config
from zraft.cli.common.units import job_fields
from zraft.managed import systemd
from zraft.managed.service import ManagerError, Phase, State
from zraft.managed.systemd import Unit

APP = "app.service"
NODES = 'nodes: [{id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}]'
NO_CONTROL_PROCESS = "Call failed: No control process to kill"


class Clients:
    """Answers like ``systemctl`` and ``busctl``. A unit is loaded and stopped, unless `units` says otherwise."""

    def __init__(self):
        self.units = {}
        self.errors = {"Kill": NO_CONTROL_PROCESS}
        self.processes = "a(sus) 0\n"
        self.calls = []

    def run(self, words, **_):
        self.calls.append(words[2:])
        verb = words[6] if words[0] == "busctl" else words[2]
        if verb in self.errors:
            return subprocess.CompletedProcess(words, 1, "", self.errors[verb])
        return subprocess.CompletedProcess(words, 0, self._shown(words) if verb == "show" else self.processes, "")

    def _shown(self, words):
        name = words[-1]
        unit = {"Id": name, "Names": name, "LoadState": "loaded", "ActiveState": "inactive"} | self.units.get(name, {})
        return "".join(f"{key}={unit[key]}\n" for key in words[3].partition("=")[2].split(",") if key in unit)


@pytest.fixture
def clients(monkeypatch):
    monkeypatch.setattr(systemd, "control_groups", lambda _: "0::/system.slice/zraft.service\n")
    monkeypatch.setattr(systemd.os, "geteuid", lambda: 1000)
    monkeypatch.setattr(systemd.subprocess, "run", (made := Clients()).run)
    return made


@pytest.mark.parametrize(
    ("active", "job", "phase", "start"),
    [
        ("active", "", Phase.UP, "id"),
        ("reloading", "", Phase.UP, "id"),
        ("activating", "", Phase.CHANGING, "id"),
        ("deactivating", "7", Phase.CHANGING, "id"),
        ("a future state", "", Phase.CHANGING, "id"),
        ("inactive", "", Phase.DOWN, ""),
        ("failed", "", Phase.DOWN, ""),
        ("failed", "7", Phase.CHANGING, ""),
    ],
)
def test_state_is_down_only_without_a_job_and_names_no_earlier_start(clients, active, job, phase, start):
    clients.units[APP] = {"ActiveState": active, "Job": job, "MainPID": "42", "InvocationID": "id", "Result": "signal"}
    assert Unit(APP).state() == State(phase, 42, start, "signal")


@pytest.mark.parametrize(
    ("processes", "has_leftovers"), [("a(sus) 0\n", False), ('a(sus) 1 "/app.service" 9 "sleep"\n', True)]
)
def test_state_has_leftovers_if_the_control_group_has_processes(clients, processes, has_leftovers):
    clients.units[APP] = {"ActiveState": "failed", "ControlGroup": "/app.service"}
    clients.processes = processes
    assert Unit(APP).state().has_leftovers is has_leftovers


@pytest.mark.parametrize("errors", [{}, {"reset-failed": "Unit app.service not loaded."}])
def test_start_resets_the_start_limit_first(clients, errors):
    clients.errors = errors
    Unit(APP).start()
    assert clients.calls == [["reset-failed", "--", APP], ["start", "--no-block", "--", APP]]


def test_refused_start_is_an_error(clients):
    clients.errors = {"start": "Unit app.service\nis masked.\n"}
    with pytest.raises(ManagerError, match=r"^systemctl start: Unit app.service is masked.$"):
        Unit(APP).start()


def test_stop_does_not_wait_and_kill_hits_all_processes(clients):
    unit = Unit("-app")
    unit.begin_stop()
    unit.kill(State(Phase.UP))
    assert clients.calls == [["stop", "--no-block", "--", "-app"], ["kill", "--signal=KILL", "--", "-app"]]


def test_host_without_systemctl_is_an_error(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ManagerError, match="this host needs systemd"):
        Unit(APP).state()


def test_empty_answer_of_a_chroot_is_an_error(monkeypatch):
    monkeypatch.setattr(systemd.subprocess, "run", lambda words, **_: subprocess.CompletedProcess(words, 0, "", ""))
    with pytest.raises(ManagerError, match="needs a running systemd"):
        Unit(APP).state()


ACTIVE = {"ActiveState": "active"}
AT_BOOT = {"WantedBy": "multi-user.target"}


@pytest.mark.parametrize(
    ("app", "others", "words"),
    [
        ({"LoadState": "not-found"}, {}, "systemd has no unit app.service"),
        ({"LoadState": "masked"}, {}, "systemctl unmask app.service"),
        ({"LoadState": "bad-setting"}, {}, "systemctl status app.service"),
        ({"Id": "app.socket"}, {}, "no process of its own"),
        ({"Type": "oneshot"}, {}, "no process of its own"),
        ({"RemainAfterExit": "yes"}, {}, "no process of its own"),
        ({"KillMode": "none"}, {}, "set KillMode=mixed"),
        ({"KillMode": "process"}, {}, "set KillMode=mixed"),
        ({"PAMName": "login"}, {}, "PAMName"),
        ({"RefuseManualStop": "yes"}, {}, "RefuseManualStop=yes"),
        ({"Id": "real.service", "UnitFileState": "enabled"}, {}, "systemctl disable --now real.service"),
        (AT_BOOT, {}, "multi-user.target starts app.service"),
        ({"WantedBy": "my.target"}, {"my.target": {"Names": "my.target default.target"}}, "my.target starts"),
        (
            {"RequiredBy": r'"a\\x2db.service"'},
            {r"a\x2db.service": {"BoundBy": "c.service"}, "c.service": AT_BOOT},
            r"systemctl disable --now a\x2db.service",
        ),
        ({"TriggeredBy": "app.socket"}, {"app.socket": ACTIVE}, "systemctl disable --now app.socket"),
        ({"TriggeredBy": "app.timer"}, {"app.timer": AT_BOOT}, "systemctl disable --now app.timer"),
        ({"TriggeredBy": "app.socket", "Requires": "app.socket"}, {}, "can start it again"),
        ({"UpheldBy": "b.service"}, {"b.service": ACTIVE}, "b.service starts app.service"),
        ({"Id": "zraft.service"}, {}, "is the node itself"),
        ({"Before": "zraft.service"}, {}, "remove app.service from its After="),
        ({"Before": "b.service"}, {"b.service": ACTIVE | {"Before": "zraft.service"}}, "remove b.service from"),
    ],
)
def test_fault_names_the_fix(clients, app, others, words):
    clients.units = {APP: app} | others
    assert words in Unit(APP).fault()


@pytest.mark.parametrize(
    ("app", "others"),
    [
        ({"KillMode": "mixed", "Type": "forking", "UnitFileState": "disabled"}, {}),
        ({"TriggeredBy": "app.socket"}, {}),
        ({"UnitFileState": "enabled-runtime", "WantedBy": "all.service"}, {}),
        (ACTIVE | {"BoundBy": "b.service"}, {"b.service": ACTIVE | {"UnitFileState": "enabled", "WantedBy": APP}}),
        ({"Before": "b.service"}, {"b.service": {"Before": "zraft.service"}}),
        ({"Before": "zraft-gateway.service"}, {}),
    ],
    ids=["plain", "stopped socket", "disabled parent", "its own helper", "order through a stopped unit", "gateway"],
)
def test_unit_that_nothing_else_starts_has_no_fault(clients, app, others):
    clients.units = {APP: app} | others
    assert Unit(APP).fault() == ""
    assert {call[0] for call in clients.calls} == {"show", "call"}


@pytest.mark.parametrize("name", ["app@", "app@.service"])
def test_template_needs_an_instance(name):
    assert "name an instance" in Unit(name).fault()


@pytest.mark.parametrize("error", ["Call failed: Access denied", "Call failed: Interactive authentication required."])
def test_rights_are_tried_with_a_harmless_signal(clients, error):
    clients.errors = {"Kill": error}
    assert "add a polkit rule" in Unit(APP).fault()
    _, _, path, _, *signal = clients.calls[-1]
    assert bytes.fromhex(path.rpartition("/")[2].replace("_", "")).decode() == APP
    assert signal[:3] == ["Kill", "si", "control"]


def test_bus_is_needed_only_without_root(clients, monkeypatch):
    clients.errors = {"Kill": "Failed to connect to bus"}
    with pytest.raises(ManagerError, match="connect to bus"):
        Unit(APP).fault()
    monkeypatch.setattr(systemd.os, "geteuid", lambda: 0)
    assert Unit(APP).fault() == ""


@pytest.mark.parametrize(
    ("managed", "left_out"),
    [
        ("systemd:nginx.service", ""),
        ("docker:docker", ""),
        ("supervisord:supervisor", ""),
        ("systemd:supervisor", "supervisor.service"),
        ("systemd:docker.service", "docker.service"),
    ],
)
def test_node_is_ordered_after_the_managers_but_not_after_its_unit(tmp_path, managed, left_out):
    text = f"{NODES}\nhooks: {{managed: '{managed}'}}"
    fields = job_fields(config.load(tmp_path / "c.yaml", text=text, env={}))
    (after,) = re.findall(r"^After=(.*)", fields["stop_order"], re.MULTILINE)
    managers = {"docker.service", "supervisor.service", "supervisord.service", "dbus.service", "polkit.service"}
    assert set(after.split()) == managers - {left_out}
    assert fields["stop_s"] > 120
