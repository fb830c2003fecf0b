"""What `zraft cluster up` adds to its nodes' configuration: defaults, and the flags that the file does not keep.

The nodes get both in one private variable, `VARIABLE`. Ordinary variables would override the file, so that a restart
would miss later edits of it. Each flag travels as a `Step`: one field of a `JobEdit`, under the key that it sets.

A `JobEdit` has all that the flags of one command say about the job. A `TypedLine` is a command for the shell, with the
directory in which it was typed.
"""

import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from zraft.config.job.definition import settings_in
from zraft.config.job.edit import FLAGS, NONE, JobEdit, TypedLine
from zraft.config.settings import Settings

VARIABLE = "_ZRAFT_UP"
"""A JSON list of the fields of `Additions`. A supervisor of an earlier release may write it, so its form must stay."""
DEFAULT_OF_UP = "default of zraft cluster up"
"""The origin of such a default."""
_FIELDS = {flag.key: field for field, flag in FLAGS.items()}
_SIGTERM = FLAGS["signal_to"].key
_GIVEN_SIGTERM = "hooks.leader.signal_to"
"""The key of ``--signal-to`` in `VARIABLE`. A node of 0.22 ignores `_SIGTERM` there."""


class Step(NamedTuple):
    """One field of a `JobEdit`. Only the steps that the file does not keep go to the nodes."""

    field: str
    value: Any

    @property
    def text(self) -> str:
        """The value as one would type it."""
        if isinstance(self.value, TypedLine):
            return self.value.line.removeprefix("exec ") if self.value.is_job else self.value.line
        if isinstance(self.value, int | float):
            return f"{self.value:.8g}"
        return os.path.abspath(self.value) if isinstance(self.value, Path) else str(self.value)

    def encoded(self) -> str | TypedLine:
        """Return the value for `VARIABLE`."""
        if self.field == "inherit_env":
            return "true"
        return self.value if isinstance(self.value, TypedLine) else self.text

    @classmethod
    def decoded(cls, key: str, value: str | list[Any]) -> Step:
        """Return the step for one key in `VARIABLE`."""
        field = _FIELDS.get(key, key.rpartition(".")[2])
        if not isinstance(value, str):  # JSON has made a list of a `TypedLine`.
            return cls(field, TypedLine(*value))
        if field == "inherit_env":
            return cls(field, (key.split(".")[1],))  # The event in a key such as "hooks.leader.inherit_env".
        if field.endswith("_s") and value != NONE:  # A duration in seconds.
            return cls(field, float(value))
        return cls(field, Path(value) if os.path.isabs(value) else value)


def steps_of(edit: JobEdit) -> dict[str, Step]:
    """Return the steps of an edit in their order, by the keys that they set."""
    steps = {FLAGS[field].key: Step(field, value) for field, value in edit.flags.items()}
    if edit.implied_mode:
        steps.setdefault(FLAGS["mode"].key, Step("implied_mode", edit.implied_mode))
    return steps | {f"hooks.{event}.inherit_env": Step("inherit_env", (event,)) for event in edit.inherit_env}


def edit_of(steps: Mapping[str, Step], directory: str | None) -> JobEdit:
    """Return the edit that has these steps, and was typed in `directory`."""
    fields = {step.field: step.value for step in steps.values()}
    fields["inherit_env"] = tuple(step.value[0] for step in steps.values() if step.field == "inherit_env")
    return JobEdit(**fields, directory=directory)


class Additions(NamedTuple):
    """The defaults and flags of one ``zraft cluster up``."""

    flags: Mapping[str, Step] = frozendict()
    """The flags, by the keys that they set. They override variables."""
    defaults: Mapping[str, str] = frozendict()
    """Values of options that nothing else sets."""
    env_file: str | None = None
    """The file of ``--env-file``, so that a restart can tell of an edit."""
    directory: str | None = None
    """Where the flags were typed."""

    @classmethod
    def of(cls, env: Mapping[str, str]) -> Additions:
        """Return the additions that an environment carries."""
        flags, *rest = json.loads(env.get(VARIABLE) or "[{}]")
        steps = {key: Step.decoded(key, value) for key, value in flags.items()}
        if _GIVEN_SIGTERM in steps:
            steps[_SIGTERM] = steps.pop(_GIVEN_SIGTERM)
        return cls(steps, *rest)

    def with_edit(self, edit: JobEdit) -> Additions:
        """Return these additions with the flags of `edit` in place of their own."""
        return self._replace(flags=steps_of(edit), directory=edit.directory)

    def added_to(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return an environment that carries these additions, and no others."""
        flags = {key: step.encoded() for key, step in self.flags.items()}
        if _SIGTERM in flags:
            flags[_GIVEN_SIGTERM] = flags.pop(_SIGTERM)
        return {**env, VARIABLE: json.dumps([flags, self.defaults, self.env_file, self.directory])}

    def put_flags(self, settings: Settings) -> None:
        """Apply the flags to the hooks in `settings`, and record each as the origin of what it sets.

        A flag for a hook or check that does not exist is a mistake.
        """
        if not self.flags:
            return
        edit = edit_of(self.flags, self.directory)
        before = settings.job
        job = edit.apply(before)
        settings.job = job
        for key, step in self.flags.items():
            flag = edit.flag_of(step.field)
            place = "hooks.check" if step.field == "leader_check" else key
            # In "hooks.leader.mode", the part is "leader" and the setting is "mode". The part "*" means all scripts.
            part, _, setting = place.removeprefix("hooks.").partition(".")
            affected_parts = [event for event in job.scripts if part in (event, "*")] if setting else [part]
            if not affected_parts and step.value != NONE:
                missing = {"*": "job", "check": "check"}.get(part, f"{part} hook")
                fix = f"add {FLAGS.get(part, FLAGS['leader']).name}"
                if step.field == "start_period_s":
                    fix += ". To give a oneshot more time without a check, set hooks.leader.timeout_ms"
                settings.mistakes.append(f"{flag}: there is no {missing}; {fix}")
            for each in affected_parts:
                settings.origins[place.replace("*", each)] = flag
            if not setting and part in edit.new_scripts:
                # The flag of a script is also the origin of its directory, and of what it resets or takes from the job.
                new = job.scripts[part]
                old = settings_in(before.scripts.get(part, type(new)()))
                changed = [name for name, value in settings_in(new).items() if value != old[name]]
                settings.origins |= {f"{place}.{name}": flag for name in ("cwd", *changed)}
        if job.managed != before.managed:
            settings.overrides_service(edit.flag_of("leader" if edit.managed is None else "managed"))

    def put_defaults(self, settings: Settings) -> None:
        """Set the options that still have no value."""
        for key, value in self.defaults.items():
            if settings.values[key] is None:
                settings.values[key] = value
                settings.origins[key] = DEFAULT_OF_UP
