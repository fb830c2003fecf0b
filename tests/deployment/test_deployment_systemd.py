"""``zraft service unit``, and a node that is started and stopped as systemd does."""

import os
import pwd
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress

import pytest

from tests.cli.whole_command import environment, run
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.executables import write_script
from tests.support.sandbox import MARK
from zraft import config
from zraft.cli.service import unit_text
from zraft.config.schema import PROGRAMS
from zraft.errors import ConfigError
from zraft.job import bundled

NODE = 'nodes: [{id: n1, peer: "tcp://127.0.0.1:1", client: "tcp://127.0.0.1:2", events: "tcp://127.0.0.1:3"}]\n'
ODD = "a b 100%i $HOME 'é\""
needs_systemd = pytest.mark.skipif(
    not shutil.which("systemd-analyze"), reason="NO systemd-analyze, so units are not verified: apt-get install systemd"
)


def settings_of(text):
    return dict(line.split("=", 1) for line in text.splitlines() if "=" in line and not line.startswith("#"))


def printed(place, *words, **variables):
    done = run("service", "unit", *words, cwd=place, **variables)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


@pytest.fixture
def manager(place):
    """Return the socket at which systemd listens."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as made:
        made.bind(str(place / "notify"))
        made.settimeout(PATIENCE_S)
        yield made


@pytest.fixture
def no_variables(monkeypatch):
    for key in [key for key in os.environ if key.startswith("ZRAFT_") or key == "PYTHONPATH"]:
        monkeypatch.delenv(key)


# -- the text ----------------------------------------------------------------------------------------------------------


@needs_systemd
@pytest.mark.processes
@pytest.mark.parametrize("is_listed", [True, False])
def test_systemd_accepts_the_unit_and_reads_odd_paths_as_they_are(tmp_path, is_listed):
    home = tmp_path / ODD
    (home / ".zraft").mkdir(parents=True)
    (home / ".zraft" / "cluster.yaml").write_text(NODE)
    variables = {"ZRAFT_LOG_DIRECTORY": f"{ODD}\\"} | ({} if is_listed else {"ZRAFT_DISCOVERY_DNS": "node"})
    (tmp_path / "zraft.service").write_text(printed(home, ZRAFT_SECURITY_PLAIN_TEXT="true", **variables))
    verify = ["systemd-analyze", "verify", "--man=no", str(tmp_path / "zraft.service")]
    done = subprocess.run(verify, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    debug = os.environ | {"SYSTEMD_LOG_LEVEL": "debug"}
    read = subprocess.run(verify, env=debug, capture_output=True, text=True, check=True).stdout
    lines = [line.strip() for line in read.splitlines()]
    assert f"WorkingDirectory: {home}" in lines
    assert f"Environment: ZRAFT_LOG_DIRECTORY={ODD}\\" in lines
    (command,) = [line for line in lines if "node run" in line]
    words = [word.replace("\\$", "$").replace("$$", "$") for word in shlex.split(command.removeprefix("Command Line:"))]
    named = ["--id", "n1", "--config", f"{home}/.zraft/cluster.yaml"] if is_listed else []
    assert words == [sys.executable, "-m", "zraft", "node", "run", *named]
    assert "$HOME" not in command.replace("\\$\\$", "")


@needs_systemd
@pytest.mark.processes
def test_unit_of_a_gateway_listens_at_the_port_of_http_and_reloads_its_files(tmp_path):
    (tmp_path / ".zraft").mkdir()
    (tmp_path / ".zraft" / "cluster.yaml").write_text(NODE.replace("}]", ', http: "https://db1.example:2379"}]'))
    for name in ("crt", "key", "users"):
        (tmp_path / name).touch()
    (file := tmp_path / "zraft-gateway.service").write_text(
        printed(tmp_path, "--gateway", "--cert", "crt", "--key", "key", "--users", "users")
    )
    done = subprocess.run(["systemd-analyze", "verify", "--man=no", file], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    unit = settings_of(file.read_text())
    wanted = f"gateway --node n1 --listen :2379 --cert {tmp_path}/crt --key {tmp_path}/key --users {tmp_path}/users"
    assert wanted in " ".join(shlex.split(unit["ExecStart"])) and "-HUP" in unit["ExecReload"]
    assert "only the probes and metrics" in run("service", "unit", "--gateway", cwd=tmp_path).stderr
    assert "will refuse to listen" in run("service", "unit", "--gateway", "--users", "users", cwd=tmp_path).stderr
    accounts = ("--http-account", "root", "--http-account", "any")
    assert " ".join(accounts) in run("service", "unit", "--gateway", *accounts, cwd=tmp_path).stdout
    for words, why in [
        (("--users", "users"), "add --gateway"),
        (("--http-account", "root"), "--http-account is an option of a gateway"),
        (("--gateway", "--http-account", "no-such"), "no account 'no-such'"),
        (("--gateway", "--users", "x"), "no such regular file"),
    ]:
        done = run("service", "unit", *words, cwd=tmp_path)
        assert done.returncode == 2 and why in done.stderr


def test_unit_has_time_for_the_scripts_and_names_no_relative_path(tmp_path, no_variables):
    hooks = "hooks: {grace_ms: 7000, follower: {run: [/bin/true], timeout_ms: 300000}}"
    found = settings_of(unit_text(config.load(tmp_path / "c.yaml", text=NODE + hooks), "n1"))
    assert int(found["TimeoutStopSec"]) > 1 + 7 + 300 + 7
    assert (found["Type"], found["KillMode"], found["WorkingDirectory"]) == ("notify", "control-group", str(tmp_path))
    assert "Environment" not in found


MANAGERS = ["docker.service", "supervisor.service", "supervisord.service", "dbus.service", "polkit.service"]


@pytest.mark.parametrize(
    ("hooks", "managers"),
    [
        ("", []),
        ("leader: /bin/true, leader_changed: /bin/true", []),
        (f"follower: {bundled.DIRECTORY}/follower.sh", []),
        ("follower: {run: [/usr/bin/env, zraft-floating-ip, 127.0.0.9/8@lo]}", []),
        ("follower: /bin/true", MANAGERS),
        ("stop: /bin/true", MANAGERS),
    ],
    ids=["no hook", "other hooks", "sample", "floating IP", "follower", "stop"],
)
def test_unit_is_ordered_after_managers_only_for_a_follower_or_stop_hook_of_the_user(tmp_path, hooks, managers):
    text = unit_text(config.load(tmp_path / "c.yaml", text=f"{NODE}hooks: {{{hooks}}}", env={}), "n1")
    section = text.split("\n[Service]\n")[0]
    assert " ".join(re.findall(r"^After=(.*)", section, re.MULTILINE)).split() == ["network-online.target", *managers]
    assert settings_of(section)["Wants"] == "network-online.target"


@pytest.mark.skipif(os.geteuid() != 0, reason="NOT ROOT, so no data can be given to another user")
def test_node_runs_as_the_owner_of_its_data(tmp_path):
    """Before there is any, that of its secret."""
    settings = config.load(tmp_path / "c.yaml", text=NODE + "security: {secret_file: secret}", env={})
    assert settings_of(unit_text(settings, "n1"))["User"] == "root"
    for path, uid, user in (("secret", 1, pwd.getpwuid(1).pw_name), ("data", 54_321, "54321")):
        (tmp_path / path).touch()
        os.chown(tmp_path / path, uid, 0)
        assert settings_of(unit_text(settings, "n1"))["User"] == user


def test_unit_has_no_key_and_no_line_that_a_value_brings(tmp_path, monkeypatch):
    settings = config.load(tmp_path / "c.yaml", text=NODE, env={})
    monkeypatch.setenv("ZRAFT_SECURITY_KEY", "not-for-others")
    monkeypatch.setenv("ZRAFT_MACHINES", "a: b\nUser=other")
    text = unit_text(settings, "n1")
    assert "not-for-others" not in text
    assert 'Environment="ZRAFT_MACHINES=a: b\\x0aUser=other"\n' in text


@pytest.mark.parametrize("value", ["{run: /bin/true, env: {PW: hunter2}}", ' {"run": "a", "env": {"PW": "hunter2"}}'])
@pytest.mark.parametrize(
    "name",
    [*(f"ZRAFT_HOOKS_{each.upper()}" for each in PROGRAMS), "ZRAFT_SCRIPT_LEADER_PATH", "ZRAFT_SCRIPT_FOLLOWER_PATH"],
)
def test_variable_with_the_env_of_a_hook_is_refused(tmp_path, monkeypatch, no_variables, name, value):
    """ZRAFT_HOOKS_LEADER overrides the older variable, but the unit would have both."""
    settings = config.load(tmp_path / "c.yaml", text=NODE, env={})
    monkeypatch.setenv("ZRAFT_HOOKS_LEADER", "{run: /bin/env, env: {}, env_file: vars}")
    assert "env_file: vars" in unit_text(settings, "n1")
    monkeypatch.setenv(name, value)
    with pytest.raises(ConfigError, match=f"^{name}: has the env of a hook") as refusal:
        unit_text(settings, "n1")
    assert "hunter2" not in str(refusal.value)


def test_overridden_hook_variable_with_a_mistake_is_refused(tmp_path, monkeypatch, no_variables):
    settings = config.load(tmp_path / "c.yaml", text=NODE, env={})
    monkeypatch.setenv("ZRAFT_HOOKS_LEADER", "/bin/true")
    monkeypatch.setenv("ZRAFT_SCRIPT_LEADER_PATH", "{run: /bin/env, env: {PW: hunter2}, user: 1}")
    with pytest.raises(ConfigError, match="must be text"):
        unit_text(settings, "n1")


@pytest.mark.parametrize("directory", ["two\nlines", "blank ", "backslash\\"])
def test_directory_that_a_unit_cannot_name_is_refused(tmp_path, no_variables, directory):
    with pytest.raises(ConfigError, match="cannot be written in a unit of systemd"):
        unit_text(config.load(tmp_path / directory / "c.yaml", text=NODE), "n1")


# -- starting and stopping ---------------------------------------------------------------------------------------------


@pytest.mark.processes
def test_node_is_ready_without_a_majority_and_says_that_it_stops(rig, manager):
    node = rig().start("n1", NOTIFY_SOCKET=manager.getsockname())
    assert manager.recv(100) == b"READY=1"
    node.signal(signal.SIGTERM)
    assert manager.recv(100) == b"STOPPING=1"
    assert node.ended() == 0


@pytest.mark.processes
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract sockets")
def test_replica_is_ready_without_a_founding(name):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0zraft-{name.port}")
        manager.settimeout(PATIENCE_S)
        replica = name.start_replica(1, NOTIFY_SOCKET=f"@zraft-{name.port}")
        assert manager.recv(100) == b"READY=1"
        replica.terminate()
        assert manager.recv(100) == b"STOPPING=1"


@pytest.mark.processes
def test_node_goes_on_if_the_manager_does_not_listen(rig, place):
    cluster = rig(nodes=1)
    cluster.start("n1", NOTIFY_SOCKET=str(place / "missing")).printed("cannot send READY=1 to the service manager")
    assert cluster.settled() == "n1"


@pytest.mark.processes
def test_node_of_a_supervisor_does_not_speak_for_the_service(rig, manager):
    cluster = rig(nodes=1)
    cluster.start("n1", "--supervised", str(os.getpid()), NOTIFY_SOCKET=manager.getsockname())
    cluster.settled()
    manager.setblocking(False)
    with pytest.raises(BlockingIOError):
        manager.recv(100)


@pytest.mark.processes
def test_journal_gets_levels_and_no_time_and_the_scripts_after_a_crash(rig, place):
    cluster, journal = rig(nodes=1), place / "journal"
    scripts = {"leader": "echo leads; sleep 60", "follower": "echo cleans for $ZRAFT_REASON; exit 3"}
    cluster.document["hooks"] = {name: str(write_script(cluster.place / name, text)) for name, text in scripts.items()}
    cluster.write()
    with journal.open("ab") as stream:
        variables = environment(JOURNAL_STREAM=f"{journal.stat().st_dev}:{journal.stat().st_ino}", **{MARK: str(place)})
        words = [sys.executable, "-m", "zraft", "node", "run", "--id", "n1", "--config", "cluster.yaml"]
        with subprocess.Popen(words, cwd=place, env=variables, stdout=stream, stderr=stream) as node:
            try:
                eventually("the leader script runs", lambda: "| leads" in journal.read_text())
            finally:
                node.kill()
        eventually("no process is left", lambda: not cluster.left())
        subprocess.run([*words, "--id", "n9"], cwd=place, env=variables, stderr=stream, check=False)
    lines = journal.read_text().splitlines()
    assert all(re.match(r"<6>INFO    [ng]|<4>WARNING n1|<3>(ERROR   [ng]|zraft: )", line) for line in lines), lines
    levels = [line[:3] for line in lines if "cleans for node_died" in line or "exit code 3" in line]
    assert levels[:3] == ["<3>", "<6>", "<3>"], "the guard's retries follow"
    assert lines[-1].startswith("<3>zraft: ") and re.match(r"\d{4}-", next(place.rglob("n1.log")).read_text())


@pytest.mark.processes
@pytest.mark.parametrize("how", ["stop", "crash", "SIGTERM to all"])
def test_leader_script_ends_and_the_follower_script_runs_to_its_end(rig, place, manager, how):
    """The steps are those of systemd.kill(5), with the commands and the signal of the unit."""
    cluster, told = rig(nodes=1), place / "told"
    leader = f"trap 'echo ended >> {told}; exit' TERM; echo leads$NOTIFY_SOCKET >> {told}; sleep 60 & wait"
    follower = f"grep -qs leads {told} || exit 0; echo cleans >> {told}; sleep 0.5 && echo clean >> {told}"
    scripts = {
        "leader": str(write_script(cluster.place / "leader", leader)),
        "follower": str(write_script(cluster.place / "follower", follower)),
    }
    cluster.document["hooks"] = scripts
    cluster.write()
    unit = settings_of(printed(place, "--config", "cluster.yaml"))
    variables = environment(NOTIFY_SOCKET=manager.getsockname(), **{MARK: str(place)})
    node = subprocess.Popen(shlex.split(unit["ExecStart"]), cwd=unit["WorkingDirectory"], env=variables)

    def signal_all(number):
        for pid in cluster.left():
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    try:
        assert manager.recv(100) == b"READY=1"
        eventually("the leader script runs", lambda: told.exists() and told.read_text())
        if how == "SIGTERM to all":
            signal_all(signal.SIGTERM)
        else:
            stop = shlex.split(unit["ExecStop"].removeprefix("-").replace("$$", "$"))
            node.kill() if how == "crash" else subprocess.run(stop, env={"MAINPID": str(node.pid)}, check=True)
            eventually("the follower script runs", lambda: "cleans" in told.read_text())
            signal_all(signal.Signals[unit["KillSignal"]])
        assert node.wait(PATIENCE_S) == (-signal.SIGKILL if how == "crash" else 0)
        eventually("no process is left", lambda: not cluster.left())
    finally:
        node.kill()
        node.wait()
    assert told.read_text().split() == ["leads", "ended", "cleans", "clean"]
