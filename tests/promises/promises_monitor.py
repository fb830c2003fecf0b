"""`zraft monitor --json`: every event that it prints, and when its line arrived."""

import contextlib
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from tests.support.awaiting import SOON_S, eventually
from tests.support.cluster_rig import NODES, Cluster
from zraft.raft.types import NodeId
from zraft.wire.events import Event


class Seen(NamedTuple):
    """An event, and when its line was read."""

    event: Event
    at_ms: float
    """By the same clock as the time in the event."""


class Monitor:
    """`zraft monitor --json`, read as it prints."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process
        self.seen: list[Seen] = []
        """New events are only appended."""
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        decode = msgspec.json.Decoder(Event).decode
        for line in self._process.stdout:
            self.seen.append(Seen(decode(line), time.time() * 1_000))

    def hears(self) -> None:
        """Wait until it has printed an event of every node."""
        eventually(
            "the monitor hears all nodes", lambda: {seen.event.node for seen in list(self.seen)} >= set(NODES), SOON_S
        )

    def roles(self) -> list[Seen]:
        """Return the events of role changes, in the order of their arrival."""
        return [s for s in list(self.seen) if s.event.kind == "role" and s.event.data["prev_role"] != s.event.role]

    def leaders(self) -> dict[int, set[NodeId]]:
        """Return for each term the nodes that reported that they lead."""
        found: dict[int, set[NodeId]] = {}
        for seen in list(self.seen):
            if seen.event.kind == "role" and seen.event.role == "leader":
                found.setdefault(seen.event.term, set()).add(seen.event.node)
        return found

    def close(self) -> None:
        """End it as Ctrl-C does."""
        self._process.send_signal(signal.SIGINT)
        self._process.wait(SOON_S)
        self._reader.join(SOON_S)


@contextlib.contextmanager
def monitoring(cluster: Cluster) -> Iterator[Monitor]:
    """Run a monitor; yield it once it has printed an event of every node."""
    with cluster.sandbox.running("monitor", "--json", "--tail", "1000", "--config", cluster.file) as process:
        monitor = Monitor(process)
        monitor.hears()
        yield monitor
        monitor.close()
