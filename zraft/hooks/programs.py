"""The settings of a node's hooks, and the orders that tell the guard to run them.

A hook is any executable file that the configuration names under `hooks`. It gets arguments, environment variables and a
timeout. A *bundled* hook is one of zraft's unchanged samples. A *cleanup hook* is the follower hook or
the stop hook. With floating IPs, the hook is the *address holder* ``zraft-floating-ip``, and the user's command runs
*behind* it, as its child.
"""

import json
import os
import signal
from collections.abc import Mapping
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from zraft.config import Config
from zraft.config.endpoints import host_of
from zraft.config.environment import TARGET_VARIABLES
from zraft.config.job.definition import Command, Hook, Job, Mode, Script
from zraft.config.schema import RETRIED_EVENTS
from zraft.errors import ConfigError
from zraft.floating_ip.command_line import STOP_SETTING, Call
from zraft.hooks.guard.protocol import RunOrder
from zraft.hooks.guard.script_lease import CLEANUP_EVENTS
from zraft.hooks.pending_cleanups import PendingCleanup
from zraft.hooks.restart_policy import OnFailure, RestartPolicy
from zraft.hooks.running.address_order import for_addresses
from zraft.job import bundled
from zraft.job.script_env import ScriptEnvironment, cleanup_directories, inherited, with_all_variables
from zraft.managed.command_line import GROUP_FILE
from zraft.raft.types import NodeId, Term
from zraft.system.links import cleanup_variables
from zraft.system.process_tree import SignalTo
lazy from zraft.job.shell_words import code_files, has_pipeline

HOOK_API = 1
"""Version of the interface between node and hook. It rises when a variable or argument changes its meaning."""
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
"""The variables that a hook gets from the node. Of these, only ZRAFT_CONFIG is also read as configuration."""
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
"""Variables of the node's environment that a hook gets, together with ``LC_*``."""
FINDING = ("ZRAFT_DISCOVERY_DNS", "ZRAFT_DISCOVERY_PORT", "ZRAFT_SECURITY_SECRET_FILE")
"""The DNS discovery variables, passed on if the first is set, so that a hook's zraft commands find the cluster."""

_OPT_OUTS = (OnFailure.RETRY, OnFailure.IGNORE)


class Program(msgspec.Struct, frozen=True):
    """One configured hook."""

    argv: tuple[str, ...]
    """Absolute path and configured arguments."""
    timeout_ms: int | None = None
    """Time limit; None for no limit."""
    mode: Mode = Mode.ANY
    on_failure: OnFailure = OnFailure.STEP_DOWN
    user: Mapping[str, Any] | None = None
    """The user that runs the hook, in the form of `zraft.hooks.guard.protocol`; None for the user of the node."""
    cwd: str | None = None
    """Working directory; None for that of `HookSettings`."""
    env: Mapping[str, str] = frozendict()
    """Configured variables."""
    is_bundled: bool = False
    """Whether the hook is an unchanged default hook of zraft."""
    is_mode_given: bool = True
    """Whether the user has chosen `mode`. If not, it is ``any``, and an exit that looks unintended gets a warning."""
    group_file: str = ""
    """Only for a managed service: where its two hooks note its processes."""
    path_env: Mapping[str, str] = frozendict()
    """The environment variables that put ``zraft`` on the hook's PATH."""
    addresses: Call | None = None
    """The floating IPs that a hook holds or removes, and the command behind them; None for any other hook."""
    inherits_env: bool = False
    """Whether the hook gets the node's whole environment."""
    signal_to: SignalTo = SignalTo.GROUP
    """Which of the hook's processes get the stop signal first."""
    stop_signal: int = signal.SIGTERM.value
    restarts_on_success: bool = False
    file: str = ""
    """For a cleanup: the file with its code, as the command names it; empty if that names none."""
    code_files: tuple[str, ...] = ()
    """For the job: its program, and the file that this runs. A link on the way there may name its release."""

    @property
    def own_command(self) -> Command | None:
        """What the user has written; None for a bundled hook, and for floating IPs without a command."""
        return None if self.is_bundled else Script.parse(self.argv).command

    @property
    def is_service(self) -> bool:
        """Whether the leader hook fails by any exit. A holder of floating IPs outlasts its command in any mode."""
        return self.mode is Mode.SERVICE or (self.addresses is not None and self.addresses.expires)

    @property
    def may_fail_behind_addresses(self) -> bool:
        """Whether the floating IPs of a leader hook outlast a failure of the command behind them."""
        has_command = self.addresses is not None and bool(self.addresses.command)
        return has_command and self.mode is not Mode.SERVICE and self.on_failure is OnFailure.IGNORE

    @property
    def is_pipeline(self) -> bool:
        """Whether the hook is a command line with a pipeline, which has the exit code of its last program."""
        command = self.own_command
        if command is None or not command.program.endswith("sh"):
            return False
        # The command is: sh -c LINE. The slices allow for missing arguments.
        return command.arguments[:1] == ("-c",) and has_pipeline("".join(command.arguments[1:2]))


