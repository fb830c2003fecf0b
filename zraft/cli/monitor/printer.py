"""``zraft monitor`` without a screen: prints each event of the nodes as a line, as it arrives."""

import os
import sys
import time
from collections.abc import Callable, Sequence

import zmq

from zraft.cli.common.event_text import event_as_json, event_as_text, is_shown
from zraft.cli.monitor.log_lines import exact_clock
from zraft.client.observe.subscriptions import Feed, Sources
from zraft.config import Config
from zraft.monitor.chronicle import Chronicle
from zraft.monitor.cluster_file import ClusterFile
from zraft.monitor.timeline import CLUSTER, KINDS, Happening
from zraft.named_files import make_private
from zraft.raft.types import NodeId
from zraft.signals import MonitorSignals
from zraft.supervisor.process_log import ProcessLogReader
from zraft.system.clock import boot_ms, process_start_ms
from zraft.text import one_line
from zraft.wire.events import Event

CHECK_EVERY_MS = 200
"""How often to check whether another cluster has taken the place of this one: the file system does not report it."""


class EventPrinter:
    """Prints one line per event to standard output.

    `notice` returns the line that reports lost events. It is None for JSON, which has sequence numbers.
    """

    kinds: tuple[str, ...] = ()
    """The kinds of events that it needs; empty for all."""

    def __init__(
        self,
        render: Callable[[Event], str],
        wants: Callable[[Event], bool],
        notice: Callable[[NodeId, int], str] | None = None,
    ) -> None:
        make_private()  # The events have the job's output.
        self._render = render
        self._wants = wants
        self._notice = notice

    def show_event(self, event: Event) -> None:
        """Print one line."""
        if self._wants(event):
            print(self._render(event))

    def show_lost(self, node: NodeId, count: int) -> None:
        """Print a notice."""
        if self._notice is not None:
            print(self._notice(node, count))

    def flush(self) -> None:
        """Flush standard output."""
        sys.stdout.flush()

    def close(self) -> None:
        """Close the files that the printer reads. Only a subclass has one."""


class ChroniclePrinter(EventPrinter):
    """Prints the timeline for ``--brief``: each fact once, even if several nodes report it.

    The `Chronicle` collects the events, and releases a line once its fact is due. Starts and exits of the nodes'
    processes are not among their events, and come from the supervisor's file.
    """

    kinds = (*sorted(KINDS), "status")

    def __init__(self, config: Config, nodes: Sequence[NodeId]) -> None:
        super().__init__(str, is_shown)
        self._chronicle = Chronicle(nodes, process_start_ms())
        self._width = max(len(name) for name in (*nodes, CLUSTER))
        self._processes = ProcessLogReader(config)
        self._processes.past()  # Skips what was recorded before now.
        self._is_under_honcho = "HONCHO_PROCESS_NAME" in os.environ
        for warning in config.warnings:
            print(f"note: {warning}")

    def show_event(self, event: Event) -> None:
        """Take in an event; `flush` prints its line later."""
        self._chronicle.add(event, boot_ms())

    def flush(self) -> None:
        """Print the lines that are due."""
        for event in self._processes.new():
            self.show_event(event)
        for line in self._chronicle.take(boot_ms()):
            print(brief_text(line, self._width, has_clock=not self._is_under_honcho))  # Honcho prints its own.
        sys.stdout.flush()

    def close(self) -> None:
        """Close the supervisor's file."""
        self._processes.close()


def brief_text(line: Happening, name_width: int, *, has_clock: bool = True) -> str:
    """Return a line as ``--brief`` prints it."""
    clock = f"{exact_clock(line.at_ms)}  " if has_clock else ""
    text = f"| {line.text}" if line.kind == "output" else f" {line.text}"
    return f"{clock}{line.node:<{name_width}} {one_line(text)}"


def lost_notice(node: NodeId, count: int) -> str:
    """Return the line that reports lost events."""
    return f"({count} events of {node} were lost)"


def line_printer(*, as_json: bool) -> Callable[[int], EventPrinter]:
    """Return a function that makes an `EventPrinter`, given the length of the longest node name."""
    if as_json:
        return lambda width: EventPrinter(event_as_json, lambda _: True)
    return lambda width: EventPrinter(lambda event: event_as_text(event, width), is_shown, lost_notice)


def watch(config: Config, nodes: Sequence[NodeId], printer: EventPrinter, *, tail: int) -> bool:
    """Print events until SIGINT, SIGTERM or SIGHUP, or until the cluster is replaced; return whether it was.

    The last `tail` events of each node come first. If `nodes` are all nodes of `config`, nodes that join later
    are watched too.
    """
    sources = Sources(config, nodes, lambda: Feed(tail, is_shown, is_whole=not printer.kinds), printer.kinds)
    file = ClusterFile(config)
    try:
        with MonitorSignals() as signals:
            sources.poller.register(signals.fd, zmq.POLLIN)
            while not (signals.ended or file.is_replaced()):
                sources.check_cluster()
                # How long to wait: until the sources have something to do, or else until the next check.
                wait_ms = CHECK_EVERY_MS if sources.deadline is None else sources.deadline - _now_ms()
                ready = sources.wait(int(wait_ms) + 1)
                signals.take()
                _print_news(sources, ready, printer)
            return not signals.ended
    finally:
        sources.close()


def _print_news(sources: Sources, ready: list[object], printer: EventPrinter) -> None:
    news = sources.take(ready, _now_ms())
    for item in news:
        if item.delivery.lost:
            printer.show_lost(item.node, item.delivery.lost)
        # The first `hidden` events are older than the requested tail.
        for event in item.delivery.events[item.delivery.hidden :]:
            printer.show_event(event)
    printer.flush()


def _now_ms() -> float:
    return time.monotonic() * 1_000
