"""What a start says about the user's hooks: their risks, where their output is, and which variables they lack.

A hook is the user's *own* unless it is one of the samples that come with zraft (`bundled`). An *event* is the name of a
hook in the configuration, such as ``leader``.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from shlex import quote

from zraft.config import Config
from zraft.config.endpoints import host_of, is_private
from zraft.config.environment import PREFIX, TARGET_VARIABLES
from zraft.config.job.definition import Check, Hook, Job, Mode
from zraft.config.job.edit import FLAGS
from zraft.hooks.checking.host_loss import host_loss
from zraft.hooks.checking.host_loss_line import with_power_off
from zraft.hooks.programs import VARIABLES, base_environment, hook_settings
from zraft.job import bundled
from zraft.job.script_env import ScriptEnvironment
from zraft.job.shell_words import simple_commands, variables_read

_SET_ANYWAY = ("PATH", "PWD", "OLDPWD", "PPID", "IFS", "LINENO", "OPTIND", "OPTARG", "ZRAFT_FLOATING_IPS")
"""Variables that a hook has in any case, because the shell or zraft sets them."""
_WITH_OUTPUT = ("TRACE", "DEBUG", "INFO")
"""The log levels at which the output of hooks is logged."""


def hook_notes(
    settings: Config, *, is_job_new: bool = True, is_supervised: bool = False, above_ms: float = 0
) -> list[str]:
    """Return what the user must know of their own hooks. That depends on the configuration, never on their code.

    `is_job_new` is False for a start that only repeats an earlier one. For `is_supervised`, see `one_machine_notes`.
    The time of a failover gets a note only if it is above `above_ms`.
    """
    job = Job.of(settings.hooks)
    if job.leader is None or not bundled.is_own(job.leader):
        return []
    notes = []
    if is_job_new:
        notes += one_machine_notes(settings, is_supervised=is_supervised)
    if is_job_new and has_failover_note(settings):
        notes += _failover_notes(settings, above_ms)
    return notes


def one_machine_notes(settings: Config, *, is_supervised: bool = False) -> list[str]:
    """Return what it means for the user's hooks that several nodes share a machine.

    A supervisor runs all nodes of its file. Without one, the nodes share a machine if their addresses say so.
    """
    hosts = {host_of(node.peer) for node in settings.nodes if not is_private(node.peer)}
    shares_machine = len(settings.nodes) > 1 and (is_supervised or len(hosts) <= 1)
    job = Job.of(settings.hooks)
    if not shares_machine or job.leader is None:
        return []
    notes = []
    is_pair = bundled.is_own(job.leader) and bundled.is_own(job.follower)
    if is_pair and bundled.job_mode(job) is not Mode.SERVICE:
        notes.append(
            f"{len(settings.nodes)} nodes run on this machine, so give each its own service, named after $ZRAFT_NODE"
        )
    if settings.hooks.power_off is not None:
        notes.append(
            "$ZRAFT_TARGET_HOST is this machine for every node. A power-off hook that switches that host off takes"
            " down this machine and all its nodes."
        )
    return notes


def has_failover_note(settings: Config) -> bool:
    """Return whether `hook_notes` can say how long a failover takes."""
    job = Job.of(settings.hooks)
    if not bundled.is_own(job.leader):
        return False
    return bundled.job_mode(job) is Mode.ONESHOT or hook_settings(settings, "", {}).cleanup.timed is not None


def _failover_notes(settings: Config, above_ms: float) -> list[str]:
    """Return how long the job pauses when the host of the leader is lost, and which setting shortens that."""
    loss = host_loss(hook_settings(settings, "", {}), settings.election.timeout_upper_ms)
    assert loss is not None, "the leader hook is the user's own"
    if loss.pause_ms <= above_ms:
        return []
    if loss.power_off_ms is not None:
        return [f"after the loss of the leader's host, the job pauses {with_power_off(loss.power_off_ms)}."]
    setting = next((flag.name for flag in FLAGS.values() if flag.key == loss.setting), loss.setting)
    follower = Job.of(settings.hooks).follower
    is_sample = follower is not None and bundled.is_default(follower) and follower.timeout_ms is None
    if is_sample and loss.setting == FLAGS["follower_timeout_s"].key:
        setting = "hooks.timeout_ms"  # The flag is refused if only the supervisor has added that hook.
    seconds = loss.pause_ms / 1_000
    return [f"if the leader's host is lost, a failover takes about {seconds:.0f} s. To shorten that, lower {setting}."]


def logs_output(settings: Config) -> bool:
    """Return whether the log of a node has the output of its hooks."""
    return settings.log.level in _WITH_OUTPUT


def output_lines(settings: Config, where: str) -> list[str]:
    """Return where the user's hooks print in a detached cluster. `where` is what commands need to find it."""
    if not _own_scripts(settings).keys() - {"check"}:
        return []
    if not logs_output(settings):
        return [f"note: log.level {settings.log.level} drops the output of the job and the hooks; INFO keeps it"]
    return [f"the output of your scripts: zraft job logs --follow {where}".rstrip()]


