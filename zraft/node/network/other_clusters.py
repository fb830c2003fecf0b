"""Detects another cluster at the address of a member, as after `zraft init` on a reinstalled host.

Both clusters can notice it. In plain text, the messages of the old one and the refusals of the new one name their
cluster. With different secrets no message passes: the old cluster is not let in, and the new one only sees handshakes
fail at its peer port. Any process can cause that, so it is only a warning, and never a *conflict*, which degrades the
cluster's health.

A *caller* is another cluster that sends to this node. A *refuser* is a process at the address of a peer that rejects
the messages of this node.
"""

from collections.abc import Callable, Mapping
from math import inf
from typing import NamedTuple

import zmq

from zraft.raft.types import NodeId
from zraft.text import one_line
from zraft.wire import sockets
from zraft.wire.sockets import Socket

LASTING_MS = 2_000.0
"""How long another cluster must send messages before it is reported. A restored cluster's nodes start one by one."""
QUIET_MS = 10_000.0
"""How long another cluster is still reported after its last message."""
FAILING_MS = 5_000.0
"""How long handshakes must keep failing before a warning. A node with two secrets fails only once."""
FAILING_PAUSE_MS = 3_000.0
"""The time without a failed handshake that resets this timer. A node that is refused tries again every second."""
CALLERS_MAX = 16
"""How many other clusters are reported at a time."""
_OF_OTHER_KEYS = (zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC, zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH)
"""The handshake errors of a node with another secret, or with none. A port scanner's handshake fails earlier."""
_REJOIN = "it needs zraft join, not zraft init (zraft help hosts)"
_WAYS_OUT = (
    "both clusters may run the job, so keep one. To keep the old one, and lose the writes since the restore: stop the"
    " restored node, move its run directory aside, zraft member remove it on an old member, and join it again. To keep"
    " the restored one, and lose all writes of the old one since the backup: stop the old members, and join them again"
    " (zraft help backup)"
)
_OLD_MEMBERS = f"if these are old members from before a restore, {_WAYS_OUT}"


class Refusal(NamedTuple):
    """Why a peer does not take the messages of this node."""

    endpoint: str
    handshake: str
    """Why handshakes fail, in words that follow the name of a node; empty if they succeed."""
    cluster_id: int | None
    """The cluster id of the node that has recently rejected this node's messages, if any."""


class _Caller(NamedTuple):
    """Another cluster that sends messages to this node."""

    first_at: float
    last_at: float
    who: str
    """The sender of the first message, and its address."""
    addressee: str
    """The node that it expects here."""


class OtherClusters:
    """Detects other clusters from the messages and failed handshakes at this node's peer port."""

    def __init__(self, cluster_id: int, now_ms: Callable[[], float]) -> None:
        self._cluster_id = cluster_id
        self._now_ms = now_ms
        self._callers: dict[int, _Caller] = {}
        """The other clusters that have recently sent messages here, by cluster id."""
        self._port: tuple[Socket, Socket] | None = None
        """The peer port, and its monitor."""
        self._failing_since = inf
        self._failed_at = -inf
        """When a handshake last failed for another secret. `_failing_since` is when that series of failures began."""
        self.may_be_restored = False
        """Whether the term has leapt, as after a restore. Then no mistaken ``zraft init`` has made this cluster."""

    @property
    def _fix_for_caller(self) -> str:
        return _OLD_MEMBERS if self.may_be_restored else f"if this host was installed again, {_REJOIN}"

    def watch(self, port: Socket) -> None:
        """Start monitoring the peer port for failed handshakes."""
        self._port = port, sockets.monitor(port, zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)

    def called(self, cluster_id: int, sender: str, addressee: str | None, address: str | None) -> None:
        """Note a valid message of a node of another cluster."""
        now = self._now_ms()
        if known := self._callers.get(cluster_id):
            self._callers[cluster_id] = known._replace(last_at=now)
        elif len(self._callers) < CALLERS_MAX:
            who = f"{sender} at {address.removeprefix('::ffff:')}" if address else sender
            self._callers[cluster_id] = _Caller(now, now, who, addressee[:64] if addressee else "a member")

    def look(self) -> None:
        """Read the failed handshakes, and forget clusters that have gone quiet; called about once a second."""
        now = self._now_ms()
        self._callers = {cluster: each for cluster, each in self._callers.items() if now < each.last_at + QUIET_MS}
        if now >= self._failed_at + FAILING_PAUSE_MS:
            self._failing_since = inf
        # Read the reports of the monitor, and see whether any has the reason of another secret.
        if self._port is not None and {why for _, why in sockets.reports(self._port[1])} & {*_OF_OTHER_KEYS}:
            self._failing_since = min(self._failing_since, now)
            self._failed_at = now

    def refusers(self, refusals: Mapping[NodeId, Refusal]) -> list[str]:
        """Return a sentence for each peer at whose address another cluster runs, or may run."""
        found = []
        for node, (endpoint, handshake, cluster_id) in sorted(refusals.items()):
            fix = f"if a backup was restored there, {_WAYS_OUT}; if that host was installed again, {_REJOIN}"
            if handshake:
                found.append(
                    f"{node} {handshake}, so another cluster may run at {endpoint}; {fix}; otherwise give all nodes"
                    " the same security.secret_file"
                )
            elif cluster_id not in (None, self._cluster_id):
                found.append(
                    f"another cluster, {cluster_id:016x}, runs at the address of {node}, {endpoint}; {fix}; otherwise"
                    " correct the address"
                )
        return found

    def callers(self) -> list[str]:
        """Return a sentence for each other cluster that has a member at the address of this node."""
        return [
            one_line(
                f"another cluster, {cluster:016x}, expects {each.addressee} at the address of this node, and"
                f" {each.who} calls here; {self._fix_for_caller}; otherwise correct the address in that cluster"
            )
            for cluster, each in sorted(self._callers.items())
            if each.last_at >= each.first_at + LASTING_MS
        ]

    def warnings(self) -> list[str]:
        """Return a sentence if handshakes keep failing at the peer port."""
        if self._failed_at < self._failing_since + FAILING_MS:
            return []
        line = (
            "a process with another secret keeps calling at the peer port, so another cluster may expect a member here;"
            f" {self._fix_for_caller}; otherwise give all nodes the same security.secret_file"
        )
        return [line]

    def close(self) -> None:
        """Stop following the handshakes. Must come before the port is closed."""
        if self._port is not None:
            port, monitor = self._port
            port.disable_monitor()
            monitor.close(0)
        self._port = None
