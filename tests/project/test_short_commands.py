"""Each command that other tests run inside their own process also works as a process, and prints the same."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ZRAFT, clean_environment
from tests.support.short_commands import SHORT, Resident, is_short, run_zraft
from zraft.wire import handshakes

ON_ONE_HOST = """
    cluster status
    cluster logs
    status
    config show
    health --id n1
    kv put a 1
    kv increment a
    kv export
    kv delete a
    kv import keys.jsonl
    kv get imported
    kv list
    kv txn
    kv compact 2
    lease grant 60
    lease list
    lease show 999        # exit code 1
    lease revoke 999      # exit code 1
    locks
    catalog broker list
    escort move 1 1
    escort history
    snapshot save backup.snap
    snapshot inspect backup.snap
    verify
    leader
    leaders
    elections
    events
    log show n1
    hooks restart
    hooks history
    hooks pause
    hooks resume
    member list
    member drain n1
    member undrain n1
    cluster partition n1
    cluster isolate n1
    cluster heal
    cluster pause n1
    cluster resume n1
    cluster kill n1
    cluster stop n1
    cluster start n1
    cluster restart n1
    cluster add
    cluster remove n4
    member add n9         # exit code 2
    member promote n9     # exit code 2
    member replace n9     # exit code 2
    member remove n9      # exit code 2
    cluster down
    log verify .zraft/data/n1
"""
WITH_A_SECRET = """
    secret create other.secret
    key create app --role read
    key list
    key revoke app
    token create
    token list
    token revoke --all
    member move b=tcp://127.0.0.1:1   # exit code 2
    cluster down
"""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with temporary_cluster("zk") as made:
        yield made


def run_as_processes(cluster: Cluster, lines: str) -> None:
    for line in lines.strip().splitlines():
        words, _, code = line.partition("# exit code")
        done = subprocess.run(
            [*ZRAFT, *words.split()],
            cwd=cluster.place,
            env=cluster.environment,
            input="\nput b 1\n\n\n",  # For kv txn.
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert done.returncode == int(code or 0) and "internal error" not in done.stderr, done
        if words.split()[:2] in (["cluster", "heal"], ["cluster", "start"], ["cluster", "restart"]):
            cluster.await_leader(3)


def test_each_short_command_is_run_as_a_process_here() -> None:
    lines = [f"{line.strip()} " for line in (ON_ONE_HOST + WITH_A_SECRET).splitlines()]
    assert [each for each in SHORT if not any(line.startswith(f"{each} ") for line in lines)] == []


@pytest.mark.processes
def test_commands_of_one_host_work_as_processes(cluster: Cluster) -> None:
    cluster.up("--wait", "--", "sleep", "600", nodes=3)
    cluster.run("kv", "put", "imported", "1")
    (cluster.place / "keys.jsonl").write_text(cluster.run("kv", "export").stdout)
    cluster.run("kv", "delete", "imported")
    run_as_processes(cluster, ON_ONE_HOST)


@pytest.mark.processes
def test_commands_of_an_encrypted_cluster_work_as_processes(cluster: Cluster) -> None:
    cluster.run("init", "--name", "prod", "--id", "a", "--listen", f"tcp://127.0.0.1:{free_ports_in_a_row(3)}")
    run_as_processes(cluster, WITH_A_SECRET)


@pytest.mark.processes
@pytest.mark.parametrize("line", ["status", "kv get", "cluster status --help", "log verify 'no such ä'"])
def test_command_prints_the_same_in_all_three_ways(tmp_path: Path, line: str) -> None:
    words, variables = shlex.split(line), clean_environment(tmp_path) | {"ZRAFT_DIR": "nowhere"}
    resident = Resident([], tmp_path)
    try:
        results = [
            run_zraft(words, cwd=tmp_path, env=variables, is_merged=True, command=["env", *ZRAFT]),
            run_zraft(words, cwd=tmp_path, env=variables, is_merged=True),
            resident.run(words, variables, b""),
        ]
    finally:
        resident.close()
    assert results[0].stdout and len({(done.returncode, done.stdout) for done in results}) == 1, results


def test_command_neither_changes_this_process_nor_tells_what_it_knows(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(handshakes.troubles, "tcp://127.0.0.1:1", "has refused an earlier test")
    before = dict(os.environ), Path.cwd(), dict(handshakes.troubles)
    done = run_zraft(["status"], cwd=tmp_path, env=clean_environment() | {"ZRAFT_DIR": "nowhere"})
    assert done.returncode == 2 and b"nowhere" in done.stderr and b"earlier test" not in done.stderr
    assert (dict(os.environ), Path.cwd(), handshakes.troubles) == before


@pytest.mark.parametrize(
    ("line", "variables"),
    [
        ("cluster up", {}),
        ("lock job -- true", {}),
        ("leader --watch", {}),
        ("cluster logs -f", {}),
        ("status", {"PYTHONPATH": "/an/old/release"}),
        ("status", {"LC_ALL": "no-such-locale"}),
        ("status", {"ZRAFT_DISCOVERY_DNS": "zraft"}),
    ],
)
def test_command_that_needs_a_process_is_not_short(line: str, variables: dict[str, str]) -> None:
    assert not is_short(line.split(), clean_environment() | variables)
