"""Watches: what changes in the key-value store, in order, without a gap and without a repetition.

All watches of a client share one connection to one node, and one query that waits there (`replica.requests.watches`).
If the node vanishes or hears no leader, the query goes to another one, and begins where the last answer ended. A
program that reads slowly costs its node nothing: while too much waits to be read, its watch is left out of the query,
and gets the rest from the history of the store later.

Watches that are behind catch up with a second connection and query (`watching.watch_lanes`).

The cost of a change depends on the watches that it concerns: an index finds them, and all others only share the
progress of their `_Group`.

`WatchQueries` has the logic, and uses no thread, socket or clock. `watching.watcher` drives it with threads, and the
simulator in virtual time. Both pass the changes on to a `Watch`, in which only a reader waits.

A query is a *long poll*: the node answers when it has changes, or when a newer query *replaces* it. The answer is
called `News`. If one revision has too many changes for an answer, it comes in several *parts*.
"""

import threading
import weakref
from collections import deque
from collections.abc import Callable, Container, Iterator
from functools import partial
from types import TracebackType
from typing import NamedTuple, Protocol, Self

import msgspec

from zraft.client.calls.call import Call
from zraft.client.calls.operations import Program, operation
from zraft.errors import Compacted, ProtocolError, Unavailable
from zraft.machines.kv import commands
from zraft.machines.kv.commands import CHANGES, MACHINE, Change, KeyValue, News
from zraft.machines.kv.range_index import RangeIndex, merged, stem_of
from zraft.system.host import this_process, wait_hearing_signals
from zraft.wire.requests import From, Outcome, Queries, Reply, denial

SILENCE_S = 7.0
"""The timeout after which watches fail over to another node. A node answers within 5 s even without changes."""
QUERY_BYTES_MAX = 1 << 20
"""The maximum total size of the range keys in one watch query."""
BEHIND_MAX = 10_000
"""The number of unread changes above which a watch pauses, until it is down to half of this and of the next limit."""
BEHIND_BYTES_MAX = 16 << 20
"""The size of unread changes above which a watch pauses."""
TAKEN_BYTES_MAX = 1 << 20
"""`Watch.take_revisions` ends with the revision that reaches this size."""
REGROUP_SHARE = 8
"""Closed watches stay in the query until they and the changes since amount to 1/REGROUP_SHARE of its watches.

Rebuilding the query takes time in proportion to all its watches.
"""
_encode = commands.encode


class Driver(Protocol):
    """The interface through which a `Watch` reaches the object that fetches its changes."""

    def remove(self, watch: Watch) -> None:
        """Forget a watch."""

    def wake(self) -> None:
        """Rebuild the watch query, since a watch has started or resumed."""

    def ask_again(self) -> None:
        """Resend the watch query, so that the node reports the revision that it has reached."""

    def catch_up(self, watch: Watch) -> Program[int]:
        """Wait until `watch` has all changes up to the store's current revision, and return the revision reached."""


class Revisions(NamedTuple):
    """A batch of a watch's changes, in whole revisions: the result of `Watch.take_revisions`."""

    changes: list[Change]
    revision: int
    """All changes up to this revision have been taken; a new watch could go on after it."""


class Backlog:
    """Counts the unread changes of one reader's watches, for backpressure.

    Watches that share a backlog pause together, and buffer no more than a single watch. Close each of them.

    Attributes
    ----------
    changed : threading.Condition
        Guards the backlog and its watches.
    is_full : bool
        Whether the watches are paused.
    """

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.is_full = False
        self._count = 0
        self._bytes = 0

    def add(self, changes: list[Change], *, may_pause: bool = True) -> None:
        """Count changes that have arrived."""
        # One statement, so that a signal handler never finds only one of the two updated.
        self._count, self._bytes = self._count + len(changes), self._bytes + sum(map(_size, changes))
        self.is_full = self.is_full or (may_pause and self._fullness() > 1)

    def remove(self, count: int, size: int) -> bool:
        """Count changes of this size as read; return whether that ends a pause."""
        self._count, self._bytes = self._count - count, self._bytes - size  # One statement, as in `add`.
        resumes = self.is_full and 2 * self._fullness() <= 1
        self.is_full = self.is_full and not resumes
        return resumes

    def _fullness(self) -> float:
        """Return how much waits to be read; 1 is the limit."""
        return max(self._count / BEHIND_MAX, self._bytes / BEHIND_BYTES_MAX)


