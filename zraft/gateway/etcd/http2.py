"""HTTP/2 in the gateway's own event loop: connections, their streams, and their limits. Only this module imports ngh2.

libnghttp2 implements the protocol, and limits floods of frames. What this relies on, from the source of ngh2 0.3:

* Only `receive_data` and `data_to_send` make events or close streams. So the events are handled right after each.
* After `ConnectionClosed` or a fatal error, every method raises.
* It keeps the count of a stream's unacknowledged bytes after the stream has closed. So every byte is acknowledged.
* `send_data` keeps bytes without a copy, and `queued_body_size` says how many have not left.
* It always checks the pseudo-headers, and has no option against that; see `authority`.
* A reset overtakes what is queued for its stream. So the reset that stops a request waits until the trailers have left.
"""

import asyncio
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

import ngh2

from zraft.gateway.accepted import Accepted
from zraft.gateway.budget import UNCOUNTED_BYTES, Budget, Room
from zraft.gateway.etcd.authority import AuthorityFilter

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
STREAMS_PER_CONNECTION_MAX = 2_000
"""A client with more calls and streams on one connection waits until some have ended."""
HEADERS_BYTES_MAX = 64 << 10
ARRIVED_BYTES_MAX = 128 << 20
"""The size of all requests that have not been read yet."""
RESETS = 5_000, 500
"""How many streams a client may reset in a burst, and per second. Beyond that it gets a GOAWAY."""
GREETING_S = 10.0
"""How long a new client may take to send its SETTINGS."""
IDLE_S = 300.0
"""How long a connection may have no stream."""
QUIET_S = 120.0
"""A client that has sent nothing for this long gets a ping."""
PING_S = 60.0
"""How long the answer to that ping may take."""
UNREAD_S = 180.0
"""How long a client may read nothing while data waits for it."""
_CLEANUP_S = 0.5
"""How long a cancelled call may take at shutdown, so that it can leave the queue of a lock."""
_STREAM_WINDOW = 128 << 10
_CONNECTION_WINDOW = 1 << 30
"""More than twice the windows of all streams, so that a stream which is not read holds up no other."""
_SLICE_BYTES = 64 << 10
"""So much is written at a time. After reading as much, a connection lets the others have their turn."""
_INTERLEAVED = ngh2.Priority(3, incremental=True)
"""The priority of a long answer. By default, the later streams of its connection would wait for its end."""
_ERRORS = ngh2.NGH2Error, ValueError
"""ngh2 raises the second for too many settings."""
Headers = Sequence[tuple[bytes, bytes]]
Serve = Callable[["Stream", Headers], Coroutine[Any, Any, None] | None]
"""Returns the work for a new stream; None if it has answered already."""


class Overflow(Exception):
    """A request was dropped, since the gateway holds too many."""


class Http2Server:
    """What the connections of one gateway share.

    Attributes
    ----------
    streams : int
        How many are open.
    """

    def __init__(self, serve: Serve, budget: Budget) -> None:
        self.serve = serve
        self.budget = budget
        self.connections: set[_Connection] = set()
        self.tasks: set[asyncio.Task[None]] = set()
        """The tasks that were cancelled with their streams, until they have cleaned up."""
        self.streams = 0
        self.arrived_bytes = 0
        self.has_shrunk = asyncio.Event()
        """Set when a connection ends."""

    def take_over(self, transport: Accepted, first: bytes) -> None:
        """Take a connection over from HTTP/1.1. `first` is what has arrived so far."""
        connection = _Connection(self, transport)
        transport.set_protocol(connection)
        transport.gathers = False  # `_flush` writes only once in each turn.
        transport.unread_s = UNREAD_S
        transport.on_look = connection.look
        connection.data_received(first)

    def go_away(self) -> None:
        """Tell all clients to begin no further stream. Each connection ends with its last one."""
        for connection in [*self.connections]:
            connection.go_away()

    def abort(self) -> None:
        """End all connections at once."""
        for connection in [*self.connections]:
            connection.abort()

    async def wait_ended(self) -> None:
        """Wait until no connection is left, and the work of their streams has ended."""
        while self.connections:
            self.has_shrunk.clear()
            await self.has_shrunk.wait()
        if self.tasks:
            await asyncio.wait(self.tasks, timeout=_CLEANUP_S)


