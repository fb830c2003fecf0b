"""Finds the leader: once (`find_leader`), or continuously (`Leadership`). Also transfers leadership on request.

A term has at most one leader (paper §5.2). So if any node reports "n2 leads term 7", that is true, and only the newest
term counts. A node that was paused or cut off may still name an older leader; this changes nothing.

A transfer first lets the job *finish*: it may use its stop grace, which a `FinishWatch` follows.
"""

import functools
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import msgspec

from zraft.client.observe.finish_watch import GOES_ON, FinishWatch, stop_grace_s
from zraft.client.observe.subscriptions import Subscriptions
from zraft.client.transport.status import ask_all, ask_nodes, elected
from zraft.config import Config
from zraft.errors import ClusterReplaced, ConfigError, Unavailable, ZraftError
from zraft.raft.types import NodeId
from zraft.system.clock import monotonic
from zraft.wire.decoding import convert
from zraft.wire.handshakes import RENEW_S
from zraft.wire.names import present
from zraft.wire.requests import Outcome, Status, StatusRequest, TransferRequest
from zraft.wire.sides import leading

ELECTION_S = 1.0
"""How long `find_leader` waits by default for an election to end."""
SETTLING_MS = 300
"""How long `Leadership` waits at first for all nodes to answer. The first answer may name an older leader."""
SILENT_MS = 2_500
"""How long a node may be silent before it is polled, and the polling interval. Nodes publish a status every second."""
TRANSFER_S = 5.0
"""How long `transfer` waits by default, apart from the time in which the job finishes."""
_PAUSE_S = 0.02
_FINISHING_PAUSE_S = 0.1


class Leader(NamedTuple):
    """The leader of a term."""

    node: NodeId
    term: int
    endpoint: str
    """The leader's client endpoint; empty if the configuration does not have the node."""


def find_leader(config: Config, within_s: float = ELECTION_S, *, newer_than: int = 0) -> Leader | None:
    """Return the leader that has committed an entry and is followed by a majority; None if there is none in time.

    Polls for up to `within_s`, and ignores leaders of terms up to `newer_than`.

    Raises
    ------
    Unavailable
        No node answers.
    """
    until = monotonic() + within_s
    while True:
        config, answers = _ask_all(config)
        statuses = {name: status for name, status in answers.items() if status is not None}
        found = elected(statuses, len(config.nodes))
        if found is not None and found.term > newer_than:
            return Leader(found.leader, found.term, endpoint_of(config, found.leader))
        if monotonic() >= until:
            return None
        time.sleep(_PAUSE_S)


def transfer(
    config: Config, target: NodeId, within_s: float | None, note: Callable[[str], object] = lambda _: None
) -> Leader:
    """Transfer leadership to `target`; return it once it leads.

    Without `within_s`, wait for as long as the job is finishing, and then `TRANSFER_S`. `note` gets the progress.

    Raises
    ------
    ConfigError
        There is no such node.
    Unavailable
        There is no leader, no node answers, or the leader did not answer in time.
    ZraftError
        The leader refused because `target` does not answer or lacks entries, or another node leads afterwards.
    """
    waits_for_job = within_s is None
    within_s = TRANSFER_S if within_s is None else within_s
    until = monotonic() + within_s
    watch = FinishWatch(note)
    config, statuses = ask_all(config)  # It also finds nodes that have swapped their addresses.
    known = [node.id for node in config.nodes]
    if target not in known:
        raise ConfigError(f"{config.source}: there is no node {target!r} in it; its nodes are {', '.join(known)}")
    before = find_leader(config, within_s)
    if before is None:
        raise Unavailable(
            "leadership cannot be transferred: there is no leader; is a majority of the nodes up? zraft status"
        )
    request = functools.partial(TransferRequest, target=target)
    if before.node == target:
        # The leader refuses a transfer to itself. It is sent for its side effect: a failed leader hook is run again.
        ask_nodes(config, request, nodes=[target], timeout_s=max(0.0, until - monotonic()))
        watch.take(statuses, monotonic())
        return before
    while True:
        reply = ask_nodes(config, request, nodes=[before.node], timeout_s=max(0.0, until - monotonic()))[before.node]
        # Try again only while the node refuses, and still names itself as the leader.
        if reply is None or (reply.outcome, reply.leader) != (Outcome.REFUSED, before.node) or monotonic() >= until:
            break
        time.sleep(_PAUSE_S)  # The leader learns the fitness of `target` with the next heartbeat.
    if reply is None:
        raise Unavailable(f"the leader {before.node} did not answer in time; check with zraft leader")
    if reply.outcome != Outcome.DONE:
        raise ZraftError(f"{before.node} refused to transfer leadership: {reply.message}; see zraft member list")
    if stop_grace_s(statuses):
        until = _await_job(config, before, target, watch, until, extends=waits_for_job)
    after = find_leader(config, max(0.0, until - monotonic()), newer_than=before.term)
    if after is None and watch.has_begun:
        raise ZraftError(f"the job was stopped on {before.node}, but {target} has not taken over. Run: zraft status")
    if after is None:
        raise ZraftError(
            f"{before.node} did not transfer leadership to {target} in time; check with zraft leader,"
            " and raise --timeout for slow disks"
        )
    if after.node != target:
        raise ZraftError(f"{after.node} leads term {after.term} instead of {target}; try again")
    return after


