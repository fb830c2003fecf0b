"""Why a run of the job ended, for people. JSON has the words of `zraft.admin.job.history.why_ended`."""

from zraft.admin.job.history import Ending, JobRun, why_ended

_CAUSES = {
    Ending.HOST_LOST: "host lost: {node} became unreachable",
    Ending.NODE_DIED: "{node} died or was killed",
    Ending.CUT_OFF: "{node} lost quorum",
    Ending.SHUTDOWN: "{node} shut down",
}


def cause_text(run: JobRun) -> str:
    """Return the kind of a run's end, such as ``crashed``; empty while the run lasts."""
    if run.ending in _CAUSES:
        return _CAUSES[run.ending].format(node=run.node)
    return why_ended(run._replace(detail=""), with_output=False)


def with_output(reason: str, output: str) -> str:
    """Return a reason, followed by the last line that the job or hook printed, if there is one."""
    return f"{reason}; output: {output}" if output else reason
