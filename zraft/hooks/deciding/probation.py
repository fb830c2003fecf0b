"""Probation: a node that has lost the job by its own fault gets no failback until it has recovered.

Time alone is no evidence of that. Each try stops a working job on another node, so without evidence the tries would
never end. A node on probation still takes over when it is needed, and when an operator asks.

A check that passes again is doubtful evidence if it may test less on a standby, or if the follower hook may have made
it fail. Such a recovery ends one probation. It ends another only if the job has run for `STEADY_MS` in between.
"""

from zraft.hooks.deciding.health_check import Recovery

FAST_WRITES = 3
"""How many fast writes in a row show that a disk has recovered."""
STEADY_MS = 300_000.0
"""A job that has run this long has shown that the recovery before it was real."""


class Probation:
    """Tracks the faults of one node, and the evidence of its recovery. No I/O."""

    def __init__(self) -> None:
        self._fault = ""
        """What has cost this node the job: ``script`` for the job's own failure, ``check``, or empty for neither."""
        self._fast_writes_needed = 0
        """How many more fast writes end the probation after a stalled disk."""
        self._was_doubtful = False
        """Whether a doubtful recovery has ended a probation. The next doubtful one then does not."""

    @property
    def cause(self) -> str:
        """Why the node is on probation: ``disk``, ``script`` or ``check``; empty if it is not."""
        return "disk" if self._fast_writes_needed else self._fault

    def served(self, for_ms: float, fault: str) -> None:
        """Record that the node has given the job up after `for_ms`. `fault` is empty if it was not to blame."""
        self._fault = fault
        self._was_doubtful = self._was_doubtful and for_ms < STEADY_MS

    def serves(self) -> None:
        """Record that the node starts the job, which clears its earlier fault."""
        self._fault = ""

    def check_recovered(self, kind: Recovery) -> None:
        """End the probation if this recovery of the health check is enough evidence."""
        if kind is Recovery.BY_ITSELF:
            self._fault = ""
            return
        # A check that may only test less in the new role says nothing about a failure of the job itself.
        is_relevant = self._fault == "check" or kind > Recovery.OTHER_QUESTION
        if self._fault and is_relevant and not self._was_doubtful:
            self._fault = ""
            self._was_doubtful = True

    def disk_stalled(self) -> None:
        """Record that the node gives up leadership because its disk has stalled."""
        self._fast_writes_needed = FAST_WRITES

    def wrote(self, *, is_fast: bool) -> None:
        """Count a write to the disk. A slow one restarts the count."""
        if self._fast_writes_needed:
            self._fast_writes_needed = self._fast_writes_needed - 1 if is_fast else FAST_WRITES
