"""What the file says is what runs: restarts, differences, flags, and scripts as people write them."""

import json
import os
import re
import shutil
import socket
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest
import yaml

from tests.compatibility import archives
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from tests.support.ports import free_port, free_ports_in_a_row
from tests.support.sandbox import ROOT
from zraft.config.schema import HOOK_EVENTS, OPTIONS
from zraft.keys import new_pair

pytestmark = pytest.mark.processes
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root acts for another user")


def edit(clusters: Cluster, values: dict, directory: str = ".zraft") -> None:
    file = clusters.place / directory / "cluster.yaml"
    document = yaml.safe_load(file.read_text())
    for key, value in values.items():
        section, name = key.split(".")
        (document["nodes"][0] if section == "nodes" else document.setdefault(section, {}))[name] = value
    file.write_text(yaml.safe_dump(document))


def script(clusters: Cluster, name: str, body: str) -> str:
    return str(write_script(clusters.place / name, f"cd {clusters.place}\n{body}"))


def up(clusters: Cluster, *words: str, nodes: int = 1, **variables: str) -> str:
    return clusters.run("cluster", "up", "--detach", "--nodes", str(nodes), *words, **variables).stdout


def running(clusters: Cluster, *words: str) -> dict:
    return json.loads(clusters.run("config", "show", "--json", *words).stdout)["nodes"][0]["settings"]


def wrote(clusters: Cluster, text: str) -> list[str]:
    file = clusters.place / "ran"
    eventually(f"a script writes {text}", lambda: file.exists() and text in file.read_text())
    return file.read_text().splitlines()


def other_values(place: Path) -> dict:
    """Return a valid value for each option of the schema, other than that of a new run directory."""
    pair = new_pair()
    texts = {
        **{f"hooks.{event}": "/usr/bin/true" for event in (*HOOK_EVENTS, "check")},
        **{
            key: str(place / key)
            for key in ("membership.file", "storage.directory", "log.directory", "security.secret_file")
        },
        "cluster.name": "other",
        "cluster.id": "1" * 16,
        "cluster.faults": "disabled",
        "membership.promote": "manual",
        "election.failback_after_ms": 3000,
        "hooks.yield_after_ms": 3000,
        "hooks.backoff_max_ms": 3000,
        "hooks.stop_grace_ms": 60_000,
        "hooks.on_power_off_failure": "wait",
        "hooks.managed": "docker:web-$ZRAFT_NODE",
        "log.level": "WARNING",
        "supervisor.control": f"ipc://{place}/other.sock",
        "security.key": pair.secret,
        "security.cluster_keys": pair.public,
        "discovery.dns": "localhost",
        "modules.path": [str(place)],
        "gateway.accounts": ["nobody"],
    }
    by_type = {bool: lambda default: not default, int: lambda default: default * 2, float: lambda default: default * 2}
    return {key: texts.get(key) or by_type[type(field.default)](field.default) for key, field in OPTIONS.items()}


def test_each_option_is_in_effect_after_a_restart_or_named(clusters: Cluster) -> None:
    up(clusters)
    file, values, pid = (
        clusters.directory / "cluster.yaml",
        other_values(clusters.place),
        clusters.status()["n1"]["pid"],
    )
    original = file.read_text()
    for keys in (
        "discovery.dns",
        "cluster.id storage.directory",
        "membership.file security.secret_file",
        "security.key security.cluster_keys",
    ):
        edit(clusters, {key: values.pop(key) for key in keys.split()})
        said = clusters.run("cluster", "restart", code=2).stderr
        assert all(key in said for key in keys.split()) and "zraft " in said
        file.write_text(original)
    assert clusters.status()["n1"]["pid"] == pid
    del values["hooks.managed"]  # It needs a manager; see tests/engines.
    of_a_pair = {key: values.pop(key) for key in ("hooks.power_off", "hooks.on_power_off_failure")}
    edit(clusters, values | {"nodes.priority": 7, "nodes.client": "ipc://run/new.client"})
    said, settings = clusters.run("cluster", "restart").stdout, running(clusters)
    for key, value in (values | {"nodes.n1.priority": 7}).items():
        setting, wanted = (settings[key], value) if key in settings else (settings[f"{key}.run"], [value])
        assert setting["value"] == wanted and setting["origin"].startswith(f"{file}:") and f"changed {key}" in said
    assert re.findall(r"note: (\S+): the supervisor itself keeps .*cluster down", said) == [
        "log.directory",
        "supervisor.control",
    ]
    assert "warning" not in clusters.run("status").stdout
    assert "changed" not in clusters.run("cluster", "restart").stdout
    oneshot = {"hooks.leader": {"run": values["hooks.leader"], "mode": "oneshot"}, "hooks.stop_grace_ms": None}
    edit(clusters, oneshot | of_a_pair)
    said = clusters.run("cluster", "restart").stdout
    assert all(f"changed {key}" in said for key in of_a_pair)
    assert running(clusters)["hooks.on_power_off_failure"]["value"] == "wait"
    clusters.control_line("down")


