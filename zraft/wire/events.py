"""Events that a node publishes about itself, for the monitor, for programs, and for its event file.

`Publisher` numbers them, and `zraft.node.network.transport` sends them on the PUB socket.
``zraft/docs/reference/events.md`` has the frames, and `zraft.wire.event_types` the `data` of each kind.

A node keeps its newest events in memory, so that a late subscriber can ask for them (`requests.RecentEvents`). It keeps
only the newest status and heartbeat, which would otherwise displace all other events. So numbers may be missing in such
an answer.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Any

import msgspec

from zraft.errors import ProtocolError
from zraft.raft.types import NodeId
from zraft.wire.event_types import KIND_OF, TYPES, Body, HookEvent, HookState, data_of

KINDS = tuple(TYPES)
RECORDED = frozenset(KINDS) - {"status", "entry", "log", "rejected"}
"""Kinds in the event file. The others are frequent, or part of the log, or caused by unknown senders."""
PERIODIC = frozenset(("status", "heartbeat"))
"""Frequent kinds: only the newest event of each is kept in memory."""
CHECK_OUTPUT = "check_output"
"""The key of `data` with the last line of a failed health check. It is confidential, so only the event file has it."""
EARLIER_OUTPUT = ("earlier_output",)
"""As the kinds of `requests.PastEvents`, this asks for an `EarlierOutput` in place of a page."""
RECENT_MAX = 1_000
"""Events that a node keeps in memory for late subscribers, not counting the periodic kinds."""


class Event(msgspec.Struct, frozen=True):
    """One event of one node."""

    v: int
    """Version of this record; 1."""
    cluster: str
    """Name of the cluster."""
    node: NodeId
    boot_id: str
    """Identifies the run of the process: 16 hexadecimal digits."""
    seq: int
    """Number of the event within its `boot_id`, from 1."""
    wall_ms: int
    """Milliseconds since 1970 by the node's own clock; only for information."""
    term: int
    """The node's term at that time."""
    role: str | None
    """The node's role at that time."""
    kind: str
    data: dict[str, Any]

    @property
    def topic(self) -> bytes:
        """The value that subscribers filter by: ``node/kind``."""
        return f"{self.node}/{self.kind}".encode()


class EarlierLine(msgspec.Struct, frozen=True, array_like=True):
    """A line that a hook has printed; `event` is its key under ``hooks``."""

    at_ms: int
    event: str
    text: str


class EarlierOutput(msgspec.Struct, frozen=True):
    """The last lines that the user's hooks have printed before the node's process started, oldest first."""

    lines: list[EarlierLine] = []
    is_whole: bool = False
    """Whether no earlier line is missing."""


def redacted(event: Event) -> Event:
    """Return the event as a key below the role ``read`` may see it."""
    if CHECK_OUTPUT not in event.data:
        return event
    return msgspec.structs.replace(event, data={key: each for key, each in event.data.items() if key != CHECK_OUTPUT})


_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Event).decode
as_json = msgspec.json.Encoder(enc_hook=repr).encode
"""Return the whole record as one line of JSON, without a newline."""
_read_json = msgspec.json.Decoder(Event).decode


def encode(event: Event) -> list[bytes]:
    """Return the frames to publish: topic and body."""
    return [event.topic, _encode(event)]


def decode(frames: list[bytes]) -> Event:
    """Decode the frames of a SUB socket; raises `ProtocolError` if they are invalid."""
    if len(frames) != 2:  # noqa: PLR2004
        raise ProtocolError(f"an event of {len(frames)} frames")
    try:
        return _decode(frames[1])
    except (msgspec.MsgspecError, UnicodeDecodeError, ValueError, RecursionError) as error:
        raise ProtocolError(f"not an event: {error}") from error


def read_json(line: bytes) -> Event:
    """Decode a line that `as_json` returned; raises `ProtocolError` if it is invalid."""
    try:
        return _read_json(line)
    except (msgspec.MsgspecError, UnicodeDecodeError, ValueError, RecursionError) as error:
        raise ProtocolError(f"not an event: {error}") from error


