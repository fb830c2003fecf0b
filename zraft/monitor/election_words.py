"""How the monitor and the page describe an election, and the end of the leadership before it."""

from collections.abc import Collection

from zraft.client.observe.endings import failure_in
from zraft.client.observe.leaderperiods import LeaderPeriod
from zraft.raft.types import NodeId
from zraft.wording import for_display

_PREDICATES = {
    "killed by command": "was killed",
    "stopped by command": "was stopped",
    "restarted by command": "was restarted",
    "paused by command": "was paused",
    "transferred by command": "handed over on request",
    "transferred": "handed over",
    "no majority answered": "lost quorum",
    "not heard by the others": "became unreachable",
    "process ended": "exited",
    "stopped: SIGTERM": "shut down",
    "removed": "was removed",
    "drained": "was drained",
}
"""What a leader did, by the reason for the end of its leadership."""
_PASSIVE = ("killed by ", "cut off from ")
"""Reasons that begin like this continue the words "n1 was"."""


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
    link = " was" if period.why.startswith(_PASSIVE) else ":"
    return f"{period.node}{link} {for_display(period.why)}"
