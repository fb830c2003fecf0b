"""Configured scripts: what they are, how the node checks them when it starts, and the orders that run them.

A script is any executable file that the configuration names under `hooks`. It gets arguments, environment variables and
a time limit.

Scripts are checked when the node starts, not at the first election: whether they can be run, and whether other users
could replace them (`permissions`).
"""

import codecs
import errno
import json
import os
import re
import shlex
import signal
import stat
from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from zraft.config import Config, HookProgram
from zraft.config.endpoints import host_of
from zraft.config.projectpaths import LOST
from zraft.config.schema import HOOK_EVENTS, RETRIED_EVENTS, HookCheck, scripts_of
from zraft.config.upoptions import ENV_FILE, FLAGS, JOB
from zraft.errors import ConfigError
from zraft.floatingip.commandline import Call
from zraft.hooks import bundled
from zraft.hooks.addresscheck import address_warnings
from zraft.hooks.addressorder import for_addresses
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.guard.scriptlease import CLEANERS
from zraft.hooks.permissions import MAKE_EXECUTABLE, Flaw, describe, flaws_of
from zraft.hooks.restartpolicy import Mode, OnFailure, RestartPolicy
from zraft.hooks.scriptenv import ScriptEnvironment, inherited, with_all_variables
from zraft.raft.types import NodeId, Term

HOOK_API = 1
"""Version of the interface between node and script. It rises when a variable or argument changes its meaning."""
VARIABLES = (
    "ZRAFT_HOOK_API",
    "ZRAFT_EVENT",
    "ZRAFT_ROLE",
    "ZRAFT_PREV_ROLE",
    "ZRAFT_REASON",
    "ZRAFT_CLUSTER",
    "ZRAFT_NODE",
    "ZRAFT_TERM",
    "ZRAFT_FENCING_TOKEN",
    "ZRAFT_LEADER",
    "ZRAFT_LEADER_ENDPOINT",
    "ZRAFT_LEADER_HOST",
    "ZRAFT_PREV_LEADER",
    "ZRAFT_COMMIT_INDEX",
    "ZRAFT_HOOK_SEQ",
    "ZRAFT_TIMEOUT_MS",
    "ZRAFT_GRACE_MS",
    "ZRAFT_CONFIG",
)
"""The variables that a script gets from the node. Of these, only ZRAFT_CONFIG is also read as configuration."""
REASONS = (
    "startup",
    "election",
    "transfer",
    "higher_term",
    "quorum_lost",
    "removed",
    "hook_failed",
    "check_failed",
    "node_died",
    "shutdown",
    "recovery",
    "restart",
)
"""All values of ZRAFT_REASON."""
PASSED_THROUGH = ("PATH", "HOME", "USER", "LOGNAME", "LANG", "TZ", "TMPDIR")
"""Variables of the node's environment that a script gets, together with ``LC_*``."""
FINDING = ("ZRAFT_DISCOVERY_DNS", "ZRAFT_DISCOVERY_PORT", "ZRAFT_SECURITY_SECRET_FILE")
"""The DNS discovery variables, passed on if the first is set, so that a script's zraft commands find the cluster."""
_CALLS_ZRAFT = re.compile(rb"^[^#\n]*\bzraft}?\"? +[a-z](?!.*--config)", re.MULTILINE)
_PATH_VARIABLE = re.compile(r"\$(PATH\b|\{PATH\})")
_NO_INTERPRETER = "has no interpreter in its first line; begin it with: #!/bin/sh"
_SEARCHED_BYTES = 1 << 14
_FIRST_LINE_BYTES = 256
"""Length of the first line that the kernel reads."""


