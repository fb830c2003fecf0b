"""``zraft hooks``: shows configured hook programs and their past runs, restarts the job, and pauses hooks.

A hook's *event* says when it runs: ``leader``, ``follower``, ``stop``, ``power_off`` and so on. `Config` has the hooks
as the user has written them. `HookSettings` has them as one node would run them, with a `Program` for each event.
"""

import json
import os
import pwd
import shlex
import stat
from collections.abc import Iterable
from typing import Annotated, Any

import msgspec
import typer

from zraft.admin.job.handover import move_at_resume
from zraft.admin.job.power_offs import PowerOff
from zraft.admin.job.reread import reread_everywhere
from zraft.admin.observe import drift
from zraft.admin.observe.leader import Leader, find_leader
from zraft.admin.observe.roles import resolve_role
from zraft.cli.common.history_table import Columns, print_history
from zraft.cli.common.hook_words import end_text, purpose_text, was_skipped, with_output
from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import AsJson, ConfigFile, Timeout
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config, config_to_check, find_config
from zraft.cli.common.terminal import Line, text_or_dash
from zraft.cli.hooks_text import check_lines
from zraft.cli.job.restart import restart
from zraft.client.client import Client
from zraft.client.history import HookRun, hook_runs
from zraft.client.transport.status import ask_all, refreshed
from zraft.cluster.job.hook_notes import one_machine_notes
from zraft.cluster.job.unapplied import edited_samples
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.config.job.definition import Job, settings_in
from zraft.config.job.job_record import JobRecord
from zraft.config.schema import HOOK_EVENTS
from zraft.errors import ConfigError, Unavailable
from zraft.hooks.checking.host_loss import power_off_ms
from zraft.hooks.checking.manager_check import service_fault
from zraft.hooks.deciding.guarantee import parts, waits_ms
from zraft.hooks.programs import HookSettings, Program, RunContext, hook_settings, run_order
from zraft.job.checking.shell_check import check_commands
from zraft.job.checking.start_check import check_hooks, with_bundled
from zraft.job.state.sentences import capitalized
from zraft.system import family
from zraft.text import iso, one_line
from zraft.wire.names import present

app = typer.Typer(
    help="Check, inspect and pause the leader and follower hooks.", add_completion=False, no_args_is_help=True
)

_PAUSED = (
    "hooks are paused: the job does not follow the leader until you run zraft hooks resume\n"
    "if the job's node shuts down, the job ends, and no node takes over"
)
_ONLY_GROUPS = (
    "this system cannot find all descendants of a script (that needs /proc and prctl of Linux), so a script is ended"
    " by its process group; a process that leaves the group, as a daemon does with setsid, is not ended and can run"
    " beside the script of the next leader;"
    " without proof that a script has ended, the next leader waits out the lease"
)
_NO_TARGET = "TARGET"
"""Stands for the node to power off. A real name would let a copied example turn off a healthy host."""
_BY_HAND = (
    "to test a host's power switch, set ZRAFT_TARGET and ZRAFT_TARGET_HOST to that node and its host, and run the"
    " program yourself. That turns the host off"
)
_COLUMNS = Columns(("NODE", "SEQ", "EVENT", "TERM", "STARTED", "ENDED", "EXIT", "REASON"), times=("STARTED", "ENDED"))
_PREVIOUS_ROLES = {"leader": "follower", "follower": None, "stop": "leader"}
"""For the example of ``hooks run``: the role that a node typically had before each event."""
_REASONS = {"follower": "startup", "stop": "shutdown"}
"""For the same example: the typical reason for each event."""


# -- check -------------------------------------------------------------------------------------------------------------


