"""``zraft node run``: runs one node in this process."""

from pathlib import Path
from typing import Annotated

import typer

from zraft.cli import node_process
from zraft.cli.common import durations
from zraft.cli.common.options import ConfigFile
from zraft.cli.node_line import STATUS_EVERY_MIN_S
from zraft.config.validation import LEVELS

app = typer.Typer(add_completion=False, no_args_is_help=True)


@app.callback()
def _node() -> None:
    """Run a single node; zraft cluster runs several."""


def _interval(seconds: float | None) -> float | None:
    if seconds is not None and not STATUS_EVERY_MIN_S <= seconds < float("inf"):
        raise typer.BadParameter(f"must be at least {STATUS_EVERY_MIN_S}, not {seconds:g}")
    return seconds


@app.command()
def run(
    *,
    node: Annotated[
        str | None, typer.Option("--id", metavar="NODE", help="Id of the node, if the configuration lists several.")
    ] = None,
    config_file: ConfigFile = None,
    join: Annotated[bool, typer.Option("--join", help="Without data, wait to be added: zraft member add.")] = False,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Log at level DEBUG.")] = False,
    quiet: Annotated[
        bool, typer.Option("--quiet", "-q", help="Log only to the file; print only why the node cannot run.")
    ] = False,
    log_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE", readable=False, help="Default: NODE.log in the log directory; - is standard output."
        ),
    ] = None,
    log_json: Annotated[bool | None, typer.Option(help="Log one JSON object per line, or text.")] = None,
    log_level: Annotated[str | None, typer.Option(metavar="LEVEL", help=f"One of {', '.join(LEVELS)}.")] = None,
    status_every: Annotated[
        float | None,
        typer.Option(
            metavar="SECONDS", parser=durations.seconds(), callback=_interval, help="Log the status at this interval."
        ),
    ] = None,
    supervised: Annotated[int | None, typer.Option(hidden=True)] = None,
) -> None:
    """Run a node until SIGTERM.

    A leader transfers leadership before it stops. With discovery.dns, the node finds the others by that name, and
    needs no id.

    Exit code 1: its follower or stop hook failed or did not finish, so your service may still be up here.
    """
    code = node_process.run(
        node=node,
        config_file=config_file,
        join=join,
        verbose=verbose,
        quiet=quiet,
        log_file=log_file,
        log_json=log_json,
        log_level=log_level,
        status_every=status_every,
        supervised=supervised,
    )
    raise typer.Exit(code)
