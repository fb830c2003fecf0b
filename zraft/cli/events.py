"""``zraft events``: the events that the nodes have recorded, as lines of text or JSON."""

import sys
from typing import Annotated

import typer

from zraft.admin.observe.roles import resolve_roles
from zraft.cli.common.awaited import awaited
from zraft.cli.common.event_text import event_as_json, event_as_text
from zraft.cli.common.options import SINCE_HELP, AsJson, ConfigFile, Timeout, since_ms
from zraft.cli.common.streams import print_note
from zraft.cli.common.target import chosen, client_config
from zraft.client.observe.event_log import completed, follow, merged, read_past, readings
from zraft.client.transport.status import refreshed
from zraft.cluster.local_records import LocalRecords
from zraft.config.secret import keyring_of
from zraft.errors import ConfigError, Unavailable
from zraft.named_files import make_private
from zraft.wire.event_reading import in_order_of_time
from zraft.wire.events import RECORDED, Event

app = typer.Typer(add_completion=False)

_KINDS = ", ".join(sorted(RECORDED))


@app.command()
def events(
    *,
    node: Annotated[
        list[str] | None, typer.Option(metavar="NODE", help="Only events of this node; repeatable.")
    ] = None,
    kind: Annotated[
        list[str] | None, typer.Option(metavar="KIND", help=f"Only events of this kind; repeatable. {_KINDS}.")
    ] = None,
    since: Annotated[str | None, typer.Option(metavar="TIME", help=SINCE_HELP)] = None,
    follows: Annotated[bool, typer.Option("--follow", "-f", help="Also print new events, until Ctrl-C.")] = False,
    config_file: ConfigFile = None,
    timeout: Timeout = 5.0,
    json: AsJson = False,
) -> None:
    """Print the recorded events of all nodes, oldest first.

    Use it for the exact order of events around an incident, when zraft job history and zraft leaders say too little.
    Each line has the time, the node, its term (t3) and role, the kind of event, and what happened.

    Each node records its changes of role, votes, candidacies, hook runs, starts and stops, among others. It keeps the
    newest 16 MiB. If a node is unreachable, its events are read from its files, if these are on this host. Otherwise
    they are missing; with -f they are printed when it answers again.

    --json prints one array; with -f, one event per line.
    """
    config = client_config(config_file)
    kinds = list(dict.fromkeys(kind or []))
    for each in kinds:
        if each not in RECORDED:
            raise ConfigError(f"--kind: events of kind {each!r} are not recorded; choose from {_KINDS}")
    # Find the members if DNS names them. With --follow, wait for that; None means that a signal has ended the wait.
    if (located := awaited(config) if follows else refreshed(config)) is None:
        return
    config = located
    # Choose the nodes. Current members are asked. Removed ones are known only from their event files on this host.
    records = LocalRecords(config)
    wanted = resolve_roles(config, node or [])
    removed = records.former(wanted)
    wanted_members = [name for name in wanted if name not in removed]
    asked = chosen(config, wanted_members) if wanted_members or not wanted else []
    endpoints = {name: config.node(name).client for name in asked}
    begin_ms = since_ms(since)
    past = read_past(
        config.cluster_id, endpoints, kinds=kinds, since_ms=begin_ms, timeout_s=timeout, keyring=keyring_of(config)
    )
    # Add the events in this host's files: those of the supervisor, and of nodes that are removed or have not answered.
    past = completed(past, records, [*asked, *removed], kinds, begin_ms)
    unreachable_error = Unavailable(
        f"none of {', '.join(endpoints)} answers ({config.source}); start the cluster with zraft cluster up"
    )
    # If no node answers, the command prints what the files have, and then fails. With --follow, it waits instead.
    are_all_unreachable = len(past.unanswered) == len(endpoints) > 0 and not follows
    if are_all_unreachable and not past.streams:
        raise unreachable_error
    for note in past.notes():
        print_note(note)
    make_private()  # The events have the job's output.
    if json and not follows:
        print(f"[{','.join(map(event_as_json, merged(past.streams)))}]")
        if are_all_unreachable:
            raise unreachable_error
        return
    width = max(map(len, (*endpoints, *removed)))

    def show(found: list[Event]) -> None:
        for event in found:
            print(event_as_json(event) if json else event_as_text(event, width, dated=True))
        sys.stdout.flush()

    if not (json or follows or are_all_unreachable or any(past.streams)):
        print_note("no recorded event matches")
    show(merged(past.streams) if json else in_order_of_time(merged(past.streams)))
    if are_all_unreachable:
        raise unreachable_error
    if follows:
        # Go on from where each reading has stopped. A node that joins later is read too, unless --node was given.
        follow(config, past.readings, show, lambda name: [] if wanted else readings(name, kinds, begin_ms))
