"""Writes a changed job into the section ``hooks`` of a configuration's text.

Only the keys that have changed are touched, so comments and all other settings stay. A key that returns to its default
is removed, so that the previous release, which may not know it, can read the file again. A *script* is a hook, or the
health check.
"""

from pathlib import Path
from typing import Any

from zraft.config.edit import with_value, without
from zraft.config.job.definition import Check, Hook, Job, settings_in
from zraft.config.job.managed import without_supplied
from zraft.config.project_paths import FileBase
from zraft.config.schema import Hooks
from zraft.config.yaml_reader import read

SHORT_LIMITS = {"grace_ms": 200, "yield_after_ms": 700}
"""The short timeouts of a job that has only floating IPs, and no command. The script lease is then 1.7 s.

`zraft.floating_ip.script` shows when that outlasts the address of a killed leader.
"""
_Script = Hook | Check


def with_scripts(text: str, before: Job, after: Job, file: Path) -> str:
    """Return the text of `file` with its job changed from `before` to `after`.

    Raises `UnusualLayout` if the layout of the text does not allow that.
    """
    old = without_supplied(before).scripts
    new = without_supplied(after).scripts
    if after.managed not in (None, before.managed):  # It comes first, since it explains the other keys.
        text = with_value(text, ("hooks", "managed"), after.managed)
    for event, script in new.items():
        text = _with_script(text, event, old.get(event), script, file)
    for event in old.keys() - new.keys():
        text = _without_key(text, event)
    if before.has_only_ips and not after.has_only_ips:  # A command needs time to end.
        for name, short_ms in SHORT_LIMITS.items():
            if name in _section(text) and getattr(before, name) == short_ms:
                text = _without_key(text, name)
    for name in ("managed", "grace_ms", "stop_grace_ms", "on_power_off_failure"):
        value = getattr(after, name)
        if value == getattr(before, name):
            continue
        if value != getattr(Hooks(), name):
            text = with_value(text, ("hooks", name), value)
        elif name in _section(text):
            text = _without_key(text, name)
    return text


def as_written(script: _Script, file: Path) -> Any:
    """Return a script in the shortest form of the file: a path, or a map without defaults."""
    defaults = type(script)()
    fields = _changes(defaults, script, file)
    is_only_a_path = [*fields] == ["run"] and isinstance(fields["run"], str)
    return fields["run"] if is_only_a_path else fields


def _with_script(text: str, event: str, old: _Script | None, new: _Script, file: Path) -> str:
    """Return the text with the script of `event` changed from `old` to `new`."""
    if old == new:
        return text
    written = _section(text).get(event)
    if old is not None and not (old.argv and new.argv) and old.argv != new.argv:  # Only one is of a managed service.
        old = None
    if old is None or not isinstance(written, dict):
        # The file has no map whose keys could be changed, so the whole value is written.
        fields = as_written(new, file)
        if old is not None and old.argv == new.argv != ():
            fields = fields | {"run": written}  # Keep the path as it is written, since it may be relative.
        return with_value(text, ("hooks", event), fields)
    for name, value in _changes(old, new, file).items():
        place = ("hooks", event, name)
        is_default = name != "run" and getattr(new, name) == getattr(type(new)(), name)
        text = without(text, place) if is_default else with_value(text, place, value)
    return text


def _changes(old: _Script, new: _Script, file: Path) -> dict[str, Any]:
    """Return the fields in which `new` differs from `old`, in the file's form: with relative paths, ``run`` first."""
    changed = {name: value for name, value in settings_in(new).items() if value != getattr(old, name)}
    saved_path = FileBase(file).saved_path
    changed |= {name: saved_path(changed[name]) for name in ("cwd", "env_file") if changed.get(name)}
    if new.argv == old.argv:
        return changed
    has_no_arguments = new.argv == (new.program,)
    run = saved_path(new.program) if has_no_arguments else [*new.argv]
    return {"run": run} | changed


def _without_key(text: str, name: str) -> str:
    """Return the text without a key of ``hooks``, or without the whole section if that is its only key."""
    is_only_key = [*_section(text)] == [name]
    place = ("hooks",) if is_only_key else ("hooks", name)
    return without(text, place)


def _section(text: str) -> dict[str, Any]:
    """Return the section ``hooks`` of a text; empty if it has none."""
    return (read(text).value or {}).get("hooks") or {}
