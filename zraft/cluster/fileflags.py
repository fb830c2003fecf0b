"""Saves the flags of a command in the configuration of a run directory.

All edits are made in the text. The caller checks the result, and then writes it once. So a command that is refused
leaves the file as it was, and a node never reads half of a change.
"""

from collections.abc import Mapping
from pathlib import Path

from zraft.cluster.scriptflags import Scripts
from zraft.config.edit import rewrite
from zraft.config.machinelist import Choice
from zraft.config.nodelist import with_gateways
from zraft.config.projectpaths import FileBase
from zraft.supervisor.reload import load_supervised


def with_flags(
    file: Path,
    text: str,
    scripts: Scripts,
    machines: Choice,
    environment: Mapping[str, str],
    *,
    http: int | None = None,
) -> tuple[str, tuple[str, ...]]:
    """Return the text of `file` with these flags, and notes on the settings that they replace.

    If the format of the file cannot take scripts or machines, the text stays without them.

    Raises
    ------
    ConfigError
        The text is invalid, or cannot take the ports of ``--http``.
    """
    if http is not None:
        text = with_gateways(text, load_supervised(file, environment, text), http, environment)
    text, notes = scripts.written_in(file, text)
    if machines.machines:
        text = machines.written_in(file, text) or text
    return text, notes


def save(file: Path, before: str, after: str) -> None:
    """Replace the text `before` of a file by the checked text `after`; raise `ConfigError` if that fails."""
    FileBase(file).remember(after)
    if after != before:
        rewrite(file, after)