class _Connection(asyncio.Protocol):
    """One HTTP/2 connection: passes bytes between its transport and ngh2, and owns its streams.

    Incoming bytes go to ngh2 at once, and its events then create, feed and close the streams. Every outgoing
    operation goes through `order`, which queues frames in ngh2 and schedules `_flush`. That writes one slice for
    each turn of the event loop, until nothing is left or the transport pauses it. `look` checks the timeouts once a
    second.
    """

    def __init__(self, server: Http2Server, transport: Accepted) -> None:
        self.server = server
        self.transport = transport
        self.loop = asyncio.get_running_loop()
        host, port, *_ = transport.get_extra_info("sockname") or ("", 0)
        self.reached_at = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        self.certificate = transport.get_extra_info("peercert")
        self.streams: dict[int, Stream] = {}
        self.watched: set[Stream] = set()
        """The streams that must learn when their answer has been sent; see `Stream.check_sent`."""
        self._filter = AuthorityFilter(len(PREFACE))
        self._is_flush_due = False
        self._is_paused = False
        """Whether the transport's buffer is full, so that nothing may be written."""
        # For the timeouts: whether the client has sent its SETTINGS, and whether a ping is unanswered.
        self._has_settings = False
        self._has_pinged = False
        # When the client last gave a sign of life, when it last had a stream, and when it connected.
        self._heard_at = self._busy_at = self._began_at = time.monotonic()
        limits = ngh2.Configuration(
            auto_window_update=False, max_inbound_header_list_size=HEADERS_BYTES_MAX, stream_reset_rate_limit=RESETS
        )
        self.h2 = ngh2.Connection(ngh2.Role.SERVER, limits)
        self.h2.initiate_connection(
            {
                ngh2.Setting.MAX_CONCURRENT_STREAMS: STREAMS_PER_CONNECTION_MAX,
                ngh2.Setting.MAX_HEADER_LIST_SIZE: HEADERS_BYTES_MAX,
                ngh2.Setting.INITIAL_WINDOW_SIZE: _STREAM_WINDOW,
                ngh2.Setting.NO_RFC7540_PRIORITIES: 1,
            }
        )
        self.h2.set_local_window_size(_CONNECTION_WINDOW)
        server.connections.add(self)

    def data_received(self, data: bytes) -> None:
        if self.transport.is_closing():
            return
        self._heard_at = time.monotonic()
        self._has_pinged = False
        try:
            self.h2.receive_data(data if self._filter.is_needless else self._filter.filtered(data))
            begun = self._handle_events()
        except _ERRORS:
            self.abort()
            return
        for stream, headers in begun:
            if stream.is_open and (work := self.server.serve(stream, headers)) is not None:
                stream.task = self.loop.create_task(work)
        self.flush_soon()
        # Stop reading for one turn of the event loop, so that other connections are served too.
        if len(data) >= _SLICE_BYTES:
            self.transport.pause_reading()
            self.loop.call_soon(self.transport.resume_reading)

    def _handle_events(self) -> list[tuple[Stream, Headers]]:
        """Return the streams that have begun. Their work starts later, so one that is reset at once costs little."""
        begun: list[tuple[Stream, Headers]] = []
        events = self.h2.events()
        if events and type(events[-1]) is ngh2.ConnectionClosed:
            self._close_streams()
            self.transport.close()
            return begun
        for event in events:
            if type(event) is ngh2.RequestReceived:
                stream = self.streams[event.stream_id] = Stream(self, event.stream_id, has_ended=event.end_stream)
                self._busy_at = self._heard_at
                begun.append((stream, event.headers))
            elif type(event) is ngh2.DataReceived:
                self._pass_on(event)
            elif type(event) is ngh2.StreamClosed and event.stream_id in self.streams:
                self.streams[event.stream_id].close()
            elif type(event) is ngh2.TrailersReceived and event.stream_id in self.streams:
                self.streams[event.stream_id].add(b"", has_ended=True)
            elif type(event) is ngh2.SettingsReceived:
                self._has_settings = True
        return begun

    def _pass_on(self, event: ngh2.DataReceived) -> None:
        """Give received data to its stream. If the stream has closed, only acknowledge the data."""
        if (stream := self.streams.get(event.stream_id)) is not None:
            stream.add(event.data, has_ended=event.end_stream)
        else:
            self.h2.acknowledge_received_data(len(event.data), event.stream_id)

    def order(self, method: Callable[..., object], *arguments: Any, **named: Any) -> None:
        """Call a method of `h2`, and schedule a flush of the frames that it produces."""
        if self.transport.is_closing():
            return
        try:
            method(*arguments, **named)
        except _ERRORS:  # The client has broken the protocol just before.
            self.abort()
        else:
            self.flush_soon()

    def flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self.loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._is_flush_due = False
        if self._is_paused or self.transport.is_closing():
            return
        try:
            data = self.h2.data_to_send(_SLICE_BYTES)
            self.transport.write(data)
            self._handle_events()
            if len(data) == _SLICE_BYTES:
                self.flush_soon()
            for stream in [*self.watched]:
                stream.check_sent(is_all_out=len(data) < _SLICE_BYTES)
        except _ERRORS:
            self.abort()

    def pause_writing(self) -> None:
        self._is_paused = True

    def resume_writing(self) -> None:
        self._is_paused = False
        self._heard_at = time.monotonic()  # The client has read, so it is alive.
        self.flush_soon()

    def look(self, now: float) -> None:
        """Check the timeouts. The transport checks the one for a client that does not read."""
        if self.streams:
            self._busy_at = now
        if self._is_paused:
            return
        is_greeting_late = not self._has_settings and now >= self._began_at + GREETING_S
        if is_greeting_late or now >= self._heard_at + QUIET_S + PING_S:
            self.abort()
        elif now >= self._busy_at + IDLE_S:
            self.go_away()
        elif now >= self._heard_at + QUIET_S and not self._has_pinged:
            self._has_pinged = True
            self.order(self.h2.ping)

    def go_away(self) -> None:
        self.order(self.h2.send_goaway)

    def abort(self) -> None:
        self.transport.abort()
        self._close_streams()

    def connection_lost(self, exc: Exception | None) -> None:
        self.server.connections.discard(self)
        self.server.has_shrunk.set()
        self._close_streams()

    def _close_streams(self) -> None:
        for stream in [*self.streams.values()]:
            stream.close()


