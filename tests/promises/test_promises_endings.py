"""No process of a stopped cluster is left, neither after Ctrl-C under honcho nor after SIGKILL of `cluster up`."""

import importlib.util
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster
from tests.support.example import shipped_text
from tests.support.executables import write_script
from tests.support.measuring import LIMIT_S, figures, size
from tests.support.sandbox import ROOT, Sandbox

pytestmark = [pytest.mark.processes, pytest.mark.timeout(LIMIT_S)]

GONE_S = 5
SCRIPTS = {
    "with daemons": "setsid sleep 1000 &\n(setsid sleep 1000 &)\nexec sleep 1000",
    "that ignores SIGTERM": "trap '' TERM\nsleep 1000 &\nsleep 1000 &\nexec sleep 1000",
}
"""Leader scripts of three processes each."""
SLEEPERS = 3
GRACE_MS = size(1_000, 4_000)
"""Grace time of scripts. One that ignores SIGTERM runs for so long, so it must be below `GONE_S`."""


# honcho


class Output:
    """The output of a process, read as it arrives."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.lines: list[str] = []
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        self.lines.extend(self._process.stdout)

    def printed(self, text: str) -> None:
        """Wait until a line contains `text`."""
        eventually(f"{text!r} is printed", lambda: any(text in line for line in list(self.lines)), SOON_S)

    def end(self) -> int:
        """Wait until the process and its output have ended; return its exit code."""
        code = self._process.wait(SOON_S)
        self._reader.join(SOON_S)
        return code


def checkout(copy: Path) -> Path:
    """Copy the files that `honcho start` uses; return the path of the configuration."""
    for name in ("config", "scripts"):
        shutil.copytree(ROOT / name, copy / name)
    shutil.copy(ROOT / "Procfile", copy)
    file = copy / "config/cluster.yaml"
    file.write_text(shipped_text())
    (copy / "bin").mkdir()
    write_script(copy / "bin/zraft", f'exec {sys.executable} -m zraft "$@"')
    return file


def test_honcho_ctrl_c_leaves_no_process(place: Sandbox):
    if importlib.util.find_spec("honcho") is None:
        pytest.skip("HONCHO IS MISSING, so `honcho start` was not tested: pip install '.[test]'")
    copy = place.path / "checkout"
    cluster = Cluster(place, file=checkout(copy))
    path = f"{copy / 'bin'}:{os.environ['PATH']}"
    with place.running_command([sys.executable, "-m", "honcho", "start"], copy, PATH=path) as process:
        output = Output(process)
        cluster.await_leader()
        eventually("one leads, and four follow", lambda: roles(cluster) == ["follower"] * 4 + ["leader"], SOON_S)
        cluster.run("kv", "put", "greeting", "hello", "--config", cluster.file)
        assert cluster.run("kv", "get", "greeting", "--config", cluster.file).stdout.strip() == "hello"
        output.printed("cluster ready: ")
        processes = len(place.remains())
        # As a terminal does: the signal reaches the process group, but not children that have left it.
        os.killpg(process.pid, signal.SIGINT)
        began = time.monotonic()
        code = output.end()
        ended_s = time.monotonic() - began
        seconds = place.gone(GONE_S)
    assert not any("Traceback" in line for line in output.lines), "".join(output.lines)
    figures(
        "5 honcho",
        f"{processes} processes; Ctrl-C: honcho ended after {ended_s:.2f} s (exit code {code}), and nothing was left {seconds:.2f} s later",
    )


# SIGKILL


@pytest.mark.parametrize("script", SCRIPTS)
def test_sigkill_of_up_leaves_no_process(cluster: Cluster, place: Sandbox, script: str):
    leader = write_script(place.path / "leader.sh", SCRIPTS[script])
    environment = place.path / "env"
    environment.write_text(f"ZRAFT_HOOKS_GRACE_MS={GRACE_MS}\nZRAFT_HOOKS_STOP_GRACE_MS={GRACE_MS}\n")
    words = cluster.up_words("--leader-script", leader, "--env-file", environment)
    with place.running(*words) as process:
        Output(process).printed("cluster ready: ")
        eventually("everything runs", lambda: settled(place.remains()), SOON_S)
        cluster.control_line("pause", "follower")  # A frozen node cannot notice that its supervisor has ended.
        before = place.remains()
        process.kill()
        seconds = place.gone(GONE_S)
    figures(
        "5 kill -9", f"of `cluster up` with a script {script}: {len(before)} processes, all gone after {seconds:.2f} s"
    )


def roles(cluster: Cluster) -> list[str]:
    return sorted(str(row["role"]) for row in cluster.reports().values())


def settled(processes: dict[int, str]) -> bool:
    """Return whether five nodes with their guards and one script run, and none is between fork and exec."""
    nodes, guards = count(processes, "node run"), count(processes, "guard.py")
    return nodes == guards == len(NODES) and count(processes, "sleep 1000") == SLEEPERS


def count(processes: dict[int, str], words: str) -> int:
    return sum(words in command for command in processes.values())
