"""Puts a stop of the job by ``zraft job stop`` into words.

The stop is complete once the leader has recorded the *proof* that the job runs nowhere.
"""

import math

from zraft.text import iso, one_line, spoken
from zraft.wire.job_stop import Awaits, StopView

_AWAITED: dict[str | None, str] = {
    Awaits.LEADER: "the leader of the next term",
    Awaits.LEASE: "the job to end on {node}, or its script lease to expire, in {left} at most",
    Awaits.NOTICE: "{node} to report that the job has ended: a pause has left it without a deadline there",
    Awaits.CLEANUP: "the hooks on {node} to finish",
    Awaits.REPAIR: "{node} to stop the job, which has failed so far",
    Awaits.REPORT: "{node}, which is unreachable, to report that its follower hook succeeded",
}


def awaited_text(stop: StopView) -> str:
    """Return what the proof of a stop waits for."""
    words = _AWAITED.get(stop.awaits, "the cluster to record the proof")
    return words.format(node=stop.node, left=spoken(math.ceil(stop.left_ms / 1_000)))


def since_text(stop: StopView) -> str:
    """Return when the job was stopped, and why."""
    moment = iso(stop.at_ms).partition(".")[0].replace("T", " ")
    since = f"since {moment} UTC, for {spoken(stop.ago_ms / 1_000)}"
    return f"{since} ({one_line(stop.reason)})" if stop.reason else since