class CleanupRule(NamedTuple):
    """Which hook undoes a run of the leader hook, and what waits for it. Hooks are named by their events.

    At a shutdown, the stop hook takes the place of the follower hook.
    """

    own: tuple[str, ...]
    """The cleanup hooks that run a command of the user; the follower hook comes first."""
    blocking: tuple[str, ...]
    """The hooks that must exit with 0 before the job counts as down."""
    before_signal: tuple[str, ...]
    """The hooks that run before zraft signals what the leader hook has left."""
    is_lasting: bool
    """Whether the effects of the leader hook last until a cleanup has ended."""
    timed: str | None
    """The hook whose timeout the wait for a lost host includes; None if it includes none."""

    @classmethod
    def of(cls, programs: Mapping[str, Program]) -> CleanupRule:
        """Return the rule for these hooks. The follower hook's `on_failure` counts for the stop hook too."""
        leader = programs.get("leader", _NO_HOOK)
        follower = programs.get("follower", _NO_HOOK)
        present = tuple(event for event in CLEANUP_EVENTS if event in programs)
        own = tuple(event for event in present if programs[event].own_command)
        if "power_off" in programs:
            blocking = present
        else:
            blocking = () if leader.is_bundled or follower.on_failure in _OPT_OUTS else own
        may_start_service = "leader" in programs and leader.mode is not Mode.SERVICE
        before_signal = blocking if may_start_service else ()
        is_oneshot = leader.mode is Mode.ONESHOT
        is_pair = may_start_service and not (leader.is_bundled or follower.is_bundled)
        timed = present if is_oneshot or "follower" in blocking or before_signal else ()
        return cls(
            own=own,
            blocking=blocking,
            before_signal=before_signal,
            is_lasting=is_oneshot or is_pair or "follower" in blocking,
            # Only one of them runs, so the longer timeout is enough.
            timed=max(timed, key=lambda event: programs[event].timeout_ms or 0, default=None),
        )

    @property
    def hook(self) -> str:
        """The user's hook that undoes a run: ``follower``, or else ``stop``; empty if there is neither."""
        return next(iter(self.own), "")

    @property
    def blocks(self) -> bool:
        """Whether the follower hook blocks."""
        return "follower" in self.blocking


_NO_HOOK = Program(("",), is_bundled=True)
"""Stands for a hook that is not configured. Like a sample, it does nothing."""