@app.command()
def check(config_file: ConfigFile = None, as_json: AsJson = False) -> None:
    """Check that the hooks can run on this host.

    A node makes the same checks when it starts: whether each program can be run, and whether other users could
    replace it. The output also says how long a failover from a lost host waits, and where the running nodes differ
    from the file. With --json, it includes the arguments, the owner and the permissions of each program.

    Exit code 2: the configuration has mistakes, and each is printed on its own line.
    """
    written = config_to_check(config_file)
    found = with_bundled(written)  # As a node does: zraft's own sample hooks replace copies of them that cannot run.
    mistakes, warnings = check_hooks(found)
    if not mistakes and (fault := service_fault(found)):
        mistakes.append(f"hooks.managed: {fault}")
    if not mistakes:
        _, command_warnings = check_commands(found)
        warnings += command_warnings
    if not family.can_find_descendants():
        warnings.append(_ONLY_GROUPS)
    if mistakes:
        settings = None
    else:
        any_node = found.nodes[0].id if found.nodes else "n1"
        settings = hook_settings(found, any_node, {})
        warnings += _of_running_nodes(written)
    if as_json:
        checked = (
            {} if settings is None else {"programs": _as_keys(found, settings), "handover": _handover(found, settings)}
        )
        print(json.dumps({"mistakes": mistakes, "warnings": [*found.warnings, *warnings], **checked}))
    if settings is None:
        raise ConfigError(*mistakes)
    if not as_json:
        lines = [*map(one_line, check_lines(found, settings))]
        print("\n".join([*lines, *(f"warning: {warning}" for warning in (*found.warnings, *warnings))]))
    for note in one_machine_notes(found):
        print_note(note)


def _of_running_nodes(config: Config) -> list[str]:
    """Return how this host's nodes differ from the file."""
    answers = drift.running(config)
    differing = drift.by_text(drift.file_warnings(config, answers, shown="hooks"))
    return [*(one_line(f"{names}: {text}") for text, names in differing.items()), *edited_samples(config, answers)]


def _command_line(event: str, program: Program) -> list[str]:
    """Return a program with the arguments that a node adds; capitals stand for what varies."""
    role = {"leader": "leader", "follower": "follower", "stop": "follower"}.get(event, "ROLE")
    return [*program.argv, event, role, "NODE", "TERM"]


def _as_keys(config: Config, settings: HookSettings) -> dict[str, Any]:
    """Return the programs for JSON, by event."""
    found = {event: _program_keys(config, event, program) for event, program in settings.programs.items()}
    check = Job.of(config.hooks).check
    if check is not None:
        found["check"] = {"run": list(check.argv), **settings_in(check), **_file(check.program)}
    return found


def _program_keys(config: Config, event: str, program: Program) -> dict[str, Any]:
    configured = config.hooks.program(event)
    assert configured is not None, f"a program for {event} that is not configured"
    event_keys = {"mode": program.mode.value, "on_success": configured.on_success} if event == "leader" else {}
    if on_failure := config.hooks.on_failure_of(event):
        event_keys["on_failure"] = on_failure
    return {
        "run": list(program.argv),
        "command": _command_line(event, program),
        "env_file": configured.env_file,
        "inherit_env": configured.inherit_env,
        "sigterm": configured.sigterm,
        "stop_signal": configured.stop_signal,
        **event_keys,
        "timeout_ms": program.timeout_ms,
        "user": configured.user,
        "cwd": program.cwd or os.path.dirname(config.path) or "/",
        **_file(program.argv[0]),
    }


def _file(path: str) -> dict[str, str]:
    """Return the owner and the permissions of a file."""
    info = os.stat(path)
    try:
        owner = pwd.getpwuid(info.st_uid).pw_name
    except KeyError:
        owner = str(info.st_uid)
    return {"owner": owner, "permissions": f"{stat.S_IMODE(info.st_mode):04o}"}


def _handover(config: Config, settings: HookSettings) -> dict[str, Any]:
    """Return, for JSON, how long the next leader waits after the loss of a host, and the parts of that wait."""
    due_ms = power_off_ms(settings, config.election.timeout_upper_ms)
    power_off = {"power_off_ms": due_ms, "on_power_off_failure": config.hooks.on_power_off_failure}
    return {
        "parts": [{"what": part.what, "ms": part.ms} for part in parts(settings)],
        "handover_ms": settings.handover_ms,
        "clock_drift_max": settings.clock_drift_max,
        "waits_ms": waits_ms(settings),
        **({} if due_ms is None else power_off),
    }


# -- run ---------------------------------------------------------------------------------------------------------------


