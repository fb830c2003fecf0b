"""``zraft job set``: gives this host a job, or changes it. `editor` does the work."""

import sys
from typing import Annotated

import typer

from zraft.cli.common import durations
from zraft.cli.common.job_options import FloatingIp, JobFlags, with_job_flags
from zraft.cli.common.options import AsJson
from zraft.cli.common.usage import job_of
from zraft.cli.job.place import Directory, DryRun, OwnFile, file_to_change
from zraft.cli.job.restart import Watch
from zraft.errors import ConfigError
lazy from zraft.cli.job.editor import Editor

Force = Annotated[bool, typer.Option("--force", help="Save the change even if a node of this host does not answer.")]


@with_job_flags
def set_job(
    context: typer.Context,
    *,
    flags: JobFlags,
    floating_ip: FloatingIp = None,
    wait: Annotated[bool, typer.Option("--wait", help="Wait until the job is ready; else exit with 1.")] = False,
    timeout: Annotated[
        float,
        typer.Option(metavar="SECONDS", parser=durations.seconds(least=0.1), help="How long --wait waits for the job."),
    ] = 30,
    watch: Watch = None,
    force: Force = False,
    dry_run: DryRun = False,
    directory: Directory = None,
    config_file: OwnFile = None,
    as_json: AsJson = False,
) -> None:
    r"""Give this host a job, or change it.

    The command saves the change, has the running nodes of this host take it, and ends with the job's state. No node
    restarts. If the job runs here, it is stopped by its old settings, and starts again on the same node. A change of
    only the health check leaves it running. If the job is unchanged, nothing happens.

    CMD or --leader-script resets the settings of the old program, such as its mode and its stop signal. Other flags
    change only themselves. CMD gets the PATH of this shell, and the other variables of the shell that started the
    cluster.

    Exit code 1: the job is saved, but a node still has the old one, or the new one is not ready. Exit code 2: nothing
    was saved.

    Examples
    --------
      zraft job set -- python3 job.py
      zraft job set --managed systemd:nginx.service
      zraft job set --wait --leader-check 'curl -f localhost:8080' -- ./server
      zraft job set --leader-mode oneshot \
          --leader-script ./start.sh --follower-script ./stop.sh
    """
    if watch is not None and not wait:
        raise ConfigError("--watch needs --wait")
    file = file_to_change(directory, config_file)
    edit = flags.edit(job_of(context), file.parent)
    if not (edit.flags or floating_ip):
        raise ConfigError("there is nothing to set; give a flag or a command, as in: zraft job set -- python3 job.py")
    editor = Editor(file, directory, dry_run=dry_run, as_json=as_json, force=force)
    own_line = sys.orig_argv if wait else ()  # noqa: TID251 - as ps shows it; it is not parsed
    outcome = editor.change(edit, floating_ip or (), own_line)
    editor.finish(outcome)
    if wait and not dry_run:
        editor.await_job(outcome, timeout, watch)
    elif not dry_run:
        editor.say_state(outcome)