def test_edited_added_and_removed_scripts_count_after_a_restart(clusters: Cluster) -> None:
    """Users of keepalived have reported each: a changed, an added or a removed script that a reload ignored."""
    lead = script(clusters, "lead", 'echo "lead $A $B" >> ran')
    up(clusters, "--leader-script", lead)
    (clusters.directory / "app.env").write_text("A=loses\nB=hunter2\n")
    follow = script(clusters, "follow", "echo follow >> ran")
    edit(
        clusters,
        {"hooks.leader": {"run": lead, "env": {"A": "s3cret"}, "env_file": "app.env"}, "hooks.follower": follow},
    )
    said = [clusters.run(*words.split()).stdout for words in ("status", "status n1", "hooks check", "cluster restart")]
    assert all("hooks.leader.env:" in each and "hooks.follower.run:" in each for each in said)
    assert wrote(clusters, "lead s3cret hunter2")[-2] == "follow"
    (clusters.directory / "app.env").write_text("B=hunter3\n")
    edit(clusters, {"hooks.follower": None})
    said += [clusters.run(*words.split()).stdout for words in ("config show", "status --json", "cluster restart n1")]
    assert "env_file: runs with other variables" in said[-2] and "changed hooks.leader.env_file" in said[-1]
    assert wrote(clusters, "hunter3").count("follow") == 2, "at the start and at the stop of the second process"
    assert not re.search("s3cret|hunter", "".join(said))


def test_mistake_in_the_file_stops_no_node(clusters: Cluster) -> None:
    """Users of keepalived have asked for a check before a reload."""
    up(clusters)
    before = clusters.status()
    edit(clusters, {"hooks.leader": "systemctl start app"})
    assert '[/bin/sh, -c, "systemctl start app"]' in clusters.run("cluster", "restart", code=2).stderr
    assert clusters.status() == before


def test_variable_beats_the_file_and_is_named(clusters: Cluster) -> None:
    (clusters.place / "env").write_text("ZRAFT_HOOKS_GRACE_MS=20000\n")
    assert "for this start only" in clusters.run("cluster", "up", "-d", "--nodes", "1", "--env-file", "env").stderr
    assert "warning" not in clusters.run("status").stdout
    assert "hooks.grace_ms: runs with 20000" in clusters.run("hooks", "check").stdout
    assert "ZRAFT_HOOKS_GRACE_MS, which the unit lacks" in clusters.run("service", "unit").stderr
    edit(clusters, {"hooks.grace_ms": 7000})
    (clusters.place / "env").write_text("ZRAFT_HOOKS_GRACE_MS=9000\n")
    said = clusters.run("cluster", "restart", ZRAFT_LOG_LEVEL="DEBUG").stdout
    assert "ZRAFT_LOG_LEVEL of this shell" in said
    assert "ZRAFT_HOOKS_GRACE_MS beats the file" in said and "--env-file" in said and "changed" not in said
    assert running(clusters)["hooks.grace_ms"] == {"value": 20000, "origin": "ZRAFT_HOOKS_GRACE_MS"}


