"""Tracks whether the service on a standby follows the current leader, judging by the `leader_changed` hook. No I/O.

That hook typically points a database replica at the new primary. A standby on which it fails has *missed* that leader.
This counts against the standby only if the leader has *served*, that is, if its job has come up: no replica can follow
a primary that never started.
"""

from zraft.hooks.deciding.health_check import Recovery
from zraft.raft.types import Term


class Following:
    """Decides whether a failure of `leader_changed` counts against this node, and when the hook must run again.

    The parameter `failure` is always how that hook has last failed; empty if it has not.
    """

    def __init__(self) -> None:
        self._term: Term = 0
        """The newest term whose leader was another node."""
        self._has_served = False
        """Whether the job of that leader has come up."""
        self._has_missed = False
        """Whether the hook has failed for an earlier leader that served, and has not succeeded since."""
        self._doubtful_recoveries = 0
        """How often in a row the health check has recovered from a failure that the hook itself may have caused."""

    def observe(self, term: Term, failure: str, *, has_served: bool) -> None:
        """Record whether the job has come up on the leader of `term`, which is another node."""
        if term != self._term:  # Remember whether this node has missed the previous leader.
            self._has_missed = bool(self.blame(failure))
            self._doubtful_recoveries = 0
        self._term = term
        self._has_served = has_served

    def caught_up(self) -> None:
        """Record that the hook has succeeded."""
        self._has_missed = False

    def blame(self, failure: str) -> str:
        """Return `failure` if it counts against this node; "" if it only concerns a leader that has never served."""
        return failure if self._has_missed or self._has_served else ""

    def check_recovered(self, kind: Recovery) -> bool:
        """Handle a recovery of the health check; return whether to run the hook again.

        A database that has restarted may have forgotten its primary. But the hook itself may have restarted the
        database. If that is possible, the hook is repeated only once, so that it cannot trigger itself for ever.
        """
        if kind < Recovery.SOON_AFTER_SCRIPT:  # The check had not both passed and failed since the last hook.
            return False
        if kind is Recovery.BY_ITSELF:
            self._doubtful_recoveries = 0
        else:
            self._doubtful_recoveries += 1
        return self._doubtful_recoveries <= 1

    @property
    def warning(self) -> str:
        """The warning for ``zraft status``; empty unless `check_recovered` has stopped repeating the hook."""
        if self._doubtful_recoveries <= 1:
            return ""
        return (
            "its check keeps failing soon after the leader_changed hook, so that is no longer repeated;"
            " let the hook wait for its effects, and restart this node if its service has lost the leader"
        )