@app.command()
def run(
    event: Annotated[str, typer.Argument(metavar="EVENT", help=f"One of {', '.join(HOOK_EVENTS)}.")],
    *,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Required: show the program, do not run it.")] = False,
    node: Annotated[
        str | None, typer.Option("--node", metavar="NODE", help="Node to show it for; default: the leader.")
    ] = None,
    config_file: ConfigFile = None,
    as_json: AsJson = False,
) -> None:
    """Show the command line and environment of a hook.

    Nothing is run. Term and leader are the current ones if the cluster answers. Variables that the program takes over
    from its node, such as PATH and HOME, are shown as they are in this shell.
    """
    if not dry_run:
        by_hand = f". {capitalized(_BY_HAND)}" if event == "power_off" else ""
        raise ConfigError(f"only nodes run hooks; add --dry-run to see what a node would run{by_hand}")
    if event not in HOOK_EVENTS:
        raise ConfigError(f"EVENT: must be one of {', '.join(HOOK_EVENTS)}, not {event!r}")
    found = with_bundled(refreshed(config_to_check(config_file)))
    names = [each.id for each in found.nodes]
    node = node and resolve_role(found, node)
    if node is not None and node not in names:
        raise ConfigError(f"{found.source}: there is no node {node!r} in it; its nodes are {', '.join(names)}")
    leader = _current_leader(found)
    runs_on = node or (leader.node if leader is not None and leader.node in names else names[0])
    settings = hook_settings(found, runs_on, {each.id: present(each.client) for each in found.nodes})
    if event not in settings.programs:
        raise ConfigError(
            f"{found.path or 'the configuration'}: hooks.{event}: no program;"
            f" set it there, or in ZRAFT_HOOKS_{event.upper()}"
        )
    if (program := settings.programs[event]).inherits_env:
        print_note("the hook also inherits the environment of its node, which is not shown")
        # Show only the variables that zraft sets. PATH is one of them only if the hook or the saved job has its own.
        has_own_path = "PATH" in program.env or JobRecord.of(found).path is not None
        own = {name: text for name, text in program.path_env.items() if name != "PATH" or has_own_path}
        programs = {event: msgspec.structs.replace(program, path_env=own)}
        settings = msgspec.structs.replace(settings, base_env={}, programs=programs)
    # The order is what a node would hand to the process that runs the hook. 1 is the number of the run.
    order = run_order(settings, event, 1, _example(event, runs_on, leader))
    if event == "power_off":
        print_note(_BY_HAND)
    if as_json:
        print(json.dumps({name: order[name] for name in ("event", "argv", "env", "cwd", "user", "timeout_ms")}))
        return
    lines = [*map(shlex.quote, order["argv"]), ""]
    print("\n".join([*lines, *(f"{name}={shlex.quote(text)}" for name, text in sorted(order["env"].items()))]))


def _current_leader(found: Config) -> Leader | None:
    try:
        return find_leader(found, 0.0)
    except Unavailable:
        return None


def _example(event: str, node: str, leader: Leader | None) -> RunContext:
    """Return typical circumstances in which `node` runs the program of `event`."""
    if event in ("leader", "power_off"):
        leader_name: str | None = node
    else:
        leader_name = None if leader is None else leader.node
    return RunContext(
        role="leader" if event == "leader" else "follower",
        previous=_PREVIOUS_ROLES.get(event, "follower"),
        term=1 if leader is None else leader.term,
        reason=_REASONS.get(event, "election"),
        leader=leader_name,
        leader_before=None,
        commit_index=0,
        target=_NO_TARGET if event == "power_off" else "",
    )


# -- history -----------------------------------------------------------------------------------------------------------


@app.command()
def history(
    node: Annotated[str | None, typer.Argument(metavar="[NODE]", help="Only runs on this node.")] = None,
    *,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    as_json: AsJson = False,
) -> None:
    """List past runs of hooks, oldest first.

    Use it to find out whether a hook ran, and how it exited. For the job alone, use zraft job history.

    REASON says why the hook ran, or why zraft stopped or skipped it. If the hook failed, its last line of output
    follows. All output is in the log files of the nodes. SEQ is the N of "hook EVENT #N" in those files. It starts
    again when the node restarts, and skips the numbers of events that have no hook.

    The script lease expires if the node does not renew it, as when it is frozen or partitioned. A shell dies of SIGTERM
    before its job ends: EXIT is then signal 15 if the job ended within the grace period, and signal 9 if not.

    After a crash, ENDED stays empty until the node is back, and its old hooks have finished. If the guard died, the
    keeper killed the hook at that moment, and ENDED is when the node noticed. If node and guard died together, as in a
    power cut, the run is over, but its end was not recorded.

    For the power-off hook, REASON names the node that it was to turn off, and the result. The leader cancels a run if
    that node answers, or if it no longer waits for the power-off.

    In JSON, reason is a code, such as exit, timeout, replaced (the next hook was due), deadline (the script lease
    expired), done (the cleanup had already begun), guard_died or end_unknown.

    Each node keeps its newest 16 MiB of events, so older runs are missing.
    """
    found = find_config(config_file)
    with Client(found, timeout_s=timeout) as client:
        # For nodes that do not answer, the event files on this host are read.
        client.history.records = LocalRecords(found)
        names = None if node is None else [resolve_role(found, node)]
        runs = hook_runs(client.history.events(names, kinds=["hook"], note=print_note))
    if as_json:
        print(json.dumps([_run_keys(each) for each in runs]))
    else:
        print_history(_COLUMNS, _lines(runs))
    if client.history.silence is not None:  # No node has answered, so the list came from those files alone.
        raise client.history.silence


