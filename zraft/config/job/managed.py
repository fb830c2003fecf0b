"""The two hooks that ``hooks.managed`` stands for. No I/O.

The file names only the service. The loader adds the leader hook and the follower hook, so that all other code sees an
ordinary job. Their entries in the file, if any, have no command, and say only where and how they run.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from zraft.config.job.definition import Arguments, Hook, Job, Mode, settings_in
from zraft.managed.command_line import words_for

KILL_MS = 5_000
"""The timeout of the follower hook, which only kills."""
_SURROUNDINGS = ("cwd", "env", "env_file", "inherit_env")
"""The settings that both hooks may have. The follower hook takes those of the leader hook."""


def with_supplied(job: Job) -> Job:
    """Return a job with the hooks for its managed service, if it has one."""
    if job.managed is None:
        return job
    leader = job.leader or Hook()
    follower = job.follower or Hook()
    shared = {name: getattr(follower, name) or getattr(leader, name) for name in _SURROUNDINGS}
    follower = replace(follower, **shared, timeout_ms=follower.timeout_ms or KILL_MS)
    return replace(
        job,
        leader=replace(
            leader, command=leader.command or _command("run", job.managed), mode=leader.mode or Mode.SERVICE.value
        ),
        follower=replace(follower, command=follower.command or _command("kill", job.managed)),
    )


def without_supplied(job: Job) -> Job:
    """Return a job as the file has it: the inverse of `with_supplied`."""
    if job.managed is None or job.leader is None or job.follower is None:
        return job
    shared = [name for name in _SURROUNDINGS if getattr(job.follower, name) == getattr(job.leader, name)]
    follower = replace(job.follower, **{name: getattr(Hook(), name) for name in shared})
    return replace(
        job, leader=_written(job.leader, "mode", Mode.SERVICE), follower=_written(follower, "timeout_ms", KILL_MS)
    )


def _written(hook: Hook, setting: str, supplied: object) -> Hook | None:
    if hook.managed is not None:
        hook = replace(hook, command=None, as_written=None)
    if getattr(hook, setting) == supplied:
        hook = replace(hook, **{setting: None})
    return None if hook == Hook() else hook


def with_service(job: Job, service: str) -> Job:
    """Return a job with this service in place of its two commands. Floating IPs and variables stay."""

    def kept(hook: Hook | None, *names: str) -> Hook:
        return Hook(**{name: getattr(hook or Hook(), name) for name in ("floating_ips", *names)})

    leader = kept(job.leader, "env", "env_file")
    follower = kept(job.follower, "timeout_ms") if job.managed else kept(job.follower)
    return with_supplied(replace(job, managed=service, leader=leader, follower=follower))


def conflicts(job: Job) -> Iterator[tuple[str, str]]:
    """Yield each key under ``hooks`` that does not go with the job's managed service, and why."""
    written = without_supplied(job)
    if job.stop is not None:
        yield "stop", "zraft stops the service itself"
    for event, hook, allowed in (("leader", written.leader, ()), ("follower", written.follower, ("timeout_ms",))):
        if hook is not None and hook.command is not None:
            yield event, "zraft starts and stops the service itself"
        elif hook is not None:
            changed = [
                name for name, value in settings_in(hook).items() if value not in (getattr(Hook(), name), "block")
            ]
            why = "its manager decides how the service runs and ends"
            yield from ((f"{event}.{name}", why) for name in changed if name not in (*_SURROUNDINGS, *allowed))


def _command(action: str, service: str) -> Arguments:
    program, *arguments = words_for(action, service)
    return Arguments(program, tuple(arguments))
