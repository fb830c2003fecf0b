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
lazy from zraft.job.flags import parse_flags

Managed = Annotated[
    str | None,
    typer.Option(
        metavar="MANAGER:NAME",
        help="Run a service of systemd, docker or supervisord as the job, such as systemd:nginx.service. After a fault,"
        " it has --grace at most to stop. $ZRAFT_NODE in the name is replaced; none removes it.",
    ),
]
LeaderScript = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help='The leader hook: a file, or a command such as "python3 job.py", that runs on the leader.'
        " Only a file gets the arguments event, role, node and term. It is saved for later starts; none removes it.",
    ),
]
FollowerScript = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help="The follower hook: a file or command that undoes the leader hook, and exits with 0 once the service is"
        " down. The next leader waits for that. It runs when a node starts or steps down. Only a file gets the"
        " arguments event, role, node and term.",
    ),
]
ScriptEnvFile = Annotated[
    str | None,
    typer.Option(
        metavar="FILE",
        help="File of KEY=VALUE lines with environment variables for the job and the hooks."
        " Its path is saved for later starts.",
    ),
]
LeaderMode = Annotated[
    Mode | None,
    typer.Option(
        metavar="MODE",
        case_sensitive=False,
        help="What an exit of the leader hook means. any (default): it may exit or keep running."
        " service: it keeps running, and an exit is a failure. oneshot: it must exit within its timeout.",
    ),
]
Check = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help="Health check for every node, as a file or command. The job moves away from a node that fails it.",
    ),
]
LeaderCheck = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help="Health check for the running job, as a file or command. It runs only on the node that has the job."
        " Most jobs need this rather than --check.",
    ),
]
StartPeriod = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Time for the job to start, during which failed health checks do not count."
        " In oneshot mode, the leader hook may run at least this long.",
    ),
]
CheckTimeout = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Timeout of the health check. A run that takes longer has failed. Default: 5.",
    ),
]
Grace = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Time that the job or a hook gets to exit after the stop signal, before SIGKILL. Default: 5.",
    ),
]
StopGrace = Annotated[
    str | None,
    typer.Option(
        metavar="SECONDS",
        help="Time that the job gets to exit at a planned stop, such as a restart or a drain. It does not delay a"
        " failover, since --grace applies after a fault. none restores the default: 30, or 120 with --managed, or"
        " --grace if that is longer.",
    ),
]
FollowerTimeout = Annotated[
    float | None,
    typer.Option(
        metavar="SECONDS",
        parser=durations.seconds(),
        help="Timeout of the follower hook. A failover from a lost host waits at least this long. Default: 60.",
    ),
]
OnFollowerFailure = Annotated[
    str | None,
    typer.Option(
        metavar="block|retry|ignore",
        help="What happens while the follower hook fails. block (default): it is retried, and no other node starts"
        " the job. retry: it is retried, but the job moves anyway. ignore: nothing. The last two are for a hook that"
        " stops nothing.",
    ),
]
PowerOffScript = Annotated[
    str | None,
    typer.Option(
        metavar="SCRIPT",
        help="The power-off hook: a file or command that turns off the host of the node $ZRAFT_TARGET. A new leader"
        " runs it if the last one is silent for about 2 s. Needs a follower hook; none removes it.",
    ),
]
OnPowerOffFailure = Annotated[
    str | None,
    typer.Option(
        metavar="block|wait",
        help="What happens while the power-off hook fails. block (default): the job does not start."
        " wait: the job starts as late as it would without that hook.",
    ),
]
OnSuccess = Annotated[
    str | None,
    typer.Option(
        metavar="restart|fail",
        help="What happens when the job exits with 0. restart: it starts again at once on the same node,"
        " if it ran for 1 s or more. fail (default): the exit counts as a failure.",
    ),
]
StopSignal = Annotated[
    str | None, typer.Option(metavar="NAME", help="Signal that asks the job to stop. Default: TERM.")
]
SignalTo = Annotated[
    str | None,
    typer.Option(
        metavar="group|main|all",
        help="Which processes get the stop signal first. group (default): the main process, and the children of a"
        " shell. main: the same, but not the children of your own shell scripts. all: every process.",
    ),
]
FloatingIp = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ADDRESS/PREFIX",
        help="IP address that moves with the job. Append @INTERFACE to choose the interface."
        " Repeatable; none removes all.",
    ),
]
Cwd = Annotated[
    str | None,
    typer.Option(
        metavar="DIR",
        help="Directory in which the job and the hooks are found and run. Default: the current one; a hook or check"
        " that you add later runs in that of the job."
        " A symbolic link such as current is saved as the link, not as its target.",
    ),
]


class JobFlags(NamedTuple):
    """The options as they were typed."""

    managed: Managed = None
    leader_script: LeaderScript = None
    follower_script: FollowerScript = None
    follower_timeout: FollowerTimeout = None
    on_follower_failure: OnFollowerFailure = None
    leader_mode: LeaderMode = None
    check: Check = None
    leader_check: LeaderCheck = None
    check_timeout: CheckTimeout = None
    start_period: StartPeriod = None
    grace: Grace = None
    stop_grace: StopGrace = None
    on_success: OnSuccess = None
    stop_signal: StopSignal = None
    signal_to: SignalTo = None
    power_off_script: PowerOffScript = None
    on_power_off_failure: OnPowerOffFailure = None
    script_env_file: ScriptEnvFile = None
    cwd: Cwd = None

    def edit(self, job: Sequence[str] | None, run_directory: Path | None) -> JobEdit:
        """Return what they define together with the words of ``-- CMD``; raise `ConfigError` if they are invalid."""
        return parse_flags(
            leader=self.leader_script,
            follower=self.follower_script,
            mode=self.leader_mode,
            env_file=self.script_env_file,
            check=self.check,
            leader_check=self.leader_check,
            check_timeout_s=self.check_timeout,
            start_period_s=self.start_period,
            grace_s=self.grace,
            stop_grace=self.stop_grace,
            follower_timeout_s=self.follower_timeout,
            on_follower_failure=self.on_follower_failure,
            on_success=self.on_success,
            stop_signal=self.stop_signal,
            signal_to=self.signal_to,
            power_off=self.power_off_script,
            on_power_off_failure=self.on_power_off_failure,
            cwd=self.cwd,
            managed=self.managed,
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
        if each.name == "flags":
            parameters += options
        else:
            parameters.append(each)
    call.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    call.__annotations__ = {each.name: each.annotation for each in parameters}
    return call
