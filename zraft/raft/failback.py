"""Failback: how long a node of higher priority must be fit and connected before it gets leadership back.

The wait doubles with each *setback* after the first: the node has lost its link or its fitness, and has recovered.
Otherwise a flapping host would interrupt the service twice per flap. The leader counts setbacks, and its heartbeats
carry the counts, so that the next leader continues with them.
"""

from collections.abc import Mapping
from math import inf

from zraft.raft.policy import Rank, Standing
from zraft.raft.state import State
from zraft.raft.types import NodeId

PREFERENCE_TIMEOUTS = 2
"""The default wait, in election timeouts."""
PREFERENCE_DOUBLINGS = 6
"""How often a wait is doubled at most."""
FORGET_AFTER_MS = 600_000
"""The setbacks of a node are forgotten once it has been fit and connected for this time beyond the first wait."""


class Failback:
    """Tracks, for one leader, since when each preferred node has been ready.

    `failed_leader` is the previous leader, unless it has transferred leadership.
    """

    def __init__(self, state: State, failed_leader: NodeId | None) -> None:
        self._state = state
        self._elected_at = state.now
        self._default_ms = PREFERENCE_TIMEOUTS * state.settings.election_timeout_upper_ms
        configured = state.settings.failback_after_ms
        self._first_wait_ms = self._default_ms if configured is None else configured
        self._ready_since: dict[NodeId, float] = {}
        self._lost = {failed_leader}
        """The nodes whose next recovery completes a setback."""

    def observe(self, connected: Mapping[NodeId, Standing]) -> None:
        """Update times and counts. `connected` has the leader, and the voters that answer it."""
        state = self._state
        lowest = min((each.priority for each in connected.values() if each.priority), default=0)
        preferred = [node for node, each in connected.items() if each.priority > lowest]
        all_were_asked = state.now >= self._elected_at + state.settings.election_timeout_upper_ms
        setbacks = dict(state.setbacks or {})  # Heartbeats that wait to be sent refer to the old dict.
        for node in dict.fromkeys((*setbacks, *preferred)):
            standing = connected.get(node)
            if standing is not None and standing.rank is Rank.FIT:
                setbacks[node] = setbacks[node] + (node in self._lost) if node in setbacks else 0
                self._lost.discard(node)
                # The node has reported its standing in the answer to the last heartbeat.
                since = self._ready_since.setdefault(node, state.now - state.settings.heartbeat_interval_ms)
                if state.now >= since + self._first_wait_ms + FORGET_AFTER_MS:
                    setbacks[node] = 0
                continue
            self._ready_since.pop(node, None)
            if node in state.policy.excluded or node not in state.memberships.current.voters:
                setbacks.pop(node, None)  # Planned maintenance is no setback.
            elif standing is not None or all_were_asked:
                self._lost.add(node)
        state.setbacks = setbacks or None

    def awaits_writes(self, connected: Mapping[NodeId, Standing]) -> bool:
        """Return whether a failback waits for a node that has no writes by which to judge its disk."""
        own = self._state.settings.priority
        return self._first_wait_ms < inf and any(
            each.wants_writes and each.priority > own for each in connected.values()
        )

    def due_at(self, node: NodeId) -> float:
        """Return when `node` may get leadership for its priority; infinite if it is not ready, or for no failback."""
        if self._first_wait_ms == inf:
            return inf
        doublings = min(max(0, (self._state.setbacks or {}).get(node, 0) - 1), PREFERENCE_DOUBLINGS)
        extra_ms = ((1 << doublings) - 1) * max(self._first_wait_ms, self._default_ms)
        return self._ready_since.get(node, inf) + self._first_wait_ms + extra_ms
