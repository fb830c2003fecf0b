"""``zraft monitor``: shows the health and the events of a cluster, on a live screen or as lines.

On a terminal, `playback` starts the screen, for a live cluster or a recording. `interactive` is its loop over events
and keys, and `controls` has the keys that inject faults. `layout` draws a frame, and `log_view` the Raft logs in it.
`log_lines` has the lines of nodes and hooks. Without a terminal, `printer` prints each event as it arrives.
"""

import os
import sys
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Annotated

import typer
import zmq

from zraft.admin.observe.roles import resolve_roles
from zraft.cli.common.awaited import awaited
from zraft.cli.common.nearby import cluster_above, is_named
from zraft.cli.common.options import TIME_HELP, ConfigFile, since_ms
from zraft.cli.common.recording import Player, Recorder, read
from zraft.cli.common.screen import Screen
from zraft.cli.common.status_text import table
from zraft.cli.common.target import chosen, find_coming, find_config, places, unanswered
from zraft.cli.monitor.controls import Controls
from zraft.cli.monitor.playback import past_arrivals, play, print_past, print_past_briefly, recorded_events, show
from zraft.cli.monitor.printer import ChroniclePrinter, EventPrinter, line_printer, watch
from zraft.client.transport.status import ask_all
from zraft.config import Config
from zraft.errors import ConfigError
from zraft.monitor.feed import LiveFeed
from zraft.named_files import is_standard_output
from zraft.raft.types import NodeId
from zraft.signals import MonitorSignals
from zraft.text import wants_colour
from zraft.wire.events import RECENT_MAX

app = typer.Typer(add_completion=False)

_CHECK_EVERY_MS = 200
"""How often to check whether the cluster exists yet: the file system does not report it."""


@app.command()
def monitor(
    *,
    config_file: ConfigFile = None,
    node: Annotated[list[str] | None, typer.Option(metavar="NODE", help="Show only this node; repeatable.")] = None,
    tail: Annotated[
        int,
        typer.Option(
            min=0, metavar="N", help="When printing lines, start with each node's last N events. Not with --brief."
        ),
    ] = 20,
    plain: Annotated[bool, typer.Option("--plain", help="Print all events as lines.")] = False,
    brief: Annotated[
        bool, typer.Option("--brief", help="Print the timeline and the output of the job and hooks as lines.")
    ] = False,
    once: Annotated[
        bool, typer.Option("--once", help="Print the node table and exit. For the cluster's health, use zraft status.")
    ] = False,
    json: Annotated[bool, typer.Option("--json", help="Print events as lines of JSON.")] = False,
    since: Annotated[
        str | None, typer.Option(metavar="TIME", help=f"Replay the events since TIME: {TIME_HELP}")
    ] = None,
    record: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Record everything that the screen shows.")
    ] = None,
    replay: Annotated[Path | None, typer.Option(metavar="FILE", help="Replay a file that --record wrote.")] = None,
    speed: Annotated[
        float, typer.Option(min=0.01, max=1_000, metavar="X", help="Replay X times as fast as it happened.")
    ] = 1.0,
) -> None:
    """Watch the cluster live: its health and its events.

    The screen shows the cluster's health, its nodes, and a timeline. Press e to see the Raft logs side by side,
    ? to list all keys, and q to quit. You can start the monitor before the cluster, and it keeps running when the
    cluster restarts.

    If the output is not a terminal, the events are printed as lines, with log lines and committed entries. With
    --since, lines are printed at once, and then the command exits.

    With --once, exit code 3 means that no node is reachable.
    """
    _check_source(since, replay, once=once)
    format_count = plain + once + json
    if format_count > 1:
        raise ConfigError("--plain, --once and --json exclude each other; for a table as JSON: zraft status --json")
    if brief and (plain or once or json or record or replay):
        raise ConfigError("--brief: goes only with --since, --node and --config")
    if record is not None and (replay is not None or since is not None or once):
        raise ConfigError(
            "--record: records a live cluster; --replay, --since and --once show what is recorded already"
        )
    if record is not None and _is_screen() and is_standard_output(record):
        raise ConfigError("--record: standard output shows the screen; name a file or a pipe")
    # None means the screen. Otherwise this makes a printer of lines, given the length of the longest node name.
    make_printer = line_printer(as_json=json) if plain or json or not _is_screen() else None
    only = node or []
    if replay is not None:
        _, names, arrivals = read(replay)
        play(arrivals, names, Player(arrivals, speed=speed), None if once else make_printer, only=only, once=once)
        return
    # A live monitor waits until its cluster exists. None means that a signal has ended the wait.
    config = find_config(config_file) if once or since else wait_for_config(config_file)
    if config is None or (config := awaited(config)) is None:
        return
    only = resolve_roles(config, only)
    if once:
        print_once(config, only)
    elif since is not None:
        _replay_past(config, since_ms(since), only, make_printer, speed, brief=brief)
    elif brief:
        _watch_lines(config_file, only, ChroniclePrinter, RECENT_MAX)
    elif make_printer is None:
        _watch_screen(config_file, only, record)
    elif record is not None:
        raise ConfigError(
            "--record: records the screen, and there is none; zraft monitor --json > FILE keeps the events"
        )
    else:
        _advise_on_procfile(has_chosen_format=plain or json)
        _watch_lines(config_file, only, lambda _, names: make_printer(max(map(len, names))), tail)