def _await_job(
    config: Config, before: Leader, target: NodeId, watch: FinishWatch, until: float, *, extends: bool
) -> float:
    """Wait while the job finishes before a transfer; return the deadline for the election.

    With `extends`, the deadline `until` moves on for as long as the job is finishing.
    """
    while True:
        statuses = _ask_all(config)[1]
        now = monotonic()
        watch.take(statuses, now)
        leader = leading({name: each for name, each in statuses.items() if each is not None})
        if leader is not None and leader.term > before.term:
            return until
        run = None if leader is None else leader.script  # The leader's last run of the job.
        if watch.has_begun and run is not None and run.seq > run.stopped_seq:  # It is newer than the stopped run.
            raise ZraftError(
                f"the transfer was called off, since {target} could no longer take over."
                f" The job started again on {before.node}. Run: zraft status"
            )
        if watch.finishing and extends:
            until = now + TRANSFER_S
        if watch.finishing and now >= until:
            raise ZraftError(f"{target} does not lead yet, since {watch.sentence}. {GOES_ON}")
        if watch.obstacle or now >= until:
            return now  # A deadline of now makes the caller give up.
        time.sleep(_FINISHING_PAUSE_S)


def endpoint_of(config: Config, node: NodeId) -> str:
    """Return the client endpoint of `node`; an empty string if the configuration does not have the node."""
    return next((present(known.client) for known in config.nodes if known.id == node), "")


def _ask_all(config: Config) -> tuple[Config, Mapping[NodeId, Status | None]]:
    """Return what `ask_all` returns; raise `Unavailable` if no node answers."""
    config, answers = ask_all(config)
    if not any(answers.values()):
        raise Unavailable(
            f"no node of {config.cluster.name} answers ({config.source}); "
            "start the cluster with zraft cluster up, or see zraft cluster status"
        )
    return config, answers