class Program(msgspec.Struct, frozen=True):
    """One configured script."""

    argv: tuple[str, ...]
    """Absolute path and configured arguments."""
    timeout_ms: int | None = None
    """Time limit; None for no limit."""
    mode: Mode = Mode.ANY
    on_failure: OnFailure = OnFailure.STEP_DOWN
    user: Mapping[str, Any] | None = None
    """The user that runs the script, in the form of `zraft.hooks.guard.protocol`; None for the user of the node."""
    cwd: str | None = None
    """Working directory; None for that of `HookSettings`."""
    env: Mapping[str, str] = {}
    """Configured variables."""
    is_bundled: bool = False
    """Whether the script is an unchanged default script of zraft."""
    is_mode_given: bool = True
    path_env: Mapping[str, str] = {}
    """The environment variables that put ``zraft`` on the script's PATH."""
    addresses: Call | None = None
    """The floating IPs that a script holds or removes, and the command behind them; None for any other script."""
    inherits_env: bool = False
    signals_group: bool = False
    """Whether processes outside the script's process group get the stop signal only once that group is empty."""
    stop_signal: int = signal.SIGTERM.value
    restarts_on_success: bool = False

    @property
    def is_service(self) -> bool:
        """Whether the `leader` script fails by any exit. A holder of floating IPs outlasts its command in any mode."""
        return self.mode is Mode.SERVICE or (self.addresses is not None and self.addresses.expires)

    @property
    def may_fail_behind_addresses(self) -> bool:
        """Whether the floating IPs of a `leader` script outlast a failure of the command behind them."""
        has_command = self.addresses is not None and bool(self.addresses.command)
        return has_command and self.mode is not Mode.SERVICE and self.on_failure is OnFailure.IGNORE

    @property
    def is_pipeline(self) -> bool:
        """Whether the script is a command line with a pipeline, which has the exit code of its last program."""
        from zraft.hooks.shellwords import has_pipeline  # noqa: PLC0415 - nodes start faster without it

        return self.argv[0].endswith("sh") and self.argv[1:2] == ("-c",) and has_pipeline("".join(self.argv[2:3]))


class HookSettings(msgspec.Struct, frozen=True):
    """What a node must know about its scripts. Holds only plain values, so that the simulator can use it."""

    node: NodeId
    cluster: str
    """Name of the cluster."""
    programs: Mapping[str, Program]
    """The script for each event. An event without an entry runs nothing."""
    grace_ms: int
    """Time between SIGTERM and SIGKILL."""
    base_env: Mapping[str, str]
    """The node's environment. Without `inherit_env`, scripts get only the variables of PASSED_THROUGH."""
    config_path: str
    endpoints: Mapping[NodeId, str]
    """Client endpoint of each node."""
    cwd: str = "/"
    """Default working directory of the scripts."""
    yield_after_ms: int = 1_000
    """How long a `leader` script may run after the last heartbeat round that a quorum answered was sent."""
    kill_margin_ms: int = 500
    """How late the guard may be in killing a script."""
    clock_drift_max: float = 0.1
    """Largest permitted deviation of a clock rate."""
    interrupted: bool = False
    """The previous process of this node died while its `leader` script may have been running."""
    owes_cleanup: bool = False
    """An earlier process of this node has run the `leader` script, and no cleanup has succeeded since."""
    start_period_ms: int = 0
    """That of the health check."""
    backoff_max_ms: int | None = None

    @property
    def restart_policy(self) -> RestartPolicy:
        """What follows an exit of the `leader` script."""
        leader = self.programs.get("leader") or Program(())
        return RestartPolicy(
            mode=leader.mode,
            on_failure=leader.on_failure,
            restarts_on_success=leader.restarts_on_success,
            start_period_ms=self.start_period_ms,
            configured_backoff_max_ms=self.backoff_max_ms,
        )

    def retries(self, event: str) -> bool:
        """Return whether a failure of this script makes the node unfit until a retry has succeeded."""
        program = self.programs.get(event)
        return event in RETRIED_EVENTS and program is not None and program.on_failure is not OnFailure.IGNORE

    def host_of(self, node: NodeId | None) -> str:
        """Return the name or IP address of a node's host, from its client endpoint; empty if that is unknown."""
        endpoint = self.endpoints.get(node or "", "")
        return "localhost" if endpoint.startswith("ipc://") else endpoint and host_of(endpoint)

    @property
    def lasting(self) -> bool | None:
        """Whether the effects of `leader` last until a cleanup has ended; None: if that script exits by itself."""
        given = {event for event, program in self.programs.items() if not program.is_bundled}
        leader = self.programs.get("leader")
        if leader is not None and "leader" in given and not leader.is_mode_given and given & {*CLEANERS}:
            return None
        return leader is not None and leader.mode is Mode.ONESHOT

    @property
    def handover_ms(self) -> int:
        """How long scripts of this node can have effects after the next leader has won, by this node's clock."""
        span = self.yield_after_ms + self.grace_ms + self.kill_margin_ms
        if self.cleaner is not None:
            # The effects last until a cleanup script has undone them, and that script may have to be killed too.
            span += (self.programs[self.cleaner].timeout_ms or 0) + self.grace_ms + self.kill_margin_ms
        return span

    @property
    def cleaner(self) -> str | None:
        """The event of the cleanup script that `handover_ms` allows time for; None unless one undoes a ``oneshot``.

        `follower` and `stop` never both run, so this is the one with the longer timeout.
        """
        leader = self.programs.get("leader")
        if leader is None or leader.mode is not Mode.ONESHOT:
            return None
        cleaners = [event for event in CLEANERS if event in self.programs]
        return max(cleaners, key=lambda event: self.programs[event].timeout_ms or 0, default=None)


