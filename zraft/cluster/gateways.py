"""The gateways that the supervisor runs and restarts: one beside each node whose `http` endpoint is on loopback."""

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from importlib.util import find_spec
from random import Random

from zraft.cluster.nodestate import Backoff, describe_exit
from zraft.cluster.process import NodeProcess
from zraft.config import Config, Node
from zraft.config.endpoints import host_of
from zraft.config.nodelist import has_own_gateway, is_free
from zraft.errors import ConfigError
from zraft.raft.types import NodeId

BACKOFF_MS = 200.0, 10_000.0
REFUSED_MS = 60_000.0
"""Delay after an error that only the user can fix. Each start takes a second of processor time."""
PACKAGES = (
    "fastapi",
    "httptools",
    "prometheus_client",
    "uvicorn",
    "uvloop",
    "ngh2",
    "hpack",
    "google",
    "google.protobuf",
)
"""What the extra ``gateway`` installs."""
HOW_TO_INSTALL = "in the clone of zraft, run: pip install '.[gateway]' (other ways: zraft help systems)"
OPEN_EVERY_S = 0.1
"""How often to try whether a gateway accepts connections."""
OPEN_MS = 30_000
"""How long the supervisor waits for that before it says which gateways are still starting."""
LATE_EVERY_MS = 1_000
"""How often it tries after that."""
_UNUSED_SECTIONS = ("hooks", "storage", "supervisor")
"""A change of these is no reason to restart a gateway."""
STEADY_MS = 10_000
"""After this long, a gateway that ends is started again without a longer delay."""


class _Gateway:
    """The gateway of one node."""

    def __init__(self, node: NodeId, random: Random) -> None:
        self.node = node
        self.process: NodeProcess | None = None
        self.started_ms = 0.0
        self.start_at_ms: float | None = 0.0
        """When to start it; None while it runs."""
        self.backoff = Backoff(*BACKOFF_MS, random)
        self.failure = ""
        """Why it last went down."""
        self.is_outdated = False
        """Whether the file has changed since its start."""


class Gateways:
    """Keeps the gateways running.

    `spawn` starts the gateway of a node, and may raise OSError. `random` draws the jitter of restart delays.
    """

    def __init__(self, spawn: Callable[[NodeId], NodeProcess], log: Callable[[str], None], random: Random) -> None:
        self._spawn, self._log, self._random = spawn, log, random
        self._gateways: dict[NodeId, _Gateway] = {}
        self._is_stopping = False

    def set_nodes(self, nodes: Iterable[Node]) -> None:
        """Add the gateways of new nodes, and end those of nodes that were removed."""
        wanted = [node.id for node in supervised(nodes)]
        for name in self._gateways.keys() - {*wanted}:
            self._end(self._gateways.pop(name))
        for name in wanted:
            self._gateways.setdefault(name, _Gateway(name, self._random))

    def note_changes(self, keys: Iterable[str]) -> None:
        """Remember that the gateways run with old values of these settings."""
        if any(key.partition(".")[0] not in _UNUSED_SECTIONS for key in keys):
            for each in self._gateways.values():
                each.is_outdated = True

    def renew(self, node: NodeId) -> None:
        """Restart the gateway of a node, if it has old settings."""
        each = self._gateways.get(node)
        if each is not None and each.is_outdated:
            each.start_at_ms = None if each.process else 0.0
            self._end(each)

    @property
    def deadline_ms(self) -> float:
        """When to call `tick` next."""
        due = (each.start_at_ms for each in self._gateways.values() if each.start_at_ms is not None)
        return float("inf") if self._is_stopping else min(due, default=float("inf"))

    @property
    def failures(self) -> dict[NodeId, str]:
        """Why each gateway that has failed last went down."""
        return {name: each.failure for name, each in self._gateways.items() if each.failure}

    def tick(self, now_ms: float) -> None:
        """Start the gateways that are due."""
        if self._is_stopping:
            return
        for each in self._gateways.values():
            if each.start_at_ms is None or now_ms < each.start_at_ms:
                continue
            try:
                each.process, each.start_at_ms, each.started_ms = self._spawn(each.node), None, now_ms
                each.is_outdated = False
            except OSError as error:
                self._wait(each, now_ms, f"cannot be started: {error.strerror}")

    def process_of(self, pid: int) -> NodeProcess | None:
        """Return the running gateway with this process id; None if it is none."""
        running = (each.process for each in self._gateways.values() if each.process is not None)
        return next((process for process in running if process.pid == pid), None)

    def handle_exit(self, process: NodeProcess, now_ms: float) -> None:
        """Decide when to start a gateway again whose process has ended and was reaped."""
        each = next(each for each in self._gateways.values() if each.process is process)
        each.process = None
        if self._is_stopping:
            return
        if each.is_outdated:
            each.start_at_ms = now_ms
            return
        assert process.returncode is not None, "only a reaped process has ended"
        reason = describe_exit(process.returncode, process.last_error)
        if process.returncode == ConfigError.exit_code:  # Such as a port in use: only the user can end that.
            self._wait(each, now_ms, reason, REFUSED_MS)
            return
        if now_ms - each.started_ms >= STEADY_MS:
            each.backoff.reset()
        self._wait(each, now_ms, reason)

    def stop(self) -> None:
        """End all gateways, for good."""
        self._is_stopping = True
        for each in self._gateways.values():
            self._end(each)

    def _wait(self, each: _Gateway, now_ms: float, reason: str, delay_ms: float | None = None) -> None:
        delay_ms = delay_ms or each.backoff.next_delay_ms()
        each.start_at_ms, each.failure = now_ms + delay_ms, reason
        self._log(f"the gateway of {each.node} is down ({reason}); starting it again in {delay_ms / 1_000:.1f} s")

    def _end(self, each: _Gateway) -> None:
        if each.process is not None:
            each.process.signal(signal.SIGTERM)