class HookSettings(msgspec.Struct, frozen=True, dict=True):
    """What a node must know about its hooks. Holds only plain values, so that the simulator can use it."""

    node: NodeId
    cluster: str
    """Name of the cluster."""
    programs: Mapping[str, Program]
    """The hook for each event. An event without an entry runs nothing."""
    grace_ms: int
    """Time between SIGTERM and SIGKILL."""
    base_env: Mapping[str, str]
    """The node's environment. Without `inherit_env`, hooks get only the variables of PASSED_THROUGH."""
    config_path: str
    endpoints: Mapping[NodeId, str]
    """Client endpoint of each node."""
    cwd: str = "/"
    """Default working directory of the hooks."""
    yield_after_ms: int = 1_000
    """How long a leader hook may run after the last heartbeat round that a quorum answered was sent."""
    kill_margin_ms: int = 500
    """How late the guard may be in killing a hook."""
    clock_drift_max: float = 0.1
    """Largest permitted deviation of a clock rate."""
    interrupted: bool = False
    """The previous process of this node died while its leader hook may have been running."""
    pending: tuple[PendingCleanup, ...] = ()
    """The runs of the leader hook under earlier processes or settings that no cleanup has undone."""
    start_period_ms: int = 0
    """The start period of the health check."""
    backoff_max_ms: int | None = None
    stop_grace_ms: int = 0
    """How long the job may take to finish at a planned stop; 0 if it is stopped as after a fault."""
    must_power_off: bool = False
    """Whether the job stays down while the `power_off` hook fails."""
    rebooted_term: Term = 0
    """The leases of this node up to this term ran before the kernel's last boot; 0 if it has had the job since."""
    job_term: Term = 0
    """The term in which this node last ran a leader hook, before it had these settings."""
    cleanup_directories: tuple[str, ...] = ()
    """Where the files of the user's cleanup hooks are. A link on the way there leads to a release."""

    @property
    def has_power_off(self) -> bool:
        """Whether there is a `power_off` hook. The configuration then has a follower hook too."""
        return "power_off" in self.programs

    @cached_property
    def cleanup(self) -> CleanupRule:
        """How the job is stopped."""
        return CleanupRule.of(self.programs)

    @property
    def leader(self) -> Program:
        """The leader hook, or one that does nothing."""
        return self.program("leader")

    def program(self, event: str) -> Program:
        """Return the hook of an event, or one that does nothing."""
        return self.programs.get(event, _NO_HOOK)

    @property
    def has_job(self) -> bool:
        """Whether there is a leader hook other than the bundled one."""
        return not self.leader.is_bundled

    @property
    def restart_policy(self) -> RestartPolicy:
        """What follows an exit of the leader hook."""
        leader = self.leader
        return RestartPolicy(
            mode=leader.mode,
            on_failure=leader.on_failure,
            restarts_on_success=leader.restarts_on_success,
            start_period_ms=self.start_period_ms,
            configured_backoff_max_ms=self.backoff_max_ms,
        )

    def retries(self, event: str) -> bool:
        """Return whether a failure of this hook makes the node unfit until a retry has succeeded."""
        program = self.programs.get(event)
        return event in RETRIED_EVENTS and program is not None and program.on_failure is not OnFailure.IGNORE

    def host_of(self, node: NodeId | None) -> str:
        """Return the name or IP address of a node's host, from its client endpoint; empty if that is unknown."""
        endpoint = self.endpoints.get(node or "", "")
        if endpoint.startswith("ipc://"):
            return "localhost"
        return host_of(endpoint) if endpoint else ""

    @property
    def handover_ms(self) -> int:
        """How long hooks of this node can have effects after the next leader has won, by this node's clock."""
        span = self.yield_after_ms + self.grace_ms + self.kill_margin_ms
        if self.cleanup.timed is not None:
            # The effects last until a cleanup hook has undone them. The one grace period comes before that hook, or
            # after it for a parked run (step 12 in `zraft.hooks.deciding.guarantee`).
            span += (self.programs[self.cleanup.timed].timeout_ms or 0) + self.kill_margin_ms
        return span


def hook_settings(config: Config, node_id: NodeId, endpoints: Mapping[NodeId, str]) -> HookSettings:
    """Return the hook settings of `node_id`. `endpoints` has each node's client endpoint, and may change later.

    Raises
    ------
    ConfigError
        The configured user of a hook does not exist, or only root may run a hook as that user.
    """
    hooks = config.hooks
    scripts = Job.of(hooks).scripts
    programs = {
        event: _program(config, node_id, event, each) for event, each in scripts.items() if isinstance(each, Hook)
    }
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
        stop_grace_ms=bundled.stop_grace_ms(hooks),
        must_power_off=hooks.on_power_off_failure == "block",
        cleanup_directories=cleanup_directories(config),
    )


def _program(config: Config, node_id: NodeId, event: str, found: Hook) -> Program:
    """Return a hook with what it gets on this host."""
    try:
        script_env = ScriptEnvironment.of(found, config)
    except ValueError as error:
        option = f"hooks.{event}"
        raise ConfigError(f"{config.origins.get(option, option)}: {error} (in {config.path})") from error
    mode = bundled.job_mode(Job.of(config.hooks)) if event == "leader" else None
    program = Program(
        argv=found.argv,
        timeout_ms=config.hooks.timeout_of(event),
        mode=mode or Mode.ANY,
        on_failure=OnFailure(found.on_failure),
        user=script_env.user,
        cwd=script_env.cwd,
        env=script_env.env,
        path_env=script_env.path_env,
        group_file=str(config.data_directory(node_id) / "hooks.group") if found.managed else "",
        is_bundled=bundled.is_default(found),
        is_mode_given=mode is not None,
        # None without floating IPs; otherwise their call, with the user's command behind it.
        addresses=found.floating_ips and found.floating_ips._replace(command=found.words),
        inherits_env=found.inherit_env,
        signal_to=SignalTo(found.sigterm),
        stop_signal=signal.Signals[f"SIG{found.stop_signal}"].value,
        restarts_on_success=found.on_success == "restart",
    )
    if event in CLEANUP_EVENTS and program.own_command:
        return msgspec.structs.replace(program, file=_file_of(program.own_command))
    if event == "leader" and program.own_command:
        return msgspec.structs.replace(program, code_files=tuple(code_files(program.own_command)))
    return program


