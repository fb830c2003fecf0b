"""A backup of a machine whose snapshot takes long stops no node, and survives the node that makes it."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.awaiting import PATIENCE_S, alive, eventually
from tests.support.cluster_rig import temporary_cluster
from zraft import Client

pytestmark = pytest.mark.processes

MACHINE = """
import os, time
from pathlib import Path

HOLD = Path(__file__).with_name("hold")

class Large:
    def apply(self, command, at):
        return b""

    def query(self, query):
        return b""

    def snapshot(self):
        if HOLD.exists():
            HOLD.with_name(f"held-{os.getpid()}").touch()
        while HOLD.exists():
            time.sleep(0.01)
        return (bytes([number]) * 100_000 for number in range(200))

    def restore(self, chunks):
        b"".join(chunks)
"""


def held(place: Path) -> Iterator[int]:
    return (int(path.name.removeprefix("held-")) for path in place.glob("held-*"))


def test_slow_backup_stops_no_node_and_starts_again_at_the_next_leader() -> None:
    with temporary_cluster("zb") as made:
        (made.place / "own.py").write_text(MACHINE)
        made.run("cluster", "up", "--detach", "--machine", "own:Large", ZRAFT_COMPARISON_EVERY_MS="0")
        made.remember()
        with Client(made.directory / "cluster.yaml", timeout_s=PATIENCE_S) as client:
            client.command("large", b"")
            leader = client.status()[made.leader()]
            (made.place / "hold").touch()
            words = [*made.command, "snapshot", "save", "backup", "--timeout", "2"]
            saving = subprocess.Popen(words, cwd=made.place, env=made.environment)
            made.pids.add(saving.pid)
            (child,) = eventually("the backup has begun", lambda: list(held(made.place)))
            with pytest.raises(subprocess.TimeoutExpired):
                saving.wait(3)
            client.kv.put("meanwhile", b"written")
            assert list(held(made.place)) == [child] != [leader.pid]
            assert client.status()[leader.node].term == leader.term
            made.control_line("kill", leader.node)
            eventually("the child has ended with its node", lambda: not alive(child))
            eventually("another node makes the backup", lambda: len(list(held(made.place))) == 2)
            (made.place / "hold").unlink()
            assert saving.wait(PATIENCE_S) == 0
        made.remember()
        assert "machine   large: 20,000,000 bytes" in made.run("snapshot", "inspect", "backup").stdout