class Announcement:
    """Tells where the gateways listen: when all do or `OPEN_MS` have passed, and again when a late one does."""

    def __init__(self, now_ms: float) -> None:
        self.deadline_ms = now_ms
        """When to call `lines` next."""
        self._patient_until_ms = now_ms + OPEN_MS
        self._shown: list[str] = []

    def lines(self, config: Config, failures: Mapping[NodeId, str], now_ms: float) -> list[str]:
        """Return the new lines to print; see `addresses` for `failures`."""
        if now_ms < self.deadline_ms:
            return []
        is_complete = are_open(config)
        if not is_complete and now_ms < self._patient_until_ms:
            self.deadline_ms = now_ms + OPEN_EVERY_S * 1_000
            return []
        self.deadline_ms = float("inf") if is_complete else now_ms + LATE_EVERY_MS
        before, self._shown = self._shown, addresses(config, failures)
        return [line for line in self._shown if line not in before]


def supervised(nodes: Iterable[Node]) -> list[Node]:
    """Return the nodes whose gateways the supervisor runs.

    It has no certificates or users, so the operator runs all others.
    """
    return [node for node in nodes if node.http and not has_own_gateway(node)]


def describe_unsupervised(config: Config) -> tuple[str, ...]:
    """Return a note if gateways in plain HTTP are left to the operator; one with TLS obviously is."""
    own = supervised(config.nodes)
    left = [node.id for node in config.nodes if node.http and node.http.startswith("http:") and node not in own]
    advice = "run zraft gateway yourself, or its unit: zraft service unit --gateway"
    return (f"the supervisor runs no gateway for {' '.join(left)}, since other hosts could reach it; {advice}",) * bool(
        left
    )


def wait_until_open(config: Config, timeout_s: float) -> None:
    """Wait until all gateways of the supervisor accept connections, or the time is over."""
    until = time.monotonic() + timeout_s
    while not are_open(config) and time.monotonic() < until:
        time.sleep(OPEN_EVERY_S)  # Nothing tells when another process begins to listen.


def are_open(config: Config) -> bool:
    """Return whether all gateways of the supervisor accept connections."""
    return all(map(_is_open, supervised(config.nodes)))


def _is_open(node: Node) -> bool:
    try:
        socket.create_connection(_place(node), timeout=OPEN_EVERY_S).close()
    except OSError:
        return False
    return True


def _place(node: Node) -> tuple[str, int]:
    assert node.http is not None, f"{node.id} has no gateway"
    return host_of(node.http), int(node.http.rpartition(":")[2])


def gateway_command(config: Config, node: NodeId) -> list[str]:
    """Return the command that runs the gateway of a node, which exits when this process does."""
    http = config.node(node).http
    assert http is not None, f"{node} has no gateway"
    return [
        *(sys.executable, "-m", "zraft", "gateway", "--node", node, "--listen", http.partition("://")[2]),
        *("--config", config.path, "--supervised", str(os.getpid())),
    ]


def addresses(config: Config, failures: Mapping[NodeId, str] | None = None) -> list[str]:
    """Return where the supervisor's gateways listen, which are still starting, and which are down for `failures`."""
    nodes, failures = {node: _is_open(node) for node in supervised(config.nodes)}, failures or {}
    found = "  ".join(f"{node.http} ({node.id})" for node, is_open in nodes.items() if is_open)
    closed = [node for node, is_open in nodes.items() if not is_open]
    starting = "  ".join(f"{node.http} ({node.id})" for node in closed if node.id not in failures)
    down = [f"the gateway of {node.id} is down ({failures[node.id]})" for node in closed if node.id in failures]
    lines = found and f"http: {found}", starting and f"gateways are still starting, and will listen at {starting}"
    return [*filter(None, lines), *down]


def check_gateways(config: Config) -> None:
    """Raise `ConfigError` if a gateway could not run: its packages are missing, or its port is in use."""
    nodes = supervised(config.nodes)
    if not nodes:
        return
    for name in PACKAGES:
        if find_spec(name) is None:
            raise ConfigError(f"the gateways need {name}; {HOW_TO_INSTALL}")
    taken: dict[str | None, NodeId] = {}
    for node in nodes:
        host, port = _place(node)
        if (other := taken.setdefault(node.http, node.id)) != node.id:
            raise ConfigError(f"{node.http}: {other} and {node.id} have this http endpoint; give each its own")
        if not is_free(host, 0):
            raise ConfigError(
                f"{node.http}: this host, which runs {node.id} and its gateway, does not have this address"
            )
        if not is_free(host, port):
            raise ConfigError(
                f"{node.http}: the port for the gateway of {node.id} is in use; choose others: --http PORT"
            )
