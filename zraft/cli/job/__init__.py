"""``zraft job``: the user's leader script, as seen from any host. Each command has a module of its own."""

import typer

from zraft.cli.job import history, logs, restart, status

app = typer.Typer(add_completion=False, no_args_is_help=True)
app.command()(status.status)
app.command()(logs.logs)
app.command()(history.history)
app.command()(restart.restart)


@app.callback()
def _group() -> None:
    """Show the job, its output and its past; restart it.

    The job is your leader script, in any mode. These commands work on the host of any node.
    """
