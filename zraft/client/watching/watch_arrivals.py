"""Decides when new watches join the query of a client. No thread, socket or clock.

Rebuilding the query takes time in proportion to all its watches. So while a program opens many watches, the pauses
between the rebuilds grow in the same proportion, and the total cost stays linear. The other watches get their changes
meanwhile, and the new ones miss nothing.
"""

from math import inf

REBUILD_EACH_S = 5e-6
"""About what a rebuild costs for each open watch."""
REBUILDS_MAX = 25
"""Each new watch lengthens the pause by the time of one rebuild, up to this number. So a single one joins soon."""
PAUSE_MAX_S = 1.0


class Arrivals:
    """The watches that have begun, and are in no query yet. Any thread may call `add`."""

    def __init__(self) -> None:
        self._times: list[float] = []

    def __bool__(self) -> bool:
        return bool(self._times)

    def add(self, now: float) -> None:
        """Record that a watch has begun."""
        self._times.append(now)

    def due_at(self, count: int) -> float:
        """Return when to rebuild the query, given `count` open watches."""
        if not self._times:
            return inf
        return self._times[0] + min(min(len(self._times), REBUILDS_MAX) * count * REBUILD_EACH_S, PAUSE_MAX_S)

    def clear(self) -> None:
        """Forget the new watches. Call this before listing the watches for a rebuild."""
        self._times.clear()
