"""Follows a planned stop of the job, for a command that waits for it. No I/O.

The job is *finishing* from the moment it is told to stop until it exits, at most for its stop grace. The command polls
the nodes meanwhile, and each poll is a *look*.

In a status, `script` is the node's last run of the job, and `seq` is that run's number. `job.facts` is what all nodes
have reported, and `run.told` is one run as its node has reported it.
"""

from collections.abc import Callable, Mapping
from math import inf

from zraft.job.state.finishing import finishing_sentence
from zraft.job.state.job_state import Cause, JobState, job_state
from zraft.job.state.job_words import explain
from zraft.raft.types import NodeId
from zraft.wire.requests import Status
from zraft.wire.script_lease import Finishing, RunState, StopCause, StopResult

PROGRESS_EVERY_S = 10.0
OBSTACLE_S = 5.0
"""How long a command waits for a leader, a fit node or the end of a stop that has failed."""
GOES_ON = "The stop goes on. Run: zraft job status"
"""Ends the error of a command that gives up while the job is finishing."""


def stop_grace_s(statuses: Mapping[NodeId, Status | None]) -> float:
    """Return the longest stop grace of the nodes that have run the job; 0 if they have none."""
    graces_ms = (each.script.stop_grace_ms for each in statuses.values() if each and each.script)
    return max(graces_ms, default=0) / 1_000


class FinishWatch:
    """Reports to `note` how far a finishing job has come, and whether it was killed or cut short."""

    def __init__(self, note: Callable[[str], object] = lambda _: None) -> None:
        self.finishing: Finishing | None = None
        """The cause and progress of the stop at the last look; None if the job was not finishing."""
        self.sentence = ""
        """The progress at the last look; empty if the job was not finishing."""
        self.obstacle = ""
        """Why no run follows the last one, so that waiting does not help."""
        self._note = note
        self._holder: Status | None = None
        """The last status that showed the job finishing."""
        # What was reported, so that progress is reported at intervals, and a bad end only once.
        self._noted_cause = ""
        self._noted_at = -inf
        self._has_noted_end = False
        self._blocked_since = inf
        """Since when every look has shown an obstacle; infinite if the last one has not."""

    @property
    def has_begun(self) -> bool:
        """Whether any look has shown the job finishing."""
        return self._holder is not None

    def take(self, statuses: Mapping[NodeId, Status | None], now: float) -> None:
        """Handle one look at the nodes."""
        job = job_state(statuses)
        run = job.facts.finishing_run
        self.finishing = None if run is None else run.told.finishing
        self.sentence = ""
        if run is not None and self.finishing is not None:
            self._holder = statuses[run.node]
            self.sentence = finishing_sentence(run.node, self.finishing)
            self._note_progress(self.finishing.cause, now)
        if self._holder is not None and not self._has_noted_end and (end := _bad_end(self._holder, job)):
            self._has_noted_end = True
            self._note(end)
        obstacle = _obstacle(job) if self.has_begun and not self.finishing else ""
        obstacle = obstacle or _failed_stop(job) or _survivor(job)
        self._blocked_since = min(self._blocked_since, now) if obstacle else inf
        self.obstacle = obstacle if now >= self._blocked_since + OBSTACLE_S else ""

    def _note_progress(self, cause: str, now: float) -> None:
        if cause != self._noted_cause or now >= self._noted_at + PROGRESS_EVERY_S:
            self._noted_cause = cause
            self._noted_at = now
            self._note(self.sentence)


def _bad_end(before: Status, job: JobState) -> str:
    """Return why the run that was finishing `before` may have lost its work; empty if nothing shows that."""
    assert before.script is not None, "that status showed a run"
    node = before.node
    status = job.facts.nodes.known.get(node)
    if status is None and job.facts.leader is None:
        return ""  # It may only have answered late.
    is_gone = status is None or status.pid != before.pid
    if is_gone and before.script.finishing and before.script.finishing.cause == StopCause.SHUTDOWN:
        return f"{node} has shut down. To see how its job ended, run: zraft job history"
    if status is None or status.pid != before.pid or status.script is None:
        return f"{node} went down while the job was finishing, which may have cut the stop short"
    run = status.script
    # The result counts only if it is about the run that was finishing.
    result = run.stop_result if run.stopped_seq == before.script.seq else ""
    if result == StopResult.GRACE_EXPIRED:
        return f"the job was killed on {node} at the end of its stop grace of {run.stop_grace_ms / 1_000:g} s"
    is_running = run.seq == before.script.seq and run.state == RunState.RUNS
    # A fault shortens a stop that still goes on by lowering its limit, or by replacing it with an ordinary stop.
    has_less_time = run.finishing is None or run.finishing.limit_ms < run.stop_grace_ms
    if result == StopResult.CUT_SHORT or (is_running and has_less_time):
        return f"a fault cut the stop short on {node}, so the job may not have finished its work"
    return ""


def _survivor(job: JobState) -> str:
    """Return that the finishing job has survived SIGKILL; empty if it has not."""
    run = job.facts.finishing_run
    own = None if run is None else job.facts.conditions.get(run.node)
    if run is None or own is None or not own.has_stuck_run:
        return ""
    return f"the job has not ended on {run.node}, even by SIGKILL: end the processes that zraft status names"


def _failed_stop(job: JobState) -> str:
    """Return that the job's last node has failed to stop it, with the ways out; empty if a power-off is due."""
    holder = job.facts.lease.power_off
    if job.cause is not Cause.TAKEOVER_BLOCKED or holder is None or holder.due_in_ms is not None:
        return ""
    words = explain(job)
    return "" if words is None else words.line


def _obstacle(job: JobState) -> str:
    """Return why the job cannot start again: there is no leader, or no fit node. Empty if neither is the case."""
    if job.facts.leader is None:
        return "the leader was lost during the stop. Run: zraft status"
    words = explain(job) if job.cause is Cause.NO_FIT_NODE else None
    return "" if words is None else words.line
