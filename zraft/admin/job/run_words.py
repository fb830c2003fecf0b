"""Puts the end of a run of the job, and an outage, into words."""

from collections.abc import Sequence
from math import ceil, inf

from zraft.admin.job.history import JobRun
from zraft.job.state.finishing import cause_text, end_remark
from zraft.text import one_line
from zraft.wire.endings import Ending

_WORDS: dict[str, str] = {
    Ending.CRASH: "crashed",
    Ending.CANNOT_START: "could not start",
    Ending.CHECK_FAILED: "health check failed",
    Ending.HOST_LOST: "host lost: {node} stopped answering",
    Ending.NODE_DIED: "node {node} died or was killed",
    Ending.GUARD_DIED: "its guard process died",
    Ending.CUT_OFF: "{node} was cut off from the majority",
    Ending.UNFIT: "{node} could not keep the job",
    Ending.TRANSFER: "transferred",
    Ending.DRAIN: "{node} was drained",
    Ending.FAILBACK: "failback",
    Ending.REMOVED: "{node} was removed",
    Ending.RESTART: "restarted by command",
    Ending.CHANGED: "job changed by command",
    Ending.STOPPED: "stopped by command",
    Ending.RESUMED: "moved when hooks were resumed",
    Ending.RECYCLED: "exited with 0, to start again",
    Ending.SHUTDOWN: "node {node} was stopped",
}
_SHORT_WORDS = _WORDS | {
    Ending.HOST_LOST: "host lost",
    Ending.NODE_DIED: "{node} died or was killed",
    Ending.CUT_OFF: "{node} lost quorum",
    Ending.SHUTDOWN: "{node} shut down",
}
_ROUNDING = ((10, 0.1, 1, "s"), (600, 1, 1, "s"), (36_000, 60, 60, "min"), (inf, 3_600, 3_600, "h"))
"""For an outage below each length: the step to which it is rounded up, and its unit. All numbers are seconds."""
_MARK_WORDS = {"": "", "<": "at most ", "~": "about "}


def cause(run: JobRun, *, is_short: bool = True) -> str:
    """Return the kind of a run's end, such as ``crashed``. A later version may record other kinds."""
    if run.lapsed_plan:
        return f"restarted, since {cause_text(run.lapsed_plan)} was called off"
    return (_SHORT_WORDS if is_short else _WORDS).get(run.ending, "cause unknown").format(node=run.node)


def details(run: JobRun) -> str:
    """Return what is known of a run's end beyond its `cause`, such as ``exit code 3``; empty if nothing is."""
    remark = end_remark(cut_short=run.cut_short, grace_expired=run.grace_expired, needed_sigkill=run.needed_sigkill)
    return one_line("; ".join(filter(None, (run.detail, remark))))


def why_moved(run: JobRun) -> str:
    """Return the end of a run for use in brackets, such as ``crashed: exit code 3``. It has no output."""
    return ": ".join(filter(None, (cause(run), details(run))))


def why_ended(run: JobRun) -> str:
    """Return why a run has ended, for JSON, such as ``crashed (exit code 3): no database``; empty while it lasts."""
    if not run.ending:
        return ""
    text = cause(run, is_short=False) + (f" ({more})" if (more := details(run)) else "")
    return one_line(f"{text}: {run.output}") if run.output else text


def downtime(runs: Sequence[JobRun]) -> tuple[str, str]:
    """Return how long the job was down in and after these runs, rounded up, and the mark ``<``, ``~`` or none."""
    down_ms = sum(run.down_ms or 0 for run in runs)
    _, step_s, unit_s, unit = next(each for each in _ROUNDING if down_ms < each[0] * 1_000)
    length = f"{ceil(down_ms / (step_s * 1_000)) * step_s / unit_s:g} {unit}"
    if any(run.is_skew_unknown for run in runs):
        return "~", length
    return "<" if any(run.is_estimated for run in runs) else "", length


def down_for(runs: Sequence[JobRun]) -> str:
    """Return the `downtime` for a sentence, such as ``down for at most 60 s``."""
    mark, length = downtime(runs)
    return f"down for {_MARK_WORDS[mark]}{length}"