def _file_of(command: Command) -> str:
    """Return the file with a command's code; "" if it only names a program on the PATH."""
    files = code_files(command)
    is_on_path = len(files) == 1 and "/" not in files[0]
    return files[0] if files and not is_on_path else ""


class RunContext(msgspec.Struct, frozen=True):
    """The situation that a hook is run for; becomes its environment variables."""

    role: str
    """``leader`` or ``follower``."""
    previous: str | None
    """The role that hooks were last run for."""
    term: Term
    reason: str
    leader: NodeId | None
    leader_before: NodeId | None
    commit_index: int
    target: NodeId = ""
    """For `power_off`: the node whose host it turns off."""


def run_order(settings: HookSettings, event: str, seq: int, now: RunContext, *, follows: int | None = None) -> RunOrder:
    """Return the message that tells the guard to run the hook of `event` as run number `seq`.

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
        # For the leader hook, the caller adds the script lease, its deadline, and the cleanup afterwards.
        "deadline_ms": None,
        "script_lease": None,
        "follows": follows,
        "afterwards": None,
        "retries": settings.retries(event),
        "needs_clean_stop": ("follower" if event == "leader" else event) in settings.cleanup.blocking,
        "exit_code_stands": event in settings.cleanup.blocking,
        "spares_daemon": event in settings.cleanup.before_signal,
        "signal_to": program.signal_to,
    }
    if program.stop_signal != signal.SIGTERM:
        order["stop_signal"] = program.stop_signal
    _add_exit_rules(order, settings, event)
    if program.addresses is None:
        return order
    # The hook is the address holder. Tell it whether the addresses stay after the command has exited, or has failed.
    may_exit = event == "leader" and program.mode is not Mode.SERVICE
    node_variables = base_environment(settings.base_env)
    may_fail = may_exit and program.may_fail_behind_addresses
    return for_addresses(
        order,
        program.addresses,
        node_variables,
        may_exit=may_exit,
        may_fail=may_fail,
        stop_grace_ms=settings.stop_grace_ms,
    )


def _add_exit_rules(order: RunOrder, settings: HookSettings, event: str) -> None:
    """Say what becomes of the processes that the hook leaves at its exit."""
    program = settings.programs[event]
    order["ends_at_exit"] = event == "power_off" or (event == "leader" and program.is_service)
    if event == "power_off":  # Its exit is its result. A process that it has left, such as an SSH master, is ended.
        order["daemon_within_ms"] = 0
    if event == "leader" and program.mode is Mode.SERVICE:
        order["daemon_within_ms"] = settings.restart_policy.daemon_within_ms
    elif event == "leader":
        order["ends_at_failure"] = program.on_failure is not OnFailure.IGNORE
    else:
        order["names_programs"] = True


def _environment(settings: HookSettings, event: str, seq: int, now: RunContext) -> dict[str, str]:
    """Return all variables of a run. zraft's own override the configured ones, which override the node's."""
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
    if now.target:
        own |= dict(zip(TARGET_VARIABLES, (now.target, settings.host_of(now.target)), strict=True))
    passed = base_environment(settings.base_env, inherits=program.inherits_env)
    if event == "leader" and program.signal_to is not SignalTo.ALL:
        passed[STOP_SETTING] = _stop_setting(program, settings.stop_grace_ms)
    if settings.base_env.get(FINDING[0]):  # The node finds its cluster through DNS.
        passed |= {name: settings.base_env[name] for name in FINDING if name in settings.base_env}
    passed |= cleanup_variables(settings.cleanup_directories)
    if program.group_file:
        own[GROUP_FILE] = program.group_file
    return passed | dict(program.env) | dict(program.path_env) | {name: str(value) for name, value in own.items()}


def _stop_setting(program: Program, stop_grace_ms: int) -> str:
    """Return the JSON that tells a ``zraft-floating-ip`` in the hook how to stop its command."""
    setting = {"signal_to": program.signal_to, "stop_signal": program.stop_signal}
    if stop_grace_ms:
        setting["stop_grace_ms"] = stop_grace_ms
    return json.dumps(setting)


def base_environment(of_node: Mapping[str, str], *, inherits: bool = False) -> dict[str, str]:
    """Return the variables that each hook starts with, given those of its node.

    The output of a hook is a pipe. Python would keep the lines in a buffer, and lose that at SIGTERM.
    """
    passed = {name: text for name, text in of_node.items() if name in PASSED_THROUGH or name.startswith("LC_")}
    return (inherited(of_node) if inherits else passed) | {"PYTHONUNBUFFERED": "1"}
