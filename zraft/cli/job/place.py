"""Finds the run directory on which ``job set``, ``job show`` and ``job remove`` act. They never create one.

Some clusters have no run directory: one whose file the user has written, and the one that the Procfile starts in a
checkout of the repository. These commands do not change such a cluster, and say how else to give it a job.
"""

import os
from pathlib import Path
from shlex import quote
from typing import Annotated

import typer

from zraft.cli.common.nearby import checkout_runs, checkout_settings, cluster_above, is_named
from zraft.cli.common.options import TWO_CLUSTERS
from zraft.cli.common.target import client_config
from zraft.config.job.definition import Job
from zraft.config.places import CHECKOUT, FILE, run_directory
from zraft.config.project_record import is_run_directory
from zraft.errors import ConfigError
from zraft.job import bundled

Directory = Annotated[
    Path | None, typer.Option("--dir", metavar="DIR", help="Run directory; default: ZRAFT_DIR, else .zraft.")
]
OwnFile = Annotated[Path | None, typer.Option("--config", metavar="FILE", hidden=True)]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Print what would change, and save nothing.")]

_SAMPLE = Path("scripts/leader.sh")
"""The sample leader hook in a checkout."""


def file_to_read(directory: Path | None, config_file: Path | None) -> Path:
    """Return the configuration that the options name; raise `ConfigError` if there is none."""
    if own := _own_file(directory, config_file):
        return own
    place = directory or run_directory()
    if os.path.isdir(place) and not os.access(place, os.R_OK | os.X_OK):
        raise ConfigError(f"{place}: is closed to this user; run the command as its owner")
    if not is_named(directory) and _means_checkout():
        return CHECKOUT.absolute()
    if not (place / FILE).exists():
        advice = cluster_above() or (
            "name its run directory with --dir, or create one with zraft cluster up. Under --config, the job is in the"
            " section hooks of your file"
        )
        raise ConfigError(f"{place}: no cluster here; {advice}")
    return place.absolute() / FILE


def file_to_change(directory: Path | None, config_file: Path | None) -> Path:
    """Return `file_to_read`, but refuse a configuration that the user has written."""
    file = file_to_read(directory, config_file)
    if _own_file(directory, config_file) or not is_run_directory(file.parent):
        raise own_file_refusal(file)
    return file


def own_file_refusal(file: Path) -> ConfigError:
    """Return the error for a cluster under ``--config``."""
    if _is_checkout(file):
        return ConfigError(f"this command does not change the cluster of {CHECKOUT}; {how_to_give(file)}")
    return ConfigError(
        f"{file}: this command does not change a file of --config or ZRAFT_CONFIG; edit hooks in it, and run zraft"
        " job reload, or name a run directory with --dir"
    )


def how_to_give(file: str | Path) -> str:
    """Return the advice on how the cluster of this configuration gets a job. `file` is empty if there is none."""
    place = Path(file).parent
    if Path(file).name == FILE and is_run_directory(place):
        is_default = place.resolve() == run_directory().resolve() and not os.environ.get("ZRAFT_CONFIG")
        where = "" if is_default else f" --dir {quote(str(place))}"
        return f"give one with: zraft job set{where} -- CMD"
    if not (_is_checkout(file) and os.path.exists("Procfile")):
        return "to set the job, edit hooks.leader in the configuration of the nodes, and run zraft job reload"
    script = _SAMPLE if _runs_sample() else f"hooks.leader in {CHECKOUT}"
    return f"to set the job, edit {script}, and run zraft job reload"


def _runs_sample() -> bool:
    """Return whether the leader hook of the checkout's cluster is the file of the sample, edited or not."""
    leaders = [Job.of(settings.hooks).leader for settings in checkout_settings()]
    files = [Path(bundled.file_of(leader)).resolve() for leader in leaders if leader is not None]
    return _SAMPLE.exists() and _SAMPLE.resolve() in files


def _is_checkout(file: str | Path) -> bool:
    return Path(file).resolve() == CHECKOUT.resolve()


def _means_checkout() -> bool:
    """Return whether the checkout's cluster runs, and is the one that ``job status`` asks."""
    return checkout_runs() and _is_checkout(client_config(None).path)


def _own_file(directory: Path | None, config_file: Path | None) -> Path | None:
    """Return the user's own file, which ``--config`` or ZRAFT_CONFIG names; None if a run directory is meant."""
    if directory is not None and config_file is not None:
        raise ConfigError(TWO_CLUSTERS)
    variable = os.environ.get("ZRAFT_CONFIG")
    return config_file or (Path(variable) if variable and directory is None else None)
