"""The job as typed values: its hooks, its health check, and their limits. No I/O.

A *script* is a hook, or the health check. With floating IPs, it runs the *address holder*, ``zraft-floating-ip``, and
the user's command runs *behind* the addresses, as the holder's child.

The file has the job as `Hooks`, whose ``run`` packs floating IPs, a shell and the user's command into one list.
`Job.of` takes that apart, and `Job.hooks` puts it together again, without loss. All other code reads the fields.

A `Call` is one command line of the address holder: its addresses, its options, and the command behind them.
"""

import shlex
from collections.abc import Sequence
from enum import StrEnum
from typing import Any

import msgspec

from zraft.config.schema import PROGRAMS, HookCheck, HookProgram, Hooks
from zraft.floating_ip.command_line import Call
from zraft.managed.command_line import service_in

SHELL = ("/bin/sh", "-c")


class Mode(StrEnum):
    """How long a leader hook runs compared with the script lease."""

    ANY = "any"
    """The script may exit by itself, or run until the lease ends."""
    ONESHOT = "oneshot"
    """The script exits by itself within its timeout. Its effects last until the follower hook has undone them."""
    SERVICE = "service"
    """The script runs until the lease ends. An earlier exit is a failure, unless it has ``on_success: restart``."""


class Arguments(msgspec.Struct, frozen=True):
    """A program that is started without a shell."""

    program: str
    arguments: tuple[str, ...] = ()

    def __str__(self) -> str:
        return shlex.join((self.program, *self.arguments))


class ShellLine(msgspec.Struct, frozen=True):
    """A line for ``/bin/sh``."""

    line: str
    parameters: tuple[str, ...] = ()
    """What the line gets as ``$0``, ``$1`` and so on."""
    program = SHELL[0]

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of the shell."""
        return SHELL[1], self.line, *self.parameters

    def __str__(self) -> str:
        return self.line


Command = Arguments | ShellLine


class Script(msgspec.Struct, frozen=True):
    """What one hook, or the check, runs."""

    command: Command | None = None
    """The user's command; None if the script only holds or removes floating IPs."""
    floating_ips: Call | None = None
    """The addresses that are held, or removed, around the command. This call has no command of its own."""
    as_written: str | tuple[str, ...] | None = None
    """The file's form, if it is not the usual one: a bare path, or a ``run`` with words that have no effect."""

    @classmethod
    def parse(cls, run: Sequence[str]) -> Script:
        """Take a ``run`` apart."""
        call = Call.of(run)
        words = tuple(run) if call is None else call.command
        command: Command | None = None
        if words[:2] == SHELL and words[2:]:
            command = ShellLine(words[2], words[3:])
        elif words:
            command = Arguments(words[0], words[1:])
        floating_ips = None if call is None else call._replace(command=())
        return Script(command, floating_ips)

    @property
    def words(self) -> tuple[str, ...]:
        """The program and the arguments of the command."""
        return () if self.command is None else (self.command.program, *self.command.arguments)

    @property
    def argv(self) -> tuple[str, ...]:
        """What the guard starts: the command, or the holder of the floating IPs with it."""
        written = self.as_written
        # The file's own form is kept as long as it still means this script.
        if isinstance(written, tuple) and Script.parse(written) == Script(self.command, self.floating_ips):
            return written
        return self.words if self.floating_ips is None else self.floating_ips._replace(command=self.words).run

    @property
    def program(self) -> str:
        """The file that the guard starts."""
        return self.argv[0]

    @property
    def managed(self) -> str | None:
        """The service ``MANAGER:NAME``, if zraft has supplied the command for that."""
        return service_in(self.words)

    @property
    def line(self) -> str | None:
        """The command, if it is a line for the shell."""
        return self.command.line if isinstance(self.command, ShellLine) else None

    def __str__(self) -> str:
        return self.managed or (shlex.join(self.argv) if self.command is None else str(self.command))


class Hook(Script, frozen=True):
    """A script that runs at an event. `HookProgram` explains the fields."""

    mode: str | None = None
    """The mode as it was given; `mode_of` returns the effective one."""
    timeout_ms: int | None = None
    on_failure: str = "step_down"
    user: str | None = None
    cwd: str | None = None
    env: dict[str, str] = {}
    env_file: str | None = None
    inherit_env: bool = False
    sigterm: str = "group"
    on_success: str = "fail"
    stop_signal: str = "TERM"


