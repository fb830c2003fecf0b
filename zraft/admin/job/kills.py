"""Finds the runs that zraft has ended with SIGKILL, so that the command which has stopped them can say so."""

import time
from collections.abc import Container, Iterable, Iterator

from zraft.client.history import hook_runs
from zraft.client.observe.event_log import Records, merged, read_past
from zraft.client.observe.ready_wait import Statuses
from zraft.client.transport.topology import Topology
from zraft.config import Config
from zraft.raft.types import NodeId
from zraft.wire.events import Event

_KINDS = ("hook",)
_ANSWER_S = 2.0
_SUBJECTS = {"leader": "the job", "follower": "the follower hook", "stop": "the stop hook"}


class Kills:
    """The kills from the creation of this object on, by the clocks of the nodes."""

    def __init__(self) -> None:
        self._since_ms = time.time_ns() // 1_000_000

    def reported(self, config: Config, silent: Container[NodeId]) -> list[str]:
        """Ask the nodes; return a note for each kill. `FinishWatch` reports those at the end of a stop grace.

        The `silent` nodes have just failed to answer, and are not waited for again.
        """
        topology = Topology.of(config)
        past = read_past(
            topology.cluster_id,
            {node: endpoint for node, endpoint in topology.endpoints.items() if node not in silent},
            kinds=_KINDS,
            since_ms=self._since_ms,
            timeout_s=_ANSWER_S,
            keyring=topology.keyring,
        )
        return [*kill_notes(merged(past.streams), with_stop_grace=False)]

    def recorded(self, records: Records, nodes: Iterable[NodeId]) -> list[str]:
        """Return a note for each kill in the event files of this host, whose nodes may have exited."""
        events = merged(records.of_node(node, _KINDS, self._since_ms) or () for node in nodes)
        return [*kill_notes(events, with_stop_grace=True)]


def silent_in(statuses: Statuses) -> list[NodeId]:
    """Return the nodes that have not answered."""
    return [node for node, status in statuses.items() if status is None]


def kill_notes(events: Iterable[Event], *, with_stop_grace: bool) -> Iterator[str]:
    """Yield a note for each run of the job or of a cleanup that needed SIGKILL."""
    for run in hook_runs(events):
        if run.needed_sigkill and run.event in _SUBJECTS and (with_stop_grace or not run.grace_expired):
            yield (
                f"a process of {_SUBJECTS[run.event]} did not exit in time on {run.node}, so zraft ended it with"
                " SIGKILL. It may have lost work"
            )
