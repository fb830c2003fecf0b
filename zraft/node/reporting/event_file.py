"""The event file of a node: a thread records events and answers queries about them.

The thread does all reading and writing, so a stalled disk delays nothing else in the node. `Ring` stores the lines:
JSON in files of limited size, of which the newest are kept.
"""

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import pairwise
from queue import Empty, SimpleQueue
from threading import Thread
from typing import NamedTuple

import msgspec

from zraft.storage.filesystem import File, FileSystem
from zraft.system.descriptors import Bell
from zraft.text import iso, one_line
from zraft.wire import events
from zraft.wire.comparison import Difference
from zraft.wire.event_reading import data_as, decoded
from zraft.wire.event_types import DifferenceEvent, HookEvent, HookState, LogEvent, data_of
from zraft.wire.events import EARLIER_OUTPUT, EarlierOutput, Event
from zraft.wire.requests import NO_EVENT_FILE, EventsPage, Outcome, PastEvents, Reply
from zraft.wire.run_record import RunRecord

QUEUE_MAX = 10_000
"""Events and queries that may wait for the thread. Further events are lost, and further queries refused."""
SYNC_EVERY_S = 1.0
"""How long written events may wait for a sync."""
RETRY_S = 1.0
"""How often a file that has failed is tried again while no event arrives."""
PROBE_BYTES = 8 << 10
"""The room that a failed file must have again. A short line may fit into its last block even on a full disk."""
SCAN_BYTES_MAX = 256 << 10
"""How much of the file one query may read. That takes some milliseconds, in which the event loop may have to wait."""
LINE_BYTES_MAX = 32 << 10
"""The longest line that is recorded. Several such lines fit into `SCAN_BYTES_MAX`."""
HOOKS_BYTES = 64 << 10
"""The size of a file in the rings of runs and of differences. Two are kept, of about 300 runs each."""
_RINGS = {
    "heartbeat": ("heartbeats",),
    "hook": ("events", "hooks"),
    "run": ("events", "runs"),
    "difference": ("events", "differences"),
}
"""The rings (sets of rotating files) that get each kind of event.

Runs of hooks and of the job, and differences from the state of other nodes, also go to rings of their own, which the
next process reads. These rings are small, and keep such events for longer.
"""
_DEFAULT_RINGS = ("events",)
"""The rings for the kinds of events that `_RINGS` does not list."""
_BATCH_MAX = 256
_CLOSE_S = 2.0
"""How long a node that stops waits for a disk that does not respond."""


class _Query(NamedTuple):
    client: bytes
    request: PastEvents
    with_values: bool
    """Whether the client may see what is confidential."""


class _Hole(NamedTuple):
    """A series of events that could not be written."""

    first: Event
    last: Event
    reason: str

    def event(self) -> Event:
        """Return the `log` event that takes their place in the file."""
        message = f"events were lost from {iso(self.first.wall_ms)} to {iso(self.last.wall_ms)}: {self.reason}"
        return msgspec.structs.replace(self.last, kind="log", data=data_of(LogEvent(level="WARNING", message=message)))


class _Filtered(msgspec.Struct):
    """The fields of a line by which queries select."""

    kind: str
    wall_ms: int


_decode_filtered = msgspec.json.Decoder(_Filtered).decode