class Leadership(Subscriptions):
    """Watches all nodes, including those that join later, and reports each new leader.

    Nodes may start and stop at any time. All sockets reconnect without limit. A node is asked for its status after each
    new connection, and when it has been silent for a while. Times are on a monotonic clock.
    """

    def __init__(self, config: Config, now_ms: float) -> None:
        super().__init__(config, [node.id for node in config.nodes], ("role", "status"))
        self.heard_at = now_ms
        """When any node last reported something; initially, when this object was created."""
        self._ask_at = dict.fromkeys(self.nodes, now_ms + SILENT_MS)
        """When to ask each node if it stays silent."""
        self._terms: dict[NodeId, int] = {}
        """The highest term of each node that has reported one."""
        self._terms_when_asked: dict[NodeId, int] = {}
        """The term of each node when it was last asked. An answer with a lower term shows that it has lost its data."""
        self._forgetful: set[NodeId] = set()
        """Nodes whose term or leader contradicts earlier reports, which shows that they have lost their data."""
        self._settled_at = now_ms + SETTLING_MS
        """When to report a leader even if not all nodes have answered."""
        self._newest: tuple[int, NodeId] = (0, "")
        """The newest term that has a leader, and the leader."""
        self._named_at = now_ms
        """When a node first reported the newest leader."""
        self._reported_term = 0
        """The term of the last leader that `take` has returned."""

    def deadline(self, now_ms: float) -> float:
        """Return when to call `take` even if no socket is readable."""
        ask_at = min(self._ask_at.get(node, now_ms) for node in self.nodes)
        if self.config.discovery.dns is not None:  # A finished lookup does not wake the poller.
            ask_at = min(ask_at, now_ms + SETTLING_MS)
        if any(each.is_failing for each in self.nodes.values()):
            ask_at = min(ask_at, now_ms + RENEW_S * 1_000)
        return ask_at if now_ms >= self._settled_at else min(ask_at, self._settled_at)

    def take(self, ready: list[Any], now_ms: float) -> Leader | None:
        """Read the sockets in `ready` and ask silent nodes; return the leader if there is a new one.

        Raises
        ------
        ClusterReplaced
            Another cluster answers, or this one was created again. Its terms say nothing about those reported so far.
        """
        for node, has_connected, events, replies in self.read(ready):
            self.meet(reply.result for reply in replies)  # Subscribe to the new members that these statuses name.
            for event in events:
                self._note(node, event.data, 0, now_ms)
            for reply in replies:
                self._note(node, reply.result, self._terms_when_asked.get(node, 0), now_ms)
            if has_connected:
                self._ask_at[node] = now_ms
        for node, subscription in self.nodes.items():
            if now_ms >= self._ask_at.get(node, now_ms):
                self._ask_at[node] = now_ms + SILENT_MS
                self._terms_when_asked[node] = self._terms.get(node, 0)
                subscription.questions.send(StatusRequest(0))  # If not connected, the next connection causes another.
        self.check_cluster()
        self._forgetful &= self.nodes.keys()
        if 2 * len(self._forgetful) > len(self.nodes):
            raise ClusterReplaced(
                f"the nodes of {self.config.cluster.name} have restarted without their data: the cluster was replaced;"
                " start the command again"
            )
        term, leader = self._newest
        is_settled = now_ms >= self._settled_at or len(self._terms) == len(self.nodes)
        if term <= self._reported_term or not is_settled or self._may_have_moved(now_ms):
            return None
        self._reported_term = term
        return Leader(leader, term, endpoint_of(self.config, leader))

    def _may_have_moved(self, now_ms: float) -> bool:
        """Return whether to wait until the new leader itself reports: with DNS discovery, its address may be stale."""
        term, leader = self._newest
        is_unheard = self._terms.get(leader, 0) < term and now_ms < self._named_at + SILENT_MS
        return is_unheard and self.config.discovery.dns is not None

    def _note(self, node: NodeId, data: object, lowest_term: int, now_ms: float) -> None:
        """Record the term and leader in a status or `role` event.

        A node has lost its data if its term is below `lowest_term`, or if it names a second leader for the newest term.
        """
        try:
            report = convert(data, _Report)
        except msgspec.ValidationError:
            return  # From another version of zraft.
        self.heard_at = now_ms
        self._ask_at[node] = now_ms + SILENT_MS
        term, leader = self._newest
        if report.term < lowest_term or (report.term == term and report.leader not in (None, leader)):
            self._forgetful.add(node)
        elif report.term >= self._terms.get(node, 0):
            self._terms[node] = report.term
            self._forgetful.discard(node)
        if report.leader is not None and report.term > term:
            self._newest = (report.term, report.leader)
            self._named_at = now_ms


class _Report(msgspec.Struct):
    """The data that a status and a `role` event share."""

    term: int
    leader: NodeId | None
