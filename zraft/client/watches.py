"""Watches: what changes in the key-value store, in order, without a gap and without a repetition.

All watches of a client share one connection to one node, and one query that waits there (`replica.watches`). If the node
vanishes or hears no leader, the query goes to another one, and begins where the last answer ended. A program that reads
slowly costs its node nothing: while too much waits to be read, its watch is left out of the query, and gets the rest from
the history of the store later.
"""

import math
import os
import threading
import time
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import Self

import msgspec
import zmq

from zraft.client.topology import Topology
from zraft.errors import Compacted, ProtocolError, Unavailable
from zraft.linux import is_readable
from zraft.machines.kv import commands
from zraft.machines.kv.commands import CHANGES, Change, KeyValue, News
from zraft.wire.codec import REPLY_KINDS, Codec, new_boot_id
from zraft.wire.link import FIRST_ANSWER_MAX_S, ROUND_TRIP_MAX_S, Link
from zraft.wire.requests import From, Outcome, Queries, Reply
from zraft.wire.sockets import Context, receive, send

SILENCE_S = 7.0
"""A node answers within 5 s, also if there is nothing new. One that is silent for longer is left."""
AGAIN_S = 0.1
"""How long to wait before the next node is asked, after all have failed."""
SETTLE_S, SETTLE_MAX_S = 0.002, 0.05
"""A program that begins many watches at once needs one query for all: so long to wait for the next one, and in all."""
QUERY_BYTES_MAX = 1 << 20
"""The keys of a query have so many bytes at most."""
BEHIND_MAX, BEHIND_BYTES_MAX = 10_000, 16 << 20
"""So many changes, or changes of this size, may wait to be read; then a watch pauses until half of them are."""
_encode = commands.encode


class Watch:
    """The changes of a range of keys, as an iterator that waits for the next one; close it when it is done.

    Attributes
    ----------
    on_change : callable or None
        Called by another thread whenever `take` has something new to say; it must be short.
    """

    def __init__(self, watcher: "Watcher", start: bytes, end: bytes, first: int, *, previous: bool) -> None:
        self._watcher = watcher
        self.start, self.end, self.previous = start, end, previous
        self.next = first
        """The first revision whose changes have not arrived yet."""
        self.on_change: Callable[[], None] | None = None
        self._waiting: deque[Change] = deque()
        self._waiting_bytes = 0
        self._changed = threading.Condition()
        self._failure: Exception | None = None
        self.is_closed = False
        """Whether nothing more will come."""
        self.is_full = False
        """Whether too many changes wait to be read."""

    def __iter__(self) -> Iterator[Change]:
        return self

    def __next__(self) -> Change:
        """Wait for the next change.

        Raises
        ------
        StopIteration
            The watch or its client was closed.
        Compacted
            The store no longer knows the next changes.
        """
        change = self.take(None)
        if change is None:
            raise StopIteration
        return change

    def take(self, timeout_s: float | None) -> Change | None:
        """Return the next change, or None if there is none in time; raises `Compacted` as ``next`` does."""
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self.is_closed, timeout_s)
            if not self._waiting:
                if self._failure is not None:
                    raise self._failure
                return None
            change = self._waiting.popleft()
            self._waiting_bytes -= _size(change)
            resumes = self.is_full and 2 * self._fullness() <= 1
            self.is_full = self.is_full and not resumes
        if resumes:
            self._watcher.wake()
        return change

    def close(self) -> None:
        """Stop watching; what has not been read is forgotten."""
        self._watcher.remove(self)
        with self._changed:  # In one step: another thread may be about to add something.
            self._waiting.clear()
            self.end_with(None)

    def begin_with(self, entries: list[KeyValue]) -> None:
        """Return these entries first, as if they had just been written."""
        with self._changed:
            self._waiting.extendleft(Change(entry, False, None) for entry in reversed(entries))
            self._waiting_bytes = sum(map(_size, self._waiting))
            self._tell()

    def add(self, changes: list[Change], next_revision: int) -> None:
        """Take in what the node has told, unless this watch is closed; called by the thread of the `Watcher`."""
        own = [
            change
            for change in changes
            if change.entry.mod_revision >= self.next
            and self.start <= change.entry.key
            and (change.entry.key < self.end or not self.end)
        ]
        if not self.previous:  # Another watch may have asked for them.
            own = [Change(change.entry, change.removed, None) if change.previous else change for change in own]
        with self._changed:
            if self.is_closed:
                return
            self._waiting.extend(own)
            self._waiting_bytes += sum(map(_size, own))
            self.next = max(self.next, next_revision)
            self.is_full = self.is_full or self._fullness() > 1
            if own:
                self._tell()

    def end_with(self, failure: Exception | None) -> None:
        """End the iteration once everything is read, with an error if there is one."""
        with self._changed:
            if not self.is_closed:
                self._failure, self.is_closed = failure, True
                self._tell()

    def _fullness(self) -> float:
        """Return how much waits to be read; 1 is the limit."""
        return max(len(self._waiting) / BEHIND_MAX, self._waiting_bytes / BEHIND_BYTES_MAX)

    def _tell(self) -> None:
        self._changed.notify_all()
        if self.on_change is not None:
            self.on_change()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def _size(change: Change) -> int:
    return len(change.entry.key) + len(change.entry.value) + (len(change.previous.value) if change.previous else 0)


