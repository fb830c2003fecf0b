"""Changes options in the text of a configuration file. Comments and formatting are preserved."""

import json
import os
import re
from pathlib import Path
from typing import Any

import yaml

from zraft.errors import ConfigError
from zraft.files import replace_text, why_unwritable

_PLAIN_KEY = re.compile(r"(?!(?:yes|no|on|off|true|false|null)$)[a-z][a-z_]*")
"""YAML reads such a key as text without quotes."""


def with_option(text: str, section: str, key: str, value: Any) -> str:
    """Return valid YAML with one option set. Load the result to check it: an unusual format may defeat the change."""
    newline = "\r\n" if "\r\n" in text else "\n"
    written = json.dumps(value, ensure_ascii=False)
    pair = f"{key if _PLAIN_KEY.fullmatch(key) else json.dumps(key)}: {written}"
    # The loader in Python counts characters as `str` does, but refuses tabs that libyaml takes.
    found = _find(yaml.compose(text.replace("\t", " "), yaml.SafeLoader), section)
    if found is None:
        # The file of a run directory has the heading as a comment, above commented examples.
        heading = re.search(rf"^# {section}:(?=(\r?\n(#[^\r\n]*)?)*\Z)", text, re.MULTILINE)
        if heading:
            return f"{text[: heading.start()]}{section}:{newline}  {pair}{text[heading.end() :]}"
        return newline.join([text.removesuffix(newline), f"{section}:", f"  {pair}", ""])
    title, options = found
    if old := _find(options, key):
        return _replace(text, *old, written, newline)
    if not isinstance(options, yaml.MappingNode):
        end = _line_end(text, title.end_mark.index)
        return f"{text[: title.end_mark.index]}:{text[options.end_mark.index : end]}{newline}  {pair}{text[end:]}"
    if options.flow_style:
        at = _end(options.value[-1][1]) if options.value else options.start_mark.index + 1
        return f"{text[:at]}{', ' if options.value else ''}{pair}{text[at:]}"
    at = _line_end(text, _end(options))
    return f"{text[:at]}{newline}{' ' * options.value[0][0].start_mark.column}{pair}{text[at:]}"


def rewrite(file: Path, text: str) -> None:
    """Replace the text of a configuration file; raise `ConfigError` if the file cannot be written."""
    target = Path(os.path.realpath(file))
    try:
        replace_text(target, text, target.stat().st_mode & 0o777)
    except OSError as error:
        raise ConfigError(f"{file}: cannot be changed: {why_unwritable(error)}") from error


def _find(node: yaml.Node | None, key: str) -> tuple[yaml.Node, yaml.Node] | None:
    pairs = node.value if isinstance(node, yaml.MappingNode) else []
    return next((pair for pair in pairs if pair[0].value == key), None)


def _replace(text: str, key: yaml.Node, old: yaml.Node, written: str, newline: str) -> str:
    """Replace a value. A map says more than the new value does, so the map stays as a comment."""
    begin, end = key.end_mark.index, _end(old)
    if not isinstance(old, yaml.MappingNode):
        return f"{text[:begin]}: {written}{text[begin + len(text[begin:end].rstrip()) :]}"
    column, line_end = key.start_mark.column, _line_end(text, end)
    first, *more = text[key.start_mark.index : line_end].splitlines()
    kept = "".join(f"{newline}{' ' * column}# {line}" for line in (first, *(each[column:] for each in more)))
    return f"{text[:begin]}: {written}{kept}{text[line_end:]}"


def _end(node: yaml.Node) -> int:
    """Return where the last value of a node ends. The mark of a block includes the comments after it."""
    if isinstance(node, yaml.ScalarNode) or getattr(node, "flow_style", False):
        return int(node.end_mark.index)
    last = node.value[-1]
    return _end(last[1] if isinstance(node, yaml.MappingNode) else last)


def _line_end(text: str, at: int) -> int:
    return at + len(re.split(r"[\r\n]", text[at:], maxsplit=1)[0])