def hook_settings(config: Config, node_id: NodeId, endpoints: Mapping[NodeId, str]) -> HookSettings:
    """Return the hook settings of `node_id`. `endpoints` has each node's client endpoint, and may change later.

    Raises
    ------
    ConfigError
        The configured user of a script does not exist, or only root may run a script as that user.
    """
    hooks = config.hooks
    programs = {event: program for event in HOOK_EVENTS if (program := _program(config, event)) is not None}
    return HookSettings(
        node=node_id,
        cluster=config.cluster.name,
        programs=programs,
        grace_ms=hooks.grace_ms,
        base_env=dict(os.environ),
        config_path=config.path,
        endpoints=endpoints,
        cwd=os.path.dirname(config.path) or "/",
        yield_after_ms=hooks.yield_after_ms or config.election.timeout_upper_ms,
        kill_margin_ms=hooks.kill_margin_ms,
        clock_drift_max=hooks.clock_drift_max,
        start_period_ms=0 if hooks.check is None else hooks.check.start_period_ms,
        backoff_max_ms=hooks.backoff_max_ms,
    )


def _program(config: Config, event: str) -> Program | None:
    """Return the configured script of `event`, or None."""
    found = config.hooks.program(event)
    if found is None:
        return None
    try:
        script_env = ScriptEnvironment.of(found, config)
    except ValueError as error:
        option = f"hooks.{event}"
        raise ConfigError(f"{config.origins.get(option, option)}: {error} (in {config.path})") from error
    call = Call.of(found.run)
    # Without a mode, an exit of the command must not leave the addresses without their service.
    is_service = found.on_success == "restart" or (event == "leader" and call is not None and bool(call.command))
    mode = found.mode or (Mode.SERVICE if is_service else None)
    return Program(
        argv=found.run,
        timeout_ms=config.hooks.timeout_of(event),
        mode=Mode(mode or Mode.ANY),
        on_failure=OnFailure(found.on_failure),
        user=script_env.user,
        cwd=script_env.cwd,
        env=script_env.env,
        path_env=script_env.path_env,
        is_bundled=bundled.is_default(found.run),
        is_mode_given=mode is not None,
        addresses=call,
        inherits_env=found.inherit_env,
        signals_group=found.sigterm == "group",
        stop_signal=signal.Signals[f"SIG{found.stop_signal}"].value,
        restarts_on_success=found.on_success == "restart",
    )