def test_restart_adds_moves_and_removes_a_gateway(clusters: Cluster) -> None:
    def is_open(port: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    up(clusters)
    ports = free_port(), free_port()
    for port in (*ports, None):
        edit(clusters, {"nodes.http": port and f"http://127.0.0.1:{port}"})
        assert "changed nodes.n1.http" in clusters.run("cluster", "restart").stdout
        eventually("only that port is open", lambda port=port: all(is_open(each) == (each == port) for each in ports))


def test_init_and_a_repeated_join_keep_what_they_were_given(clusters: Cluster) -> None:
    def host(name: str) -> list[str]:
        return ["--dir", name, "--id", name, "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}"]

    scripts = "--leader-script", "/usr/bin/true", "--follower-script", "/usr/bin/true"
    said = clusters.run("init", *host("a"), "--no-start", *scripts, ZRAFT_LIMITS_VALUE_BYTES_MAX="2000").stdout
    clusters.run("cluster", "up", "--detach", "--dir", "a")
    join = ["join", re.search(r"zraft1\w+", said)[0], *host("b")]
    assert (
        "ZRAFT_HOOKS_GRACE_MS: not saved" in clusters.run(*join, "--priority", "0", ZRAFT_HOOKS_GRACE_MS="4000").stderr
    )
    assert "--bind" in clusters.run(*join, "--bind", "127.0.0.1", code=2).stderr
    assert "job reload" in clusters.run(*join, "--leader-script", "/usr/bin/true", "--leader-mode", "any").stderr
    edit(clusters, {"limits.value_bytes_max": 3000}, "b")
    assert "runs with" not in clusters.run("status", "--dir", "a").stdout, "that is the file of another host"
    clusters.run("cluster", "restart", "--dir", "b")
    settings = running(clusters, "b", "--dir", "a")
    assert (settings["hooks.leader.mode"]["value"], settings["nodes.b.priority"]["value"]) == ("any", 0)
    assert (
        "limits.value_bytes_max differs between nodes: 2000 on a, 3000 on b"
        in clusters.run("status", "--dir", "a").stdout
    )
    assert "hooks.follower is missing on b" in clusters.run("status", "--dir", "a").stdout
    for role, code in (("write", 7), ("admin", 0)):
        clusters.run("key", "create", role, "--role", role, "--output", role, "--dir", "a")
        clusters.run("config", "show", "--config", role, code=code)
    assert "value_bytes_max" not in clusters.run("status", "--config", "write").stdout
    for name in "ab":
        clusters.control_line("down", "--dir", name)


def test_slow_stop_script_of_a_pair_without_a_mode_is_awaited(clusters: Cluster) -> None:
    start = script(clusters, "start", 'touch "$3"; echo "start $3" >> ran')
    stop = script(
        clusters,
        "stop",
        '[ -e "$3" ] || exit 0; sleep 0.5; while [ -e slow ]; do sleep 0.1; done; rm "$3"; echo "stop $3" >> ran',
    )
    up(clusters, "--leader-script", start, "--follower-script", stop, nodes=2, ZRAFT_HOOKS_GRACE_MS="1500")
    old = wrote(clusters, "start")[0].split()[1]
    (new,) = {"n1", "n2"} - {old}
    (clusters.place / "slow").touch()
    clusters.run("leader", "--transfer", new)
    eventually("the status names the wait", lambda: f"follower hook on {old}" in clusters.run("status").stdout)
    (clusters.place / "slow").unlink()
    assert wrote(clusters, f"start {new}") == [f"start {old}", f"stop {old}", f"start {new}"]


def test_script_finds_zraft_and_no_other_new_program(clusters: Cluster) -> None:
    lead = script(clusters, "lead", 'zraft fence job "$4" -- /bin/echo "python: $(command -v python)." >> ran')
    up(clusters, "--leader-script", lead, PATH=str(clusters.place))
    assert wrote(clusters, "python")[0] == "python: ."


@as_root
def test_daemon_of_the_manual_runs_as_its_user_in_a_run_directory(clusters: Cluster) -> None:
    """Users of keepalived have reported scripts and checks that ran as root in spite of their user."""

    def serves() -> bool:
        with suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}", timeout=5):
            return True
        return False

    if not shutil.which("python3", path="/usr/local/bin:/usr/bin"):
        pytest.skip("the system has no Python for the user nobody")
    example = (ROOT / "zraft/docs/reference/job-reference.md").read_text().split("```yaml")[1].partition("```")[0]
    port = free_port()
    clusters.place.chmod(0o755)
    (clusters.place / "ran").touch()
    shutil.chown(clusters.place / "ran", "nobody")
    up(clusters, PATH="/usr/local/bin:/usr/bin")
    check = {"run": script(clusters, "check", "id -un >> ran"), "user": "nobody"}
    edit(
        clusters,
        {"hooks.leader": yaml.safe_load(example.replace("8000", str(port)))["hooks"]["leader"], "hooks.check": check},
    )
    assert "note" not in clusters.run("cluster", "restart").stdout
    eventually("the daemon serves", serves)
    assert {*wrote(clusters, "nobody")} == {"nobody"}


@as_root
def test_recovery_by_root_keeps_the_owner(clusters: Cluster) -> None:
    up(clusters, nodes=2)
    clusters.control_line("down")
    shutil.rmtree(clusters.directory / "data/n2")
    for path in (clusters.directory, *clusters.directory.rglob("*")):
        os.chown(path, 4321, 4322)
    cluster_id = yaml.safe_load((clusters.directory / "cluster.yaml").read_text())["cluster"]["id"]
    assert "cluster.yaml.old" in clusters.run("cluster", "recover", "--yes-lose", cluster_id).stdout
    assert {(each.stat().st_uid, each.stat().st_gid) for each in clusters.directory.rglob("*")} == {(4321, 4322)}


def test_run_directory_of_0_11_keeps_scripts_and_settings(clusters: Cluster) -> None:
    archives.unpack_project(archives.HERE / "full-0.11.0.tar.xz", clusters.place)
    file = clusters.directory / "cluster.yaml"
    file.write_text(text := file.read_text() + "limits: {key_bytes_max: 9}  # mine\n")
    up(clusters, nodes=3)
    eventually("the script runs", (clusters.place / "ran").exists)
    settings = running(clusters)
    assert (settings["limits.key_bytes_max"]["value"], file.read_text()) == (9, text)
    assert settings["hooks.follower.run"]["value"] == [str(ROOT / "scripts/follower.sh")]
