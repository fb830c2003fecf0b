"""The gateways that the supervisor runs and restarts: one beside each node whose `http` endpoint is on loopback.

A gateway takes about a second of processor time to load, and more memory than its node. Most people use only one. So
the supervisor listens on all their ports itself, starts the first gateway, and lets the others wait until a client
connects. A gateway inherits its socket, with the connections that wait there.

Any connection starts a waiting gateway. So zraft's own commands ask the supervisor about it, and never try its port.
"""

import os
import shlex
import signal
import socket
import sys
import time
from collections.abc import Callable, Collection, Iterable
from enum import StrEnum
from importlib.util import find_spec
from random import Random

from zraft.config import Config, Node
from zraft.config.endpoints import host_of
from zraft.config.node_list import has_own_gateway
from zraft.errors import ConfigError
from zraft.raft.types import NodeId
from zraft.supervisor.node_state import Backoff, describe_exit
from zraft.supervisor.process import NodeProcess
from zraft.system import ports
from zraft.system.descriptors import is_readable

BACKOFF_MS = 200.0, 10_000.0
"""The shortest and the longest delay before a gateway is restarted."""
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
"""The packages of the extra ``gateway`` without which a gateway cannot start."""
SERVING = "gateway: "
"""The beginning of the line that a gateway prints once it serves."""
OPEN_EVERY_S = 0.1
"""How often to try whether a gateway accepts connections."""
OPEN_MS = 30_000
"""How long to wait for a gateway before a line says that it is still starting."""
_UNUSED_SECTIONS = ("hooks", "storage", "supervisor")
"""A change of these is no reason to restart a gateway."""
STEADY_MS = 10_000
"""After a gateway has run for this long, its backoff starts from the shortest delay again."""


class GatewayState(StrEnum):
    """What ``zraft cluster status`` says of a gateway."""

    WAITING = "waiting"
    """It has no process yet. The supervisor holds its port, and starts it at the first connection."""
    STARTING = "starting"
    RUNNING = "running"
    DOWN = "down"
    """It has exited or could not be started, and has no new process yet."""


class _Gateway:
    """The gateway of one node.

    Its life: it `is_new` until the supervisor opens its `listener`. At `start_at_ms`, or when a client connects, it
    gets a `process`, which takes the listener over. It `serves` once that process says so. When the process exits,
    `failure` says why, and `start_at_ms` has the time of the next start.
    """

    def __init__(self, node: Node, random: Random) -> None:
        self.node = node
        self.process: NodeProcess | None = None
        self.started_ms = 0.0
        self.start_at_ms: float | None = 0.0
        """When to start it; None while it runs, or waits for a client."""
        self.is_new = True
        """Whether the supervisor has yet to listen on its port."""
        self.listener: socket.socket | None = None
        """The socket that the supervisor keeps for it until it is started."""
        self.is_open = False
        """Whether its port takes connections, also if they have to wait."""
        self.serves = False
        """Whether its process has printed the `SERVING` line."""
        self.backoff = Backoff(*BACKOFF_MS, random)
        self.failure = ""
        """Why it last went down."""
        self.is_outdated = False
        """Whether the file has changed since its start."""

    @property
    def state(self) -> GatewayState:
        if self.process is not None:
            return GatewayState.RUNNING if self.serves else GatewayState.STARTING
        if self.listener is not None:
            return GatewayState.WAITING
        return GatewayState.DOWN if self.failure else GatewayState.STARTING

    def close_listener(self) -> None:
        if self.listener is not None:
            self.listener.close()
        self.listener = None


