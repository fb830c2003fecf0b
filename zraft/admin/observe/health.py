"""Liveness and readiness probes for the node on this host. They use neither other nodes nor DNS discovery."""

import time
from collections.abc import Callable
from functools import partial

from zraft.client.transport.status import TIMEOUT_S, ask, read_status
from zraft.config import Config, Node, listening
from zraft.config.endpoints import on_this_host
from zraft.config.secret import keyring_of
from zraft.errors import AccessDenied, ConfigError, Unavailable
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire import names, sockets
from zraft.wire.requests import From, Hello, Outcome, Queries, Reply, Request, Status, StatusRequest
from zraft.wire.split_brain import SPLIT_BRAIN
from zraft.wire.voters import why_no_writes

AGAIN_S = 0.1
"""The pause before a failed probe is retried."""
ATTEMPT_MAX_S = 2.0
"""The longest wait for one answer before a retry, since a node that has restarted has lost the request."""
EMPTY_READ = partial(Queries, machine="kv", queries=[], source=From.ANY)
"""Makes a read without queries, which still has to be confirmed by a quorum."""


def trouble(status: Status) -> str:
    """Return why a node is unhealthy; empty if it is healthy."""
    return "" if status.healthy else f"{status.node}: its event loop, its disk or its guard does not answer in time"


def why_not_ready(status: Status) -> str:
    """Return why a node that confirms reads should get no clients; empty if it should."""
    # A *rival* is another generation of this cluster that serves too, as after a restore from a backup.
    if newer := [each.leader for each in status.rivals if each.generation > status.generation]:
        return f"{SPLIT_BRAIN}: {newer[0]} leads a newer generation of the cluster"
    return why_no_writes(status)


def node_here(config: Config) -> NodeId:
    """Return the configured node with its data, or else its address, on this host; `ConfigError` unless unique."""
    known = [each.id for each in config.nodes]
    found = [node for node in known if config.data_directory(node).is_dir()]
    if len(found) != 1:
        found = [each.id for each in config.nodes if _is_here(each)]
    if len(found) != 1:
        how_many = "several nodes are" if found else "no node is"
        raise ConfigError(f"{config.path}: {how_many} on this host; name one with --id: {', '.join(found or known)}")
    return found[0]


def _is_here(node: Node) -> bool:
    """Return whether a node's peer address belongs to this host."""
    if not sockets.is_tcp(node.peer):
        return True
    endpoint = names.numeric(node.peer)
    # The host is what remains of ``tcp://HOST:PORT``, without the brackets of an IPv6 address.
    return endpoint is not None and sockets.is_own(endpoint.removeprefix("tcp://").rpartition(":")[0].strip("[]"))


def check(config: Config, node: NodeId | None, *, ready: bool, timeout_s: float) -> str:
    """Wait until a node is healthy, or with `ready` until it serves a linearizable read; return a line to print.

    `node` is None for a replica that is found by DNS discovery.

    Raises
    ------
    Unavailable
        The time is over; the text has the last reason.
    """
    probe = _Probe(config, node, monotonic() + timeout_s)
    while True:
        try:
            return probe.reads() if ready else probe.works()
        except Unavailable:
            if monotonic() + 2 * AGAIN_S > probe.until:
                raise
        time.sleep(AGAIN_S)


class _Probe:
    """The health checks of one node; each raises `Unavailable` for a bad answer or a timeout."""

    def __init__(self, config: Config, node: NodeId | None, until: float) -> None:
        self.until = until
        self._keyring = keyring_of(config)
        self._node = node or ""
        if node is None:
            self._cluster_id = 0
            self._endpoint = f"tcp://127.0.0.1:{config.discovery.port + 1}"  # The client port follows the peer port.
        else:
            self._cluster_id = config.cluster_id
            self._endpoint = on_this_host(listening(config, node).client)

    def works(self) -> str:
        """Check that the node is alive and healthy; return the line to print."""
        if waiting := self._greet():
            return f"{self._node} works; {waiting}"
        status = read_status(self._ask(StatusRequest, self._silence).result)
        why = f"{self._node} runs another version of zraft" if status is None else trouble(status)
        if why:
            raise Unavailable(why)
        return f"{self._node} works"

    def reads(self) -> str:
        """Check that the node is ready, by a linearizable read; return the line to print."""
        if waiting := self._greet():
            raise Unavailable(f"{self._node} is not ready: {waiting}")
        self._ask(EMPTY_READ, f"{self._node} is not ready: no leader has confirmed a read; see zraft status")
        status = read_status(self._ask(StatusRequest, self._silence).result)
        if status is not None and (why := why_not_ready(status)):
            raise Unavailable(f"{self._node} is not ready: {why}; see zraft status")
        return f"{self._node} is ready"

    def _greet(self) -> str:
        """Learn the ids of the node and of its cluster; return for what it waits, if it has no cluster yet."""
        hello = self._ask(Hello, self._silence).result
        self._node = hello["node"]
        self._cluster_id = hello["cluster_id"]
        return "" if self._cluster_id else str(hello["waiting"])

    @property
    def _silence(self) -> str:
        """The error message for a node that does not answer."""
        return f"{self._node or 'the node of this host'} does not answer at {self._endpoint}; start it, or see its log"

    def _ask(self, request: Callable[[int], Request], silence: str) -> Reply:
        """Send one request, and return the successful reply. `silence` is the error message if no reply comes."""
        within_s = min(max(self.until - monotonic(), TIMEOUT_S), ATTEMPT_MAX_S)
        replies = ask(self._cluster_id, {self._node: self._endpoint}, request, within_s, keyring=self._keyring)
        (reply,) = replies.values()
        if reply is None:
            raise Unavailable(silence)
        if reply.outcome == Outcome.DENIED:
            raise AccessDenied(reply.message)
        if reply.outcome != Outcome.DONE:
            raise Unavailable(f"{self._node} is not ready: {reply.message}")
        return reply
