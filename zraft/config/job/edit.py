"""What the flags of a command change in a job. No I/O; `zraft.job.flags` makes an edit of what was typed.

A *script* is a hook, or the health check. A flag gives it as a path or as a `TypedLine`, or removes it with ``none``.

An *event* is the key of a script in the section ``hooks``, such as ``leader`` or ``check``. `JobEdit.apply` first sets
the floating IPs, then each script, and last the settings that all scripts share. Throughout, `_given` drops the values
that are None, so that a flag which is not given changes nothing.

All commands follow the same rules, and giving the same flags again changes nothing:

* A new leader hook runs in the directory of the command, and loses the settings that describe the old program.
* Any other script that is given runs in the directory of the leader hook. If it is added, it gets the job's variables.
* All other settings stay.
"""

import os
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from zraft.config.job.definition import Arguments, Check, Command, Hook, Job, Mode, ShellLine, mode_of
from zraft.config.job.managed import with_service, with_supplied
from zraft.config.schema import Hooks
from zraft.floating_ip.command_line import ON_PATH, Call

NONE: Final = "none"
"""The value that removes a script, an `env_file` or the stop grace."""
JOB = "-- CMD"
CLEANUP_MS = 5_000
"""The timeout of a follower hook that only removes addresses."""
_PROGRAM_SETTINGS = ("mode", "on_success", "stop_signal", "sigterm", "inherit_env")
"""The settings of the leader hook that a new command resets."""
_MODE_SETTINGS = ("timeout_ms", "on_failure")
"""Those that it also resets if the mode changes."""


class TypedLine(NamedTuple):
    """A line for the shell, and the directory in which it was typed."""

    line: str
    cwd: str
    is_job: bool = False
    """Whether it was given as ``-- CMD``."""


Given = Path | TypedLine | Literal["none"]


class Flag(NamedTuple):
    """The flag for a field of `JobEdit`, and the key of the configuration that it sets."""

    name: str
    key: str


FLAGS = {
    "managed": Flag("--managed", "hooks.managed"),
    "leader": Flag("--leader-script", "hooks.leader"),
    "follower": Flag("--follower-script", "hooks.follower"),
    "stop": Flag("job remove", "hooks.stop"),
    "power_off": Flag("--power-off-script", "hooks.power_off"),
    "on_power_off_failure": Flag("--on-power-off-failure", "hooks.on_power_off_failure"),
    "mode": Flag("--leader-mode", "hooks.leader.mode"),
    "check": Flag("--check", "hooks.check"),
    "leader_check": Flag("--leader-check", "hooks.check.only_leader"),
    "env_file": Flag("--script-env-file", "hooks.*.env_file"),
    "start_period_s": Flag("--start-period", "hooks.check.start_period_ms"),
    "check_timeout_s": Flag("--check-timeout", "hooks.check.timeout_ms"),
    "grace_s": Flag("--grace", "hooks.grace_ms"),
    "stop_grace_s": Flag("--stop-grace", "hooks.stop_grace_ms"),
    "follower_timeout_s": Flag("--follower-timeout", "hooks.follower.timeout_ms"),
    "on_follower_failure": Flag("--on-follower-failure", "hooks.follower.on_failure"),
    "on_success": Flag("--on-success", "hooks.leader.on_success"),
    "stop_signal": Flag("--stop-signal", "hooks.leader.stop_signal"),
    "signal_to": Flag("--signal-to", "hooks.leader.sigterm"),
    "cwd": Flag("--cwd", "hooks.*.cwd"),
}