class Gateways:
    """Keeps the gateways running.

    `spawn` starts the gateway of a node, with the descriptor of its listening socket if it has one, and may raise
    OSError. `random` draws the jitter of restart delays.
    """

    def __init__(
        self, spawn: Callable[[NodeId, int | None], NodeProcess], log: Callable[[str], None], random: Random
    ) -> None:
        self._spawn = spawn
        self._log = log
        self._random = random
        self._gateways: dict[NodeId, _Gateway] = {}
        self._is_stopping = False

    def set_nodes(self, nodes: Iterable[Node]) -> None:
        """Add the gateways of new nodes, and end those of nodes that were removed."""
        wanted = {node.id: node for node in supervised(nodes)}
        for name in self._gateways.keys() - wanted.keys():
            self._end(self._gateways.pop(name))
        for name, node in wanted.items():
            gateway = self._gateways.setdefault(name, _Gateway(node, self._random))
            if gateway.listener is not None and gateway.node.http != node.http:
                gateway.close_listener()
                gateway = self._gateways[name] = _Gateway(node, self._random)
            gateway.node = node

    def note_changes(self, keys: Iterable[str]) -> None:
        """Remember that the gateways run with old values of these settings."""
        if any(key.partition(".")[0] not in _UNUSED_SECTIONS for key in keys):
            for each in self._gateways.values():
                each.is_outdated = True

    def renew(self, node: NodeId) -> None:
        """Restart the gateway of a node, if it has old settings."""
        gateway = self._gateways.get(node)
        if gateway is not None and gateway.is_outdated and gateway.listener is None:
            # Without a process, start it at once. Otherwise `handle_exit` does that, when the process has ended.
            gateway.start_at_ms = None if gateway.process else 0.0
            self._end(gateway)

    @property
    def deadline_ms(self) -> float:
        """When to call `tick` next, unless one of the `listeners` is readable or a gateway prints."""
        due = [each.start_at_ms for each in self._gateways.values() if each.start_at_ms is not None]
        return float("inf") if self._is_stopping else min(due, default=float("inf"))

    @property
    def listeners(self) -> set[int]:
        """The descriptors of the sockets whose gateways are not started yet."""
        return {each.listener.fileno() for each in self._gateways.values() if each.listener is not None}

    @property
    def is_settled(self) -> bool:
        """Whether the start is over: one gateway serves, or all that were started have failed."""
        gateways = [each for each in self._gateways.values() if each.state is not GatewayState.WAITING]
        return any(each.serves for each in gateways) or all(each.failure for each in gateways)

    @property
    def are_open(self) -> bool:
        """Whether no gateway is down or still starting."""
        return self.is_settled and all(each.is_open for each in self._gateways.values())

    def describe(self, node: NodeId) -> dict[str, str]:
        """Return the state of a node's gateway and why it is down, for its row in the status; empty if it has none."""
        gateway = self._gateways.get(node)
        if gateway is None:
            return {}
        return {
            "gateway": gateway.state.value,
            "gateway_reason": gateway.failure if gateway.state is GatewayState.DOWN else "",
        }

    def lines(self) -> list[str]:
        """Return where the gateways listen, which are still starting, and which are down."""
        gateways = self._gateways.values()
        is_settled = self.is_settled
        opened = [each.node for each in gateways if each.is_open and is_settled]
        closed = [each for each in gateways if each.node not in opened]
        return [
            *_address_lines(opened, [each.node for each in closed if not each.failure]),
            *(f"the gateway of {each.node.id} is down ({each.failure})" for each in closed if each.failure),
        ]

    def tick(self, now_ms: float) -> None:
        """Listen on the ports of new gateways, and start those that are due or have a client."""
        if self._is_stopping:
            return
        for position, gateway in enumerate(self._gateways.values()):
            if gateway.is_new:
                self._listen(gateway, waits_for_client=position > 0)
        for gateway in self._gateways.values():
            is_due = gateway.start_at_ms is not None and now_ms >= gateway.start_at_ms
            has_client = gateway.listener is not None and is_readable(gateway.listener.fileno(), 0)
            if is_due or has_client:
                self._start(gateway, now_ms)

    def _listen(self, gateway: _Gateway, *, waits_for_client: bool) -> None:
        """Open the port of a new gateway. With `waits_for_client`, only a connection starts the gateway."""
        gateway.is_new = False
        try:
            gateway.listener = ports.listen(*_host_and_port(gateway.node))
        except OSError:
            return  # The gateway is started at once. It tries the port itself, and says why that fails.
        gateway.is_open = True
        if waits_for_client:
            gateway.start_at_ms = None

    def _start(self, gateway: _Gateway, now_ms: float) -> None:
        try:
            gateway.process = self._spawn(
                gateway.node.id, None if gateway.listener is None else gateway.listener.fileno()
            )
            gateway.start_at_ms = None
            gateway.started_ms = now_ms
            gateway.is_outdated = False
        except OSError as error:
            gateway.is_open = False
            self._back_off(gateway, now_ms, f"cannot be started: {error.strerror}")
        gateway.close_listener()  # The port of a gateway that is down must refuse clients, so that they try another.

    def handle_output(self, node: NodeId, line: str) -> None:
        """Take in a line that the gateway of a node has printed."""
        gateway = self._gateways.get(node)
        if gateway is not None and gateway.process is not None and line.startswith(SERVING):
            gateway.serves = True
            gateway.is_open = True

    def process_of(self, pid: int) -> NodeProcess | None:
        """Return the running gateway with this process id; None if it is none."""
        running = (each.process for each in self._gateways.values() if each.process is not None)
        return next((process for process in running if process.pid == pid), None)

    def handle_exit(self, process: NodeProcess, now_ms: float) -> None:
        """Schedule the restart of a gateway whose process has exited and was reaped."""
        gateway = next(gateway for gateway in self._gateways.values() if gateway.process is process)
        gateway.process = None
        gateway.serves = False
        gateway.is_open = False
        if self._is_stopping:
            return
        if gateway.is_outdated:
            gateway.start_at_ms = now_ms
            return
        assert process.returncode is not None, "only a reaped process has ended"
        reason = describe_exit(process.returncode, process.last_error)
        if process.returncode == ConfigError.exit_code:  # Such as a port in use: only the user can fix that.
            self._back_off(gateway, now_ms, reason, REFUSED_MS)
            return
        if now_ms - gateway.started_ms >= STEADY_MS:
            gateway.backoff.reset()
        self._back_off(gateway, now_ms, reason)

    def stop(self) -> None:
        """End all gateways, for good."""
        self._is_stopping = True
        for each in self._gateways.values():
            self._end(each)

    def _back_off(self, gateway: _Gateway, now_ms: float, reason: str, delay_ms: float | None = None) -> None:
        """Log that a gateway is down, and schedule its next start."""
        delay_ms = delay_ms or gateway.backoff.next_delay_ms()
        gateway.start_at_ms = now_ms + delay_ms
        gateway.failure = reason
        self._log(f"the gateway of {gateway.node.id} is down ({reason}); starting it again in {delay_ms / 1_000:.1f} s")

    def _end(self, gateway: _Gateway) -> None:
        gateway.close_listener()
        if gateway.process is not None:
            gateway.process.signal(signal.SIGTERM)