class Watch:
    """The changes of a range of keys, as an iterator that waits for the next one; close it when it is done.

    ``for change in watch`` yields each `Change`, and ends when the watch or its client is closed.

    Attributes
    ----------
    on_change : callable or None
        Called by another thread whenever `take` has something new to say; it must be short.
    """

    def __init__(
        self,
        watcher: Driver,
        start: bytes,
        end: bytes,
        first: int,
        *,
        previous: bool,
        puts: bool = True,
        deletes: bool = True,
        caller: object = None,
        backlog: Backlog | None = None,
    ) -> None:
        self._watcher = watcher
        self._caller = caller  # Only referenced, so that the client is not garbage-collected while the watch lives.
        self._process = this_process()
        self.start = start
        self.end = end
        self.previous = previous
        self._shows = {False: puts, True: deletes}
        """By `Change.removed`: whether such changes are wanted."""
        self._next = first
        """The first revision that this watch lacks, as far as its own changes show. Its `_group` may be further."""
        self._group: _Group | None = None
        self.on_change: Callable[[], None] | None = None
        self._waiting: deque[Change] = deque()
        """The changes that have arrived, and that the reader has not taken yet."""
        self._backlog = backlog or Backlog()
        self._changed = self._backlog.changed
        self._failure: Exception | None = None
        self.is_closed = False
        """Whether the watch has ended, so that no more changes arrive."""

    @property
    def is_full(self) -> bool:
        """Whether too many changes wait to be read."""
        return self._backlog.is_full

    @property
    def next(self) -> int:
        """The first revision whose changes have not arrived yet."""
        group = self._group
        return self._next if group is None else max(self._next, group.next)

    @operation
    def progress(self) -> Program[int]:
        """Wait until all changes up to the store's current revision are ready to `take`; return that revision.

        The result is an earlier revision if the watch was closed, or if so many changes wait to be read that it pauses.

        Raises
        ------
        Compacted
            The store no longer knows the next changes.
        Unavailable
            No node has answered within the time that each call may take.
        """
        self._check_process()
        revision = yield from self._watcher.catch_up(self)
        if self._failure is not None:
            raise self._failure
        return revision

    def ask_again(self) -> None:
        """Request a progress report without waiting. If the node does not answer, the watch moves to another node."""
        self._watcher.ask_again()

    def join(self, group: _Group | None) -> None:
        """Attach this watch to the group of a query, whose revision it then follows; None detaches it."""
        with self._changed:
            self._next = self.next
            self._group = None if self.is_closed else group

    def leave(self, group: _Group) -> None:
        """Detach this watch from `group`, unless it has joined another group since."""
        if self._group is group:
            self.join(None)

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
        """Return the next change, or None if there is none in time; raises `Compacted` as ``next`` does.

        An `AsyncWatch` does not have this method.
        """
        self._check_process()
        with self._changed:
            if not self._waiting and timeout_s != 0:
                wait_hearing_signals(
                    partial(self._changed.wait_for, lambda: self._waiting or self.is_closed), timeout_s
                )
            if not self._waiting:
                if self._failure is not None:
                    raise self._failure
                return None
            change = self._waiting.popleft()
            resumes = self._backlog.remove(1, _size(change))
        if resumes:
            self._watcher.wake()
        return change

    @property
    def has_news(self) -> bool:
        """Whether changes wait to be read, or the watch has ended."""
        return bool(self._waiting) or self.is_closed

    def take_revisions(self, until: int | None = None) -> Revisions:
        """Return changes that have already arrived, without waiting: about 1 MiB, and none after the revision `until`.

        Changes with the same revision always come in the same call. The result has the `changes`, and the `revision` up
        to which you have now taken all changes.

        After the last change it raises `Compacted` as ``next`` does, or `Unavailable` if the watch was closed.
        """
        self._check_process()
        changes: list[Change] = []
        with self._changed:
            waiting = self._waiting
            size = 0
            if not waiting and self.is_closed:
                raise self._failure or Unavailable("this watch is closed")
            reached = self.next - 1 if until is None else min(until, self.next - 1)
            while waiting and (revision := waiting[0].entry.mod_revision) <= reached:
                if size >= TAKEN_BYTES_MAX and revision != changes[-1].entry.mod_revision:
                    reached = revision - 1
                    break
                changes.append(waiting.popleft())
                size += _size(changes[-1])
            resumes = self._backlog.remove(len(changes), size)
        if resumes:
            self._watcher.wake()
        return Revisions(changes, reached)

    def close(self) -> None:
        """Stop watching; what has not been read is forgotten."""
        if self._process != this_process():
            return
        self._watcher.remove(self)
        with self._changed:  # In one step: another thread may be about to add something.
            resumes = self._backlog.remove(len(self._waiting), sum(map(_size, self._waiting)))
            self._waiting.clear()
            self.end_with(None)
        if resumes:
            self._watcher.wake()

    def begin_with(self, entries: list[KeyValue]) -> None:
        """Queue existing entries ahead of all changes, as if they had just been written."""
        first = [Change(entry, False, None) for entry in entries if self._shows[False]]  # They count as puts.
        with self._changed:
            self._waiting.extendleft(reversed(first))
            self._backlog.add(first, may_pause=False)
            self._tell()

    def add(self, changes: list[Change], next_revision: int) -> None:
        """Buffer the changes that match this watch, unless it is closed; called by the thread of the `Watcher`."""
        first = self.next
        own = [
            change
            for change in changes
            if change.entry.mod_revision >= first
            and self._shows[change.removed]
            and self.start <= change.entry.key
            and (change.entry.key < self.end or not self.end)
        ]
        if not self.previous:  # Another watch may have asked for them.
            own = [Change(change.entry, change.removed, None) if change.previous else change for change in own]
        with self._changed:
            if self.is_closed:
                return
            self._waiting.extend(own)
            self._backlog.add(own)
            self._next = max(first, next_revision)
            if own:
                self._tell()

    def advance(self, next_revision: int) -> None:
        """Record that no change before `next_revision` is missing, unless the watch is closed."""
        with self._changed:
            if not self.is_closed:
                self._next = max(self._next, next_revision)

    def end_with(self, failure: Exception | None) -> None:
        """End the iteration once everything is read, with an error if there is one."""
        with self._changed:
            if not self.is_closed:
                self._failure = failure
                self.is_closed = True
                self.join(None)
                self._tell()

    def _check_process(self) -> None:
        if self._process != this_process():
            raise Unavailable("this watch was begun before a fork, and stays with the parent; begin another one")

    def _tell(self) -> None:
        """Wake the readers that wait, and call `on_change`."""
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


