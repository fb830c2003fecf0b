"""Writes the flags for scripts into a configuration file. Each changes only the keys that it names."""

from pathlib import Path
from typing import Any

from zraft.config.addresshooks import SHORT_LIMITS, has_only_addresses
from zraft.config.edit import UnusualLayout, rewrite, with_value, without
from zraft.config.environment import read_text
from zraft.config.loading import load_file_alone
from zraft.config.projectpaths import saved_path
from zraft.config.schema import HookCheck, HookProgram, Hooks, scripts_of
from zraft.config.upoptions import Flags, with_flags
from zraft.config.yamlreader import read

_Script = HookProgram | HookCheck


def save_flags(file: Path, flags: Flags) -> bool:
    """Write the flags into a valid file; return False if its format does not allow that, and leave the file as it is.

    Raises
    ------
    ConfigError
        The file cannot be read or written.
    """
    hooks = load_file_alone(str(file)).hooks
    before = read_text(file, "the configuration")
    try:
        text = with_scripts(before, hooks, with_flags(hooks, flags), file)
    except UnusualLayout:
        return False
    if text != before:
        rewrite(file, text)
    return True


def with_scripts(text: str, before: Hooks, after: Hooks, file: Path) -> str:
    """Return the text of a configuration with other scripts; raise `UnusualLayout` if its format forbids that."""
    old, new = scripts_of(before), scripts_of(after)
    for event, script in new.items():
        text = _with_script(text, event, old.get(event), script, file)
    for event in old.keys() - new.keys():
        text = _without_key(text, event)
    if has_only_addresses(before) and not has_only_addresses(after):  # A command needs time to end.
        for name in (
            name for name, short in SHORT_LIMITS.items() if name in _section(text) and getattr(before, name) == short
        ):
            text = _without_key(text, name)
    return text if after.grace_ms == before.grace_ms else with_value(text, ("hooks", "grace_ms"), after.grace_ms)


def as_written(script: _Script, file: Path) -> Any:
    """Return a script in the shortest form of the file: a path, or a map without defaults."""
    fields = _changes(type(script)(()), script, file)
    return fields["run"] if [*fields] == ["run"] and not script.run[1:] else fields


def _with_script(text: str, event: str, old: _Script | None, new: _Script, file: Path) -> str:
    if old == new:
        return text
    written = _section(text).get(event)
    if old is None or not isinstance(written, dict):
        keeps_path = old is not None and old.run == new.run  # It may be a relative one.
        fields = as_written(new, file)
        return with_value(text, ("hooks", event), fields | {"run": written} if keeps_path else fields)
    for name, value in _changes(old, new, file).items():
        place = ("hooks", event, name)
        text = without(text, place) if value is None else with_value(text, place, value)
    return text


def _changes(old: _Script, new: _Script, file: Path) -> dict[str, Any]:
    """Return the fields of `new` that differ, as a file has them."""
    found = {name: getattr(new, name) for name in new.__struct_fields__ if getattr(new, name) != getattr(old, name)}
    found |= {name: saved_path(found[name], file) for name in ("cwd", "env_file") if found.get(name)}
    return found | ({"run": [*new.run] if new.run[1:] else saved_path(new.run[0], file)} if "run" in found else {})


def _without_key(text: str, name: str) -> str:
    return without(text, ("hooks",) if [*_section(text)] == [name] else ("hooks", name))


def _section(text: str) -> dict[str, Any]:
    return (read(text).value or {}).get("hooks") or {}