class Announcement:
    """Tells where the gateways listen: when the first one serves or `OPEN_MS` have passed, and again for late ones."""

    def __init__(self, now_ms: float) -> None:
        self.deadline_ms = now_ms + OPEN_MS
        """When to call `lines` even if no gateway has changed."""
        self._shown: list[str] | None = None
        """The lines of the last announcement; None before the first."""
        self._is_complete = False
        """Whether all gateways were announced as open, so that nothing more is printed."""

    def lines(self, gateways: Gateways, now_ms: float) -> list[str]:
        """Return the new lines to print."""
        if self._shown is None and not gateways.is_settled and now_ms < self.deadline_ms:
            return []
        if self._is_complete:
            return []
        self._is_complete = gateways.are_open
        self.deadline_ms = float("inf")
        before = self._shown or []
        self._shown = gateways.lines()
        return [line for line in self._shown if line not in before]


def supervised(nodes: Iterable[Node]) -> list[Node]:
    """Return the nodes whose gateways the supervisor runs.

    The supervisor has no certificates or users to give them, so the operator runs all others.
    """
    return [node for node in nodes if node.http and not has_own_gateway(node)]


def describe_unsupervised(config: Config) -> tuple[str, ...]:
    """Return a note on the plain HTTP gateways that the operator must run. For one with TLS, that is obvious."""
    own = supervised(config.nodes)
    left = [node.id for node in config.nodes if node.http and node.http.startswith("http:") and node not in own]
    if not left:
        return ()
    advice = "run zraft gateway yourself, or its unit: zraft service unit --gateway"
    return (f"the supervisor runs no gateway for {' '.join(left)}, since other hosts could reach it; {advice}",)