class _Group:
    """The watches that share one query, held by weak references.

    Attributes
    ----------
    next : int
        The changes before this revision have arrived for all of them.
    """

    def __init__(self, watches: list[Watch]) -> None:
        self._members = [weakref.ref(watch) for watch in watches]
        self.next = min((watch.next for watch in watches), default=0)
        self.ranges = msgspec.Raw(_encode(widened(merged((watch.start, watch.end) for watch in watches))))
        self.previous = any(watch.previous for watch in watches)
        self._index = RangeIndex[int]()
        """Finds the watches that a key may concern, each as its position in `_members`."""
        for number, watch in enumerate(watches):
            self._index.add(stem_of(watch.start, watch.end), number)

    def __len__(self) -> int:
        return len(self._members)

    def watches(self) -> list[Watch]:
        """Return the group's watches that have not been garbage-collected."""
        return [watch for member in self._members if (watch := member()) is not None]

    def concerned(self, changes: list[Change]) -> Iterator[tuple[Watch, list[Change]]]:
        """Yield each watch whose range may contain some of the changes, together with those changes."""
        for places, numbers in self._index.groups([change.entry.key for change in changes]):
            found = [changes[at] for at in places]
            for number in numbers:
                if (watch := self._members[number]()) is not None:
                    yield watch, found