class JobEdit(msgspec.Struct, frozen=True):
    """What a command says about the job. A field is None if its flag is not given."""

    leader: Given | None = None
    follower: Given | None = None
    mode: str | None = None
    check: Given | None = None
    leader_check: Given | None = None
    env_file: Path | Literal["none"] | None = None
    start_period_s: float | None = None
    grace_s: float | None = None
    follower_timeout_s: float | None = None
    on_success: str | None = None
    stop_signal: str | None = None
    cwd: Path | None = None
    """The directory of all scripts, with its links."""
    stop: Literal["none"] | None = None
    floating_ips: tuple[str, ...] | None = None
    """Empty to remove them."""
    stop_grace_s: float | Literal["none"] | None = None
    signal_to: str | None = None
    power_off: Given | None = None
    on_power_off_failure: str | None = None
    on_follower_failure: str | None = None
    check_timeout_s: float | None = None
    managed: str | None = None
    """A service as ``MANAGER:NAME``, or ``none``."""
    directory: str | None = None
    """Where the command was typed. With None, a file that is given runs where the script that it replaces did."""
    resets_grace: bool = False
    """Whether both grace periods return to their defaults, as at ``job remove``."""

    # What ``-- CMD`` is short for; see `with_implied`.
    implied_mode: str | None = None
    inherit_env: tuple[str, ...] = ()
    """The events whose scripts inherit the node's variables."""

    @property
    def flags(self) -> dict[str, Any]:
        """The values of the `FLAGS` that are given."""
        return {field: value for field in FLAGS if (value := getattr(self, field)) is not None}

    @property
    def job_line(self) -> TypedLine | None:
        """What ``-- CMD`` gives."""
        return self.leader if isinstance(self.leader, TypedLine) and self.leader.is_job else None

    @property
    def new_scripts(self) -> dict[str, Path | TypedLine]:
        """The files and lines that are given, by event."""
        found = {"leader": self.leader, "follower": self.follower, "check": self.check or self.leader_check}
        found["power_off"] = self.power_off
        return {event: each for event, each in found.items() if isinstance(each, Path | TypedLine)}

    @property
    def flags_with_lines(self) -> dict[str, str]:
        """The flags that give a line for the shell, by event."""
        fields = [field for field, value in self.flags.items() if isinstance(value, TypedLine)]
        # The event is the second part of a key such as "hooks.leader".
        return {FLAGS[field].key.split(".")[1]: self.flag_of(field) for field in fields}

    def flag_of(self, field: str) -> str:
        """Return the flag that has given a field."""
        return JOB if field not in FLAGS or (field == "leader" and self.job_line) else FLAGS[field].name

    def with_implied(self) -> JobEdit:
        """Return this edit with the settings that its ``-- CMD`` stands for."""
        if self.job_line is None:
            return self
        mode = mode_of(Hook(mode=self.mode), is_new_job=True)
        return replace(self, implied_mode=mode, inherit_env=tuple(self.new_scripts))

    def apply(self, job: Job) -> Job:
        """Return the job as this edit leaves it."""
        job = self._with_service(job)
        if self.floating_ips is not None:
            job = _with_ips(job, self.floating_ips) if self.floating_ips else _without_ips(job)
        if self.resets_grace:
            job = replace(job, grace_ms=Hooks().grace_ms, stop_grace_ms=None)
        leader = self._leader(job)
        if self.floating_ips and leader is not None and leader.command is None:
            leader = replace(leader, mode=str(mode_of(leader, is_new_job=True)))
        job = replace(
            job,
            leader=leader,
            follower=self._follower(job, leader),
            check=self._check(job, leader),
            stop=None if self.stop else job.stop,
            stop_grace_ms=self._stop_grace_ms(job),
            power_off=self._power_off(job, leader),
            on_power_off_failure=self._on_power_off_failure(job),
            **_given(grace_ms=_ms(self.grace_s)),
        )
        job = with_supplied(job)  # Its follower hook cannot be removed.
        return replace(job, **{event: replace(each, **self._shared(event)) for event, each in job.scripts.items()})

    def _with_service(self, job: Job) -> Job:
        """Return the job with the managed service that is given, or without the one that a leader hook replaces."""
        if self.managed not in (None, NONE):
            job = with_service(job, self.managed)
            # Only supervisord is found through a directory. Another service must not depend on one that may go away.
            cwd = self.directory if self.managed.startswith("supervisord:") else None
            return replace(job, **{event: replace(job.scripts[event], cwd=cwd) for event in ("leader", "follower")})
        if job.managed is None or (self.leader is None and self.managed is None):
            return job
        # The follower hook goes with the service. Its short timeout suits no other hook.
        addresses = job.follower and job.follower.floating_ips
        follower = Hook(floating_ips=addresses, timeout_ms=CLEANUP_MS) if addresses else None
        leader = _hook(job.leader, NONE) if self.leader is None else job.leader
        return replace(job, managed=None, leader=leader, follower=follower)

    def _leader(self, job: Job) -> Hook | None:
        """Return the leader hook after this edit. The methods below do the same for the other parts of the job."""
        old = job.leader
        new = _hook(old, self.leader)
        if new is None:
            return None
        is_given = "leader" in self.new_scripts
        if is_given:
            new = _reset(self._placed("leader", new, job, None), _PROGRAM_SETTINGS)
        mode = self.mode or self.implied_mode
        signals = _given(stop_signal=self.stop_signal, sigterm=self.signal_to)
        # The configuration has the mode as plain text, and not as a `Mode`.
        new = replace(new, **_given(mode=mode and str(mode), on_success=self.on_success), **signals)
        follower = _hook(job.follower, self.follower)
        is_same_mode = old is None or (_mode(new, follower) or Mode.ANY) == (_mode(old, job.follower) or Mode.ANY)
        return _reset(new, _MODE_SETTINGS) if is_given and not is_same_mode else new

    def _follower(self, job: Job, leader: Hook | None) -> Hook | None:
        new = _hook(job.follower, self.follower)
        if new is None:
            return None
        new = self._placed("follower", new, job, leader)
        # The default means ``block``. Saving that word would make the same job look changed.
        on_failure = Hook().on_failure if self.on_follower_failure == "block" else self.on_follower_failure
        return replace(new, **_given(timeout_ms=_ms(self.follower_timeout_s), on_failure=on_failure))

    def _check(self, job: Job, leader: Hook | None) -> Check | None:
        given = self.check or self.leader_check
        new = None if given == NONE else job.check
        if isinstance(given, Path | TypedLine):
            if new is None:
                new = Check() if leader is None else Check(user=leader.user, env=leader.env)
            new = replace(new, command=_command(given), only_leader=self.check is None, floating_ips=None)
        if new is None:
            return None
        new = self._placed("check", new, job, leader)
        return replace(new, **_given(start_period_ms=_ms(self.start_period_s), timeout_ms=_ms(self.check_timeout_s)))

    def _power_off(self, job: Job, leader: Hook | None) -> Hook | None:
        new = _hook(job.power_off, self.power_off)
        return None if new is None else self._placed("power_off", new, job, leader)

    def _placed[Script: (Hook, Check)](self, event: str, script: Script, job: Job, leader: Hook | None) -> Script:
        """Return a script with its directory if this edit gives it, and also with the job's variables if it adds it."""
        given = self.new_scripts.get(event)
        if given is None:
            return script
        if leader is not None and leader.command is not None and (leader.cwd or not leader.managed):
            script = replace(script, cwd=leader.cwd)
        else:
            script = replace(script, **_given(cwd=given.cwd if isinstance(given, TypedLine) else self.directory))
        old = job.scripts.get(event)
        if old is not None and old.command is not None:
            return script
        env_file = next((each.env_file for each in job.scripts.values() if each.env_file), None)
        return replace(script, env_file=env_file, inherit_env=(leader or script).inherit_env)

    def _on_power_off_failure(self, job: Job) -> str:
        if self.on_power_off_failure is not None:
            return self.on_power_off_failure
        return "block" if self.power_off == NONE else job.on_power_off_failure

    def _stop_grace_ms(self, job: Job) -> int | None:
        if self.stop_grace_s is None:
            return job.stop_grace_ms
        return None if self.stop_grace_s == NONE else _ms(self.stop_grace_s)

    def _shared(self, event: str) -> dict[str, Any]:
        """Return what the flags set in a script of any kind."""
        fields: dict[str, Any] = {}
        if self.cwd is not None:
            fields["cwd"] = os.path.abspath(self.cwd)
        if self.env_file is not None:
            fields["env_file"] = None if self.env_file == NONE else os.path.abspath(self.env_file)
        if event in self.inherit_env:
            fields["inherit_env"] = True
        return fields


