"""Shows events on the screen of ``zraft monitor``: live, from a recording, or from what the nodes have kept.

An `Arrival` is an event with the time at which it reaches the screen. `only` limits the screen to some nodes. With
`counts_silence`, a node that sends no events counts as down.
"""

import os
import sys
from collections.abc import Callable, Sequence

from zraft.cli.common.recording import Player, Recorder
from zraft.cli.common.screen import Screen
from zraft.cli.common.streams import print_note
from zraft.cli.monitor.controls import Controls
from zraft.cli.monitor.interactive import MonitorApp
from zraft.cli.monitor.layout import Look, frame
from zraft.cli.monitor.printer import EventPrinter, brief_text
from zraft.client.observe.event_log import completed, merged, read_past
from zraft.cluster.local_records import LocalRecords
from zraft.config import Config
from zraft.config.secret import keyring_of
from zraft.errors import NotFound
from zraft.monitor.chronicle import lines_since
from zraft.monitor.feed import PAST_KINDS, Arrival, ScreenFeed
from zraft.monitor.feed_events import LOGS
from zraft.monitor.model import MonitorModel
from zraft.monitor.timeline import CLUSTER
from zraft.monitor.unrecorded import with_lost_leaders
from zraft.raft.types import NodeId
from zraft.signals import MonitorSignals
from zraft.text import wants_colour
from zraft.wire.event_reading import body_of, happened_ms
from zraft.wire.events import Event

REFRESH_MS = 200.0
"""How often a recording is drawn while nothing happens in it."""
_SIZE = (80, 24)
"""The size of a frame that is printed, not drawn."""


def show(
    feed: ScreenFeed,
    screen: Screen,
    names: Sequence[NodeId],
    *,
    only: Sequence[NodeId] = (),
    refresh_ms: float = REFRESH_MS,
    recorder: Recorder | None = None,
    counts_silence: bool = True,
    controls: Controls | None = None,
) -> None:
    """Show the screen until the user or a signal ends it."""
    colour = wants_colour(sys.stdout.fileno(), os.environ)
    with MonitorSignals(is_screen=True) as signals:
        MonitorApp(
            feed,
            screen,
            names,
            only=only,
            refresh_ms=refresh_ms,
            colour=colour,
            counts_silence=counts_silence,
            recorder=recorder,
            controls=controls,
        ).run(signals)


def recorded_events(config: Config, begin_ms: int) -> list[Event]:
    """Return all events that nodes and supervisor have recorded; raise NotFound if there is none since `begin_ms`."""
    endpoints = {node.id: node.client for node in config.nodes}
    past = completed(
        read_past(config.cluster_id, endpoints, kinds=PAST_KINDS, keyring=keyring_of(config)),
        LocalRecords(config),
        endpoints,
        PAST_KINDS,
        0,
    )
    for line in past.notes():
        print_note(line)
    events = merged(past.streams)
    if not any(event.wall_ms >= begin_ms for event in events):
        raise NotFound("--since: no node has recorded anything since then")
    return events


def past_arrivals(events: Sequence[Event], begin_ms: int) -> list[Arrival]:
    """Return recorded events for the screen.

    Earlier events all arrive at `begin_ms`, because they establish the state of the cluster at that time.
    """
    arrivals = []
    for event in with_lost_leaders(events):
        at_ms = max(begin_ms, event.wall_ms)
        arrivals.append(Arrival(float(at_ms), at_ms, event))
    return arrivals


def print_past(events: Sequence[Event], begin_ms: int, printer: EventPrinter, only: Sequence[NodeId]) -> None:
    """Print the recorded events from `begin_ms` on."""
    for event in events:
        if happened_ms(event, body_of(event)) >= begin_ms and (not only or event.node in only):
            printer.show_event(event)
    printer.flush()


def print_past_briefly(events: Sequence[Event], begin_ms: int, name_width: int, only: Sequence[NodeId]) -> None:
    """Print the timeline of the recorded events from `begin_ms` on."""
    for line in lines_since(events, begin_ms):
        if not only or line.node in (*only, CLUSTER):
            print(brief_text(line, max(name_width, len(CLUSTER))))


def play(
    arrivals: Sequence[Arrival],
    names: Sequence[NodeId],
    player: Player,
    prints: Callable[[int], EventPrinter] | None,
    *,
    only: Sequence[NodeId] = (),
    once: bool = False,
) -> None:
    """Replay a file of ``--record``.

    With `once`, print only the last frame. With `prints`, which makes a printer, print all events as lines without
    delay. Otherwise show them on the screen, at the speed of `player`.
    """
    if once:
        model = MonitorModel(names, only=only)
        for arrival in arrivals:
            model.add(arrival.event, arrival.now_ms, is_past=arrival.is_past)
        # Only the times of the last arrival are used, so an empty recording gets a dummy at time 0.
        last = arrivals[-1] if arrivals else Arrival(0.0, 0, Event(1, "", "", "", 0, 0, 0, None, "gone", {}))
        lines = frame(model.scene(last.now_ms, last.wall_ms), Look(), *_SIZE)
        print("\n".join(lines[:-1]).rstrip())  # Without the last line, which lists the keys.
    elif prints is not None:
        printer = prints(max(map(len, names)))
        for arrival in arrivals:
            # An event of the kind `LOGS` carries a part of a Raft log, for the screen only.
            if arrival.event.kind != LOGS and (not only or arrival.event.node in only):
                printer.show_event(arrival.event)
        printer.flush()
    else:
        with Screen() as screen:
            show(player, screen, names, only=only)