class Watcher:
    """All watches of one client, and the thread that asks for their changes.

    Parameters
    ----------
    topology
        Returns what is known of the cluster; None if nothing is.
    """

    def __init__(self, topology: Callable[[], Topology | None]) -> None:
        self._topology = topology
        self._watches: weakref.WeakSet[Watch] = weakref.WeakSet()
        """One that the program has forgotten, as in a loop that it has left, vanishes from here."""
        self._lock = threading.Lock()
        self._bell = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._thread: threading.Thread | None = None
        self._is_closed = False
        self._pid = os.getpid()

    @property
    def is_in_use(self) -> bool:
        """Whether there have been watches in this process."""
        return self._thread is not None and self._pid == os.getpid()

    def watch(self, start: bytes, end: bytes, first: int, *, previous: bool) -> Watch:
        """Watch a range of keys from revision `first` on; an empty `end` is the end of all keys."""
        if self._pid != os.getpid():
            raise Unavailable(
                f"this client belongs to process {self._pid}, which forked; open another one in the child"
            )
        made = Watch(self, start, end, first, previous=previous)
        with self._lock:
            if self._is_closed:
                raise Unavailable("this client is closed; open another one")
            self._watches.add(made)
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="zraft-watches", daemon=True)
                self._thread.start()
        self.wake()
        return made

    def remove(self, watch: Watch) -> None:
        """Forget a watch."""
        with self._lock:
            self._watches.discard(watch)

    def wake(self) -> None:
        """Have the thread look at the watches again."""
        with self._lock:
            if not self._is_closed:
                os.eventfd_write(self._bell, 1)

    def close(self) -> None:
        """End all watches."""
        with self._lock:
            if self._is_closed:
                return
            self._is_closed = True
            os.eventfd_write(self._bell, 1)
            watches, thread = [*self._watches], self._thread
        if thread is not None:
            thread.join()
        for watch in watches:
            watch.end_with(None)
        os.close(self._bell)

    # -- the thread ------------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        context: Context = zmq.Context()
        conversation: _Conversation | None = None
        turn = 0
        watches: list[Watch] = []
        while not self._is_closed:
            watches.clear()  # Those that the program has forgotten vanish now.
            with self._lock:
                watches = [watch for watch in self._watches if not watch.is_full]
            topology = self._topology()
            if not watches or topology is None:
                self._sleep(None if topology is not None else AGAIN_S)
                continue
            if conversation is None:
                endpoints = [*topology.endpoints.values()]
                conversation = _Conversation(context, endpoints[turn % len(endpoints)], topology.cluster_id, self._bell)
            if not conversation.ask(watches, self._end):
                conversation.close()
                conversation, turn = None, turn + 1
                if not turn % len(topology.endpoints):
                    self._sleep(AGAIN_S)
        if conversation is not None:
            conversation.close()
        context.destroy(linger=0)

    def _end(self, watch: Watch, first: int) -> None:
        """End a watch whose next changes are forgotten; `first` is the oldest revision that is known."""
        self.remove(watch)
        watch.end_with(
            Compacted(f"the changes before revision {first} are no longer known; read the keys again", first)
        )

    def _sleep(self, timeout_s: float | None) -> None:
        if is_readable(self._bell, timeout_s):
            _hear(self._bell)