def wait_until_open(config: Config, timeout_s: float) -> None:
    """Wait until all gateways of the supervisor accept connections, or the time is over.

    This connects to their ports, so it also starts the gateways that wait for a client.
    """
    until = time.monotonic() + timeout_s
    while not all(map(_is_open, supervised(config.nodes))) and time.monotonic() < until:
        time.sleep(OPEN_EVERY_S)  # Nothing tells when another process begins to listen.


def _is_open(node: Node) -> bool:
    return ports.answers(*_host_and_port(node))


def _host_and_port(node: Node) -> tuple[str, int]:
    assert node.http is not None, f"{node.id} has no gateway"
    return host_of(node.http), int(node.http.rpartition(":")[2])


def gateway_command(config: Config, node: NodeId, listener: int | None) -> list[str]:
    """Return the command that runs the gateway of a node, which exits when this process does."""
    http = config.node(node).http
    assert http is not None, f"{node} has no gateway"
    return [
        *(sys.executable, "-m", "zraft", "gateway", "--node", node, "--listen", http.partition("://")[2]),
        *("--config", config.path, "--supervised", str(os.getpid())),
        *(() if listener is None else ("--listen-fd", str(listener))),
    ]


def addresses(config: Config, waiting: Collection[NodeId]) -> list[str]:
    """Return where the supervisor's gateways listen, and which are still starting.

    It tries their ports, except those of the gateways that are `waiting` for a client.
    """
    nodes = supervised(config.nodes)
    opened = [node for node in nodes if node.id in waiting or _is_open(node)]
    return _address_lines(opened, [node for node in nodes if node not in opened])


def _address_lines(opened: Iterable[Node], starting: Iterable[Node]) -> list[str]:
    lines = []
    if listening := _urls(opened):
        lines.append(f"http: {listening}")
    if later := _urls(starting):
        lines.append(f"gateways are still starting, and will listen at {later}")
    return lines


def _urls(nodes: Iterable[Node]) -> str:
    return "  ".join(f"{node.http} ({node.id})" for node in nodes)


def how_to_install() -> str:
    """Return how to add the extra ``gateway`` to the environment that runs this zraft, which need not be active."""
    if os.path.exists(os.path.join(sys.prefix, "pipx_metadata.json")):
        install = "pipx install --force"
    elif os.path.exists(os.path.join(sys.prefix, "uv-receipt.toml")):
        install = "uv tool install --force"
    else:
        install = f"{shlex.quote(sys.executable)} -m pip install"
        if os.path.exists(os.path.join(os.path.dirname(__file__), "../../pyproject.toml")):
            install += " --editable"  # This zraft runs from the clone, and must not become a copy.
    return f"in the clone of zraft, run: {install} '.[gateway]' (other ways: zraft help systems)"


def check_gateways(config: Config) -> None:
    """Raise `ConfigError` if a gateway could not run: its packages are missing, or its port is in use."""
    nodes = supervised(config.nodes)
    if not nodes:
        return
    for name in PACKAGES:
        if find_spec(name) is None:
            raise ConfigError(f"the gateways need {name}; {how_to_install()}")
    taken: dict[str | None, NodeId] = {}
    for node in nodes:
        host, port = _host_and_port(node)
        if (other := taken.setdefault(node.http, node.id)) != node.id:
            raise ConfigError(f"{node.http}: {other} and {node.id} have this http endpoint; give each its own")
        # Port 0 stands for any port, so this only tests the address.
        if not ports.is_free(host, 0):
            raise ConfigError(
                f"{node.http}: this host, which runs {node.id} and its gateway, does not have this address"
            )
        if not ports.is_free(host, port):
            holder = ports.describe_holder(host, port)
            raise ConfigError(
                f"{node.http}: the port for the gateway of {node.id} is in use; choose others: --http PORT"
                + (holder and f"; {holder}")
            )
