"""The settings of a configuration by key, each with its origin: what a node reports, and what commands compare."""

import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any
lazy from hashlib import sha256

import msgspec

from zraft.config.environment import read_env_file, read_text
from zraft.config.schema import OPTIONS, PROGRAMS, SHARED_SECTIONS, Config, HookCheck, HookProgram
from zraft.config.up_options import DEFAULT_OF_UP
from zraft.config.yaml_reader import Place, read
from zraft.errors import ConfigError
from zraft.raft.types import NodeId

DEFAULT = "default"
HIDDEN = "(hidden)"
SHARED_KEYS = tuple(key for key in OPTIONS if key.partition(".")[0] in SHARED_SECTIONS and key != "membership.file")
"""The options that ``zraft init`` saves and ``zraft join`` copies."""
MUST_AGREE = (*SHARED_KEYS, "cluster.name", "discovery.expect", "discovery.remove_after_ms")
"""If nodes differ in one of these, the cluster changes its behavior at a failover."""
_CHECKSUM_DIGITS = 5
"""Enough to notice an edit, and too few to identify a password."""


class Setting(msgspec.Struct, frozen=True, array_like=True):
    """The value of one key."""

    value: Any = None
    origin: str = DEFAULT
    """``FILE:LINE``, a variable, a flag, or a default."""
    checksum: str = ""
    """A checksum in place of the values of a hook's variables, which may be secrets."""

    @property
    def is_from_file(self) -> bool:
        """Whether the configuration file has this value."""
        return self.origin.startswith("/")

    @property
    def beats_file(self) -> bool:
        """Whether a variable or flag has set this value."""
        return not self.is_from_file and self.origin not in (DEFAULT, DEFAULT_OF_UP)

    @property
    def is_unread_file(self) -> bool:
        """For an `env_file`: whether it is missing or invalid."""
        return self.value is not None and not self.checksum

    def equals(self, other: Setting) -> bool:
        """Return whether the values are equal. A default of ``zraft cluster up`` also equals no value."""
        own_value = None if self.origin == DEFAULT_OF_UP else self.value
        other_value = None if other.origin == DEFAULT_OF_UP else other.value
        if (own_value, self.checksum) == (other_value, other.checksum):
            return True
        return (self.value, self.checksum) == (other.value, other.checksum)

    def __str__(self) -> str:
        return self.value if isinstance(self.value, str) else json.dumps(self.value, ensure_ascii=False)


class Report(msgspec.Struct, frozen=True):
    """The settings with which a node runs."""

    file: str
    """The file that a restart reads again; empty if there is none."""
    settings: dict[str, Setting]
    is_supervised: bool = False
    script_pid: int | None = None
    """The process of the job."""
    script_lines: tuple[str, ...] = ()
    """The last output of the job's newest run."""
    path_checksum: int | None = None
    """A checksum of the job's saved PATH when the node took the job; None if that is unknown."""
    release: str | None = None
    """The name of the directory to which the job's link points; None without a link."""
    pending_at_start: tuple[dict[str, Any], ...] = msgspec.field(default=(), name="debts_at_start")
    """The cleanups that earlier processes have left pending, as `zraft.hooks.pending_cleanups.PendingCleanup`."""


def settings_of(config: Config, node: NodeId | None = None) -> dict[str, Setting]:
    """Return all settings, without secrets and the values of variables.

    With `node`, the entries of other nodes are left out.
    """
    lines = _lines(config)
    found = {}
    for key, place, value in _values(config, node):
        written = f"{config.path}:{lines[place]}" if place in lines else DEFAULT
        shown, checksum = _shown(key, value)
        found[key] = Setting(shown, _text(_override(config, key) or written), checksum)
    return found


def report_of(config: Config) -> Report:
    """Return what a node would report of these settings."""
    return Report(config.path, settings_of(config))


def differences(before: Mapping[str, Setting], after: Mapping[str, Setting]) -> Iterator[tuple[str, Setting, Setting]]:
    """Yield each key whose values differ, with both. A key that only one side has counts unless it is a default."""
    for key in {**before, **after}:
        old = before.get(key, Setting())
        new = after.get(key, Setting())
        is_in_both = key in before and key in after
        is_only_default = old.origin == DEFAULT and new.origin == DEFAULT
        if not old.equals(new) and (is_in_both or not is_only_default):
            yield key, old, new


