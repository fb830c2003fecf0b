"""A backup of a large class under load costs no election, and restores: a million records with ``ZRAFT_SOAK=1``."""

import shutil
import subprocess
import time

import pytest

from tests.promises import records
from tests.support.cluster_rig import temporary_cluster
from tests.support.measuring import size
from zraft import Client

COUNT = size(50_000, 1_000_000)
AT_ONCE = 5_000


@pytest.mark.processes
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_backup_of_a_large_class_costs_no_election_and_restores() -> None:
    with temporary_cluster("zl") as made:
        shutil.copy(records.__file__, made.place)
        made.run("cluster", "up", "--nodes", "3", "--detach", "--machine", "records:Records")
        made.remember()
        with Client(made.directory / "cluster.yaml", timeout_s=30) as client:
            machine = client.machine(records.Records)
            while machine.add(AT_ONCE) < COUNT:
                client.kv.put("load", b"x")
            terms, began, calls = {each.term for each in client.status().values()}, time.monotonic(), 0
            saving = subprocess.Popen(
                [*made.command, "snapshot", "save", "backup"], cwd=made.place, env=made.environment
            )
            made.pids.add(saving.pid)
            while saving.poll() is None:
                client.kv.put("load", b"x")
                calls = machine.add(1) - COUNT
            assert saving.returncode == 0 and {each.term for each in client.status().values()} == terms
        print(
            f"{COUNT:,} records saved in {time.monotonic() - began:.0f} s, beside {calls:,} commands and as many puts"
        )
        made.run("cluster", "down")

        restored = ("--dir", "restored")
        made.run("snapshot", "restore", "backup", *restored, "--machine", "records:Records")
        made.run("cluster", "up", *restored, "--detach")
        try:
            with Client(made.place / "restored" / "cluster.yaml", timeout_s=60) as client:
                count, is_right = client.machine(records.Records).check(97)
            assert COUNT <= count <= COUNT + calls and is_right
        finally:
            made.run("cluster", "down", *restored)