class RunContext(msgspec.Struct, frozen=True):
    """The situation that a script is run for; becomes its environment variables."""

    role: str
    """``leader`` or ``follower``."""
    previous: str | None
    """The role that scripts were last run for."""
    term: Term
    reason: str
    leader: NodeId | None
    leader_before: NodeId | None
    commit_index: int


def run_order(settings: HookSettings, event: str, seq: int, now: RunContext, *, follows: int | None = None) -> RunOrder:
    """Return the message that tells the guard to run the script of `event` as run number `seq`.

    `follows` is the number of the `leader` run that this run cleans up after.
    """
    assert now.reason in REASONS, f"unknown reason: {now.reason}"
    program = settings.programs[event]
    cwd = program.cwd or settings.cwd
    argv, env = with_all_variables(
        [*program.argv, event, now.role, settings.node, str(now.term)], _environment(settings, event, seq, now), cwd
    )
    order: RunOrder = {
        "kind": "run",
        "seq": seq,
        "event": event,
        "argv": argv,
        "env": env,
        "cwd": cwd,
        "user": program.user,
        "timeout_ms": program.timeout_ms,
        "grace_ms": settings.grace_ms,
        "deadline_ms": None,
        "office": None,
        "follows": follows,
        "afterwards": None,
        "retries": settings.retries(event),
        "is_service": event == "leader" and program.is_service,
    }
    if program.signals_group:
        order["signals_group"] = True
    if program.stop_signal != signal.SIGTERM:
        order["stop_signal"] = program.stop_signal
    if event == "leader" and program.mode is Mode.SERVICE:
        order["daemon_within_ms"] = settings.restart_policy.daemon_within_ms
    if program.addresses is None:
        return order
    may_exit = event == "leader" and program.mode is not Mode.SERVICE
    of_node, may_fail = base_environment(settings.base_env), may_exit and program.may_fail_behind_addresses
    return for_addresses(order, program.addresses, of_node, may_exit=may_exit, may_fail=may_fail)


def _environment(settings: HookSettings, event: str, seq: int, now: RunContext) -> dict[str, str]:
    program = settings.programs[event]
    own = {
        "ZRAFT_HOOK_API": HOOK_API,
        "ZRAFT_EVENT": event,
        "ZRAFT_ROLE": now.role,
        "ZRAFT_PREV_ROLE": now.previous or "",
        "ZRAFT_REASON": now.reason,
        "ZRAFT_CLUSTER": settings.cluster,
        "ZRAFT_NODE": settings.node,
        "ZRAFT_TERM": now.term,
        "ZRAFT_FENCING_TOKEN": now.term,
        "ZRAFT_LEADER": now.leader or "",
        "ZRAFT_LEADER_ENDPOINT": settings.endpoints.get(now.leader, "") if now.leader else "",
        "ZRAFT_LEADER_HOST": settings.host_of(now.leader),
        "ZRAFT_PREV_LEADER": now.leader_before or "",
        "ZRAFT_COMMIT_INDEX": now.commit_index,
        "ZRAFT_HOOK_SEQ": seq,
        "ZRAFT_TIMEOUT_MS": program.timeout_ms or 0,
        "ZRAFT_GRACE_MS": settings.grace_ms,
        "ZRAFT_CONFIG": settings.config_path,
    }
    passed = base_environment(settings.base_env, inherits=program.inherits_env)
    if settings.base_env.get(FINDING[0]):
        passed |= {name: settings.base_env[name] for name in FINDING if name in settings.base_env}
    return passed | dict(program.env) | dict(program.path_env) | {name: str(value) for name, value in own.items()}


def base_environment(of_node: Mapping[str, str], *, inherits: bool = False) -> dict[str, str]:
    """Return the variables that each script starts with, given those of its node.

    The output of a script is a pipe. Python would keep the lines in a buffer, and lose that at SIGTERM.
    """
    passed = {name: text for name, text in of_node.items() if name in PASSED_THROUGH or name.startswith("LC_")}
    return (inherited(of_node) if inherits else passed) | {"PYTHONUNBUFFERED": "1"}