def file_checksum(text: str) -> str:
    """Return what stands for the text of a configuration in a request to reload it."""
    return sha256(text.encode(errors="surrogateescape")).hexdigest()


def describe_change(key: str, old: Setting, new: Setting) -> str:
    """Return a difference for people."""
    return f"{key}: other variables" if old.value == new.value else f"{key}: {old} -> {new}"


def shared_sections(config: Config) -> dict[str, dict[str, Any]]:
    """Return the options that all nodes should have alike, by section, without those that have their defaults."""
    found: dict[str, dict[str, Any]] = {"machines": config.machines} if config.machines else {}
    for key in SHARED_KEYS:
        section, _, name = key.partition(".")
        if (value := getattr(getattr(config, section), name)) != OPTIONS[key].default:
            found.setdefault(section, {})[name] = value
    return found


def _lines(config: Config) -> Mapping[Place, int]:
    """Return the line of each value in the configuration's file; empty without a file."""
    is_file = bool(config.path) and Path(config.path).is_file()
    return read(read_text(Path(config.path), "the configuration")).lines if is_file else {}


def _values(config: Config, node: NodeId | None) -> Iterator[tuple[str, Place, Any]]:
    """Yield each key, its place in a file, and its value."""
    for number, each in enumerate(config.nodes):
        if node not in (None, each.id):
            continue
        for name in each.__struct_fields__:
            if name not in ("id", "join"):  # `join` counts only without data, and commands set it for running nodes.
                yield f"nodes.{each.id}.{name}", ("nodes", number, name), getattr(each, name)
    for key in OPTIONS:
        section, _, name = key.partition(".")
        value = getattr(getattr(config, section), name)
        if section == "hooks" and name in PROGRAMS:
            yield from _program_values(name, HookProgram((value,)) if isinstance(value, str) else value)
            if name != "check" and (on_failure := config.hooks.on_failure_of(name)):
                yield f"{key}.on_failure", (section, name, "on_failure"), on_failure
        else:
            yield key, (section, name), value
    for name, class_path in config.machines.items():
        yield f"machines.{name}", ("machines", name), class_path


def _program_values(event: str, program: HookProgram | HookCheck | None) -> Iterator[tuple[str, Place, Any]]:
    """Yield the same as `_values` for a hook or the health check, except for ``on_failure``."""
    if program is None:
        yield f"hooks.{event}.run", ("hooks", event), None
        return
    yield f"hooks.{event}.run", ("hooks", event), program.run
    for name in program.__struct_fields__[1:]:  # The first field is `run`.
        if name != "on_failure" and (event == "leader" or name not in ("mode", "on_success")):
            yield f"hooks.{event}.{name}", ("hooks", event, name), getattr(program, name)


def _override(config: Config, key: str) -> str | None:
    """Return the variable or flag that has set a key, or all of its hook or section; None if there is none."""
    # For "hooks.leader.run", these are "hooks.leader", "hooks.leader.*" and "hooks".
    covering_keys = (key.removesuffix(".run"), f"{key.rpartition('.')[0]}.*", key.partition(".")[0])
    return next((config.origins[each] for each in covering_keys if each in config.origins), None)


def _shown(key: str, value: Any) -> tuple[Any, str]:
    """Return a value as others may see it, and the checksum of what is hidden."""
    if isinstance(value, dict):
        return (dict.fromkeys(value, HIDDEN), _checksum(value)) if value else (None, "")
    if isinstance(value, tuple):
        return [*map(_text, value)], ""
    if not isinstance(value, str):
        return value, ""
    if key.startswith("hooks.") and key.endswith(".env_file"):
        try:
            return _text(value), _checksum(read_env_file(value, once=False))
        except ConfigError:  # The check of the scripts says why.
            return f"{_text(value)} (cannot be read)", ""
    shown = HIDDEN if key == "security.key" else _text(value)
    return shown, ""


def _text(value: str) -> str:
    """Return text that can be sent, also for a path that is not UTF-8."""
    return value.encode(errors="backslashreplace").decode()


def _checksum(variables: Mapping[str, str]) -> str:
    return sha256(json.dumps(variables, sort_keys=True).encode()).hexdigest()[:_CHECKSUM_DIGITS]
