"""The options that define a job, declared once for ``cluster up``, ``init``, ``join`` and ``job set``."""

import inspect
from collections.abc import Callable, Sequence
from functools import wraps
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import typer

from zraft.cli.common import durations
from zraft.config.job.definition import Mode
from zraft.config.job.edit import JobEdit

LeaderScript = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help='A file, or a command such as "python3 job.py", to run on the leader; kept for later starts until'
        " --leader-script none.",
    ),
]
FollowerScript = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT", help="A file or a command that must exit; runs when a node starts, or stops leading."
    ),
]
ScriptEnvFile = Annotated[
    str | None,
    typer.Option(metavar="FILE", help="Variables of the scripts, as KEY=VALUE lines; kept like the scripts."),
]
LeaderMode = Annotated[
    Mode | None,
    typer.Option(
        metavar="MODE",
        case_sensitive=False,
        help="oneshot: the next leader waits for the follower script; service: an exit is a failure; or any.",
    ),
]
Check = Annotated[
    str | None,
    typer.Option(metavar="SCRIPT", help="A health check, given like the scripts: a node that fails it gives way."),
]
LeaderCheck = Annotated[
    str | None,
    typer.Option(metavar="SCRIPT", help="A health check that runs only beside the job, as most jobs need it."),
]
StartPeriod = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Time for the job to start, in which a failed check does not count. A oneshot may run at least this long.",
    ),
]
Grace = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS", parser=durations.seconds(), help="Time of a script from SIGTERM to SIGKILL; default: 5."
    ),
]
FollowerTimeout = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Time limit of the follower script; a oneshot waits so long for a lost host. Default: 60.",
    ),
]
OnSuccess = Annotated[
    str | None,
    typer.Option(
        metavar="restart|fail",
        help="restart: a job that exits with 0 after 1 s or more starts again at once, on its node; default: fail.",
    ),
]
StopSignal = Annotated[
    str | None, typer.Option(metavar="NAME", help="The signal that asks the leader script to end; default: TERM.")
]
FloatingIp = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ADDRESS/PREFIX",
        help="Keep this address on the leader, around its script; @INTERFACE may follow. Repeatable; none removes all.",
    ),
]
Cwd = Annotated[
    str | None,
    typer.Option(metavar="DIR", help="Where the scripts are, and run. A link such as current is saved as the link."),
]


class JobFlags(NamedTuple):
    """The options as they were typed."""

    leader_script: LeaderScript = None
    follower_script: FollowerScript = None
    follower_timeout: FollowerTimeout = None
    leader_mode: LeaderMode = None
    check: Check = None
    leader_check: LeaderCheck = None
    start_period: StartPeriod = None
    grace: Grace = None
    on_success: OnSuccess = None
    stop_signal: StopSignal = None
    script_env_file: ScriptEnvFile = None
    cwd: Cwd = None

    def edit(self, job: Sequence[str] | None, run_directory: Path | None) -> JobEdit:
        """Return what they define together with the words of ``-- CMD``; raise `ConfigError` if they are invalid."""
        from zraft.job.flags import parse_flags  # noqa: PLC0415 - `job status` starts faster without it

        return parse_flags(
            leader=self.leader_script,
            follower=self.follower_script,
            mode=self.leader_mode,
            env_file=self.script_env_file,
            check=self.check,
            leader_check=self.leader_check,
            start_period_s=self.start_period,
            grace_s=self.grace,
            follower_timeout_s=self.follower_timeout,
            on_success=self.on_success,
            stop_signal=self.stop_signal,
            cwd=self.cwd,
            job=job,
            run_directory=run_directory,
        )


def with_job_flags(command: Callable[..., None]) -> Callable[..., None]:
    """Give a command the options of `JobFlags` in place of its keyword parameter `flags`, which gets their values.

    Typer has no groups of options: it makes one option of each parameter in the signature.
    """

    @wraps(command)
    def call(**values: Any) -> None:
        flags = JobFlags(**{name: values.pop(name) for name in JobFlags._fields})
        command(flags=flags, **values)

    options = [each.replace(kind=each.KEYWORD_ONLY) for each in inspect.signature(JobFlags).parameters.values()]
    parameters: list[inspect.Parameter] = []
    for each in inspect.signature(command).parameters.values():
        parameters += options if each.name == "flags" else [each]
    call.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    call.__annotations__ = {each.name: each.annotation for each in parameters}
    return call