class Check(Script, frozen=True):
    """The health check. `HookCheck` explains the fields."""

    interval_ms: int = 2_000
    timeout_ms: int = 5_000
    rise: int = 2
    fall: int = 3
    user: str | None = None
    env_file: str | None = None
    required: bool = False
    start_period_ms: int = 0
    only_one: bool = False
    cwd: str | None = None
    inherit_env: bool = False
    only_leader: bool = False
    env: dict[str, str] = {}


class Job(msgspec.Struct, frozen=True):
    """All that a host runs for the user. `Hooks` explains the limits at its end."""

    leader: Hook | None
    """Runs on one node at a time: the user's service, or a script that starts it."""
    follower: Hook | None
    """Undoes `leader`."""
    stop: Hook | None
    """Runs in place of `follower` when the node shuts down."""
    candidate: Hook | None
    """Only notifies the user that the node campaigns."""
    leader_changed: Hook | None
    """Tells the user's service of a new leader."""
    check: Check | None
    grace_ms: int
    timeout_ms: int
    backoff_max_ms: int | None
    yield_after_ms: int | None
    kill_margin_ms: int
    clock_drift_max: float
    check_permissions: bool
    stop_grace_ms: int | None
    power_off: Hook | None
    """Turns off the host of a last leader that is silent."""
    on_power_off_failure: str
    managed: str | None
    """The service for which zraft has supplied `leader` and `follower`."""

    @classmethod
    def of(cls, hooks: Hooks) -> Job:
        """Return the job in the section ``hooks``."""
        fields = msgspec.structs.asdict(hooks)
        fields.update({event: _unpacked(fields[event]) for event in PROGRAMS if fields[event] is not None})
        return cls(**fields)

    def hooks(self) -> Hooks:
        """Return the section ``hooks`` with this job."""
        fields = msgspec.structs.asdict(self)
        fields.update({event: _packed(each) for event, each in self.scripts.items()})
        return Hooks(**fields)

    @property
    def scripts(self) -> dict[str, Hook | Check]:
        """The scripts that it has, by their events."""
        return {event: each for event in PROGRAMS if (each := getattr(self, event)) is not None}

    @property
    def floating_ips(self) -> Call | None:
        """The addresses that the leader holds."""
        return None if self.leader is None else self.leader.floating_ips

    @property
    def ips(self) -> tuple[str, ...]:
        """The addresses that the leader holds, without their prefix lengths."""
        return () if self.floating_ips is None else self.floating_ips.ips

    @property
    def has_service_behind_ips(self) -> bool:
        """Whether a command of the user runs behind floating IPs."""
        return bool(self.leader and self.leader.floating_ips and self.leader.command)

    @property
    def has_only_ips(self) -> bool:
        """Whether the leader hook and the follower hook handle floating IPs, and run no command."""
        return all(each and each.floating_ips and not each.command for each in (self.leader, self.follower))


def mode_of(leader: Hook, *, is_new_job: bool = False, has_follower: bool = False) -> Mode | None:
    """Return the mode of a leader hook; None if nothing gives one, so that it behaves as ``any``.

    `is_new_job` says that ``-- CMD`` gives the script right now, and `has_follower` that the user has a follower hook.
    """
    if leader.mode is not None:
        return Mode(leader.mode)
    # The addresses must not stay without a service. Only a follower hook could stop one that the command has started.
    is_behind_ips = leader.floating_ips and leader.command and not has_follower
    return Mode.SERVICE if is_new_job or is_behind_ips or leader.on_success == "restart" else None


def settings_in(script: Hook | Check) -> dict[str, Any]:
    """Return the fields of a script that say how it runs, and not what."""
    return {name: getattr(script, name) for name in script.__struct_fields__ if name not in Script.__struct_fields__}


def _unpacked(written: str | HookProgram | HookCheck) -> Hook | Check:
    """Convert a script from its form in `Hooks`."""
    fields = msgspec.structs.asdict(HookProgram((written,)) if isinstance(written, str) else written)
    run = fields.pop("run")
    script = Script.parse(run)
    if isinstance(written, str):
        fields["as_written"] = written
    elif script.argv != run:
        fields["as_written"] = run
    kind = Check if isinstance(written, HookCheck) else Hook
    return kind(script.command, script.floating_ips, **fields)


def _packed(script: Hook | Check) -> str | HookProgram | HookCheck:
    """Convert a script to its form in `Hooks`. One that was a bare path stays so while it has no settings."""
    if isinstance(script, Check):
        return HookCheck(script.argv, **settings_in(script))
    program = HookProgram(script.argv, **settings_in(script))
    is_bare_path = isinstance(script.as_written, str) and program == HookProgram((script.program,))
    return script.program if is_bare_path else program
