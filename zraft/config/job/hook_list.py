"""Writes the flags for scripts into the text of a configuration. Each changes only the keys that it names."""

from pathlib import Path
from typing import Any

from zraft.config.edit import with_value, without
from zraft.config.job.definition import Check, Hook, Job, settings_in
from zraft.config.projectpaths import FileBase
from zraft.config.yaml_reader import read

SHORT_LIMITS = {"grace_ms": 200, "yield_after_ms": 700}
"""For addresses without a command. The script lease is then 1.7 s.

`zraft.floatingip.script` shows when that outlasts the address of a killed leader.
"""
_Script = Hook | Check


def with_scripts(text: str, before: Job, after: Job, file: Path) -> str:
    """Return the text of a configuration with other scripts; raise `UnusualLayout` if its format forbids that."""
    old = before.scripts
    new = after.scripts
    for event, script in new.items():
        text = _with_script(text, event, old.get(event), script, file)
    for event in old.keys() - new.keys():
        text = _without_key(text, event)
    if before.has_only_ips and not after.has_only_ips:  # A command needs time to end.
        for name in (
            name for name, short in SHORT_LIMITS.items() if name in _section(text) and getattr(before, name) == short
        ):
            text = _without_key(text, name)
    for name in ("grace_ms", "stop_grace_ms"):
        value = getattr(after, name)
        if value != getattr(before, name):
            text = _without_key(text, name) if value is None else with_value(text, ("hooks", name), value)
    name = "on_power_off_failure"
    policy = after.on_power_off_failure
    if policy != before.on_power_off_failure:  # Without the key, an older version can read the file again.
        text = _without_key(text, name) if policy == "wait" else with_value(text, ("hooks", name), policy)
    return text


def as_written(script: _Script, file: Path) -> Any:
    """Return a script in the shortest form of the file: a path, or a map without defaults."""
    fields = _changes(type(script)(), script, file)
    return fields["run"] if [*fields] == ["run"] and isinstance(fields["run"], str) else fields


def _with_script(text: str, event: str, old: _Script | None, new: _Script, file: Path) -> str:
    if old == new:
        return text
    written = _section(text).get(event)
    if old is None or not isinstance(written, dict):
        keeps_path = old is not None and old.argv == new.argv  # It may be a relative one.
        fields = as_written(new, file)
        return with_value(text, ("hooks", event), fields | {"run": written} if keeps_path else fields)
    for name, value in _changes(old, new, file).items():
        place = ("hooks", event, name)
        # Without the key, an older version can read the file again.
        is_default = name != "run" and getattr(new, name) == getattr(type(new)(), name)
        text = without(text, place) if is_default else with_value(text, place, value)
    return text


def _changes(old: _Script, new: _Script, file: Path) -> dict[str, Any]:
    """Return the fields of `new` that differ, as a file has them."""
    found = {name: value for name, value in settings_in(new).items() if value != getattr(old, name)}
    saved_path = FileBase(file).saved_path
    found |= {name: saved_path(found[name]) for name in ("cwd", "env_file") if found.get(name)}
    if new.argv == old.argv:
        return found
    return {"run": saved_path(new.program) if new.argv == (new.program,) else [*new.argv]} | found


def _without_key(text: str, name: str) -> str:
    return without(text, ("hooks",) if [*_section(text)] == [name] else ("hooks", name))


def _section(text: str) -> dict[str, Any]:
    return (read(text).value or {}).get("hooks") or {}