class EventFile:
    """Records the events of a node in the directory `fs`, and answers queries about them.

    `warn` is called in the thread: once when events cannot be recorded, and once when they can be again.
    `earlier_output` is also called there, when a client asks what the hooks printed before this process started.

    The loop puts events and queries into a queue. The thread appends each event to its rings, and syncs once a second.
    If a ring fails, the thread sets `failure`, counts the lost events, and keeps them as a *hole*. It retries the ring,
    and once that works, it writes a `log` event in place of the hole.
    """

    def __init__(
        self, fs: FileSystem, warn: Callable[[str], None], earlier_output: Callable[[], EarlierOutput] = EarlierOutput
    ) -> None:
        self._earlier_output = earlier_output
        self._fs = fs
        self._warn = warn
        self._rings = {
            "events": Ring(fs, "events"),
            "heartbeats": Ring(fs, "heartbeats"),
            "hooks": Ring(fs, "hooks", file_bytes=HOOKS_BYTES, files_max=2),
            "runs": Ring(fs, "runs", file_bytes=HOOKS_BYTES, files_max=2),
            "differences": Ring(fs, "differences", file_bytes=HOOKS_BYTES, files_max=2),
        }
        self._queue: SimpleQueue[Event | _Query | None] = SimpleQueue()
        """Events and queries for the thread; None ends it."""
        self._answers: deque[tuple[bytes, Reply]] = deque()
        """Replies for clients, from the thread."""
        # Failures, and the events that they have cost.
        self._refused = 0
        """Events lost because the queue was full; counted by the loop."""
        self._unwritten = 0
        """Events that could not be written; counted by the thread."""
        self._lost_reported = 0
        """How many lost events were reported."""
        self.failure = ""
        """Why events cannot be recorded at present, for `Status.unrecorded`; empty if they can. Set by the thread."""
        self._failed_rings: set[Ring] = set()
        self._hole: _Hole | None = None
        """The lost events that the file does not mention yet."""
        self._sync_at: float | None = None
        """When the next sync is due; None if everything is synced."""
        self.hooks = self._journal("hooks")
        """The latest hook runs recorded by earlier processes of this node, oldest first."""
        self.runs = [body for _, body in decoded(self._journal("runs")) if isinstance(body, RunRecord)]
        """The same for the runs of the job."""
        self.differences = _current_differences(self._journal("differences"))
        """How this node differed from others when its last process ended."""
        self._bell = Bell()
        self._thread = Thread(target=self._run, name="event file", daemon=True)
        self._thread.start()

    def _journal(self, ring: str) -> list[Event]:
        """Return all events in a small set of rotating files. Called before the thread starts."""
        lines: list[bytes] = []
        cursor = Cursor()
        more = True
        try:
            while more:
                found, cursor, more = self._rings[ring].read(cursor, SCAN_BYTES_MAX)
                lines += found
        except OSError as error:
            self._failed(self._rings[ring], error)
        return list(events.read_lines(lines))

    # -- called by the event loop --------------------------------------------------------------------------------------

    def record(self, event: Event) -> None:
        """Queue an event for the file; return at once."""
        if self._queue.qsize() < QUEUE_MAX:
            self._queue.put(event)
        else:
            self._refused += 1

    @property
    def lost(self) -> int:
        """How many events were not recorded since the node started."""
        return self._refused + self._unwritten

    def ask(self, client: bytes, request: PastEvents, *, with_values: bool = False) -> None:
        """Queue a client's query, after all events recorded before; `answers` returns the reply later."""
        if self._queue.qsize() < QUEUE_MAX:
            self._queue.put(_Query(client, request, with_values))
        else:
            self._answer(client, Reply(request.id, Outcome.REFUSED, message="the event file is busy; ask again"))

    def fileno(self) -> int:
        """Return a descriptor that is readable while `answers` has replies."""
        return self._bell.fileno()

    def answers(self) -> list[tuple[bytes, Reply]]:
        """Return the replies since the last call, each with its client."""
        self._bell.clear()
        return [self._answers.popleft() for _ in range(len(self._answers))]

    def close(self) -> None:
        """Write and sync all recorded events, and end the thread; give up if the disk does not respond."""
        self._queue.put(None)
        self._thread.join(_CLOSE_S)
        if self._thread.is_alive():
            self._warn(f"{self._fs}: the disk does not respond; the last events may not be recorded")
        else:
            self._bell.close()

    # -- runs in the thread --------------------------------------------------------------------------------------------

    def _run(self) -> None:
        try:
            self._work()
        except Exception as error:  # noqa: BLE001 - the node goes on without recording, and logs that
            self.failure = one_line(f"{NO_EVENT_FILE} until it is restarted: {error!r}")
            self._warn(f"{self._fs}: events are no longer recorded: {error!r}; restart the node")

    def _work(self) -> None:
        is_running = True
        while is_running:
            batch = self._next_batch()
            if self._failed_rings:
                self._retry()
            self._write([item for item in batch if isinstance(item, Event)])
            for item in batch:
                if isinstance(item, _Query):
                    self._answer(item.client, self._read_page(item.request, with_values=item.with_values))
            is_running = None not in batch
            if self._sync_at is not None and (time.monotonic() >= self._sync_at or not is_running):
                self._sync()
        for ring in self._rings.values():
            ring.close()

    def _next_batch(self) -> list[Event | _Query | None]:
        """Wait for an item, at most until a sync or a retry is due; return all items in the queue, up to a limit."""
        timeout_s = None if self._sync_at is None else max(0.0, self._sync_at - time.monotonic())
        if timeout_s is None and self._failed_rings:
            timeout_s = RETRY_S
        try:
            batch = [self._queue.get(timeout=timeout_s)]
        except Empty:
            return []
        while len(batch) < _BATCH_MAX and not self._queue.empty():
            batch.append(self._queue.get())
        return batch

    def _write(self, batch: list[Event]) -> None:
        """Append each event to its rings, and count those that cannot be written."""
        for name, ring in self._rings.items():
            for_ring = [event for event in batch if name in _RINGS.get(event.kind, _DEFAULT_RINGS)]
            if for_ring and name == "events" and self._hole is not None:
                # These are lost too: the hole must be recorded first, or readers would skip it behind a newer event.
                self._unwritten += len(for_ring)
                self._hole = self._hole._replace(last=for_ring[-1])
                continue
            lines = [self._line(event) for event in for_ring]
            # Leave out the events that cannot be encoded, or are too long.
            unwritten = [line for line in lines if 0 < len(line) < LINE_BYTES_MAX]
            self._unwritten += len(lines) - len(unwritten)
            try:
                while unwritten:
                    count_written = ring.append(unwritten)
                    del unwritten[:count_written]
                    self._sync_at = self._sync_at or time.monotonic() + SYNC_EVERY_S
                    self._recovered()
            except (OSError, MemoryError) as error:
                self._unwritten += len(unwritten)
                self._failed(ring, error)
                if name == "events":
                    self._hole = _Hole(for_ring[0], for_ring[-1], _reason(error))

    def _retry(self) -> None:
        """End the failure if all failed files can be written again, and record which events are missing."""
        for ring in list(self._failed_rings):
            try:
                ring.probe(PROBE_BYTES)
                if self._hole is not None and ring is self._rings["events"]:
                    ring.append([self._line(self._hole.event())])
                    self._hole = None
                ring.sync()
            except (OSError, MemoryError) as error:
                self._failed(ring, error)
            else:
                self._failed_rings.remove(ring)
        self._recovered()

    def _line(self, event: Event) -> bytes:
        """Return the event as JSON; no bytes if it cannot be encoded."""
        try:
            return events.as_json(event)
        except TypeError, ValueError, OverflowError:
            return b""

    def _sync(self) -> None:
        self._sync_at = None
        for ring in self._rings.values():
            try:
                ring.sync()
            except OSError as error:
                self._failed(ring, error)

    def _read_output(self, request: PastEvents) -> Reply:
        """Return the reply to a query for what the hooks have printed before this process started."""
        if not any(map(_may_have_output, self.hooks)):
            return Reply(request.id, Outcome.DONE, EarlierOutput(is_whole=True))  # No hook of the user has run.
        try:
            return Reply(request.id, Outcome.DONE, self._earlier_output())
        except (OSError, MemoryError) as error:
            return Reply(request.id, Outcome.INVALID, message=f"the log file can't be read: {_reason(error)}")

    def _read_page(self, request: PastEvents, *, with_values: bool) -> Reply:
        """Return the reply to a query: the matching events from its position on, as far as one read goes."""
        if request.kinds == EARLIER_OUTPUT:
            return self._read_output(request)
        try:
            found = self._rings["heartbeats" if request.heartbeats else "events"].read(
                Cursor(request.serial, request.offset), SCAN_BYTES_MAX
            )
        except (OSError, MemoryError) as error:
            return Reply(request.id, Outcome.INVALID, message=f"the event file can't be read: {_reason(error)}")
        wanted = [line for line in found.lines if _matches(line, request)]
        if not with_values:
            wanted = [events.as_json(events.redacted(event)) for event in events.read_lines(wanted)]
        return Reply(request.id, Outcome.DONE, EventsPage(wanted, found.cursor.serial, found.cursor.offset, found.more))

    def _answer(self, client: bytes, reply: Reply) -> None:
        self._answers.append((client, reply))
        self._bell.ring()

    def _failed(self, ring: Ring, error: OSError | MemoryError) -> None:
        """Note that a ring cannot be used, and warn unless an earlier failure still lasts."""
        self._failed_rings.add(ring)
        if not self.failure:
            self._warn(f"{self._fs}: events can't be recorded: {_reason(error)}; the node goes on without them")
        self.failure = one_line(f"{NO_EVENT_FILE} in {self._fs}: {_reason(error)}")

    def _recovered(self) -> None:
        """Report how many events were lost, if any were and all rings work again."""
        if self._failed_rings or (not self.failure and self.lost == self._lost_reported):
            return
        self.failure = ""
        lost = self.lost - self._lost_reported
        self._lost_reported += lost
        self._warn(f"{self._fs}: events are recorded again; {lost} were lost")


