"""What the supervisor does for a job with a stop grace: it reports the wait, and stops the job's node first.

The *stop grace* is the time that a job gets to finish its work at a planned stop. To *bar* a node is to send it the
signal that keeps it from starting the job for a few seconds.
"""

import math
from collections.abc import Callable, Iterable, Mapping

from zraft.job.state.finishing import finishing_sentence
from zraft.raft.types import NodeId
from zraft.signals import CLUSTER_STOPS_MS
from zraft.supervisor.node_state import ManagedNode, State
from zraft.wire.script_lease import Finishing

POLL_MS = 250
"""Time between two status requests to a node while a shutdown waits for the job."""
ANSWER_MS = 2_000
"""How long a shutdown waits for all nodes to say whether they run the job. Then their last answers count."""
REPEAT_BAR_MS = CLUSTER_STOPS_MS / 6
"""Time between two signals that bar a node from starting the job."""
_FIRST_REPORT_MS = 1_000
_REPORT_EVERY_MS = 10_000


class JobFirst:
    """The first step of a shutdown: stops only the job's node, whose script lease needs a quorum of the others.

    If the nodes are the whole cluster, they are told not to start the job. `answered_since` returns whether a node has
    answered a status request that was sent at that time or later.
    """

    def __init__(
        self,
        nodes: Mapping[NodeId, ManagedNode],
        answered_since: Callable[[NodeId, float], bool],
        *,
        is_whole_cluster: bool,
        now_ms: float,
    ) -> None:
        self._nodes = nodes
        self._answered_since = answered_since
        self._is_whole_cluster = is_whole_cluster
        self._began_ms = now_ms
        self._barred_at_ms: dict[NodeId, float] = {}
        """When each node was last barred from starting the job."""
        self._awaited: set[NodeId] = set()
        """The nodes with a job to finish that were told to stop."""

    def advance(self, now_ms: float) -> bool:
        """Take the next step; return whether the remaining nodes may stop."""
        running = [node for node in self._nodes.values() if node.process is not None]
        if self._is_whole_cluster:
            self._bar_job(running, now_ms)
        for node in running:
            # Turn a restart into a stop.
            if node.is_restarting:
                node.stop(now_ms)
        serving = [node for node in running if node.answered and node.state is State.RUNNING]
        have_answered = all(self._answered_since(node.id, self._began_ms) for node in serving)
        if not have_answered and now_ms < self._began_ms + ANSWER_MS:
            return False
        for node in serving:
            if node.has_job_to_finish and node.id not in self._awaited:
                self._awaited.add(node.id)
                node.stop(now_ms)
        return not any(node.id in self._awaited for node in running)

    def _bar_job(self, running: Iterable[ManagedNode], now_ms: float) -> None:
        for node in running:
            if not node.answered:  # The signals would kill a node that is still starting.
                continue
            barred_at_ms = self._barred_at_ms.get(node.id)
            if barred_at_ms is None:
                self._barred_at_ms[node.id] = now_ms
                node.bar_job()
                node.skip_transfer()
            elif now_ms >= barred_at_ms + REPEAT_BAR_MS and not node.is_ending:
                self._barred_at_ms[node.id] = now_ms
                node.bar_job()


class FinishingLines:
    """Says that the job is finishing: after a second, and then every ten seconds."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self._say = say
        self._said_at_ms = -math.inf

    def look(self, node: NodeId, finishing: Finishing | None, now_ms: float) -> None:
        """Print a line if `node` reports that its job is finishing, and a line is due."""
        if finishing is None or finishing.elapsed_ms < _FIRST_REPORT_MS:
            return
        if now_ms - self._said_at_ms >= _REPORT_EVERY_MS:
            self._said_at_ms = now_ms
            self._say(f"{finishing_sentence(node, finishing)}; to cut that short, run: zraft cluster kill {node}")