def with_bundled(config: Config) -> Config:
    """Return the configuration with bundled scripts in place of any copies of them that `check_hooks` refuses."""
    changed: dict[str, HookProgram] = {}
    for event in HOOK_EVENTS:
        program = config.hooks.program(event)
        original = None if program is None else bundled.original_of(program.run[0])
        if program is not None and original is not None and check_script(program.run[0], event)[0]:
            changed[event] = msgspec.structs.replace(program, run=(*bundled.command_of(original), *program.run[1:]))
    return msgspec.structs.replace(config, hooks=msgspec.structs.replace(config.hooks, **changed))


class _Script(NamedTuple):
    """A script to check; the first fields are the parameters of `check_script`."""

    path: str
    option: str
    config_path: str = ""
    trusted: tuple[int, ...] = ()
    arguments: tuple[str, ...] = ()


def check_hooks(config: Config) -> tuple[list[str], list[str]]:
    """Return the errors and the warnings for all configured scripts, as `check_script` does."""
    if lost := _lost_project(config):
        return [lost], []
    errors: list[str] = []
    warnings: list[str] = []
    scripts: list[_Script] = []
    for event, program in scripts_of(config.hooks).items():
        path, *arguments = _own_program(program, config.path)
        script = _Script(path, *_origin(config, f"hooks.{event}"), arguments=tuple(arguments))
        scripts.append(_check_environment(program, config, script, errors, warnings))
    script_errors, script_warnings = _check_scripts(scripts, checks_permissions=config.hooks.check_permissions)
    warnings += [] if errors else address_warnings(config)
    return errors + script_errors, script_warnings + warnings


def _lost_project(config: Config) -> str:
    """Return the error for scripts whose paths lead into a project that cannot be found; empty if there are none."""
    fixes = []
    for event, script in scripts_of(config.hooks).items():
        if any(path and path.startswith(LOST) for path in (script.run[0], script.cwd)):
            flag = f"{JOB} or --leader-script" if event == "leader" else FLAGS.get(f"hooks.{event}")
            fixes.append(flag or f"an absolute path in hooks.{event}")
        if script.env_file and script.env_file.startswith(LOST):
            fixes.append(FLAGS[ENV_FILE])
    if not fixes:
        return ""
    return (
        f"{os.path.dirname(config.path)} was moved or copied without its project, and zraft cannot tell where the"
        " scripts are; go to the project, and give them again with zraft cluster up:"
        f" {', '.join(dict.fromkeys(fixes))}. Or make run, cwd and env_file absolute in {config.path}"
    )


def _own_program(program: HookProgram | HookCheck, config_path: str) -> tuple[str, ...]:
    """Return the command line to check: the command behind floating IPs, unless it is searched on the PATH."""
    call = Call.of(program.run)
    if call is None or not call.command or "/" not in call.command[0]:
        return program.run
    return os.path.join(program.cwd or os.path.dirname(config_path), call.command[0]), *call.command[1:]


def _origin(config: Config, option: str) -> tuple[str, str]:
    """Return the option that configures a script and its file, or the variable or flag that set it and ""."""
    origin = config.origins.get(option)
    return (option, config.path) if origin is None else (origin, "")


