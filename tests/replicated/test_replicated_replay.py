"""A class that makes another state of its log after a restart is noticed, even if all nodes get it at once."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster_rig import temporary_cluster

PROGRAM = """
import time
import zraft

class Counter(zraft.Replicated):
    value: int = 0
    {more}

    @zraft.command
    def add(self) -> None:
        self.value += {step}

if __name__ == "__main__":
    node = dict(id="n1", peer="ipc://run/p", client="ipc://run/c", events="ipc://run/e")
    with zraft.run_node(dict(nodes=[node], machines=dict(counter=Counter)), "n1") as node:
        with zraft.Client(node.config, timeout_s=30) as client:
            client.machine(Counter).add()
            until = time.monotonic() + {patience_s}
            while True:  # A forked process makes the digests.
                found = [each for each in client.status()["n1"].warnings if "another state" in each]
                if found or time.monotonic() >= until:
                    break
            print(found)
"""


def warnings_of(place: Path, environment: dict[str, str], step: str, more: str = "", patience_s: float = 0) -> str:
    (place / "app.py").write_text(PROGRAM.format(step=step, more=more, patience_s=patience_s))
    return subprocess.check_output([sys.executable, "-B", "app.py"], cwd=place, env=environment, text=True, timeout=90)


@pytest.mark.processes
def test_another_state_after_a_restart_is_warned_of_until_the_class_is_right() -> None:
    with temporary_cluster("zy") as made:
        here = (made.place, made.environment)
        assert warnings_of(*here, "1") == "[]\n"
        for _ in range(2):
            assert "the state machine counter has another state after entry" in warnings_of(*here, "10", patience_s=30)
        right = ("10 if self.at.version > 1 else 1", "version = 2; other: int = 7")
        log = made.place / "log" / "n1.log"
        assert warnings_of(*here, *right) == "[]\n"
        assert log.read_text().count("another state") == 2 and "not checked" not in log.read_text()
        (file,) = made.place.glob("data/n1/digests.json")
        assert "no damage found" in made.run("log", "verify", str(file.parent)).stdout
        file.write_bytes(b"\xff")
        assert warnings_of(*here, *right) == "[]\n"
        assert "digests.json cannot be read" in log.read_text()
