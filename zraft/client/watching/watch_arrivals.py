"""Decides when new watches join the query of a client. No thread, socket or clock.

Rebuilding the query takes time in proportion to all its watches. So while a program opens many watches, the pauses
between the rebuilds grow in the same proportion, and the total cost stays linear. The other watches get their changes
meanwhile, and the new ones miss nothing.
"""

from math import inf

REBUILD_EACH_S = 5e-6
"""About what a rebuild costs for each open watch."""
QUIET_MAX_S = 0.25
"""New watches join once no other has begun for the time of one rebuild for each of them, or for this time."""
PAUSE_EACH_S = 5e-4
"""While more keep coming, they wait for this time for each open watch, and at most for `PAUSE_MAX_S`."""
PAUSE_MAX_S = 2.0


class Arrivals:
    """The watches that have begun, and are in no query yet. Any thread may call `add`."""

    def __init__(self) -> None:
        self._times: list[float] = []

    def add(self, now: float) -> bool:
        """Record that a watch has begun; return whether it is the first since the last rebuild."""
        self._times.append(now)
        return self._times[:1] == [now]

    def due_at(self, count: int) -> float:
        """Return when to rebuild the query, given `count` open watches. Further watches can only delay that."""
        if not self._times:
            return inf
        quiet_s = min(len(self._times) * count * REBUILD_EACH_S, QUIET_MAX_S)
        return min(self._times[-1] + quiet_s, self._times[0] + min(count * PAUSE_EACH_S, PAUSE_MAX_S))

    def clear(self) -> None:
        """Forget the new watches. Call this before listing the watches for a rebuild."""
        self._times.clear()
