"""Sets hook programs in a configuration file. Comments and formatting are preserved."""

import json
import os
from collections.abc import Mapping
from pathlib import Path

import msgspec

from zraft.config.environment import read_text
from zraft.config.loading import load
from zraft.config.schema import Config
from zraft.config.yamlreader import Document, read
from zraft.errors import ConfigError
from zraft.files import replace_text, why_unwritable

_PLACEHOLDER = "# hooks:"
"""In the file of a run directory, where no program is configured yet."""


def set_programs(file: Path, programs: Mapping[str, Path]) -> bool:
    """Write the programs into the file; return False if its format does not allow that, and leave the file as it is.

    Parameters
    ----------
    file
        A valid configuration.
    programs
        The absolute path of the program for each event, such as ``leader``.

    Raises
    ------
    ConfigError
        The file cannot be read or written.
    """
    before = load(file, env={})
    paths = {event: str(path) for event, path in programs.items()}
    wanted = msgspec.structs.replace(before.hooks, **paths)
    if wanted == before.hooks:
        return True
    text = read_text(file, "the configuration")
    for event, path in paths.items():
        text = _set_program(text, event, path)
    if not _is_as_wanted(file, text, msgspec.structs.replace(before, hooks=wanted)):
        return False
    rewrite(file, text)
    return True


def rewrite(file: Path, text: str) -> None:
    """Replace the text of a configuration file; raise `ConfigError` if it cannot be written."""
    target = Path(os.path.realpath(file))
    try:
        replace_text(target, text, target.stat().st_mode & 0o777)
    except OSError as error:
        raise ConfigError(f"{file}: cannot be changed: {why_unwritable(error)}") from error


def _is_as_wanted(file: Path, text: str, wanted: Config) -> bool:
    try:
        return load(file, text=text, env={}) == wanted
    except ConfigError:
        return False


def _set_program(text: str, event: str, path: str) -> str:
    document, lines = read(text), text.splitlines()
    places = [line for place, line in document.lines.items() if place[:2] == ("hooks", event)]
    if places:
        _replace(lines, min(places) - 1, max(places), event, path)
    else:
        at = _find_section(document, lines)
        following = next(
            (line for place, line in document.lines.items() if place[:1] == ("hooks",) and len(place) > 1), None
        )
        like = "  " if following is None else lines[following - 1]
        lines.insert(at, f"{like[: len(like) - len(like.lstrip())] or '  '}{event}: {json.dumps(path)}")
    return "\n".join(lines) + "\n"


def _replace(lines: list[str], first: int, end: int, event: str, path: str) -> None:
    """Replace the value in the lines from `first` to `end`. A map, which says more than the path, stays as a comment."""
    old = lines[first]
    indent = old[: len(old) - len(old.lstrip())]
    is_map = end > first + 1 or old.partition(":")[2].lstrip().startswith("{")
    comment = "" if is_map or " #" not in old else f"  #{old.partition(' #')[2]}"
    kept = [f"{indent}# {line[len(indent) :]}" for line in lines[first:end]] if is_map else []
    lines[first:end] = [f"{indent}{event}: {json.dumps(path)}{comment}", *kept]


def _find_section(document: Document, lines: list[str]) -> int:
    """Return the number of the first line in the section ``hooks``; add the section if there is none."""
    if ("hooks",) in document.lines:
        return document.lines["hooks",]
    at = lines.index(_PLACEHOLDER) if _PLACEHOLDER in lines else len(lines)
    if any(line and not line.startswith("#") for line in lines[at:]):
        at = len(lines)
    lines[at : at + 1] = ["hooks:"]
    return at + 1
