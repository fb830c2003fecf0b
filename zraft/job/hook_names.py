"""The names of the hooks and of the health check in messages. No I/O."""

from zraft.config.job.definition import Job, Mode
from zraft.job.bundled import job_mode


def hook_name(event: str) -> str:
    """Return the name of the script under a key of ``hooks``, such as ``follower hook``."""
    return {"check": "health check", "power_off": "power-off hook"}.get(event, f"{event} hook")


def name_in(job: Job, event: str) -> str:
    """Return `hook_name`, or ``job`` for a leader hook that is the service itself, and does not just start one."""
    if event != "leader" or job.leader is None:
        return hook_name(event)
    return "job" if job_mode(job) is Mode.SERVICE else hook_name(event)
