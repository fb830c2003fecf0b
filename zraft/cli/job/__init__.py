"""``zraft job``: sets and manages the job, from the host of any node.

* Reading: `status` shows where the job runs, `history` lists its runs, and `logs` prints its output.
* Control: `restart` restarts it, and `stop` stops and starts it.
* The job that is saved on this host: `show` prints it, `set` changes it, and `remove` removes it. `place` finds their
  run directory. `editor` carries out a change, and `change_words` describes it. `reload` applies an edit by hand.
"""

import typer

from zraft.cli.common import streams
from zraft.cli.common.usage import JobCommand
from zraft.cli.job import history, logs, reload, remove, restart, show, status, stop
from zraft.cli.job.set import set_job

app = typer.Typer(add_completion=False, no_args_is_help=True)
app.command()(status.status)
app.command()(logs.logs)
app.command()(history.history)
app.command()(restart.restart)
app.command()(stop.stop)
app.command()(stop.start)
app.command("set", cls=JobCommand)(set_job)
app.command()(reload.reload)
app.command()(show.show)
app.command()(remove.remove)


@app.callback()
def _group() -> None:
    """Set, show, stop, start or remove the job.

    The job is what must be active on exactly one node: a command, or a service that hooks start and stop. These
    commands work on the host of any node. Each host saves its own job, so set, reload, show and remove act only there.
    """
    streams.wraps_messages = True