def _hook(old: Hook | None, given: Given | None) -> Hook | None:
    """Return a hook with another command, or without its command. Its floating IPs stay."""
    if given is None:
        return old
    if not isinstance(given, Path | TypedLine):  # It is ``none``.
        if old is None or old.floating_ips is None:
            return None
        return Hook(floating_ips=old.floating_ips, mode=old.mode) if old.command else old
    if old is None:
        old = Hook(as_written=str(given) if isinstance(given, Path) else None)
    elif old.command is None and old.timeout_ms == CLEANUP_MS:
        old = replace(old, timeout_ms=None)  # That short timeout was only meant for removing addresses.
    return replace(old, command=_command(given))


def _command(given: Path | TypedLine) -> Command:
    return ShellLine(given.line) if isinstance(given, TypedLine) else Arguments(os.path.abspath(given))


def _with_ips(job: Job, addresses: tuple[str, ...]) -> Job:
    """Return the job with these floating IPs around its leader hook and follower hook, which are added if missing."""

    def behind(hook: Hook) -> Hook:
        return replace(hook, floating_ips=(hook.floating_ips or Call(()))._replace(addresses=addresses))

    leader = behind(job.leader or Hook())
    return replace(job, leader=leader, follower=behind(job.follower or Hook(timeout_ms=CLEANUP_MS)))


def _without_ips(job: Job) -> Job:
    """Return the job without floating IPs. A hook that has no command of its own is removed."""

    def alone(hook: Hook | None) -> Hook | None:
        if hook is None or hook.floating_ips is None:
            return hook
        if hook.command is None:
            return None
        # zraft-floating-ip has searched the command on the PATH, or in the script's directory.
        command = hook.command if os.path.isabs(hook.command.program) else Arguments(ON_PATH[0], hook.words)
        return replace(hook, command=command, floating_ips=None)

    leader = job.leader
    if leader is not None and job.has_service_behind_ips:
        leader = replace(leader, mode=_mode(leader, job.follower))
    return replace(job, leader=alone(leader), follower=alone(job.follower))


def _mode(leader: Hook, follower: Hook | None) -> str | None:
    """Return the mode that a leader hook has beside this follower hook, as plain text."""
    mode = mode_of(leader, has_follower=follower is not None and follower.command is not None)
    return mode and str(mode)


def _reset(hook: Hook, names: tuple[str, ...]) -> Hook:
    """Return a hook with the defaults of these settings."""
    return replace(hook, **{name: getattr(Hook(), name) for name in names})


def _given(**fields: object) -> dict[str, Any]:
    """Return the fields that are not None."""
    return {name: value for name, value in fields.items() if value is not None}


def _ms(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1_000)
