"""How the commands, the monitor and the page describe an election, and the end of the leadership before it."""

from collections.abc import Collection

from zraft.client.observe.leader_periods import JudgedPeriod
from zraft.raft.transfer_reason import TransferReason
from zraft.raft.types import Cause, NodeId

_TRANSFERS: dict[str, str] = {
    TransferReason.COMMAND: "handed over on request",
    TransferReason.NO_JOB: "handed over, because other nodes got the job first",
    TransferReason.DRAINED: "was drained",
}
"""What a leader did, by the reason for its transfer."""
_PREDICATES = {
    "killed by command": "was killed",
    "stopped by command": "was stopped",
    "restarted by command": "was restarted",
    "paused by command": "was paused",
    "transferred": "handed over",
    "process ended": "exited",
    "stopped: SIGTERM": "shut down",
    "removed": "was removed",
}
"""What a leader did, by the text for any other end of its leadership."""
_PASSIVE = ("killed by ", "partitioned from ")
"""Reasons that begin like this continue the words "n1 was"."""
_ACTIVE = ("lost quorum", "became unreachable")
"""Reasons that begin like this continue the name of the node."""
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


def leader_fate(led: JudgedPeriod) -> str:
    """Return why a leadership ended, as a clause such as ``n1 was killed``."""
    period = led.period
    if led.transfer.reason in _TRANSFERS:
        return f"{period.node} {_TRANSFERS[led.transfer.reason]}"
    if period.why in _PREDICATES:
        return f"{period.node} {_PREDICATES[period.why]}"
    if failure := led.transfer.failure:
        return f"the job failed on {period.node}: {failure}"
    if period.why.startswith(_ACTIVE):
        return f"{period.node} {period.why}"
    link = " was" if period.why.startswith(_PASSIVE) else ":"
    return f"{period.node}{link} {period.why}"
