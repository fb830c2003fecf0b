"""The logs of released versions replay to the same answers and the same state, also one that those versions could not replay."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.compatibility.released_versions import (
    LATEST,
    NEW,
    ROOT,
    V0_1,
    V0_3,
    V0_6,
    V0_8,
    V0_10,
    V0_11,
    V0_12,
    V0_16,
    old_cluster,
    unpack,
)
from tests.support.awaiting import eventually
from zraft import Client
from zraft.client.transactions import Put
from zraft.machines.kv.commands import Field, Range


def replayed(code: Path, level: int) -> list[str]:
    command = [sys.executable, str(Path(__file__).with_name("random_log.py")), str(level)]
    done = subprocess.run(
        command, env=os.environ | {"PYTHONPATH": str(code)}, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.long
@pytest.mark.parametrize(
    ("commit", "level"),
    [
        (V0_1, 0),
        (V0_3, 1),
        (V0_3, 2),
        (V0_6, 3),
        (V0_8, 4),
        (V0_10, 5),
        (V0_11, 6),
        (V0_12, 7),
        (V0_16, 8),
        (LATEST, 9),
    ],
)
def test_log_gives_the_same_answers_and_snapshots(commit: str, level: int, tmp_path: Path) -> None:
    wanted = replayed(unpack(commit, tmp_path, runs_commands=False), level)
    assert len({word for line in wanted[4:120] for word in line.split()}) > 60, "the commands do something"
    assert replayed(ROOT, level) == wanted


@pytest.mark.processes
@pytest.mark.timeout(300)
@pytest.mark.thorough
def test_log_with_an_entry_that_hangs_old_nodes_opens() -> None:
    """To apply it takes several times as long as a node may be silent."""
    with old_cluster("zh", V0_3, nodes=1) as (cluster, _):
        config, heavy = (
            cluster.directory / "cluster.yaml",
            [Range(b"jobs/", b"jobs0", limit=1, order=Field.CREATED)] * 2,
        )
        pid = cluster.status()["n1"]["pid"]
        with Client(config, timeout_s=60) as client:
            for future in client.kv.submit_puts((f"jobs/{number:05}", b"") for number in range(10_000)):
                future.result()
            os.kill(pid, signal.SIGSTOP)  # So that all of them wait behind this put, and form one batch.
            first = client.kv.submit_put("first", b"")
            eventually("it is sent", first.running)
            for number in range(500):
                client.kv.submit_transaction(then=[Put(f"w/{number}"), *heavy])
            os.kill(pid, signal.SIGCONT)
            first.result()
            eventually("the node hangs", lambda: client.status()["n1"] is None)
        for each in [cluster.supervisor(), *cluster.left()]:
            with suppress(ProcessLookupError):
                os.kill(each, signal.SIGKILL)
        eventually("all have ended", lambda: not cluster.left())
        cluster.run("cluster", "up", "--detach", "--timeout", "200", ZRAFT_SUPERVISOR_HUNG_AFTER_MS="3000", **NEW)
        cluster.remember()
        with Client(config, timeout_s=200) as client:
            assert client.kv.put("after", b"") and len(client.kv.list("w/")) == 500
        assert cluster.status()["n1"]["restarts"] == 0
        cluster.run("cluster", "down", **NEW)
