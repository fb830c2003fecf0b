"""Warnings for the commands that deny a job its stop grace. No I/O.

A planned stop gives the job its *stop grace* to finish its work. Removing the job's node or resuming hooks may instead
end the job within the shorter ``--grace``.

In a status, `script` is the node's last run of the job.
"""

from zraft.wire.requests import Status
from zraft.wire.script_lease import RunState


def needs_stop_grace(status: Status | None) -> bool:
    """Return whether a member runs a job that has a stop grace."""
    run = None if status is None else status.script
    return run is not None and bool(run.stop_grace_ms) and run.state == RunState.RUNS


def removal_note(status: Status | None) -> str:
    """Return a note if the removal of this member would deny its job the stop grace; else an empty string."""
    if status is None or (run := status.script) is None or not needs_stop_grace(status):
        return ""
    loss = f"removing {status.node} gives its job only --grace, not the stop grace of {run.stop_grace_ms / 1_000:g} s"
    if run.finishing is not None:
        return f"{loss}. To let a job finish, wait for its end before you remove its node"
    return f"{loss}. To let a job finish, drain its node first: zraft member drain {status.node}"


def resume_note(status: Status | None) -> str:
    """Return a note if the end of a pause denies this member's job the stop grace; else an empty string."""
    if status is None or status.script is None or status.script_lease is None:
        return ""
    run = status.script
    has_outlived_term = status.script_lease.paused and run.state == RunState.RUNS and run.term != status.term
    if not (run.stop_grace_ms and has_outlived_term):
        return ""
    return (
        f"the job on {status.node} gets only --grace, not its stop grace, because leadership changed during the pause"
    )
