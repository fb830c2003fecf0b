"""Recordings of ``zraft monitor``: a file with everything that arrived, and when.

The first line names the cluster and its nodes. Each further line is one event::

    {"zraft_recording":1,"cluster":"zraft","nodes":["n1","n2","n3"]}
    {"at_ms":1797781907058,"past":false,"event":{"v":1,"cluster":"zraft","node":"n1",...}}

``zraft simulate --record`` writes the same format.
"""

import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any, Self

import msgspec
import zmq

from zraft import named_files
from zraft.errors import ConfigError
from zraft.monitor.feed import Arrival
from zraft.raft.types import Index, NodeId
from zraft.wire.events import Event

FORMAT = 1
QUIET_MS = 2_000.0
"""A longer pause between two events is cut to this if the player skips pauses."""


class _Head(msgspec.Struct):
    """The first line."""

    zraft_recording: int
    cluster: str
    nodes: list[NodeId]


class _Line(msgspec.Struct):
    """Any other line."""

    at_ms: int
    event: Event
    past: bool = False
    """Whether the event had happened before the monitor began to listen."""


_encode = msgspec.json.Encoder(enc_hook=repr).encode
_read_head = msgspec.json.Decoder(_Head).decode
_read_line = msgspec.json.Decoder(_Line).decode


class Recorder:
    """Writes a recording to a stream or a new file; a context manager.

    Raises
    ------
    ConfigError
        The file exists, or cannot be written.
    """

    def __init__(self, path: Path, cluster: str, nodes: Sequence[NodeId]) -> None:
        try:
            self._file = named_files.open_new(path)
        except FileExistsError:
            raise ConfigError(f"{path}: exists already; choose another name for the recording") from None
        except OSError as error:
            raise ConfigError(f"{path}: cannot be written: {error.strerror}") from error
        self._name = named_files.output_name(path)
        self._write([_encode(_Head(FORMAT, cluster, list(nodes)))])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._file.close()

    def add(self, arrivals: Iterable[Arrival]) -> None:
        """Write events that have just arrived; raise ConfigError if the disk is full."""
        self._write([_encode(_Line(each.wall_ms, each.event, each.is_past)) for each in arrivals])

    def _write(self, lines: Sequence[bytes]) -> None:
        if not lines:
            return
        try:
            self._file.write(b"\n".join([*lines, b""]))
        except OSError as error:
            raise ConfigError(f"{self._name}: the recording ends here: {error.strerror}") from error


def read(path: Path) -> tuple[str, list[NodeId], list[Arrival]]:
    """Return the cluster, its nodes and the events of a recording; raise ConfigError if the file is not one.

    A last line that is cut, because the monitor was killed, is left out.
    """
    name = named_files.input_name(path)
    try:
        with named_files.reading(path) as file:
            lines = file.read().split(b"\n")
    except OSError as error:
        raise ConfigError(f"{name}: cannot be read: {error.strerror}") from error
    try:
        head = _read_head(lines[0])
        if head.zraft_recording != FORMAT:
            raise ConfigError(f"{name}: a newer version of zraft has written this recording; upgrade to replay it")
    except (msgspec.MsgspecError, ValueError) as error:
        raise ConfigError(f"{name}: not a recording of zraft monitor --record") from error
    found = []
    # The last item is what follows the last newline: nothing, or a line that was cut.
    for number, line in enumerate(lines[1:-1], 2):
        try:
            one = _read_line(line)
        except (msgspec.MsgspecError, ValueError, RecursionError) as error:
            raise ConfigError(f"{name}:{number}: not an event: {error}") from error
        found.append(Arrival(float(one.at_ms), one.at_ms, one.event, one.past))
    return head.cluster, head.nodes, found


class Player:
    """Delivers recorded events to the screen, at the speed at which they arrived, or faster; a `ScreenFeed`.

    `arrivals` are earliest first. `skips_pauses` cuts long times without any event, as in the events of a whole night.

    There are two clocks. The *recorded time* is that of the events. It was `_at_ms` at the real time `_since`, and runs
    `speed` times as fast as real time from there, unless the player is frozen or at its end.
    """

    def __init__(self, arrivals: Sequence[Arrival], *, speed: float = 1.0, skips_pauses: bool = False) -> None:
        self.poller = zmq.Poller()
        self._arrivals = arrivals
        self._speed = speed
        self._skips_pauses = skips_pauses
        self._next = 0
        """The index of the next event to deliver."""
        self._at_ms = arrivals[0].now_ms if arrivals else 0.0
        """The recorded time that has been reached at `_since`."""
        self._since = time.monotonic() * 1_000
        """When `_at_ms` was set, in real milliseconds."""
        self._frozen = False
        self.is_outdated = False
        """Always False: only a live cluster can be replaced by another one."""

    @property
    def label(self) -> str:
        """What the screen says beside the time."""
        return "END OF RECORDING" if self.is_over else "REPLAY"

    @property
    def is_over(self) -> bool:
        """Whether all events were delivered."""
        return self._next == len(self._arrivals)

    def now(self) -> tuple[float, int]:
        """Return the recorded time that has been reached, twice: as the monotonic time and as the wall clock.

        It never passes the next event that is still to be delivered.
        """
        passed_ms = 0.0 if self._frozen or self.is_over else (time.monotonic() * 1_000 - self._since) * self._speed
        at_ms = self._at_ms + passed_ms
        if not self.is_over:
            at_ms = min(at_ms, self._arrivals[self._next].now_ms)
        return at_ms, int(at_ms)

    def wait(self, timeout_ms: float) -> list[Any]:
        """Sleep until the next event is due, or a key was pressed."""
        if not self._frozen and not self.is_over:
            timeout_ms = min(timeout_ms, (self._arrivals[self._next].now_ms - self.now()[0]) / self._speed)
        return [source for source, _ in self.poller.poll(max(0, int(timeout_ms) + 1))]

    def take(self, ready: list[Any]) -> list[Arrival]:
        """Return the events that are due."""
        if self._frozen or self.is_over:
            return []
        now_ms = self._at_ms + (time.monotonic() * 1_000 - self._since) * self._speed
        first = self._next
        while not self.is_over and self._arrivals[self._next].now_ms <= now_ms:
            self._next += 1
        if first != self._next:
            self._continue_from(now_ms)
        return list(self._arrivals[first : self._next])

    def freeze(self, *, frozen: bool) -> None:
        """Stop the time, or let it go on."""
        self._continue_from(self.now()[0])
        self._frozen = frozen

    def step(self) -> list[Arrival]:
        """Return the next event, while the time stands still."""
        if self.is_over:
            return []
        self._next += 1
        arrival = self._arrivals[self._next - 1]
        self._continue_from(arrival.now_ms)
        return [arrival]

    def show_entries(self) -> None:
        """Do nothing: a recording has log entries only if they were recorded."""

    def want_logs(self, foci: Sequence[Index]) -> None:
        """Do nothing: a recording has the nodes' logs only for the times at which their view was open."""

    def _continue_from(self, at_ms: float) -> None:
        """Set the recorded time to `at_ms`, or to shortly before the next event if pauses are skipped."""
        self._at_ms = at_ms
        self._since = time.monotonic() * 1_000
        if self._skips_pauses and not self.is_over:
            self._at_ms = max(at_ms, self._arrivals[self._next].now_ms - QUIET_MS * self._speed)
