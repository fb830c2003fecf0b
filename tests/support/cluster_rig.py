"""The rig for real clusters: it runs `zraft cluster` in a sandbox, injects faults, and asks the nodes."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple, Self

import msgspec

from tests.support.awaiting import FINE_PAUSE_S, PATIENCE_S, SOON_S, alive, eventually
from tests.support.pipes import read_lines
from tests.support.sandbox import ZRAFT, Sandbox, children, is_exiting, kill_all, sandbox
from tests.support.short_commands import as_text, run_zraft
from zraft import Client, config
from zraft.client.transport.status import ask, ask_nodes
from zraft.config import Config
from zraft.errors import Unavailable
from zraft.raft.types import NodeId
from zraft.supervisor.control import ControlClient, Reply, listens
from zraft.wire.requests import Outcome, Status, StatusRequest, TransferRequest
from zraft.wire.voters import unregistered_voters

NODES = ("n1", "n2", "n3", "n4", "n5")
COMMAND_S = 90
"""Time limit of one command."""
NO_ERRORS = ("zraft: note: ", "zraft: warning: ")


class Led(NamedTuple):
    """A leader and its term."""

    node: NodeId
    term: int


class Cluster:
    """A cluster of real nodes, which `up` or `ready` starts.

    Parameters
    ----------
    box
        Where its commands run.
    directory
        The run directory, which `zraft cluster` then gets as ``--dir``. By default, commands find ``.zraft``.
    file
        The configuration; by default that of the run directory.
    """

    def __init__(self, box: Sandbox, directory: Path | None = None, file: Path | None = None) -> None:
        self.sandbox = box
        self.place = box.path
        self.directory = directory or box.path / ".zraft"
        self.file = file or self.directory / "cluster.yaml"
        self._dir_option = ["--dir", str(directory)] if directory else []
        self.command = ZRAFT
        """The words that stand for `zraft`."""
        self.pids: set[int] = set()
        """All processes of the cluster seen so far."""
        self.foreground: subprocess.Popen[str] | None = None
        self.lines: list[str] = []
        """Output of `zraft cluster up` in the foreground."""
        self._adopted = ExitStack()

    @classmethod
    def at(cls, place: Path) -> Self:
        """Return a cluster in an existing directory; the caller must `destroy` it."""
        return cls(Sandbox(place, XDG_RUNTIME_DIR=str(place)))

    @property
    def environment(self) -> dict[str, str]:
        """The variables of the next commands."""
        return self.sandbox.environment

    @environment.setter
    def environment(self, variables: dict[str, str]) -> None:
        self.sandbox.environment = variables

    # Through commands, as a user does it.

    def run(self, *words: str | Path, code: int | None = 0, **environment: str) -> subprocess.CompletedProcess[str]:
        """Run `zraft WORDS`; check that it prints no traceback, and its exit code unless `code` is None.

        A short command runs inside this process; see `short_commands.py`.
        """
        variables = self.environment | environment
        done = as_text(run_zraft(words, cwd=self.place, env=variables, command=self.command, timeout_s=COMMAND_S))
        assert code in (None, done.returncode), (words, done)
        assert "Traceback" not in done.stderr, done.stderr
        if done.returncode not in (0, 130):
            assert done.stderr.startswith("zraft: "), done.stderr
            errors = [line for line in done.stderr.splitlines() if not line.startswith(NO_ERRORS)]
            assert len(errors) == 1, done.stderr
        return done

    def control(self, *words: str | Path) -> str:
        """Run `zraft cluster WORDS`, which must succeed; return what it prints."""
        return self.run("cluster", *words, *self._dir_option).stdout

    def control_line(self, *words: str) -> str:
        """Return the one line that `zraft cluster WORDS` prints."""
        lines = self.control(*words).splitlines()
        assert len(lines) == 1, lines
        return lines[0]

    def up(self, *words: str | Path, nodes: int = len(NODES)) -> None:
        """Start the cluster in the background, and wait until it is ready."""
        self.run(*self.up_words("--detach", *words, nodes=nodes))

    def up_words(self, *words: str | Path, nodes: int = len(NODES)) -> list[str | Path]:
        """Return the arguments of `zraft` that start the cluster."""
        return ["cluster", "up", "--nodes", str(nodes), *self._dir_option, *words]

    def up_in_foreground(self, *words: str, output: int = subprocess.PIPE) -> None:
        """Run `zraft cluster up WORDS` in the foreground; read its output unless that goes to the descriptor `output`."""
        self.in_foreground([*self.command, "cluster", "up", *words, *self._dir_option], output)

    def in_foreground(self, command: list[str], output: int = subprocess.PIPE, **environment: str) -> None:
        """Do the same for any command that starts the cluster."""
        self.lines = []
        self.foreground = subprocess.Popen(
            command,
            cwd=self.place,
            env=self.environment | environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        self.adopt(self.foreground)
        if output == subprocess.PIPE:
            read_lines(self.foreground, self.lines.append)

    def ready(self, *words: str) -> str:
        """Run `zraft cluster up WORDS` in the foreground; return the line that says that it is ready."""
        self.up_in_foreground(*words)
        line: str = self.printed("cluster ready: ")
        self.remember()
        return line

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
        answer = json.loads(self.control("status", "--json"))
        assert set(answer) == {"cluster", "nodes"}
        rows = {row["node"]: row for row in answer["nodes"]}
        self.pids |= {row[key] for row in rows.values() for key in ("pid", "guard_pid") if row[key]}
        return rows

    def reports(self) -> dict[NodeId, dict[str, Any]]:
        """Return the rows of `zraft status --json` by node."""
        answer = json.loads(self.run("status", "--json", "--config", self.file).stdout)
        return {row["node"]: row for row in answer["nodes"]}

    def kill(self, *nodes: NodeId) -> None:
        """Send SIGKILL to nodes; to all running ones if none is named."""
        rows = self.status()
        pids = [rows[node]["pid"] for node in nodes or rows]
        for pid in pids:
            if pid is not None:
                os.kill(pid, signal.SIGKILL)

    def leader(self) -> str:
        """Wait until one node leads, and all other running nodes follow it and may vote; return the leader."""
        return eventually("one node leads, and all others follow it", self._leader)

    def _leader(self) -> str | None:
        reply = self._ask_supervisor()
        rows = self.status().values() if reply is None else reply.result["nodes"]
        self.pids |= {row[key] for row in rows for key in ("pid", "guard_pid") if row[key]}
        running = [row for row in rows if row["state"] == "running"]
        leaders = [row["node"] for row in running if row["role"] == "leader"]
        roles = sorted(str(row["role"]) for row in running)
        same = len({row["term"] for row in running}) == 1
        if not same or roles != ["follower"] * (len(running) - 1) + ["leader"]:
            return None
        return leaders[0] if reply is None or self._is_ready() else None

    def _is_ready(self) -> bool:
        """Return whether the supervisor would let `zraft cluster up` return within a second."""
        try:
            self._ask_supervisor("wait", timeout_s=1)
        except Unavailable:
            return False
        return True

    def _ask_supervisor(self, verb: str = "status", timeout_s: float = PATIENCE_S) -> Reply | None:
        """Return the supervisor's answer; None if its socket is not at the usual place."""
        if not listens(endpoint := f"ipc://{self.directory}/run/supervisor.sock"):
            return None
        with ControlClient(endpoint) as control:
            return control.ask(verb, timeout_s=timeout_s)

    def supervisor(self) -> int:
        """Return the process id of the supervisor."""
        if (reply := self._ask_supervisor()) is not None:
            return reply.pid
        found = re.search(r"supervisor (\d+)\)", self.control("status"))
        assert found is not None
        return int(found[1])

    def remember(self) -> None:
        """Add all current processes of the cluster to `pids`."""
        root = self.foreground.pid if self.foreground else self.supervisor()
        self.pids |= {root, *children(root, recursive=True)}

    def left(self) -> list[int]:
        """Return the processes in `pids` that are still running.

        ``cluster down`` returns when the kernel closes the supervisor's files, a moment before it marks the process as ended.
        """
        return [pid for pid in self.pids if alive(pid) and not is_exiting(pid)]

    def stop_and_check(self, nodes: int) -> None:
        """Stop the detached cluster; check that all nodes were running, and that no process is left."""
        self.remember()
        assert self.control_line("down") == f"{nodes} nodes stopped; no process of the cluster is left"
        assert self.left() == []

    def adopt[Output: (str, bytes)](self, process: subprocess.Popen[Output]) -> subprocess.Popen[Output]:
        """Let `destroy` kill a process that the test has started, wait for it, and close its pipes; return it."""
        self._adopted.enter_context(process)
        self._adopted.callback(process.kill)
        return process

    def destroy(self) -> None:
        """Kill all remaining processes."""
        kill_all(self.place, self.pids)
        self._adopted.close()

    # Without the start-up time of a command, for waiting and measuring.

    @cached_property
    def config(self) -> Config:
        """The configuration at the first use, independent of the environment variables of the test."""
        return config.load(self.file, env={})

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

    def await_leader(self, nodes: int = len(NODES)) -> Led:
        """Wait until `nodes` nodes answer, one leads, and all others follow it and may vote; return the leader."""
        return eventually(f"{nodes} nodes agree on a leader", lambda: self.agreed(nodes), SOON_S, pause_s=FINE_PAUSE_S)

    def agreed(self, nodes: int) -> Led | None:
        """Return the leader if `nodes` nodes answer and agree on it; else None."""
        statuses = self.statuses()
        roles = sorted(str(status.role) for status in statuses.values())
        said = {(status.leader, status.term) for status in statuses.values()}
        if roles != ["follower"] * (nodes - 1) + ["leader"] or len(said) != 1:
            return None
        leader, term = said.pop()
        if leader is None or unregistered_voters(statuses, statuses[leader]):
            return None
        return Led(leader, term)


@contextmanager
def temporary_cluster(prefix: str) -> Iterator[Cluster]:
    """Yield a cluster in a new sandbox, not yet started; kill its processes after the block."""
    with sandbox(prefix) as place:
        made = Cluster.at(place)
        try:
            yield made
        finally:
            made.destroy()
