"""Writes the flags for scripts into a configuration file. Each changes only the key that it names."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from zraft.config.edit import UnusualLayout, rewrite, with_value
from zraft.config.environment import read_text
from zraft.config.loading import load_file_alone
from zraft.config.yamlreader import read


def set_programs(file: Path, programs: Mapping[str, Path], mode: str | None = None) -> bool:
    """Write the programs into the file; return False if its format does not allow that, and leave the file as it is.

    `file` must be a valid configuration. `programs` has an absolute path for each event, such as ``leader``; an
    unchanged path keeps its arguments. `mode` is the mode of the leader script; None keeps it.

    Raises
    ------
    ConfigError
        The file cannot be read or written.
    """
    hooks = load_file_alone(str(file)).hooks
    text = before = read_text(file, "the configuration")
    try:
        for event, path in programs.items():
            if (old := hooks.program(event)) is None or old.run[0] != str(path):
                is_map = isinstance(_written(text, event), dict)
                text = with_value(text, ("hooks", event, "run") if is_map else ("hooks", event), str(path))
        leader = _written(text, "leader")
        if mode is not None and isinstance(leader, dict):
            text = with_value(text, ("hooks", "leader", "mode"), mode)
        elif mode is not None and leader is not None:
            text = with_value(text, ("hooks", "leader"), {"run": leader, "mode": mode})
    except UnusualLayout:
        return False
    if text != before:
        rewrite(file, text)
    return True


def _written(text: str, event: str) -> Any:
    return ((read(text).value or {}).get("hooks") or {}).get(event)
