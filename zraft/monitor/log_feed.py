"""Asks the nodes for their log entries while a view shows them, and for no longer."""

import time
from collections.abc import Sequence
from contextlib import closing
from queue import SimpleQueue
from threading import Thread

import msgspec

from zraft.client.transport.kept_channels import Kept
from zraft.client.transport.status import ask_nodes, grown, read_status
from zraft.config import Config
from zraft.errors import ZraftError
from zraft.monitor.feed_events import LOGS, LogPart
from zraft.monitor.logs import AROUND, NEWEST
from zraft.raft.types import Index, NodeId
from zraft.wire.events import Event
from zraft.wire.requests import EntryView, Status, StatusRequest

ASK_EVERY_S = 0.25
WANTED_S = 2.0
"""How long the nodes are asked after the last call of `LogFeed.want`."""
REFUSED_S = 60.0
"""The pause after a refusal. A node logs each one."""
HIDDEN = "(hidden: this key may not read data)"


class LogFeed:
    """Polls the newest entries of each node's log. Each node has a thread, so that a silent one delays no other."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._foci: Sequence[Index] = ()
        """The older indexes of interest, such as the place where two logs differ."""
        self._wanted_until = 0.0
        self._threads: dict[NodeId, Thread] = {}
        self._events: SimpleQueue[Event] = SimpleQueue()

    def want(self, foci: Sequence[Index]) -> None:
        """Keep reading for `WANTED_S`: the newest entries, and a few up to each older index in `foci`."""
        self._foci, self._wanted_until = foci, time.monotonic() + WANTED_S
        for node in self._config.nodes:
            if node.id not in self._threads or not self._threads[node.id].is_alive():
                self._threads[node.id] = Thread(target=self._follow, args=(node.id,), name="log feed", daemon=True)
                self._threads[node.id].start()

    def take(self) -> list[Event]:
        """Return an event for each answer that differs from the one before."""
        return [self._events.get() for _ in range(self._events.qsize())]

    def _follow(self, node: NodeId) -> None:
        """Poll one node while its log is wanted, and queue an event for each new answer. Runs in a thread."""
        before = None
        with closing(Kept()) as connections:
            connections.use()
            while time.monotonic() < self._wanted_until:
                try:
                    part = self._read(node)
                except ZraftError as error:
                    part = LogPart(refusal=str(error))
                if part is not None and part != before:
                    before = part
                    self._events.put(self._event(node, part))
                # All threads ask at the same moments, so that the rows show the same state of the cluster.
                pause_s = REFUSED_S if part and part.refusal else ASK_EVERY_S - time.monotonic() % ASK_EVERY_S
                time.sleep(pause_s)

    def _event(self, node: NodeId, part: LogPart) -> Event:
        """Return the event that carries a node's answer to the model."""
        data = msgspec.to_builtins(part)
        wall_ms = time.time_ns() // 1_000_000
        return Event(
            v=1,
            cluster=self._config.cluster.name,
            node=node,
            boot_id="",
            seq=0,
            wall_ms=wall_ms,
            term=0,
            role=None,
            kind=LOGS,
            data=data,
        )

    def _read(self, node: NodeId) -> LogPart | None:
        """Return the wanted entries of a node; None if it does not answer."""
        if (status := self._ask(node, NEWEST, 0)) is None:
            return None
        self._config = grown(self._config, [status])  # Adds the members that have joined.
        entries = {entry.index: entry for entry in status.log}
        for focus in self._foci:
            # A focus needs no request if the `AROUND` entries up to it are read already, as far as the log has them.
            is_known = focus in entries and (focus - AROUND + 1 in entries or focus <= status.first_index)
            if not is_known and status.first_index <= focus <= status.last_index:
                if (older := self._ask(node, AROUND, focus)) is None:
                    return None
                entries = {entry.index: entry for entry in older.log} | entries
        shown = [entry if status.shows_data else _without_data(entry) for _, entry in sorted(entries.items())]
        return LogPart(status.last_index, status.term, shown)

    def _ask(self, node: NodeId, count: int, until: Index) -> Status | None:
        """Return a node's status with `count` entries, ending at index `until` (0: at the last one)."""
        reply = ask_nodes(self._config, lambda id: StatusRequest(id, count, until), nodes=[node])[node]
        return None if reply is None else read_status(reply.result)


def _without_data(entry: EntryView) -> EntryView:
    """Hide the text of a command. Even for the role ``monitor``, which may not read data, it names the keys."""
    return msgspec.structs.replace(entry, text=HIDDEN) if entry.kind == "command" else entry
