"""Runs `zraft cluster` commands in a temporary directory, and kills all processes that a failed test leaves behind."""

import json
import re
import signal
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.awaiting import PATIENCE_S, alive, eventually
from tests.sandbox import ROOT, ZRAFT, clean_environment, kill_all, sandbox
from zraft import linux

__all__ = ["ROOT", "ZRAFT", "Clusters", "lent"]


class Clusters:
    """Runs commands in one working directory, whose `.zraft` is the run directory."""

    def __init__(self, place: Path) -> None:
        self.place = place
        self.directory = place / ".zraft"
        self.environment = clean_environment(place) | {"XDG_RUNTIME_DIR": str(place)}
        self.zraft = ZRAFT
        """The command."""
        self.pids: set[int] = set()
        """All processes of the cluster seen so far."""
        self.foreground: subprocess.Popen[str] | None = None
        self.lines: list[str] = []
        """Output of `zraft cluster up` in the foreground."""

    def run(self, *words: str, code: int | None = 0, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run `zraft WORDS`; check that it prints no traceback, and its exit code unless `code` is None."""
        done = subprocess.run(
            [*self.zraft, *words],
            cwd=self.place,
            env=self.environment | environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert code in (None, done.returncode), (words, done)
        assert "Traceback" not in done.stderr, done.stderr
        if done.returncode not in (0, 130):
            assert done.stderr.startswith("zraft: "), done.stderr
            errors = [line for line in done.stderr.splitlines() if not line.startswith("zraft: note: ")]
            assert len(errors) == 1, done.stderr
        return done

    def say(self, *words: str) -> str:
        """Return the one line that `zraft cluster WORDS` prints."""
        lines = self.run("cluster", *words).stdout.splitlines()
        assert len(lines) == 1, lines
        return lines[0]

    def up(self, *words: str, output: int = subprocess.PIPE) -> None:
        """Run `zraft cluster up WORDS` in the foreground; read its output unless that goes to the descriptor `output`."""
        self.lines = []
        self.foreground = subprocess.Popen(
            [*self.zraft, "cluster", "up", *words],
            cwd=self.place,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        if output == subprocess.PIPE:
            threading.Thread(target=self._read, daemon=True).start()

    def ready(self, *words: str) -> str:
        """Run `zraft cluster up WORDS` in the foreground; return the line that says that it is ready."""
        self.up(*words)
        line: str = self.printed("cluster ready: ")
        self.remember()
        return line

    def _read(self) -> None:
        assert self.foreground is not None and self.foreground.stdout is not None
        for line in self.foreground.stdout:
            self.lines.append(line.rstrip("\n"))

    def printed(self, text: str) -> str:
        line: str = eventually(f"{text!r} is printed", lambda: next((x for x in self.lines if text in x), None))
        return line

    def end(self, number: int = signal.SIGINT) -> int:
        """Send a signal to the process in the foreground; return its exit code."""
        assert self.foreground is not None
        self.remember()
        self.foreground.send_signal(number)
        return self.foreground.wait(PATIENCE_S)

    def status(self) -> dict[str, dict[str, Any]]:
        """Return the rows of `zraft cluster status --json` by node."""
        answer = json.loads(self.run("cluster", "status", "--json").stdout)
        assert set(answer) == {"cluster", "nodes"}
        rows = {row["node"]: row for row in answer["nodes"]}
        self.pids |= {row[key] for row in rows.values() for key in ("pid", "guard_pid") if row[key]}
        return rows

    def leader(self) -> str:
        """Wait until one node leads and all other running nodes follow it in its term; return the leader."""
        return eventually("one node leads, and all others follow it", self._leader)

    def _leader(self) -> str | None:
        running = [row for row in self.status().values() if row["state"] == "running"]
        leaders = [row["node"] for row in running if row["role"] == "leader"]
        roles = sorted(str(row["role"]) for row in running)
        same = len({row["term"] for row in running}) == 1
        return leaders[0] if same and roles == ["follower"] * (len(running) - 1) + ["leader"] else None

    def supervisor(self) -> int:
        """Return the process id of the supervisor."""
        found = re.search(r"supervisor (\d+)\)", self.run("cluster", "status").stdout)
        assert found is not None
        return int(found[1])

    def remember(self) -> None:
        """Add all current processes of the cluster to `pids`."""
        root = self.foreground.pid if self.foreground else self.supervisor()
        self.pids |= {root, *linux.descendants(root)}

    def left(self) -> list[int]:
        """Return the processes in `pids` that are still running."""
        return [pid for pid in self.pids if alive(pid)]

    def end_whole(self, nodes: int) -> None:
        """Stop the detached cluster; check that all nodes were running, and that no process is left."""
        self.remember()
        assert self.say("down") == f"{nodes} nodes stopped; no process of the cluster is left"
        assert self.left() == []

    def destroy(self) -> None:
        """Kill all remaining processes."""
        kill_all(self.place, self.pids)
        if self.foreground is not None:
            self.foreground.wait(PATIENCE_S)


@contextmanager
def lent(prefix: str) -> Iterator[Clusters]:
    """Yield a temporary directory with a path short enough for sockets; kill its processes after the block."""
    with sandbox(prefix) as place:
        made = Clusters(place)
        try:
            yield made
        finally:
            made.destroy()
