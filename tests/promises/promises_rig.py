"""Runs clusters of real nodes with `zraft` commands, injects faults, and measures from outside."""

import contextlib
import json
import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeVar

import msgspec

from tests.awaiting import FINE_PAUSE_S, SOON_S, eventually
from tests.sandbox import ZRAFT, clean_environment, kill_all, proc_file, processes_of
from zraft import Client, config
from zraft.client.transport.status import ask, ask_nodes
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.wire.requests import Outcome, Status, StatusRequest, TransferRequest

SOAK = os.environ.get("ZRAFT_SOAK") == "1"
"""Whether tests run at full size, instead of the size for continuous integration."""
LIMIT_S = 1_200 if SOAK else 240
"""Time limit of one test."""
NODES = ("n1", "n2", "n3", "n4", "n5")

Size = TypeVar("Size")


def size(ci: Size, full: Size) -> Size:
    """Return the size for this run."""
    return full if SOAK else ci


def figures(promise: str, text: str) -> None:
    """Print a line with measurements; pytest shows it with ``-s``."""
    print(f"\n[{promise}] {text}", flush=True)


def median(values: list[float]) -> float:
    """Return the median."""
    return sorted(values)[len(values) // 2]


def percentile(values: list[float], part: int) -> float:
    """Return the value that `part` percent of all do not exceed."""
    return sorted(values)[max(0, -(-len(values) * part // 100) - 1)]


class Led(NamedTuple):
    """A leader and its term."""

    node: NodeId
    term: int


class Place:
    """A temporary directory that finds all processes started in it, and their descendants."""

    def __init__(self, path: Path) -> None:
        self.path = path
        temporary = path / "tmp"
        temporary.mkdir()
        self.environment = clean_environment(path) | {"TMPDIR": str(temporary)}
        self.environment.pop("PYTHONUNBUFFERED", None)  # It would hide a missing flush.

    @contextlib.contextmanager
    def running(self, *words: str | Path) -> Iterator[subprocess.Popen[str]]:
        """Run `zraft WORDS`."""
        with self.running_command([*ZRAFT, *map(str, words)], self.path) as process:
            yield process

    @contextlib.contextmanager
    def running_command(
        self, command: list[str], directory: Path, **environment: str
    ) -> Iterator[subprocess.Popen[str]]:
        """Run a command in a new session with its output in a pipe; kill it after the block if it is still running."""
        process = subprocess.Popen(
            command,
            cwd=directory,
            env=self.environment | environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        try:
            yield process
        except BaseException:
            self.clear()  # Remaining children hold the pipe open and would block its reader.
            raise
        finally:
            process.kill()
            process.wait()
            assert process.stdout is not None
            process.stdout.close()

    def zraft(self, *words: str | Path) -> str:
        """Run `zraft WORDS`, which must succeed; return its output."""
        with self.running(*words) as process:
            output, _ = process.communicate(timeout=90)
        assert process.returncode == 0, f"zraft {' '.join(map(str, words))}: exit code {process.returncode}: {output}"
        return output

    def remains(self) -> dict[int, str]:
        """Return the running processes that were started here, directly or not, with their command lines."""
        return {pid: _command(pid) for pid in processes_of(self.path)}

    def gone(self, within_s: float) -> float:
        """Wait until no process is left; return how many seconds it took."""
        began = time.monotonic()
        eventually(lambda: f"no process is left of {self.remains()}", lambda: not self.remains(), within_s)
        return time.monotonic() - began

    def log_lines(self) -> list[str]:
        """Return the log lines of all nodes by time."""
        lines = [line for file in self.path.rglob("n?.log") for line in file.read_text().splitlines()]
        return sorted(lines)

    def clear(self) -> dict[int, str]:
        """Kill all remaining processes, and those that they start in the meantime; return them."""
        found = self.remains()
        kill_all(self.path)
        return found


class Cluster:
    """Five nodes in a run directory, or those of a configuration.

    Parameters
    ----------
    place
        Where its processes start.
    file
        A configuration; that of the run directory ``r`` unless given.
    """

    def __init__(self, place: Place, file: Path | None = None) -> None:
        self.place = place
        self.directory = place.path / "r"
        self.file = file or self.directory / "cluster.yaml"
        self._config: Config | None = None

    @property
    def config(self) -> Config:
        """The configuration, independent of the environment variables of the test."""
        if self._config is None:
            self._config = config.load(self.file, env={})
        return self._config

    def up(self, *words: str | Path, nodes: int = len(NODES)) -> str:
        """Run `zraft cluster up --detach`; return its last line."""
        return self.place.zraft(*self.up_words(*words, nodes=nodes), "--detach").splitlines()[-1]

    def up_words(self, *words: str | Path, nodes: int = len(NODES)) -> list[str | Path]:
        """Return the arguments of `zraft` that start the cluster."""
        return ["cluster", "up", "--nodes", str(nodes), "--dir", self.directory, *words]

    def say(self, verb: str, *words: str) -> str:
        """Run `zraft cluster VERB`; return what it prints."""
        return self.place.zraft("cluster", verb, *words, "--dir", self.directory).strip()

    def processes(self) -> dict[NodeId, dict[str, Any]]:
        """Return the rows of `zraft cluster status --json` by node."""
        return {row["node"]: row for row in json.loads(self.say("status", "--json"))["nodes"]}

    def told(self) -> dict[NodeId, dict[str, Any]]:
        """Return the rows of `zraft status --json` by node."""
        answer = json.loads(self.place.zraft("status", "--json", "--config", self.file))
        return {row["node"]: row for row in answer["nodes"]}

    def kill(self, *nodes: NodeId) -> None:
        """Send SIGKILL to nodes; to all running ones if none is named."""
        rows = self.processes()
        pids = [rows[node]["pid"] for node in nodes or rows]
        for pid in pids:
            if pid is not None:
                os.kill(pid, signal.SIGKILL)

    # Without the start-up time of a command, for waiting and measuring.

    def client(self, timeout_s: float = 60) -> Client:
        """Open a client."""
        return Client(config=self.config, timeout_s=timeout_s)

    def statuses(self, *nodes: NodeId, wait_s: float = 0.5) -> dict[NodeId, Status]:
        """Return the status of nodes, by default of all; nodes that do not answer in time are missing."""
        replies = ask_nodes(self.config, StatusRequest, nodes=nodes or None, timeout_s=wait_s)
        return {name: msgspec.convert(reply.result, Status) for name, reply in replies.items() if reply is not None}

    def newer(self, after: Led) -> Led | None:
        """Return the leader of the newest term after `after`, as reported by the other nodes; else None."""
        others = [node.id for node in self.config.nodes if node.id != after.node]  # The former leader may be paused.
        said = [Led(s.leader, s.term) for s in self.statuses(*others).values() if s.leader is not None]
        return max((led for led in said if led.term > after.term), key=lambda led: led.term, default=None)

    def led(self, after: Led) -> Led:
        """Wait for a leader of a newer term than `after`; return it."""
        return eventually(f"there is a leader after {after}", lambda: self.newer(after), SOON_S, pause_s=FINE_PAUSE_S)

    def transfer(self, led: Led) -> None:
        """Ask the leader to transfer leadership to any other node."""
        end = {led.node: self.config.node(led.node).client}
        reply = ask(self.config.cluster_id, end, TransferRequest, 5)[led.node]
        assert reply is not None and reply.outcome in (Outcome.DONE, Outcome.REFUSED), reply

    def whole(self, nodes: int = len(NODES)) -> Led:
        """Wait until `nodes` nodes answer, one leads, and all others follow it; return the leader."""
        return eventually(f"{nodes} nodes agree on a leader", lambda: self._agreed(nodes), SOON_S, pause_s=FINE_PAUSE_S)

    def _agreed(self, nodes: int) -> Led | None:
        statuses = self.statuses()
        roles = sorted(str(status.role) for status in statuses.values())
        said = {(status.leader, status.term) for status in statuses.values()}
        if roles != ["follower"] * (nodes - 1) + ["leader"] or len(said) != 1:
            return None
        leader, term = said.pop()
        return Led(leader, term) if leader is not None else None


class Worker(threading.Thread):
    """A thread that repeats a step until the end of the block, which then raises its error."""

    def __init__(self, step: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._step = step
        self._stopping = threading.Event()
        self._failure: BaseException | None = None

    def run(self) -> None:
        """Repeat the step."""
        try:
            while not self._stopping.is_set():
                self._step()
        except BaseException as error:  # noqa: BLE001 - raised again by __exit__
            self._failure = error

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self.join(SOON_S + 60)
        assert not self.is_alive(), "a worker does not stop"
        if self._failure is not None:
            raise self._failure


def _command(pid: int) -> str:
    return proc_file(pid, "cmdline").replace(b"\0", b" ").decode(errors="replace") or "(ended)"