def missing_variables(settings: Config, variables: Mapping[str, str], file: Path) -> Iterator[str]:
    """Yield a note on the `variables` of ``--env-file`` that a hook does not get; without their values."""
    wanted = [name for name in variables if not name.startswith(PREFIX) and name not in base_environment(variables)]
    events_by_missing_names: dict[tuple[str, ...], list[str]] = {}
    for event, script in _own_scripts(settings).items():
        given = ScriptEnvironment.of(script, settings).env
        if names := tuple(name for name in wanted if name not in given and not script.inherit_env):
            events_by_missing_names.setdefault(names, []).append(event)
    if file.is_file() and not any(name.startswith(PREFIX) for name in variables):
        fix = f"add --script-env-file {quote(str(file))}"
    else:
        fix = f"put them into a file without {PREFIX} variables, and add --script-env-file FILE"
    for names, events in events_by_missing_names.items():
        scripts = f"{' and '.join(events)} {'hooks do' if events[1:] else 'hook does'}"
        yield f"the {scripts} not get {', '.join(names)} of {file}, which is for the nodes; {fix}"


def unused_file(settings: Config, variables: Mapping[str, str], file: Path) -> Iterator[str]:
    """Yield a note if nothing reads the `variables` of ``--env-file``. With scripts, `missing_variables` tells."""
    has_own_code = _own_scripts(settings) or settings.machines
    is_read = any(name.startswith(PREFIX) or name in base_environment(variables) for name in variables)
    if not (has_own_code or is_read):
        yield f"zraft uses no variable of {file}, since the names of its settings start with {PREFIX}"


def unread_variables(settings: Config, flags: Mapping[str, str], shell: Mapping[str, str]) -> list[str]:
    """Return one note if hooks that were given as flags use variables that they do not get, or ignore a ``.env`` file.

    `flags` has the name of the flag for each such hook, by its event.
    """
    found = []
    for event, script in _own_scripts(settings).items():
        line = script.line
        if event not in flags or line is None or script.inherit_env:
            continue
        if any(each.words[:1] in (["."], ["eval"]) for each in simple_commands(line)):
            continue  # It may set any variable.
        given = {*VARIABLES, *_SET_ANYWAY, *base_environment(shell), *ScriptEnvironment.of(script, settings).env}
        if event == "power_off":
            given.update(TARGET_VARIABLES)
        used = [name for name, is_expanded in variables_read(line).items() if is_expanded or name in shell]
        lacking = [f"${name}" for name in used if name not in given]
        file = Path(script.cwd or "", ".env")
        if event == "leader" and script.env_file is None and ".env" not in line and file.is_file():
            lacking.append(f"the variables of {file}")
        if lacking:
            found.append(f"{flags[event]} does not get {', '.join(lacking)}")
    fix = "add --script-env-file FILE, or give the job as -- CMD, which inherits your environment"
    return ["; ".join([*found, fix])] if found else []


def _own_scripts(settings: Config) -> dict[str, Hook | Check]:
    """Return the user's own hooks and health check by their events, without those that come with zraft."""
    return {event: each for event, each in Job.of(settings.hooks).scripts.items() if not bundled.is_default(each)}