def _check_source(since: str | None, replay: Path | None, *, once: bool) -> None:
    if since is not None and (once or replay is not None):
        raise ConfigError("--since: replays the nodes' event files, and does not go with --once or --replay")


def _replay_past(
    config: Config,
    begin_ms: int,
    only: Sequence[NodeId],
    make_printer: Callable[[int], EventPrinter] | None,
    speed: float,
    *,
    brief: bool,
) -> None:
    """Show what the nodes have recorded since `begin_ms`: on the screen, or at once as lines."""
    events = recorded_events(config, begin_ms)
    names = [each.id for each in config.nodes]
    known = {*names, *(event.node for event in events)}
    chosen(config, [name for name in only if name not in known])  # Refuses them.
    name_width = max(map(len, known))
    if brief:
        print_past_briefly(events, begin_ms, name_width, only)
    elif make_printer is not None:
        print_past(events, begin_ms, make_printer(name_width), only)
    else:
        player = Player(past_arrivals(events, begin_ms), speed=speed, skips_pauses=True)
        with Screen() as screen:
            # Recorded events have no periodic statuses, so a node's silence says nothing about its health.
            show(player, screen, names, only=only, counts_silence=False)


def _advise_on_procfile(*, has_chosen_format: bool) -> None:
    """Under honcho, suggest the options that keep the output short, unless the user has chosen a format."""
    if "HONCHO_PROCESS_NAME" in os.environ and not has_chosen_format:
        advice = "to see each fact once, write zraft cluster up --quiet and zraft monitor --brief in the Procfile"
        print(f"zraft: note: this prints every event of every node; {advice}", file=sys.stderr, flush=True)


def _is_screen() -> bool:
    return sys.stdout.isatty() and os.environ.get("TERM") != "dumb"


def _nodes(config_file: Path | None, only: Sequence[NodeId]) -> tuple[Config, list[NodeId]]:
    """Return the configuration and the names of the nodes to show.

    The configuration includes nodes that joined later if `only` names one.
    """
    config = find_config(config_file)
    if only and not {*only} <= {each.id for each in config.nodes}:
        config, _ = ask_all(config)
    return config, chosen(config, list(only))


def _watch_lines(
    config_file: Path | None, only: Sequence[NodeId], printer: Callable[[Config, list[NodeId]], EventPrinter], tail: int
) -> None:
    """Print events as lines. If the cluster is replaced by a new one, continue with that."""
    needs_watch = True
    while needs_watch:
        config, names = _nodes(config_file, only)
        with closing(printer(config, names)) as printing:
            needs_watch = watch(config, names, printing, tail=tail)


def _watch_screen(config_file: Path | None, only: Sequence[NodeId], record: Path | None) -> None:
    """Show the screen. If the cluster is replaced by a new one, continue with that."""
    with ExitStack() as stack:
        config, _ = _nodes(config_file, only)
        names = [each.id for each in config.nodes]
        recorder = None if record is None else stack.enter_context(Recorder(record, config.cluster.name, names))
        screen = stack.enter_context(Screen())
        goes_on = True
        while goes_on:
            config, _ = _nodes(config_file, only)
            names = [each.id for each in config.nodes]
            with closing(LiveFeed(config, names)) as feed, closing(Controls(config)) as controls:
                refresh_ms = config.monitor.refresh_ms
                show(feed, screen, names, only=only, refresh_ms=refresh_ms, recorder=recorder, controls=controls)
                goes_on = feed.is_outdated


def wait_for_config(config_file: Path | None) -> Config | None:
    """Return the configuration, and wait until there is one; return None if a signal ends the monitor first."""
    found = find_coming(config_file)
    if found is not None:
        return found
    preferred, *checkout = places(config_file)
    or_else = "".join(f", or for the cluster of {path} to run" for path in checkout if path.exists())
    advice = ("" if is_named(config_file) else cluster_above()) or "zraft cluster up"
    with MonitorSignals() as signals:
        # After the handlers are installed: a program that reads this line may send a signal at once.
        print(f"zraft: note: no cluster yet; waiting for {preferred}{or_else} ({advice})", file=sys.stderr, flush=True)
        poller = zmq.Poller()
        poller.register(signals.fd, zmq.POLLIN)
        while not signals.ended:
            found = find_coming(config_file)
            if found is not None:
                return found
            poller.poll(_CHECK_EVERY_MS)
            signals.take()
    return None


def print_once(config: Config, wanted: list[str]) -> None:
    """Ask all nodes for their status and print the table of the `wanted` ones; raise Unavailable if none answers."""
    config, found = ask_all(config)
    answers = {name: found[name] for name in chosen(config, wanted)}
    colour = wants_colour(sys.stdout.fileno(), os.environ)
    print("\n".join(table(config, answers, colour=colour, wide=False, all_answers=found)))
    if not any(answers.values()):
        raise unanswered(config)
