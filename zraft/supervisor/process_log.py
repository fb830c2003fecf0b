"""The supervisor's record of what happened to the processes of its nodes: started, ended and why, paused, resumed.

A node that is killed cannot record that itself. If the supervisor is killed too, or its host loses power, the next
supervisor records the end of the nodes. It takes the time from the modification time of the file, which a running
supervisor updates every few seconds.

The file has the same format as the event files of nodes, with events of the kind ``process``. A thread writes it, so
that a slow disk does not hold up the supervisor. The newest 16 to 32 MiB are kept.
"""

import os
import threading
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

import msgspec

from zraft.config import Config
from zraft.files import refuse_deleted
from zraft.log_writer import LogWriter, RotatingFile
from zraft.raft.types import NodeId
from zraft.supervisor.output import LOG_BYTES_MAX, LogFile
from zraft.wire import events
from zraft.wire.codec import new_boot_id
from zraft.wire.event_reading import decoded
from zraft.wire.event_types import ProcessEvent, data_of
from zraft.wire.events import Event

NAME = "supervisor.events"
"""Name of the file in the directory of the logs."""
LOST = "killed with the supervisor, or by a power failure"
"""The reason that is recorded for an exit that no supervisor has seen."""
MARK_EVERY_S = 5.0
"""How often the modification time of the file is updated."""
_CLOSE_S = 2.0


def path_of(config: Config) -> Path:
    """Return where the supervisor of this cluster keeps its record."""
    return Path(config.log.directory) / NAME


class ProcessLog:
    """Writes the supervisor's record of what happens to the processes of the nodes.

    If the file cannot be written, `warn` gets a line, and the supervisor goes on without it.
    """

    def __init__(self, config: Config, warn: Callable[[str], None]) -> None:
        path = path_of(config)
        file = RotatingFile(path, LOG_BYTES_MAX)
        try:
            refuse_deleted(path)
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            file.open()
        except OSError as error:
            warn(f"{path}: cannot be written: {error.strerror}; the history will not say why processes ended")
        self._writer = LogWriter(file)
        self._cluster = config.cluster.name
        self._boot_id = f"{new_boot_id():016x}"
        self._count = 0
        for event in unrecorded_ends(config):
            self.add(event.node, "ended", LOST, event.wall_ms)
        self._closed = threading.Event()
        self._marking = threading.Thread(target=self._mark, args=(path,), name="signs of life", daemon=True)
        self._marking.start()

    def _mark(self, path: Path) -> None:
        """Keep updating the modification time of the file. This has its own thread, because a disk may hang."""
        while not self._closed.wait(MARK_EVERY_S):
            with suppress(OSError):
                os.utime(path)

    def add(
        self, node: NodeId, what: str, reason: str = "", at_ms: int | None = None, *, is_planned: bool = False
    ) -> None:
        """Record what happened to the process of a node, and why.

        `at_ms` is the time in milliseconds since 1970; by default now.
        """
        self._count += 1
        data = data_of(ProcessEvent(what=what, reason=reason or None, planned=is_planned))
        wall_ms = time.time_ns() // 1_000_000 if at_ms is None else at_ms
        # The 1 is the version of the format. The supervisor has no term and no role, hence 0 and None.
        event = Event(1, self._cluster, node, self._boot_id, self._count, wall_ms, 0, None, "process", data)
        self._writer.write(events.as_json(event) + b"\n")

    def close(self) -> None:
        """Write the queued events, and close the file."""
        self._closed.set()
        self._writer.close(_CLOSE_S)


class ProcessLogReader:
    """Reads the record, also while it grows. The file need not exist yet."""

    def __init__(self, config: Config) -> None:
        self._file = LogFile("", path_of(config))

    def past(self) -> list[Event]:
        """Return everything recorded so far; call this first, if at all."""
        return [*events.read_lines(line.text.encode() for line in self._file.before()), *self.new()]

    def new(self) -> list[Event]:
        """Return what was recorded since the last call."""
        return list(events.read_lines(line.text.encode() for line in self._file.read()))

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def recorded_events(config: Config) -> list[Event]:
    """Return everything recorded so far."""
    with closing(ProcessLogReader(config)) as reader:
        return reader.past()


def unrecorded_ends(config: Config) -> list[Event]:
    """Return the process exits that a supervisor could not record, because it was killed itself.

    No supervisor may be running.
    """
    newest = {event.node: event for event in recorded_events(config)}
    if not newest:
        return []
    until_ms = int(path_of(config).stat().st_mtime * 1_000)
    lost = ProcessEvent(what="ended", reason=LOST)
    return [
        msgspec.structs.replace(event, wall_ms=max(until_ms, event.wall_ms), data=data_of(lost))
        for event, body in decoded(newest.values())
        if isinstance(body, ProcessEvent) and body.what in ("started", "resumed", "paused")
    ]
