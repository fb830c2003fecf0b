"""The options and the output that ``zraft init`` and ``zraft join`` share."""

import os
import shlex
from pathlib import Path
from typing import Annotated

import typer

from zraft.cli.common import durations
from zraft.cli.common.streams import print_note
from zraft.cluster.job.hook_notes import unread_variables
from zraft.config import Config
from zraft.config.effective import differences, settings_of
from zraft.config.environment import misspelt
from zraft.config.job.edit import JobEdit
from zraft.config.loading import load_file_alone
from zraft.config.schema import PRIORITY_MAX
from zraft.config.socket_place import mode_warnings
from zraft.hooks.checking import host_loss
from zraft.job import start_notes
from zraft.job.checking import summary
from zraft.supervisor.reload import check_scripts

Listen = Annotated[
    str,
    typer.Option(
        metavar="tcp://HOST:PORT",
        help="Where the other hosts reach this one. The node takes this port and the next two.",
        show_default=False,
    ),
]
Bind = Annotated[
    str | None,
    typer.Option(metavar="ADDRESS", help="Listen here instead, such as 0.0.0.0: behind NAT or in a container."),
]
Id = Annotated[str | None, typer.Option("--id", metavar="NODE", help="Name of the node; default: that of this host.")]
Directory = Annotated[
    Path | None, typer.Option("--dir", metavar="DIR", help="Where everything is kept; default: ZRAFT_DIR, else .zraft.")
]
Priority = Annotated[
    int | None,
    typer.Option(
        metavar="N",
        min=0,
        max=PRIORITY_MAX,
        help="The highest is preferred as leader; default: 1. 0: a tie-breaker, which never runs the job.",
    ),
]
NoStart = Annotated[bool, typer.Option("--no-start", help="Only write the files.")]
StepTimeout = Annotated[
    float,
    typer.Option("--timeout", metavar="SECONDS", parser=durations.seconds(least=0.1), help="Timeout of each step."),
]


def where(settings: Config, directory: Path | None) -> str:
    """Return the ``--dir`` option that a suggested command needs to find this node; empty if it needs none."""
    # While ZRAFT_CONFIG is set, a command without --dir would use that file instead.
    named = directory or (Path(settings.path).parent if os.environ.get("ZRAFT_CONFIG") else None)
    return "" if named is None else f" --dir {shlex.quote(str(named))}"


def note_unsaved(settings: Config) -> None:
    """Name the variables whose values a later start will lack."""
    if unsaved := _unsaved(settings):
        print_note(f"{', '.join(unsaved)}: not saved; for later starts, put the same into {settings.path}")


def note_scripts(settings: Config, edit: JobEdit) -> None:
    """Print the warnings about variables, the file system, the job and its hooks, as ``zraft cluster up`` does."""
    unread = unread_variables(settings, edit.flags_with_lines, os.environ)
    for line in (*misspelt(os.environ), *mode_warnings(settings), *check_scripts(settings), *unread):
        print_note(line)
    for line in (*start_notes.different_directories(settings), *start_notes.old_project(Path(settings.path), settings)):
        print_note(line)


def start_lines(settings: Config) -> list[str]:
    """Return the lines that say which job runs, and how long it pauses after the loss of its host."""
    return [*summary.start_lines(settings), *host_loss.start_lines(settings)]


def _unsaved(settings: Config) -> list[str]:
    """Return the environment variables that override the saved file."""
    differing = differences(settings_of(settings), settings_of(load_file_alone(settings.path)))
    # `given` is the setting in effect. Its origin is the name of a variable, if that has set it.
    return sorted({given.origin for _, given, _ in differing if given.beats_file and given.origin in os.environ})


def not_started(settings: Config, directory: Path | None) -> str:
    """Return the line for ``--no-start``."""
    return (
        f"{settings.nodes[0].id} is not started; start it with: zraft cluster up --detach{where(settings, directory)}"
    )


def node_keys(settings: Config, *, started: bool) -> dict[str, object]:
    """Return what both commands print with ``--json``."""
    own = settings.nodes[0]
    keys: dict[str, object] = {
        "cluster": settings.cluster.name,
        "cluster_id": f"{settings.cluster_id:016x}",
        "node": own.id,
        "endpoints": {"peer": own.peer, "client": own.client, "events": own.events},
        "directory": str(Path(settings.path).parent),
        "started": started,
    }
    if unsaved := _unsaved(settings):
        keys["unsaved_variables"] = unsaved
    return keys
