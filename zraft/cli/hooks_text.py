"""The screen of ``zraft hooks check`` for a configuration without mistakes.

Each hook appears in two forms: a `Hook` as the user has written it, and a `Program` as a node would run it.
"""

from collections.abc import Iterator

from zraft.cli.common.fields import Field, aligned
from zraft.config import Config
from zraft.config.job.definition import Check, Hook, Job, Mode, Script
from zraft.config.schema import HOOK_EVENTS
from zraft.hooks.checking.host_loss import power_off_ms
from zraft.hooks.checking.host_loss_line import with_power_off
from zraft.hooks.deciding.guarantee import waits_ms
from zraft.hooks.programs import HookSettings, Program
from zraft.hooks.restart_policy import OnFailure
from zraft.job import bundled
from zraft.job.hook_names import hook_name, name_in
from zraft.job.state.command_words import command_text
from zraft.system.process_tree import SignalTo

_PAIR = ("leader", "follower")
"""The events of the two hooks that start and stop a service."""
_MODES = {Mode.ANY: "may exit or keep running", Mode.ONESHOT: "oneshot", Mode.SERVICE: "must keep running"}
_FAILURES = {
    OnFailure.STEP_DOWN: "a failure causes a failover",
    OnFailure.BLOCK: "retried after a failure, which blocks a failover",
    OnFailure.RETRY: "retried after a failure",
    OnFailure.IGNORE: "failures are ignored",
}


def check_lines(config: Config, settings: HookSettings) -> list[str]:
    """Return the result, what each hook runs, and how long a failover from a lost host waits."""
    job = Job.of(config.hooks)
    return [f"OK  {_result(job)}", *aligned([*_fields(config, job, settings)]), *_wait_lines(config, settings)]


def _result(job: Job) -> str:
    """Return the sentence that says which hooks can run."""
    names = [name_in(job, event) for event in job.scripts]
    if not names:
        return "No hooks are set."
    if names == [*map(hook_name, _PAIR)]:
        return "Both hooks can run."
    *first, last = names
    return f"The {', the '.join(first)} and the {last} can run." if first else f"The {last} can run."


def _fields(config: Config, job: Job, settings: HookSettings) -> Iterator[Field]:
    """Yield each hook with its settings. The leader and follower hooks are listed even if they are not set."""
    directories = {program.cwd for program in settings.programs.values()}
    shared_directory = directories.pop() if len(directories) == 1 else None
    for event in HOOK_EVENTS:
        hook = job.scripts.get(event)
        if isinstance(hook, Hook):
            program = settings.programs[event]
            is_supplied = event == "follower" and hook.managed is not None
            yield name_in(job, event), "kills what is left of the service" if is_supplied else command_text(hook)
            yield "", ", ".join(_rules(config, event, settings))
            directory = None if shared_directory else program.cwd
            if details := [*_surroundings(hook, directory), *_signals(hook, program)]:
                yield "", ", ".join(details)
        elif event in _PAIR:
            yield hook_name(event), f"not set (zraft cluster up uses {_sample_text(event)})"
    if job.ips:
        yield "Floating IPs", ", ".join(job.ips)
    if job.stop_grace_ms is not None:
        yield "Stop grace", f"{_seconds(job.stop_grace_ms)} at a planned stop, {_seconds(job.grace_ms)} after a fault"
    if shared_directory:
        yield "Directory", shared_directory
    if job.check is not None:
        yield from _check_fields(job.check)


def _sample_text(event: str) -> str:
    """Return which sample ``zraft cluster up`` uses for a hook that is not set."""
    sample = bundled.DIRECTORY / f"{event}.sh"
    is_edited = sample.is_file() and not bundled.is_default(Script.parse([str(sample)]))
    return f"the edited sample {sample}" if is_edited else "a sample"


