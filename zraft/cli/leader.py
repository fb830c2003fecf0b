"""``zraft leader``: prints the leader, transfers leadership, or follows the leader with a command."""

import json
import sys
from typing import Annotated

import typer

from zraft.admin.job.handover import await_old_job, handover_note
from zraft.admin.job.kills import Kills, silent_in
from zraft.admin.observe.leader import Leader, find_leader, transfer
from zraft.admin.observe.roles import resolve_role
from zraft.cli.common import durations
from zraft.cli.common.awaited import awaited
from zraft.cli.common.nearby import note_which
from zraft.cli.common.options import AsJson, ConfigFile
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import client_config, find_config
from zraft.cli.leader_watch import watch
from zraft.errors import ConfigError, NotFound
from zraft.job.state.job_state import job_state
from zraft.job.state.standbys import failback_warning

app = typer.Typer(add_completion=False)


@app.command()
def leader(
    *,
    command: Annotated[
        list[str] | None, typer.Argument(metavar="-- CMD", help="With --watch: command to run for each leader.")
    ] = None,
    watches: Annotated[bool, typer.Option("--watch", help="Print each new leader until Ctrl-C.")] = False,
    transfer_to: Annotated[
        str | None, typer.Option("--transfer", metavar="NODE", help="Transfer leadership to NODE first.")
    ] = None,
    timeout: Annotated[
        float | None,
        typer.Option(
            "--timeout",
            metavar="SECONDS",
            parser=durations.seconds(least=0.001),
            help="Timeout of --transfer; default: 5, plus the time in which the job finishes.",
        ),
    ] = None,
    config_file: ConfigFile = None,
    as_json: AsJson = False,
) -> None:
    """Print, follow or change the leader.

    Exit code 1: there is no leader. Exit code 3: no node is reachable, or --transfer found no leader.

    With --watch, CMD runs for the current leader and for each new one. Its environment has ZRAFT_LEADER, ZRAFT_TERM and
    ZRAFT_LEADER_ENDPOINT, the address for clients.

    Only one CMD runs at a time, and never for an older leader after a newer one. If several leaders follow each other
    while it runs, it runs again only for the newest. If it fails, it is retried after 1 s, then 2 s, up to 30 s,
    until it succeeds or there is a newer leader. It has no timeout.

    When the watch ends, CMD and its descendants get SIGTERM, and SIGKILL after 5 s or a second Ctrl-C. If the watch
    itself is killed, they are killed too.
    """
    if command and not watches:
        raise ConfigError("a command needs --watch: zraft leader --watch -- CMD...")
    if watches and transfer_to is not None:
        raise ConfigError("--watch and --transfer exclude each other")
    # A watch waits for a cluster that DNS does not show yet. None means that a signal has ended that wait.
    config = awaited(client_config(config_file)) if watches else find_config(config_file)
    if config is None:
        return
    if watches:
        raise typer.Exit(watch(config, lambda found: _print(found, as_json=as_json), command or (), warn=_warn))
    if transfer_to is not None:
        note_which(config, config_file)
        transfer_to = resolve_role(config, transfer_to)
        kills = Kills()
        found: Leader | None = transfer(config, transfer_to, timeout, print_note)
        statuses = await_old_job(config, timeout)
        kill_notes = kills.reported(config, silent_in(statuses)) if job_state(statuses).facts.has_job else []
        for note in filter(None, (*kill_notes, handover_note(statuses))):
            print_note(note)
        # Warn if the leadership will not stay there.
        if warning := failback_warning(statuses, transfer_to):
            _warn(warning)
    else:
        found = find_leader(config)
    _print(found, as_json=as_json)
    if found is None:
        raise NotFound("there is no leader now; check that a majority of the nodes is up: zraft status")


def _print(found: Leader | None, *, as_json: bool) -> None:
    node, term, endpoint = found or (None, None, None)
    if as_json:
        print(json.dumps({"leader": node, "term": term, "endpoint": endpoint}), flush=True)
    elif found is not None:
        print(f"{node} leads term {term} ({endpoint})", flush=True)


def _warn(line: str) -> None:
    print(f"zraft: {line}", file=sys.stderr, flush=True)