def _reason(error: OSError | MemoryError) -> str:
    if isinstance(error, OSError):
        return error.strerror or str(error)
    return "not enough memory"


def _matches(line: bytes, request: PastEvents) -> bool:
    try:
        event = _decode_filtered(line)
    except msgspec.MsgspecError, ValueError, RecursionError:
        return False  # Left by a crash.
    return event.wall_ms >= request.since_ms and (not request.kinds or event.kind in request.kinds)


def _current_differences(changes: list[Event]) -> list[Difference]:
    """Return the differences that the newest readable event lists."""
    for event in reversed(changes):
        if (body := data_as(event, DifferenceEvent)) is not None:
            with suppress(msgspec.ValidationError):  # The event is of another version.
                # `standing` lists the differences that lasted at that time.
                return msgspec.convert(body.standing, list[Difference])
    return []


def _may_have_output(event: Event) -> bool:
    """Return whether a `hook` event may be about a hook of the user that has run."""
    body = data_as(event, HookEvent)
    return body is None or not (body.is_bundled or body.state == HookState.SKIPPED)


# -- files -------------------------------------------------------------------------------------------------------------

FILE_BYTES = 1 << 20
FILES_MAX = 16
_SUFFIX = ".jsonl"


class Cursor(NamedTuple):
    """A position between two lines of a `Ring`.

    It stays valid while lines are added. If its file has been removed since, reading continues with the oldest line
    left.
    """

    serial: int = 0
    """Number of the file; 0 is before the first file."""
    offset: int = 0