class Stream:
    """One request and its answer; also a `budget.Outlet`.

    Once it has closed, its task is cancelled and nothing is sent.

    The connection puts the request's bytes into `arrived` with `add`. The task that serves the stream waits for them
    with `fill`, and removes them with `consume`. The client may send more only as bytes are *acknowledged* (flow
    control).

    The task answers with `send`, and ends with `finish`. The stream is then *finished*, but stays open until ngh2
    has sent all of the answer. `close` comes last, or at any time if the client resets the stream.

    Attributes
    ----------
    arrived : bytearray
        The bytes of the request that have arrived, and were not consumed yet.
    room : Room
        The answer's reservation in the memory budget. It is released when the answer is sent, or the stream closes.
    may_be_repeated : bool
        Whether a client that is cut off should simply begin again.
    """

    def __init__(self, connection: _Connection, number: int, *, has_ended: bool) -> None:
        self._connection = connection
        self._h2 = connection.h2
        self._number = number
        self._has_ended = has_ended
        """Whether the client has sent all of its request."""
        self.reached_at = connection.reached_at
        self.certificate = connection.certificate
        self.refusal = connection.transport.refusal
        self.task: asyncio.Task[None] | None = None
        self.room = Room(connection.server.budget, self)
        self.arrived = bytearray()
        self.is_open = True
        self.has_answered = False
        """Whether the headers of the answer have been queued."""
        self.may_be_repeated = False
        self._is_finished = False
        """Whether `finish` has been called."""
        self._has_overflowed = False
        """Whether the request is dropped, because all unread requests together exceed `ARRIVED_BYTES_MAX`."""
        self._unacknowledged = 0
        """How many received bytes still count against the client's flow control window."""
        self._unsent = 0
        """The value of `unsent` at the last check. It stays 0 for an answer of up to `UNCOUNTED_BYTES`."""
        self._progress_at = 0.0
        """When `_unsent` last changed."""
        self._more: asyncio.Future[None] | None = None
        """Wakes `fill` when more of the request arrives."""
        self._sent: asyncio.Future[None] | None = None
        """Wakes `wait_sent`."""
        connection.server.streams += 1

    # -- the request ---------------------------------------------------------------------------------------------------

    def add(self, data: bytes, *, has_ended: bool) -> None:
        """Take what has arrived."""
        server = self._connection.server
        self.arrived += data
        self._unacknowledged += len(data)
        self._has_ended = has_ended
        server.arrived_bytes += len(data)
        if server.arrived_bytes > ARRIVED_BYTES_MAX and len(self.arrived) > UNCOUNTED_BYTES:
            self._has_overflowed = True
        if self._has_overflowed or self._is_finished:
            self.consume(len(self.arrived))
        _wake(self._more)

    async def fill(self, size: int, silence_s: float | None) -> bool:
        """Wait until `arrived` has so many bytes; return False if the request ends before.

        Raises
        ------
        Overflow
            The request was dropped.
        TimeoutError
            Nothing has arrived for `silence_s`.
        """
        while len(self.arrived) < size:
            if self._has_overflowed:
                raise Overflow
            if self._has_ended:
                return False
            self._acknowledge(self._unacknowledged)  # All that has arrived is part of the wanted bytes.
            self._more = self._connection.loop.create_future()
            async with asyncio.timeout(silence_s):
                await self._more
        return True

    def consume(self, size: int) -> None:
        """Remove the first bytes of `arrived`, and let the client send as many more."""
        del self.arrived[:size]
        self._connection.server.arrived_bytes -= size
        self._acknowledge(self._unacknowledged - len(self.arrived))

    def _acknowledge(self, size: int) -> None:
        if size > 0:
            self._unacknowledged -= size
            self._connection.order(self._h2.acknowledge_received_data, size, self._number)

    # -- the answer ----------------------------------------------------------------------------------------------------

    @property
    def unsent(self) -> int:
        """How many bytes of the body are still queued in ngh2."""
        return self._h2.queued_body_size(self._number)

    def send(self, headers: Headers, parts: Iterable[bytes]) -> None:
        """Add to the body; send the headers before its first part."""
        if self.is_open:
            self._connection.order(self._send, headers, parts)
        if self.is_open and (unsent := self.unsent) > UNCOUNTED_BYTES:
            self._unsent = unsent
            self._progress_at = time.monotonic()
            self._connection.watched.add(self)
            self._connection.order(self._h2.set_stream_priority, self._number, _INTERLEAVED, ignore_client_signal=True)

    def _send(self, headers: Headers, parts: Iterable[bytes]) -> None:
        if not self.has_answered:
            self.has_answered = True
            self._h2.send_response(self._number, headers)
        for part in parts:
            self._h2.send_data(self._number, part)

    async def wait_sent(self) -> None:
        """Wait until the body is sent. Return at once if no more than `UNCOUNTED_BYTES` were queued."""
        if self._unsent:
            self._sent = self._connection.loop.create_future()
            await self._sent

    def finish(self, headers: Headers) -> None:
        """End the answer: with trailers after a body, and otherwise with its only headers."""
        if not self.is_open:
            return
        self._is_finished = True
        self.task = None
        if self.arrived:
            self.consume(len(self.arrived))
        if not self._unsent:
            self.room.release()
        if not self._has_ended:  # The client is still sending; `check_sent` stops that once the answer is out.
            self._connection.watched.add(self)
        if self.has_answered:
            self._connection.order(self._h2.send_trailers, self._number, headers)
        else:
            self._connection.order(self._h2.send_response, self._number, headers, end_stream=True)

    def check_sent(self, *, is_all_out: bool) -> None:
        """Record how much of the answer is sent, and reset a finished stream once all of it is.

        `is_all_out` says that ngh2 has nothing more to send, except what flow control holds back.
        """
        unsent = self.unsent
        if unsent < self._unsent:
            self._unsent = unsent
            self._progress_at = time.monotonic()
            if not unsent:
                self.room.release()
                _wake(self._sent)
        if unsent or not self.is_open:
            return
        if not self._is_finished:
            self._connection.watched.discard(self)
        # A closed flow control window may still hold the trailers back, and the reset would overtake them.
        elif is_all_out and not (self.has_answered and self._is_window_closed):
            self._reset(ngh2.ErrorCode.NO_ERROR)

    @property
    def _is_window_closed(self) -> bool:
        return min(self._h2.remote_window_size, self._h2.stream_remote_window_size(self._number)) <= 0

    def stalled_s(self) -> float:
        """Return for how long the client has read none of the data that waits for it."""
        return time.monotonic() - self._progress_at if self._unsent else 0.0

    def cut_off(self) -> None:
        """Reset the stream. Clients of gRPC take these codes for "unavailable" and "resource exhausted"."""
        if self._connection.transport.stalled_s():  # The reset could not be sent, so the memory would stay in use.
            self._connection.abort()
        self._reset(ngh2.ErrorCode.REFUSED_STREAM if self.may_be_repeated else ngh2.ErrorCode.ENHANCE_YOUR_CALM)

    def _reset(self, code: ngh2.ErrorCode) -> None:
        if self.is_open:
            self._connection.order(self._h2.reset_stream, self._number, code)
            self.close()

    def close(self) -> None:
        """Cancel the stream's task, and release all that it holds."""
        if not self.is_open:
            return
        connection = self._connection
        self.is_open = False
        del connection.streams[self._number]
        connection.watched.discard(self)
        connection.server.streams -= 1
        if self.arrived:
            self.consume(len(self.arrived))
        self.room.release()
        self.room.outlet = connection.transport  # Breaks the cycle of stream and room, so both are freed at once.
        task = self.task
        self.task = None
        if task is not None and task.cancel():
            connection.server.tasks.add(task)
            task.add_done_callback(connection.server.tasks.remove)


def _wake(waiter: asyncio.Future[None] | None) -> None:
    if waiter is not None and not waiter.done():
        waiter.set_result(None)
