"""The one definition of *ready* for a run of the job, and of a crash loop. No I/O.

A node gathers the `Evidence` on its own run, and `readiness_of` judges it. The health status, the commands that wait
for the job, and probation all use that result. A crash loop spans nodes, so heartbeats and their answers carry the
newest `RunSummary`.
"""

from enum import StrEnum
from typing import NamedTuple

import msgspec

from zraft.raft.types import NodeId, Term

READY_AFTER_MS = 1_000
"""How long a run must last to be ready, unless it has succeeded before that."""
START_WITHIN_MS = 3_000
"""The time for an ordinary start or handover, in which the status stays OK. A check adds its interval and timeout."""
LOOP_RUNS = 3
"""A crash loop is this many short, failed runs in a row."""
LOOP_RUN_MS = 60_000
"""A run is short if it lasts less than this."""


class Readiness(StrEnum):
    """How far a run of the job has come."""

    STARTING = "starting"
    READY = "ready"
    FAILED = "failed"


class Evidence(NamedTuple):
    """What is known of one run."""

    lasted_ms: float = 0
    """How long the run has lasted with all its floating IPs."""
    is_oneshot: bool = False
    has_succeeded: bool = False
    failure: str = ""
    """How the job has failed, or the health check during this run."""
    awaits_check: bool = False
    """Whether there is a check that has not passed during this run."""
    lacks_address: bool = False
    awaits_restart: bool = False
    """Whether the service has exited with 0, and its automatic restart is late."""


def readiness_of(run: Evidence) -> tuple[Readiness, str]:
    """Return the state of a run, and why the run is not ready."""
    if run.failure:
        return Readiness.FAILED, run.failure
    lacks = {
        "it exited with 0, and has not started again": run.awaits_restart,
        "its floating IP is not there": run.lacks_address,
        "the oneshot has not exited": run.is_oneshot and not run.has_succeeded,
        "its health check has not passed": run.awaits_check,
        "it has only just started": run.lasted_ms < READY_AFTER_MS and not run.has_succeeded,
    }
    why = next((text for text, applies in lacks.items() if applies), "")
    readiness = Readiness.STARTING if why else Readiness.READY
    return readiness, why


class Course(NamedTuple):
    """The history of one run so far. Times count from its start."""

    term: Term = 0
    seq: int = 0
    readiness: Readiness | None = None
    """None once a run that had not failed is over."""
    why: str = ""
    """Why the run is not ready."""
    lasted_ms: int = 0
    """How long the run has lasted: until now, or until it failed or ended."""
    ready_until_ms: int | None = None
    """The last time at which the run was ready; None if it never was."""
    has_succeeded: bool = False
    is_excused: bool = False
    """Whether a failure is no crash.

    That is so if the job asks for another run, or if its check passes on one host at a time (`only_one`), and has moved
    on to another.
    """


class Crashes(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The newest failed runs in a row, on whichever nodes."""

    count: int = 0
    longest_ms: int = 0

    @property
    def is_loop(self) -> bool:
        """Whether these runs are a crash loop."""
        return self.count >= LOOP_RUNS

    @property
    def outlasted_ms(self) -> int:
        """How long a ready run must last to end the crash loop."""
        return max(READY_AFTER_MS, 2 * self.longest_ms)

    def after(self, run: Course) -> Crashes:
        """Return the streak of crashes including `run`, as if that run ended now.

        A short, failed run extends the streak. A run that was ready, or has failed only after a long time, ends it.
        A crash loop is harder to end: the run must have succeeded, or have stayed ready until `outlasted_ms`.
        """
        ready_ms = run.ready_until_ms
        streak = self
        if ready_ms is not None and (run.has_succeeded or (self.is_loop and ready_ms >= self.outlasted_ms)):
            streak = Crashes()
        if run.readiness is Readiness.FAILED and run.lasted_ms < LOOP_RUN_MS:
            if run.is_excused:
                return streak
            return Crashes(streak.count + 1, max(streak.longest_ms, run.lasted_ms))
        breaks_streak = ready_ms is not None or run.readiness is Readiness.FAILED
        return Crashes() if breaks_streak and not streak.is_loop else streak


class RunSummary(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The newest run of the user's job in the cluster, and the crashes up to it."""

    version: tuple[Term, int] = (0, 0)
    """The term of the run, and a number that rises with each change. The highest version counts."""
    node: NodeId = ""
    is_ready: bool = False
    crashes: Crashes = Crashes()
    has_cleanup: bool = False
    """Whether the user has set a follower hook on that node. A stop must know this even if the host is lost."""


class Outage(msgspec.Struct, frozen=True, gc=False):
    """How long one node has seen leaders without a ready run, and the time for an ordinary start on that node."""

    lasted_ms: int
    allowed_ms: int
    """`START_WITHIN_MS`, plus one round of the health check if the node has one."""

    @property
    def has_check(self) -> bool:
        """Whether the node has a health check."""
        return self.allowed_ms > START_WITHIN_MS