def _check_environment(
    program: HookProgram | HookCheck, config: Config, script: _Script, errors: list[str], warnings: list[str]
) -> _Script:
    """Check a script's user, directory and variables; return the script with that user as a trusted owner."""
    option, where = script.option, f" (in {script.config_path})" if script.config_path else ""
    account, cwd, config_path = None, program.cwd, config.path
    try:
        found = ScriptEnvironment.of(program, config)
        account = found.account
        if program.env_file and (names := [name for name, text in found.env.items() if _PATH_VARIABLE.search(text)]):
            warnings.append(
                f"{option}: $PATH in {', '.join(names)} stays as it is, since variables in {program.env_file} are not"
                " expanded; write the directories out"
            )
    except ValueError as error:
        errors.append(f"{option}: {error}{where}")
    if cwd is not None and not os.path.isdir(cwd):
        errors.append(f"{option}: cwd: {cwd} is not a directory; create it, or choose another{where}")
    if program.inherit_env and program.user is not None:
        warnings.append(
            f"{option}: inherit_env gives the user {program.user} all variables of the node, also its secrets;"
            f" to choose them, use env_file instead{where}"
        )
    if account is None:
        return script
    for path, other_fix in ((script.path, "move the script"), (cwd or "/", "set cwd to another directory")):
        for step in account.obstacles(path):
            is_private = step == os.path.dirname(config_path)  # `zraft cluster up` would close it again.
            fix = (
                other_fix
                if is_private
                else f"run: chmod o+{'x' if os.path.isdir(step) else 'rx'} {shlex.quote(step)}, or {other_fix}"
            )
            warnings.append(f"{option}: user: {step} is not accessible to {account.name}; {fix}{where}")
    if account.obstacles(config_path, os.R_OK) and _calls_zraft(script):
        warnings.append(
            f"{option}: user: {account.name} cannot read $ZRAFT_CONFIG, so zraft commands in the script fail; give them"
            f" --config with a file of zraft key create, or run the node as {account.name}{where}"
        )
    return script._replace(trusted=(0, os.geteuid(), account.uid))


def _calls_zraft(script: _Script) -> bool:
    if not (os.path.isfile(script.path) and os.access(script.path, os.R_OK)):
        return False
    with open(script.path, "rb") as file:
        return any(map(_CALLS_ZRAFT.search, (file.read(_SEARCHED_BYTES), *map(os.fsencode, script.arguments))))


def check_script(
    path: str, option: str, config_path: str = "", trusted: tuple[int, ...] = ()
) -> tuple[list[str], list[str]]:
    """Return the errors that forbid running the script at the absolute `path`, and the warnings; each is one line.

    `option` is the option, variable or flag that names the script, such as ``hooks.leader``, and `config_path` is its
    file. `trusted` has the user ids that may own the script and the directories of its path; by default root and the
    user of this process.
    """
    return _check_scripts([_Script(path, option, config_path, trusted)], checks_permissions=True)


def _check_scripts(scripts: list[_Script], *, checks_permissions: bool) -> tuple[list[str], list[str]]:
    """Return an error for each script that cannot be run, and one error or warning for the permissions of all."""
    errors: list[str] = []
    flawed: list[_Script] = []
    flaws: list[Flaw] = []
    for script in scripts:
        found = _flaws(script) if checks_permissions else []
        error = _command_line_error(script) or start_error(script.path)
        if error is not None and found and not os.access(script.path, os.X_OK, effective_ids=True):
            found.append(Flaw(f"{script.path} is not executable", script.path, MAKE_EXECUTABLE))
        elif error is not None:
            errors.append(f"{_named([script])}: {error}")
        flaws += found
        flawed += [script] if found else []
    lines = [f"{_named(flawed)}: {describe(flaws)}"] if flaws else []
    return (errors + lines, []) if any(flaw.is_error for flaw in flaws) else (errors, lines)


def _flaws(script: _Script) -> list[Flaw]:
    if not os.path.isfile(script.path) or bundled.is_bundled(script.path):
        return []
    found = list(flaws_of(script.path, script.trusted or (0, os.geteuid())))
    is_harmless = not any(flaw.is_error for flaw in found) and bundled.original_of(script.path) is not None
    return [] if is_harmless else found


def _named(scripts: list[_Script]) -> str:
    """Format scripts for a message, with their options and their configuration file."""
    file = max(script.config_path for script in scripts)
    return ", ".join(f"{script.option}: {script.path}" for script in scripts) + (f" (in {file})" if file else "")