def _rules(config: Config, event: str, settings: HookSettings) -> Iterator[str]:
    """Yield how long a hook may run, and what follows its end."""
    program = settings.programs[event]
    if event == "leader":
        yield "restarted after an exit with 0" if program.restarts_on_success else _MODES[program.mode]
    yield "no timeout" if program.timeout_ms is None else f"timeout {_seconds(program.timeout_ms)}"
    if event == "follower" and settings.retries(event):
        yield _FAILURES[OnFailure.BLOCK if settings.cleanup.blocks else OnFailure.RETRY]
    elif on_failure := config.hooks.on_failure_of(event):
        yield _FAILURES[OnFailure(on_failure)]
    if event == "power_off":
        yield _FAILURES[OnFailure.RETRY]


def _surroundings(script: Hook | Check, directory: str | None) -> Iterator[str]:
    """Yield the user, the directory and the environment of a hook or health check, where they are set."""
    if script.user is not None:
        yield f"as user {script.user}"
    if directory is not None:
        yield f"in {directory}"
    if script.env_file is not None:
        yield f"variables from {script.env_file}"
    if script.inherit_env:
        yield "inherits the environment"


def _signals(hook: Hook, program: Program) -> Iterator[str]:
    """Yield how a hook is stopped, if that is not the default."""
    if program.signal_to is SignalTo.ALL:
        yield f"SIG{hook.stop_signal} goes to all of its processes at once"
    elif program.signal_to is SignalTo.MAIN:
        yield f"SIG{hook.stop_signal} goes to its main process first"
    elif hook.stop_signal != "TERM":
        yield f"stopped with SIG{hook.stop_signal}"


def _check_fields(check: Check) -> Iterator[Field]:
    yield hook_name("check"), command_text(check)
    yield "", f"every {_seconds(check.interval_ms)}, timeout {_seconds(check.timeout_ms)}"
    yield "", f"fails after {check.fall} failures in a row, recovers after {check.rise} successes"
    options = {
        "required": check.required,
        "passes on one host only": check.only_one,
        "runs only beside the job": check.only_leader,
        f"start period {_seconds(check.start_period_ms)}": check.start_period_ms > 0,
    }
    if details := [*(text for text, applies in options.items() if applies), *_surroundings(check, check.cwd)]:
        yield "", ", ".join(details)


def _wait_lines(config: Config, settings: HookSettings) -> Iterator[str]:
    """Yield the wait of the next leader, and its parts with the settings that change them."""
    with_power_off_ms = power_off_ms(settings, config.election.timeout_upper_ms)
    if with_power_off_ms is not None:
        yield f"After the loss of the leader's host, the job pauses {with_power_off(with_power_off_ms)}."
    if with_power_off_ms is not None and settings.must_power_off:
        yield "While the power-off hook fails, the job does not start (--on-power-off-failure block)."
        return
    termination_ms = settings.grace_ms + settings.kill_margin_ms
    hook = settings.cleanup.timed
    # Each share of the wait is a duration and its description.
    if hook is None:
        shares = [(termination_ms, "grace period, with a margin (--grace)")]
    else:
        timeout_ms = settings.programs[hook].timeout_ms or 0
        setting = "--follower-timeout" if hook == "follower" else f"hooks.{hook}.timeout_ms"
        shares = [
            (timeout_ms, f"{hook_name(hook)} timeout ({setting})"),
            (termination_ms + settings.kill_margin_ms, "grace period, with margins (--grace)"),
        ]
    total_ms = waits_ms(settings)
    shares.append((total_ms - sum(ms for ms, _ in shares), "detection and clock drift"))
    case = "the leader's host is lost" if with_power_off_ms is None else "the power-off hook fails"
    yield f"If {case}, the next leader waits {_seconds(round(total_ms, -2))}:"  # Rounded to tenths of a second.
    amounts = [_seconds(round(ms, -2)) for ms, _ in shares]
    width = max(map(len, amounts))
    for amount, (_, what) in zip(amounts, shares, strict=True):
        yield f"  {amount:>{width}}  {what}"


def _seconds(ms: int) -> str:
    return f"{ms / 1_000:.8g} s"
