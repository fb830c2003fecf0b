"""Joined hosts, listed nodes, and replicas that are found by a name are upgraded from the latest release one by one, and no call fails."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.compatibility.released_versions import LATEST, NEW, ROOT, unpack
from tests.compatibility.writer import Writer
from tests.discovery.conftest import name  # noqa: F401 - a fixture
from tests.node.node_rig import NodeRig
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.executables import write_program, write_script
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import kill_all
from zraft import Client
from zraft.cluster.faults import cut_links, links_between
from zraft.config.secret import write_secret
from zraft.keys import new_pair

pytestmark = [pytest.mark.processes, pytest.mark.timeout(200)]


LEADS = """cd {place}; mkdir held || touch overlap
trap 'rmdir held; exit' TERM; echo "$ZRAFT_TERM" >> terms; sleep 600 & wait"""
STUBBORN_DAEMON = """trap '' TERM
(flock -n 9 || touch overlap; echo "$ZRAFT_NODE" > holder; exec sleep 600) 9> lock &"""
STUBBORN_STOP = """[ -e "$ZRAFT_NODE.hangs" ] || exit 0
trap '' TERM; sleep 600"""
OLD_COMMANDS = (
    *("status --json", "status a", "kv put old 1", "kv get old", "leader", "leaders", "elections", "events"),
    *("hooks history", "member list", "log show a", "verify", "snapshot save stopped.snap"),
)
"""What the latest release must still do on a cluster whose job is stopped."""


def old_code(place: Path) -> dict[str, str]:
    """Return the variables with which a process runs the latest release, and finds the rigs of this checkout."""
    code = unpack(LATEST, place / "code")
    variables = {"PYTHONPATH": f"{code}:{ROOT}"}
    words = [sys.executable, "-c", "import zraft; print(zraft.__file__)"]
    assert subprocess.check_output(words, cwd=place, env=variables, text=True).startswith(str(code))
    return variables


def await_three_voters(config: Path | None) -> set[str]:
    """Wait until three voters follow one leader, and none warns; return their ids."""
    with Client(config, timeout_s=30) as client:

        def found() -> set[str]:
            voters = {each.node for each in client.members.list().members if each.role == "voter"}
            well = [each for each in client.status().values() if each and each.leader and not each.warnings]
            return voters if len(voters) == len(well) == 3 and len({each.leader for each in well}) == 1 else set()

        return eventually(lambda: f"three voters, not {client.status()}", found)


def test_encrypted_cluster_of_joined_hosts_is_upgraded() -> None:
    """A leader script runs all the while: after each step again, and never twice."""
    with temporary_cluster("zj") as hosts:
        old, port = old_code(hosts.place), free_ports_in_a_row(3)
        script = write_program(hosts.place / "lead", f"#!/bin/sh\n{LEADS.format(place=hosts.place)}\n")

        def on(host: str, code: dict[str, str], *words: str) -> str:
            hosts.environment |= code | {"ZRAFT_DIR": host}
            return hosts.run(*words).stdout

        def start(host: str, code: dict[str, str], *words: str) -> str:
            words += ("--leader-script", str(script), "--leader-mode", "service")
            said = on(host, code, *words, "--id", host, "--listen", f"tcp://127.0.34.{ord(host)}:{port}")
            hosts.remember()
            return said

        def is_ok() -> bool:
            done = hosts.run("status", "--strict", code=None)
            assert "FAILING" not in done.stdout
            return done.returncode == 0

        said = start("a", old, "init", "--name", "prod", "--json")
        token = json.loads(said[said.index("{") :])["token"]
        for host in "bc":
            start(host, old, "join", token)
        on("a", old, "key", "create", "app", "--role", "write", "--output", "app.yaml")
        writer = Writer(hosts.place / "app.yaml")
        for host in "abc":
            writer.goes_on()
            on(host, old, "cluster", "down")
            writer.goes_on()
            on(host, NEW, "cluster", "up", "--detach", "--wait")
            hosts.remember()
            assert await_three_voters(hosts.place / host / "cluster.yaml") == {*"abc"}
            eventually("the leader script runs", (hosts.place / "held").exists)
            eventually("the verdict is OK", is_ok)
            on(host, old, "kv", "put", "upgraded", host)
            assert on(host, old, "kv", "get", "upgraded").strip() == host
        on("c", NEW, "job", "stop")
        assert not (hosts.place / "held").exists()
        writer.goes_on()
        for words in OLD_COMMANDS:
            on("a", old, *words.split())
        assert "job start" in " ".join(on("a", old, "status").split())
        on("b", NEW, "job", "start", "--watch", "0")
        assert "zraft member undrain b" in on("a", NEW, "member", "drain", "b")
        writer.goes_on()
        writer.finish()
        assert on("a", NEW, "verify").startswith("all 3 nodes agree")
        assert (hosts.place / "terms").read_text().split()[1:] and not (hosts.place / "overlap").exists()


def test_pair_with_a_slow_stop_never_overlaps_during_the_upgrade() -> None:
    """The service moves from the old release to the new one, and back, while its stop takes a second."""
    with temporary_cluster("zj") as hosts:
        old, port, held = old_code(hosts.place), free_ports_in_a_row(3), hosts.place / "held"
        start = f'mkdir {held} || touch {hosts.place}/overlap; touch "{held}/$ZRAFT_NODE"'
        stop = f'[ ! -e "{held}/$ZRAFT_NODE" ] || {{ sleep 1; rm -r {held}; }}'
        pair = ("--leader-script", start, "--leader-mode", "oneshot", "--follower-script", stop)

        def on(host: str, code: dict[str, str], *words: str) -> str:
            hosts.environment |= code | {"ZRAFT_DIR": host}
            said = hosts.run(*words).stdout
            if "down" not in words:
                hosts.remember()
            return said

        def placed(host: str) -> tuple[str, ...]:
            return (*pair, "--id", host, "--listen", f"tcp://127.0.34.{ord(host)}:{port}")

        def move_to(host: str) -> None:
            eventually("the verdict is OK", lambda: hosts.run("status", "--strict", code=None).returncode == 0)
            on("a", NEW, "leader", "--transfer", host)
            eventually(f"the service runs on {host}", (held / host).exists)

        said = on("a", old, "init", "--json", *placed("a"))
        for host in "bc":
            on(host, old, "join", json.loads(said[said.index("{") :])["token"], *placed(host))
        for host in "abc":
            on(host, old, "cluster", "down")
            on(host, NEW, "cluster", "up", "--detach", "--wait")
            await_three_voters(hosts.place / host / "cluster.yaml")
            move_to(host)
            move_to("c" if host == "b" else "b")
        assert not (hosts.place / "overlap").exists()


@pytest.mark.parametrize("old_nodes", [("n1",), ("n2", "n3")], ids=["old holder", "new holder"])
def test_pair_does_not_overlap_in_a_partition_between_releases(old_nodes: tuple[str, ...]) -> None:
    """The next leader waits as long as the holder's release needs to kill a daemon whose follower hook hangs.

    Without an allowance for clocks, a wait that is one grace period too short starts a second copy.
    """
    with temporary_cluster("zp") as commands:
        place = commands.place
        old = old_code(place)
        hooks = {
            "leader": str(write_script(place / "start", STUBBORN_DAEMON)),
            "follower": {"run": str(write_script(place / "stop", STUBBORN_STOP)), "timeout_ms": 1_000},
            "grace_ms": 3_000,
            "clock_drift_max": 0,
        }
        rig = NodeRig(place, hooks=hooks, cluster={"faults": "enabled"})
        commands.environment["ZRAFT_CONFIG"] = str(rig.file)
        holder = place / "holder"
        holder.touch()
        try:
            for node in rig.ids:
                rig.start(node, **(old if node in old_nodes else {}))
            eventually("the verdict is OK", lambda: commands.run("status", "--strict", code=None).returncode == 0)
            # A leader hook that still runs would get the whole stop grace, since it ignores SIGTERM.
            eventually("the job is ready", lambda: commands.run("job", "status", code=None).returncode == 0)
            commands.run("leader", "--transfer", "n1", "--timeout", "60")
            eventually("the daemon runs on n1", lambda: holder.read_text() == "n1\n")
            (place / "n1.hangs").touch()
            cut_links(rig.config, links_between(rig.ids, [["n1"]]))
            eventually("the daemon runs on another node", lambda: holder.read_text() in ("n2\n", "n3\n"))
            assert not (place / "overlap").exists()
        finally:
            kill_all(place)  # The daemon and the hook would take their grace periods.
            rig.destroy()


def test_cluster_of_replicas_is_upgraded(name, monkeypatch) -> None:  # noqa: F811
    """Each comes back at a new address, as a container does. That raises no alarm."""
    write_secret(name.place / "secret", [new_pair()])
    name.variables["ZRAFT_SECURITY_SECRET_FILE"] = "secret"
    monkeypatch.setenv("ZRAFT_SECURITY_SECRET_FILE", "secret")
    old = old_code(name.place)
    name.has(1, 2, 3)
    running = {host: name.start_replica(host, **old) for host in (1, 2, 3)}
    voters = await_three_voters(None)
    writer = Writer(None)
    for host in (1, 2, 3):
        writer.goes_on()
        running[host].terminate()
        assert running.pop(host).wait(PATIENCE_S) == 0
        name.has(*running)
        writer.goes_on()
        running[host + 3] = name.start_replica(host + 3)
        name.has(*running)
        assert await_three_voters(None) == voters
    writer.goes_on()
    writer.finish()
    assert name.run("verify").startswith("all 3 nodes agree")
    logs = "".join(name.said(str(host)) for host in range(1, 7))
    assert not [alarm for alarm in ("several processes", "does not lead", "another cluster") if alarm in logs]


def test_cluster_of_listed_nodes_on_plain_tcp_is_upgraded() -> None:
    with temporary_cluster("zp") as commands:
        old = old_code(commands.place)
        rig = NodeRig(commands.place, "tcp")
        commands.environment["ZRAFT_CONFIG"] = str(rig.file)
        try:
            for node in rig.ids:
                rig.start(node, **old)
            await_three_voters(rig.file)
            writer = Writer(rig.file)
            for node in rig.ids:
                writer.goes_on()
                rig.nodes[node].process.terminate()
                assert rig.nodes[node].ended() == 0
                writer.goes_on()
                rig.start(node)
                assert await_three_voters(rig.file) == {*rig.ids}
                eventually("the verdict is OK", lambda: commands.run("status", "--strict", code=None).returncode == 0)
                commands.run("kv", "put", "upgraded", node, **old)
            writer.goes_on()
            writer.finish()
            assert commands.run("verify").stdout.startswith("all 3 nodes agree")
        finally:
            rig.destroy()
