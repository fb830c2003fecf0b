"""The work of ``zraft job start --assume-stopped``: gives the nodes the operator's word that the job is down on a node.

The word is in no log entry, so a leader may fail before another node has it. It is repeated until the job has started.
"""

from collections.abc import Iterator
from contextlib import closing
from functools import partial

from zraft.admin.job.stop import REQUEST_S
from zraft.client.observe.ready_wait import Statuses
from zraft.client.transport.leader_request import LeaderClient, read_result
from zraft.client.transport.status import ask_nodes
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.errors import InvalidRequest
from zraft.raft.types import NodeId, Term
from zraft.system.clock import monotonic
from zraft.wire.requests import AssumeStopped, Outcome, Status

_ANSWER_S = 1.0


class AssumedStop:
    """The word that the job of `term` is down on `node`, and the processes that have it."""

    def __init__(self, node: NodeId, term: Term) -> None:
        self._node = node
        self._term = term
        self._told: set[tuple[NodeId, int, Term]] = set()

    @classmethod
    def given(cls, config: Config, node: NodeId) -> AssumedStop:
        """Give the leader the word; raise `InvalidRequest` unless the job waits for this node."""
        with closing(LeaderClient(Topology.of(config), _ANSWER_S)) as leader:
            request = partial(AssumeStopped, node=node)
            reply = leader.ask(request, monotonic() + REQUEST_S, changes=True, check_with="zraft job status")
        names = [each.id for each in config.nodes]
        if reply.outcome != Outcome.DONE and node not in names:  # The job may also wait for a node that was removed.
            raise InvalidRequest(f"--assume-stopped: there is no node {node!r}; there are {', '.join(names)}")
        if reply.outcome != Outcome.DONE:
            raise InvalidRequest(f"--assume-stopped {node}: {reply.message}, so nothing was changed")
        return cls(node, read_result(reply, int))

    def repeat(self, config: Config, statuses: Statuses) -> None:
        """Tell each new leader, and the named node if it answers, which then drops its pending cleanups."""
        untold = {each.node: each for each in self._untold(statuses)}
        if not untold:
            return
        request = partial(AssumeStopped, node=self._node, term=self._term)
        for name, reply in ask_nodes(config, request, nodes=untold, timeout_s=_ANSWER_S).items():
            if reply is not None and reply.outcome == Outcome.DONE:
                self._told.add((name, untold[name].pid, untold[name].term))

    def _untold(self, statuses: Statuses) -> Iterator[Status]:
        for each in filter(None, statuses.values()):
            if each.node in (self._node, each.leader) and (each.node, each.pid, each.term) not in self._told:
                yield each