def _command_line_error(script: _Script) -> str | None:
    """Return the advice for a missing program that seems to be a command for a shell; None for any other."""
    if os.path.lexists(script.path):
        return None
    from shutil import which  # noqa: PLC0415 - needed only after a mistake

    base = os.path.dirname(script.config_path) or os.getcwd()
    written = script.path.removeprefix(base.rstrip("/") + "/")
    if " " not in written and ("/" in written or not (script.arguments or which(written))):
        return None
    base = _directory_of_job([*written.split(), *script.arguments], base)
    first = written.split()[0] if written.strip() else written
    here = "./" if not os.path.isabs(first) and os.path.isfile(os.path.join(base, first)) else ""  # The path lost it.
    line = json.dumps(" ".join([here + written, *map(shlex.quote, script.arguments)]), ensure_ascii=False)
    return (
        "there is no such file; zraft uses no shell or PATH, and adds arguments, so correct the path,"
        f" or write a command as run: [/bin/sh, -c, {line}], and its directory as cwd: {json.dumps(base)}"
    )


def _directory_of_job(words: list[str], base: str) -> str:
    """Return the directory that has a file of a command: a job is more often beside the Procfile than in ``config``."""
    here, files = os.getcwd(), [word for word in words if not os.path.isabs(word)]
    found = (at for at in (base, here, os.path.dirname(base)) if any(os.path.isfile(f"{at}/{each}") for each in files))
    return next(found, here if here == os.path.dirname(base) else base)


def start_error(path: str, *, through_shell: bool = False) -> str | None:
    """Return why `path` cannot be executed at all, or None. A shell also runs a text without an interpreter."""
    try:
        info = os.stat(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR):
            return "there is no such file; correct the path, or remove the option to run nothing"
        return f"cannot be read: {error.strerror}; correct the path, or the permissions of its directories"
    if not stat.S_ISREG(info.st_mode):
        kind = "a directory" if stat.S_ISDIR(info.st_mode) else "not a regular file"
        return f"is {kind}; name an executable file"
    if not os.access(path, os.X_OK, effective_ids=True):
        return f"is not executable; run: chmod +x {shlex.quote(path)}"
    why = _interpreter_error(path)
    return None if through_shell and why == _NO_INTERPRETER else why


def _interpreter_error(path: str) -> str | None:
    """Return why the kernel would refuse to execute `path`; None if it would not, or if the file cannot be read."""
    try:
        with open(path, "rb") as file:
            start = file.read(_FIRST_LINE_BYTES)
    except PermissionError:
        return None
    if not start.startswith(b"#!"):
        # Either a binary program or a text file. The kernel refuses a text file, although a shell would run it.
        if start.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            return "begins with a byte order mark, so its first line is not read; save it as UTF-8 without one"
        return None if b"\0" in start else _NO_INTERPRETER
    # Only blanks and tabs separate words. A carriage return is part of the interpreter's name.
    words = start[2:].split(b"\n")[0].replace(b"\t", b" ").strip(b" ").split(b" ")
    interpreter = os.fsdecode(words[0])
    exists = bool(interpreter) and os.access(interpreter, os.X_OK, effective_ids=True)
    if start.split(b"\n")[0].endswith(b"\r") and not (exists and _ignores_return(interpreter, words[1:])):
        what = "last word of its first line" if exists else "interpreter's name"
        return f"has Windows line endings, which become part of the {what}; run: sed -i 's/\\r$//' {shlex.quote(path)}"
    if exists:
        return None
    return f"its interpreter {interpreter!r} is missing or not executable; correct the first line"


def _ignores_return(interpreter: str, arguments: list[bytes]) -> bool:
    """Return whether an interpreter runs a script although its last argument ends with a carriage return."""
    name = os.path.basename(interpreter)
    if name == "env":
        return arguments[:1] == [b"-S"]  # It then splits the rest of the line at any white space.
    return not arguments or name.startswith(("perl", "ruby"))