class _Conversation:
    """Questions to one node, and its answers.

    Parameters
    ----------
    context, endpoint, cluster_id
        Where to connect.
    bell
        A descriptor that is readable when the question must change.
    """

    def __init__(self, context: Context, endpoint: str, cluster_id: int, bell: int) -> None:
        self._link = Link(context, endpoint)
        self._codec = Codec(cluster_id, f"watch-{os.getpid()}", new_boot_id())
        self._bell = bell
        self._number = 0
        self._asked: dict[int, list[Watch]] = {}
        """The watches of each query that is not answered yet."""

    def ask(self, watches: list[Watch], end: Callable[[Watch, int], None]) -> bool:
        """Ask for the next changes and pass them on; return False if another node should be asked."""
        query = commands.Watch(
            min(watch.next for watch in watches),
            widened(merged([(watch.start, watch.end) for watch in watches])),
            any(watch.previous for watch in watches),
        )
        parts: list[Change] = []
        try:
            while (news := self._news(query, watches, end, may_leave=not parts)) is not None and news.part:
                parts += news.part
                query = commands.WatchRest(news.next, query.ranges, query.previous, len(parts))
        except (Unavailable, ProtocolError):
            return False
        if news is not None:
            _pass_on(msgspec.structs.replace(news, changes=parts + news.changes), watches, end)
        return True

    def _news(
        self, query: commands.Watch, watches: list[Watch], end: Callable[[Watch, int], None], *, may_leave: bool
    ) -> News | None:
        """Return the answer to a query; None if it `may_leave` the query for a new one, and the bell asks for that."""
        self._number += 1
        if not self._send(self._codec.encode(Queries(self._number, CHANGES, [_encode(query)], From.STALE))):
            raise Unavailable("the node is not connected")
        self._asked[self._number] = [*watches]
        while (ready := self._wait(may_leave)) or self._link.is_transferring():
            if self._link.socket in ready:
                reply: Reply = self._codec.decode(receive(self._link.socket), REPLY_KINDS).message
                asked = self._asked.pop(reply.id, [])
                if reply.id == self._number:
                    return _read_news(reply)
                # It says how far the watches of a replaced query have come. Without that, a compaction would end them.
                _pass_on(_read_news(reply), asked, end)
            elif self._link.monitor in ready and self._link.take_reports():
                break
            elif self._bell in ready:
                _hear(self._bell)
                return None
        raise Unavailable("the node does not answer")

    def _send(self, frames: list[bytes]) -> bool:
        """Send a question once there is a connection; return False if the node stays silent instead."""
        until, left_s = time.monotonic() + FIRST_ANSWER_MAX_S, ROUND_TRIP_MAX_S
        while left_s and not self._link.socket.poll(math.ceil(left_s * 1_000), zmq.POLLOUT):
            left_s = self._link.until_silent_s() if time.monotonic() < until else 0.0
        try:
            send(self._link.socket, frames)
        except zmq.Again:
            return False
        return True

    def _wait(self, hears_bell: bool) -> dict[object, int]:
        poller = zmq.Poller()
        for source in (self._link.socket, self._link.monitor, *[self._bell] * hears_bell):
            poller.register(source, zmq.POLLIN)
        return dict(poller.poll(math.ceil(SILENCE_S * 1_000)))

    def close(self) -> None:
        """Close the connection."""
        self._link.close()


def _hear(bell: int) -> None:
    """Read the bell until it is silent for a moment."""
    until = time.monotonic() + SETTLE_MAX_S
    while time.monotonic() < until and is_readable(bell, SETTLE_S):
        os.eventfd_read(bell)


def _read_news(reply: Reply) -> News:
    if reply.outcome != Outcome.DONE:
        raise Unavailable(reply.message)
    try:
        news: News = commands.decode_news(reply.result[0][1:])
    except (msgspec.MsgspecError, TypeError, IndexError) as error:
        raise ProtocolError(f"not an answer to a watch: {error}") from error
    return news


def _pass_on(news: News, watches: list[Watch], end: Callable[[Watch, int], None]) -> None:
    """Give an answer to the watches for which it was asked."""
    if news.part:
        return  # Of a query that was replaced.
    for watch in watches:
        if watch.next < news.compacted:
            end(watch, news.compacted)
        elif not news.compacted:
            watch.add(news.changes, news.next)


def merged(ranges: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Return the same keys as ranges in order that do not overlap. An empty end is the end of all keys."""
    found: list[tuple[bytes, bytes]] = []
    for start, end in sorted(ranges):
        if found and (not found[-1][1] or start <= found[-1][1]):
            before, last = found[-1]
            found[-1] = before, b"" if not last or not end else max(last, end)
        else:
            found.append((start, end))
    return found


def widened(ranges: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Return ranges that have all these keys, and are few enough for one query.

    They also have keys from between. Each watch picks out its own changes.
    """
    while len(ranges) > commands.CHANGES_MAX or sum(len(start) + len(end) for start, end in ranges) > QUERY_BYTES_MAX:
        ranges = [
            (start, ranges[min(at + 1, len(ranges) - 1)][1]) for at, (start, _) in enumerate(ranges) if not at % 2
        ]
    return ranges
