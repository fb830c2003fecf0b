"""Sets hook programs in a configuration file. Comments and formatting are preserved."""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from zraft.config.edit import rewrite, with_option
from zraft.config.environment import read_text
from zraft.config.loading import load
from zraft.config.schema import Config
from zraft.errors import ConfigError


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
        text = with_option(text, "hooks", event, path)
    if not _is_as_wanted(file, text, msgspec.structs.replace(before, hooks=wanted)):
        return False
    rewrite(file, text)
    return True


def _is_as_wanted(file: Path, text: str, wanted: Config) -> bool:
    try:
        return load(file, text=text, env={}) == wanted
    except ConfigError:
        return False
