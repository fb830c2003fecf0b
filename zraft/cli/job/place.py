"""The run directory on which ``job set``, ``job show`` and ``job remove`` act. They never create one."""

import os
from pathlib import Path
from typing import Annotated

import typer

from zraft.cli.common.nearby import cluster_above
from zraft.cli.common.options import TWO_CLUSTERS
from zraft.config.places import FILE, run_directory
from zraft.config.projectrecord import is_run_directory
from zraft.errors import ConfigError

Directory = Annotated[
    Path | None, typer.Option("--dir", metavar="DIR", help="Run directory; default: ZRAFT_DIR, else .zraft.")
]
OwnFile = Annotated[Path | None, typer.Option("--config", metavar="FILE", hidden=True)]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Only print what would change.")]


def file_to_read(directory: Path | None, config_file: Path | None) -> Path:
    """Return the configuration that the options name; raise `ConfigError` if there is none."""
    if own := _own_file(directory, config_file):
        return own
    place = directory or run_directory()
    if os.path.isdir(place) and not os.access(place, os.R_OK | os.X_OK):
        raise ConfigError(f"{place}: is closed to this user; run the command as its owner")
    if not (place / FILE).exists():
        advice = cluster_above() or (
            "name its run directory with --dir, or create one with zraft cluster up. Under --config, the job is in the"
            " section hooks of your file"
        )
        raise ConfigError(f"{place}: no cluster here; {advice}")
    return place.absolute() / FILE


def file_to_change(directory: Path | None, config_file: Path | None) -> Path:
    """Do the same, but refuse a configuration that the user has written."""
    file = file_to_read(directory, config_file)
    if _own_file(directory, config_file) or not is_run_directory(file.parent):
        raise own_file_refusal(file)
    return file


def own_file_refusal(file: Path) -> ConfigError:
    """Return the error for a cluster under ``--config``."""
    return ConfigError(
        f"{file}: this command does not change a file of --config or ZRAFT_CONFIG; edit hooks in it, and run zraft"
        " cluster restart, or name a run directory with --dir"
    )


def _own_file(directory: Path | None, config_file: Path | None) -> Path | None:
    if directory is not None and config_file is not None:
        raise ConfigError(TWO_CLUSTERS)
    variable = os.environ.get("ZRAFT_CONFIG")
    return config_file or (Path(variable) if variable and directory is None else None)