class Lines(NamedTuple):
    """The result of `Ring.read`."""

    lines: list[bytes]
    """The lines read, without their newlines, oldest first."""
    cursor: Cursor
    """The position after the last line read."""
    more: bool
    """Whether there are more lines."""


class Ring:
    """Stores lines in rotating files of `file_bytes` each, and keeps the newest `files_max` files.

    The file names start with `name`. The directory `fs` is created when it is needed. Every method may raise OSError.
    The next call then opens the files again.
    """

    def __init__(self, fs: FileSystem, name: str, *, file_bytes: int = FILE_BYTES, files_max: int = FILES_MAX) -> None:
        self._fs = fs
        self._name = name
        self._file_bytes = file_bytes
        self._files_max = files_max
        self._serials: list[int] = []
        """The numbers of the files, rising; the last file is being written."""
        self._file: File | None = None
        """The last file; None before the first use and after a failure."""
        self._size = 0
        """The size of the current file, which is the offset of the next line."""
        self._has_new_name = False
        """Whether files may have been created or removed since the last sync."""

    def append(self, lines: list[bytes]) -> int:
        """Write as many of `lines` as fit into the current file, at least one; return how many."""
        try:
            file = self._opened()
            if self._size and self._size + len(lines[0]) + 1 > self._file_bytes:
                file = self._rotate()
            count = self._count_fitting(lines)
            data = b"\n".join([*lines[:count], b""])
            file.pwritev([data], self._size)
        except OSError:
            self.close()
            raise
        self._size += len(data)
        return count

    def probe(self, room: int) -> None:
        """Raise OSError unless so many bytes can be written. What a failure leaves is cut off as an incomplete line."""
        try:
            file = self._opened()
            if self._size and self._size + room > self._file_bytes:
                file = self._rotate()
            file.pwritev([b" " * room], self._size)
            file.truncate(self._size)
        except OSError:
            self.close()
            raise

    def sync(self) -> None:
        """Make everything written durable."""
        if self._file is None:
            return
        try:
            self._file.datasync()
            if self._has_new_name:
                self._fs.sync_directory()
                self._has_new_name = False
        except OSError:
            self.close()
            raise

    def read(self, cursor: Cursor, bytes_max: int) -> Lines:
        """Return lines after `cursor`: at most `bytes_max` bytes, and only from one file."""
        if self._file is None and not self._numbers():
            return Lines([], cursor, False)
        self._opened()
        serial, offset = cursor
        # The cursor is not in any present file. Go on with the next newer file, or else with the oldest.
        if serial not in self._serials or (serial == self._serials[-1] and offset > self._size):
            serial = next((each for each in self._serials if each > serial), self._serials[0])
            offset = 0
        data = self._read(serial, offset, bytes_max)
        end = data.rfind(b"\n") + 1
        # The number of the next file, as a list that is empty for the newest file.
        following = [later for earlier, later in pairwise(self._serials) if earlier == serial]
        if following and len(data) < bytes_max:  # The end of that file. Anything after its last newline is incomplete.
            return Lines(data[:end].splitlines(), Cursor(following[0]), True)
        offset += end
        return Lines(data[:end].splitlines(), Cursor(serial, offset), bool(following) or offset < self._size)

    def close(self) -> None:
        """Close the file; the next use opens it again."""
        file = self._file
        self._file = None
        if file is not None:
            file.close()

    def _read(self, serial: int, offset: int, bytes_max: int) -> bytes:
        if serial == self._serials[-1]:
            assert self._file is not None, "read from a ring that is not open"
            return self._file.pread(min(bytes_max, self._size - offset), offset)
        file = self._fs.open(self._path(serial))
        try:
            return file.pread(bytes_max, offset)
        finally:
            file.close()

    def _count_fitting(self, lines: list[bytes]) -> int:
        """Return how many of `lines` fit into the current file; at least one."""
        size = self._size
        count = 0
        while count < len(lines) and (count == 0 or size + len(lines[count]) + 1 <= self._file_bytes):
            size += len(lines[count]) + 1
            count += 1
        return count

    def _opened(self) -> File:
        """Return the newest file. If it has to be opened, first cut off an incomplete last line."""
        if self._file is not None:
            return self._file
        self._fs.mkdir("")
        self._serials = self._numbers()
        if not self._serials:
            return self._rotate()
        file = self._fs.open(self._path(self._serials[-1]))
        try:
            self._size = file.pread(file.size(), 0).rfind(b"\n") + 1
            if file.size() > self._size:
                file.truncate(self._size)
        except OSError:
            file.close()
            raise
        self._file = file
        self._has_new_name = True  # An earlier process may have exited before it synced the name.
        return file

    def _rotate(self) -> File:
        """Begin the next file, and remove the oldest if there are too many."""
        if self._file is not None:
            self._file.datasync()  # It is not synced later.
            self.close()
        serial = self._serials[-1] + 1 if self._serials else 1
        self._file = self._fs.open(self._path(serial), create=True)
        self._serials.append(serial)
        self._size = 0
        self._has_new_name = True
        while len(self._serials) > self._files_max:
            self._fs.unlink(self._path(self._serials[0]))
            del self._serials[0]
        return self._file

    def _numbers(self) -> list[int]:
        """Return the serial numbers of the files on disk, in rising order."""
        try:
            names = self._fs.list()
        except FileNotFoundError:
            return []
        found = [name.removeprefix(f"{self._name}-").removesuffix(_SUFFIX) for name in names]
        return sorted(int(each) for each in found if each.isdecimal())

    def _path(self, serial: int) -> str:
        return f"{self._name}-{serial:010}{_SUFFIX}"
