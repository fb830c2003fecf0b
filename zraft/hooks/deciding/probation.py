"""Probation: a node that has lost the `leader` script by its own fault gets no failback until it has recovered.

Time alone is no evidence of that. Each try stops a working script on another node, so without evidence the tries would
never end. A node on probation still takes over when it is needed, and when an operator asks.

A check that passes again is doubtful evidence if it may test less on a standby, or if the follower script may have made
it fail. Such a recovery ends one probation. It ends another only if the script has served for `STEADY_MS` in between.
"""

from zraft.hooks.deciding.health_check import Recovery

FAST_WRITES = 3
"""How many fast writes in a row show that a disk has recovered."""
STEADY_MS = 300_000.0
"""A script that has served this long has shown that the recovery before it was real."""


class Probation:
    """Tracks the faults of one node, and the evidence of its recovery. No I/O."""

    def __init__(self) -> None:
        self._fault = ""
        """``script`` or ``check``; empty if neither has cost this node the script."""
        self._writes_owed = 0
        self._was_doubtful = False
        """Whether a recovery that a script may explain has ended a probation. The next such one does not."""

    @property
    def cause(self) -> str:
        """The value of `Condition.probation`."""
        return "disk" if self._writes_owed else self._fault

    def served(self, for_ms: float, fault: str) -> None:
        """Record that the node has given the script up, after that time. `fault` is empty if it was not to blame."""
        self._fault, self._was_doubtful = fault, self._was_doubtful and for_ms < STEADY_MS

    def serves(self) -> None:
        """Record that the node starts the script, and so is judged anew."""
        self._fault = ""

    def check_recovered(self, kind: Recovery) -> None:
        """Weigh a recovery of the health check."""
        if kind is Recovery.BY_ITSELF:
            self._fault = ""
        elif self._fault and not self._was_doubtful and (self._fault == "check" or kind > Recovery.OTHER_QUESTION):
            self._fault = ""
            self._was_doubtful = True

    def disk_stalled(self) -> None:
        """Record that the node leaves for its disk."""
        self._writes_owed = FAST_WRITES

    def wrote(self, *, is_fast: bool) -> None:
        """Weigh a write to the disk."""
        if self._writes_owed:
            self._writes_owed = self._writes_owed - 1 if is_fast else FAST_WRITES
