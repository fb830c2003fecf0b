"""What the `leader_changed` script says about a standby: whether it has missed a leader, and when it must run again."""

from zraft.hooks.deciding.health_check import Recovery
from zraft.raft.types import Term


class Following:
    """Tracks the leaders that one node should follow. `failure` is how `leader_changed` has last failed. No I/O."""

    def __init__(self) -> None:
        self._term: Term = 0
        self._has_served = False
        """The newest term whose leader was another node, and whether its script has served."""
        self._has_missed = False
        """Whether the script has failed for an earlier leader that served, and has not succeeded since."""
        self._doubts = 0
        """How often in a row the check has recovered from a failure soon after the script."""

    def observe(self, term: Term, failure: str, *, has_served: bool) -> None:
        """Record what the leader of `term`, another node, says of its script."""
        if term != self._term:
            self._has_missed = bool(self.blame(failure))
            self._doubts = 0
        self._term = term
        self._has_served = has_served

    def caught_up(self) -> None:
        """Record that the script has succeeded."""
        self._has_missed = False

    def blame(self, failure: str) -> str:
        """Return `failure`, unless it only concerns a leader that has never served."""
        return failure if self._has_missed or self._has_served else ""

    def check_recovered(self, kind: Recovery) -> bool:
        """Return whether to run the script again: a database that has restarted may have forgotten its primary.

        The script itself may have restarted the database. In doubt it is repeated once, so that it comes to rest.
        """
        if kind >= Recovery.SOON_AFTER_SCRIPT:
            self._doubts = 0 if kind is Recovery.BY_ITSELF else self._doubts + 1
        return kind >= Recovery.SOON_AFTER_SCRIPT and self._doubts <= 1

    @property
    def warning(self) -> str:
        """For ``zraft status``; empty unless a repeat was left out in doubt."""
        return (
            "its check keeps failing soon after the leader_changed script, so that is no longer repeated;"
            " let the script wait for its effects, and restart this node if its service has lost the leader"
        ) * (self._doubts > 1)
