"""``zraft init``: begins a cluster that other hosts can join."""

import json
from typing import Annotated

import typer

from zraft.cli.common import host_options as options
from zraft.cli.common.job_options import FloatingIp, JobFlags, with_job_flags
from zraft.cli.common.options import AsJson, Machines
from zraft.cli.common.requirements import check_file_limit, check_system
from zraft.cli.common.streams import print_note
from zraft.cli.common.token_text import invitation, token_keys
from zraft.cli.common.usage import JobCommand, job_of
from zraft.cluster import first_node
from zraft.cluster.host import Machine
from zraft.cluster.job import hook_notes
from zraft.config.endpoints import is_private
from zraft.config.machine_list import Choice
from zraft.config.places import run_directory
from zraft.errors import ZraftError
from zraft.job.flags import as_words
from zraft.named_files import make_private
from zraft.system.clock import process_start_ms

app = typer.Typer(add_completion=False)


@app.command(cls=JobCommand)
@with_job_flags
def init(
    context: typer.Context,
    *,
    listen: options.Listen,
    name: Annotated[str, typer.Option("--name", metavar="NAME", help="Name of the cluster.")] = "zraft",
    node: options.Id = None,
    directory: options.Directory = None,
    bind: options.Bind = None,
    priority: options.Priority = None,
    flags: JobFlags,
    floating_ip: FloatingIp = None,
    machines: Machines = None,
    no_start: options.NoStart = False,
    timeout: options.StepTimeout = 30,
    as_json: AsJson = False,
) -> None:
    """Bootstrap a cluster that other hosts can join.

    The cluster is encrypted. The command makes the secret,
    starts the first node in the background, and prints a token for zraft join. The token
    lasts an hour, and gives access to the cluster's secret.

    CMD is the job for the leader, as in zraft cluster up.

    It never changes a directory that holds a cluster. See zraft help hosts.
    """
    check_system()
    check_file_limit()
    edit = flags.edit(job_of(context), directory or run_directory())
    # `Machine` describes this host and its node. It is unrelated to `machines`, the user's state machines.
    machine = Machine.of(
        directory or run_directory(),
        node,
        listen,
        bind,
        edit,
        choice=Choice.of(machines),
        priority=priority,
        floating_ips=floating_ip or (),
    )
    if not machine.directory.file.exists():
        # Refuse a floating IP that is in use. With --no-start, only print a note.
        machine.check_free((), print_note if no_start else None)
    settings, token = first_node.create(machine._replace(warn=print_note), name)
    options.note_scripts(settings, edit)
    where = options.where(settings, directory)
    try:
        start_line = (
            options.not_started(settings, directory) if no_start else machine.start(timeout, process_start_ms())
        )
    except ZraftError as error:
        fix = (
            f"the files are written, so continue with: zraft cluster up --detach{where}, then zraft token create{where}"
        )
        raise type(error)(f"{error}; {fix}") from error
    if is_private(machine.endpoints.peer):
        print_note(f"{machine.endpoints.peer} is a loopback address, so only nodes on this host can join")
    join_flags = "".join(f" --floating-ip {each}" for each in machine.floating_ips) + as_words(machine.edit)
    make_private()
    if as_json:
        print(json.dumps(options.node_keys(settings, started=not no_start) | token_keys(token, join_flags), indent=2))
        return
    options.note_unsaved(settings)
    output_lines = [] if no_start else hook_notes.output_lines(settings, where.strip())
    created = f"created the cluster {name} in {machine.directory.path}"
    print(created, start_line, *options.start_lines(settings), *output_lines, invitation(token, join_flags), sep="\n")
