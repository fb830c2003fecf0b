"""How the commands, the monitor and the page describe an election, and the end of the leadership before it."""

from collections.abc import Collection

from zraft.client.observe.endings import failure_in
from zraft.client.observe.leaderperiods import LeaderPeriod
from zraft.raft.types import Cause, NodeId
from zraft.wire.fitness import NO_JOB
from zraft.wording import for_display

_PREDICATES = {
    "killed by command": "was killed",
    "stopped by command": "was stopped",
    "restarted by command": "was restarted",
    "paused by command": "was paused",
    "transferred by command": "handed over on request",
    "transferred": "handed over",
    NO_JOB: "handed over, since the job was not yet set there",
    "process ended": "exited",
    "stopped: SIGTERM": "shut down",
    "removed": "was removed",
    "drained": "was drained",
}
"""What a leader did, by the reason for the end of its leadership."""
_PASSIVE = ("killed by ", "cut off from ")
"""Reasons that begin like this continue the words "n1 was"."""
_ACTIVE = ("no majority answered", "not heard by the others")
"""The translations of reasons that begin like this continue the name of the node."""
_CAUSES: dict[str, str] = {
    Cause.TIMEOUT: "election timeout",
    Cause.NOTICE: "the leader's process ended",
    Cause.TRANSFER: "leadership transfer",
}
_OUTCOMES = {
    "refused": "was refused",
    "timeout": "timed out",
    "another_leads": "lost to another node",
    "higher_term": "met a newer term",
}


def election_cause(cause: str | None) -> str:
    """Return why a node stood for election."""
    return _CAUSES.get(str(cause), "unknown")


def election_outcome(outcome: str) -> str:
    """Return how a candidacy ended, in words that follow the candidate's name."""
    return _OUTCOMES.get(outcome, outcome)


def vote_count(granted: Collection[NodeId], voters: Collection[NodeId]) -> str:
    """Return a text such as ``3 of 5 votes``. `voters` is empty if they are unknown."""
    if voters:
        return f"{len(granted)} of {len(voters)} votes"
    return "1 vote" if len(granted) == 1 else f"{len(granted)} votes"


def leader_fate(period: LeaderPeriod) -> str:
    """Return why a leadership ended, as a clause such as ``n1 was killed``."""
    if period.why in _PREDICATES:
        return f"{period.node} {_PREDICATES[period.why]}"
    if failure := failure_in(period.why):
        return f"the job failed on {period.node}: {failure}"
    if period.why.startswith(_ACTIVE):
        return f"{period.node} {for_display(period.why)}"
    link = " was" if period.why.startswith(_PASSIVE) else ":"
    return f"{period.node}{link} {for_display(period.why)}"
