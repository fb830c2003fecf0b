"""Decides whether a turn of the replica may skip its parts. This only saves time.

Most turns are *quiet*: heartbeats, entries and their answers concern only the Raft core. To ask each of the other parts
in such a turn whether it has work would cost more than the turn itself. So the parts run only after other input, at
their deadlines, and when the core has more to say than a routine `Ready`.

A node must behave in the same way without this shortcut. ``tests/replica/test_replica_quiet.py`` checks that.

A *part* is a component that works beside the Raft core, such as the compaction or the watches.
"""

from math import inf

from zraft.raft.messages import AppendEntries, AppendEntriesResponse, Heartbeat, HeartbeatResponse
from zraft.wire.comparison import Report
from zraft.wire.requests import Commands, StatusRequest

QUIET_MS_MAX = 1_200
"""The longest time between two turns that run all parts. Divergence detection causes one each second anyway."""
_ROUTINE = frozenset({Report, Heartbeat, HeartbeatResponse, AppendEntriesResponse, Commands, StatusRequest})
"""The messages and requests that need no other part, unless the core's `Ready` or the verifier says so."""


class QuietTurns:
    """Knows until when turns may be quiet."""

    def __init__(self) -> None:
        self._until = -inf

    def begin_turn(self, now: float) -> bool:
        """Return whether the turn that begins now is quiet."""
        if now < self._until:
            return True
        self._until = now + QUIET_MS_MAX
        return False

    def need_parts(self, at: float = -inf) -> None:
        """Let the first turn from this time on run all parts. By default, that is the next turn."""
        self._until = min(self._until, at)

    def received(self, message: object, *, is_watched: bool) -> None:
        """Note a message of a peer. New entries concern the parts only while a client waits for changes."""
        if type(message) not in _ROUTINE and (type(message) is not AppendEntries or is_watched):
            self.need_parts()

    def requested(self, request: object) -> None:
        """Note a request of a client."""
        if type(request) not in _ROUTINE:
            self.need_parts()