def read_lines(lines: Iterable[bytes]) -> Iterator[Event]:
    """Yield the events in the lines of a file, leaving out lines that a crash or a full disk has damaged."""
    for line in lines:
        with suppress(ProtocolError):
            yield read_json(line)


class Publisher:
    """Numbers events and passes them to `emit`; keeps the newest for late subscribers.

    `emit` gets every event, `redacted`, and `record` those for the event file. Both are called in order, and must not
    block. `has_audience` returns whether any receiver wants a kind of event.
    """

    def __init__(
        self,
        cluster: str,
        node: NodeId,
        boot_id: int,
        wall_ms: Callable[[], int],
        emit: Callable[[Event], None],
        *,
        has_audience: Callable[[str], bool] = lambda kind: True,
        record: Callable[[Event], None] = lambda event: None,
    ) -> None:
        self._cluster = cluster
        self._node = node
        self._boot_id = f"{boot_id:016x}"
        self._wall_ms = wall_ms
        self._emit = emit
        self._has_audience = has_audience
        self._record = record
        self._seq = 0
        self.term = 0
        """Term and role of the next event; the replica keeps them up to date."""
        self.role: str | None = None
        self._recent: deque[Callable[[], Event]] = deque(maxlen=RECENT_MAX)
        """The newest events that are not periodic, oldest first.

        Each is kept as a function, so that its data is built only if a subscriber asks for it.
        """
        self._hooks: deque[Callable[[], Event]] = deque(maxlen=RECENT_MAX)
        """The newest `hook` events once more, so that the entries of a busy store do not displace the job's output."""
        self._newest: dict[str, Callable[[], Event]] = {}
        """The newest event of each periodic kind."""

    def publish(self, body: Body, *, nulls: Iterable[str] = ()) -> None:
        """Create the next event and emit it. Its data also has the keys of `nulls`, with the value None."""
        is_output = isinstance(body, HookEvent) and body.state == HookState.OUTPUT  # The node's log file has it.
        self._publish(KIND_OF[type(body)], lambda: data_of(body) | dict.fromkeys(nulls), may_record=not is_output)

    def publish_made[Made: Body](self, struct: type[Made], make: Callable[[], Made]) -> None:
        """Do the same as `publish`, but create the body only if it is needed, now or later."""
        self._publish(KIND_OF[struct], lambda: data_of(make()), may_record=True)

    def _publish(self, kind: str, make: Callable[[], dict[str, Any]], *, may_record: bool) -> None:
        """Give an event its number, keep it in memory, and record and emit it as needed.

        `make` builds its data. If neither a subscriber nor the event file wants the event, that is put off until
        `recent` is asked for it.
        """
        self._seq += 1
        # All fields of the `Event` but its data. The first is the version of the record.
        head = (1, self._cluster, self._node, self._boot_id, self._seq, self._wall_ms(), self.term, self.role, kind)
        has_audience = self._has_audience(kind)
        if not has_audience and kind not in RECORDED:
            self._keep(kind, lambda: Event(*head, make()))
            return
        event = Event(*head, make())
        public = redacted(event)
        self._keep(kind, lambda: public)
        if kind == "hook":
            self._hooks.append(lambda: public)
        if may_record and kind in RECORDED:
            self._record(event)
        if has_audience:
            self._emit(public)

    def recent(self, count: int, *, only_hooks: bool = False) -> Iterable[Event]:
        """Return the newest `count` events in memory, oldest first."""
        if count <= 0:
            return []
        source = self._hooks if only_hooks else self._recent
        kept = [make() for make in (*list(source)[-count:], *self._newest.values())]
        return sorted(kept, key=lambda event: event.seq)[-count:]

    def _keep(self, kind: str, event: Callable[[], Event]) -> None:
        if kind in PERIODIC:
            self._newest[kind] = event
        else:
            self._recent.append(event)