def _run_keys(run: HookRun) -> dict[str, Any]:
    """Return a run for JSON. The keys on a planned stop or a power-off are there only if they apply."""
    times = {name: None if (ms := getattr(run, name)) is None else iso(ms) for name in ("started", "ended")}
    keys = {**msgspec.structs.asdict(run), **times}
    if not (run.planned_stop or run.cut_short):
        del keys["planned_stop"], keys["cut_short"], keys["grace_expired"]
    if not run.needed_sigkill:
        del keys["needed_sigkill"]
    del keys["target"], keys["target_answered"]
    if run.target:
        keys["power_off"] = PowerOff.of(run)._asdict()
    return keys


def _lines(runs: Iterable[HookRun]) -> list[Line]:
    """Return the rows of the history. Why a hook ran can depend on the last leader or follower hook of its node."""
    lines = []
    last_role_hooks: dict[str, HookRun] = {}
    for run in runs:
        lines.append(_line(run, last_role_hooks.get(run.node)))
        if run.event in ("leader", "follower") and not was_skipped(run):
            last_role_hooks[run.node] = run
    return lines


def _line(run: HookRun, previous: HookRun | None) -> Line:
    keys = _run_keys(run)
    ended_by = run.exit_code if run.signal is None else f"signal {run.signal}"
    reason = with_output(_reason_text(run, previous), run.output)
    cells = (run.node, run.seq, run.event, run.term, keys["started"], keys["ended"], ended_by, reason)
    return Line(tuple(text_or_dash(None if cell is None else str(cell)) for cell in cells), "")


def _reason_text(run: HookRun, previous: HookRun | None) -> str:
    """Return the column REASON: why a hook ran, or why it was stopped or skipped."""
    if run.target:  # The node that a power-off hook was to turn off.
        return PowerOff.of(run).text
    end = end_text(run)
    if run.started is None:
        return f"skipped: {end}" if was_skipped(run) else f"could not start: {end}"
    has_failed = run.signal is not None or bool(run.exit_code)
    if run.event == "leader" and (end or has_failed):
        return end or "the job failed"
    return "; ".join(filter(None, (purpose_text(run, previous), end)))


# -- restart -----------------------------------------------------------------------------------------------------------


app.command()(restart)


# -- pause -------------------------------------------------------------------------------------------------------------


@app.command()
def pause(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Keep the job where it is, even if the leader changes.

    A running job keeps running, and no second instance is started. The pause is stored in the replicated log, so it
    survives restarts. zraft hooks resume ends it.

    A node that starts or shuts down still runs its hooks for that. If the job's node shuts down, the job ends, and no
    node takes over during the pause. So zraft cluster restart refuses to restart that node.
    """
    _set_paused(True, config_file, timeout, as_json)


@app.command()
def resume(config_file: ConfigFile = None, timeout: Timeout = 5.0, as_json: AsJson = False) -> None:
    """Start and stop hooks again.

    If the leader has changed during the pause, the job moves to it.

    First, all nodes read each env_file again. A job that still runs keeps its variables until zraft job restart.
    """
    _set_paused(False, config_file, timeout, as_json)


def _set_paused(paused: bool, config_file: ConfigFile, timeout: float, as_json: bool) -> None:
    config = client_config(config_file)
    note_which(config, config_file)
    # Before a resume, all nodes read their env_file again. This has a note on each node that has not.
    reread_notes = [] if paused else reread_everywhere(config, timeout)
    statuses = {} if paused else ask_all(config)[1]  # A resume may move the job.
    with Client(config, timeout_s=timeout) as client:
        set_state = client.pause_hooks if paused else client.resume_hooks
        set_state()
    for line in reread_notes:
        print_note(line)
    text = _PAUSED if paused else "hooks are active"
    print(json.dumps({"paused": paused}) if as_json else text)
    if move := move_at_resume(statuses):
        (print_note if as_json else print)(move)