class WatchQueries:
    """Builds the long-poll queries for a client's watches, and distributes the answers to the watches.

    `driver` is told of each watch that a compaction or a denial ends.
    """

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self.number = 0
        """The request id of the newest query."""
        self.is_outdated = False
        """Whether the query must be rebuilt, because a watch has started, paused or resumed."""
        self._group = _Group([])
        """The watches of the next query."""
        self._count = 0
        """The number of watches at the last `regroup`, paused ones included."""
        self._passed_on = 0
        """The number of changes that have arrived since the last `regroup`."""
        self._asked: dict[int, _Group] = {}
        """The watches of each query that is not answered yet."""
        self._parts: list[Change] = []
        """What has arrived of a revision that comes in parts."""

    def __len__(self) -> int:
        """Return for how many watches the next query asks."""
        return len(self._group)

    @property
    def next(self) -> int:
        """The revision from which the next query asks."""
        return self._group.next

    def watches(self) -> list[Watch]:
        """Return the watches that the next query covers."""
        return self._group.watches()

    @property
    def is_waiting(self) -> bool:
        """Whether the newest query is not answered yet."""
        return self.number in self._asked

    @property
    def may_be_replaced(self) -> bool:
        """Whether `ask` may be called now. A revision that comes in parts is read to its end first."""
        return not self._parts

    @property
    def awaits_replaced(self) -> bool:
        """Whether an older query, which a newer one has replaced, is not answered yet."""
        newest_count = 1 if self.is_waiting else 0
        return len(self._asked) > newest_count

    def must_regroup(self, count: int) -> bool:
        """Return whether the query's set of watches must be rebuilt before `ask`, given `count` open watches."""
        closed = self._count - count
        return self.is_outdated or (closed > 0 and REGROUP_SHARE * (closed + self._passed_on) >= self._count)

    def regroup(self, watches: list[Watch], apart: Container[Watch] = ()) -> None:
        """Make future queries cover `watches`, except those that are paused or in `apart`.

        The caller clears `is_outdated` before it lists the watches.
        """
        asked = [watch for watch in watches if not (watch.is_full or watch in apart)]
        before = self._group
        self._group = _Group(asked)
        self._count = len(watches)
        self._passed_on = 0
        for watch in asked:
            watch.join(self._group)
        for watch in before.watches():
            watch.leave(before)

    def ask(self) -> Queries | None:
        """Return the request for the next changes, which replaces the one that waits; None if no watch wants any."""
        assert self.may_be_replaced, "a revision has arrived only in part"
        group = self._group
        if len(group):
            return self._request((group.next, group.ranges, group.previous), group)
        return None

    def received(self, reply: Reply) -> Queries | None:
        """Pass on the changes of a reply; if they are only a part of a revision, return the request for the rest.

        Raises
        ------
        Unavailable, ProtocolError
            Another node must be asked.
        """
        group = self._asked.pop(reply.id, None)
        if reply.outcome == Outcome.DENIED:
            self._denied(reply, group)
            return None
        news = _read_news(reply)
        if group is None:
            return None
        # A node answers in order, so older queries will get no answer any more.
        self._asked = {number: each for number, each in self._asked.items() if number > reply.id}
        if reply.id != self.number:
            # The answer to a replaced query still advances its watches. Without that, a compaction would end them.
            if not news.part:
                self._pass_on(news, group)
            return None
        # Ask for the rest of a revision that comes in parts, also if a busy node has sent nothing this time.
        if news.part or (self._parts and not news.changes and not news.compacted):
            self._parts += news.part
            return self._request((news.next, group.ranges, group.previous, len(self._parts)), group)
        parts = self._parts
        self._parts = []
        self._pass_on(msgspec.structs.replace(news, changes=parts + news.changes), group)
        return None

    def _denied(self, reply: Reply, group: _Group | None) -> None:
        """End the watches that the client's key does not allow. Those under its prefix go on."""
        prefix = reply.result if isinstance(reply.result, bytes) else None
        watches = group.watches() if group is not None else ()
        for watch in watches:
            if prefix is None or not commands.lies_under(prefix, watch.start, watch.end):
                self._driver.remove(watch)
                watch.end_with(denial(reply))
        self._parts = []
        self.is_outdated = True

    def disconnected(self) -> None:
        """Discard the pending queries and any partial revision, after the connection to the node was dropped."""
        self._asked = {}
        self._parts = []

    def _request(self, query: tuple[object, ...], group: _Group) -> Queries:
        """Return the request for the fields of a `commands.Watch` or `WatchRest`."""
        self.number += 1
        self._asked[self.number] = group
        return Queries(self.number, CHANGES, [_encode(query)], From.STALE)

    def _pass_on(self, news: News, group: _Group) -> None:
        """Give an answer to the watches for which it was asked."""
        if news.compacted:
            for watch in [watch for watch in group.watches() if watch.next < news.compacted]:
                self._end(watch, news.compacted)
            self.is_outdated = True
            return
        for watch, changes in group.concerned(news.changes):
            watch.add(changes, news.next)
            if watch.is_full:
                self.is_outdated = True
        group.next = max(group.next, news.next)
        self._passed_on += len(news.changes)
        if group is not self._group:  # The watches were regrouped since this query, so tell each how far it has come.
            for watch in group.watches():
                watch.advance(news.next)
            self._group.next = min((watch.next for watch in self._group.watches()), default=self._group.next)

    def _end(self, watch: Watch, first: int) -> None:
        """Fail a watch with `Compacted`; `first` is the oldest revision that the store still has."""
        self._driver.remove(watch)
        watch.end_with(
            Compacted(f"the changes before revision {first} are no longer known; read the keys again", first)
        )


def revision_call() -> Call[int]:
    """Return the call that reads the store's present revision."""
    query = _encode(commands.REVISION)
    return Call(MACHINE, query, lambda result: commands.decode_found(result).revision, From.LEADER)


def _read_news(reply: Reply) -> News:
    if reply.outcome != Outcome.DONE:
        raise Unavailable(reply.message)
    try:
        # The reply has one answer, whose first byte only gives the kind of answer.
        news: News = commands.decode_news(reply.result[0][1:])
    except (msgspec.MsgspecError, TypeError, IndexError) as error:
        raise ProtocolError(f"not an answer to a watch: {error}") from error
    return news


def widened(ranges: list[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Merge neighbouring key ranges until they fit into one query.

    The result also covers the keys between them. Each watch picks out its own changes.
    """
    while len(ranges) > commands.CHANGES_MAX or sum(len(start) + len(end) for start, end in ranges) > QUERY_BYTES_MAX:
        # Join each range at an even position with the next one, which halves their number.
        ranges = [
            (start, ranges[min(at + 1, len(ranges) - 1)][1]) for at, (start, _) in enumerate(ranges) if not at % 2
        ]
    return ranges
