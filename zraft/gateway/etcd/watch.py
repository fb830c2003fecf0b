"""The service Watch: one stream carries many watches.

A client that has lost its stream resumes after the last revision that a message has named. So no message has a part of
a revision, and none names a revision before all changes up to it have been sent.

A client that does not read holds up `Send`. Its watches then pause together, and later get the rest from the history
of the store.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import count, groupby

from zraft.client.asynchronous import AsyncWatch
from zraft.client.watches import TAKEN_BYTES_MAX, Revisions
from zraft.errors import AccessDenied, Compacted, InvalidRequest, Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.backlogs import StreamBacklog
from zraft.gateway.etcd.failures import Code, failure_of
from zraft.gateway.etcd.fields import SLICE_ENTRIES, end_of, fill_entry, size_of
from zraft.gateway.etcd.read_ahead import ReadAhead
from zraft.gateway.etcd.service import Call, Kind, Requests, Send, Service
from zraft.gateway.users import Right
from zraft.machines.kv.commands import Change, Range

WATCHES_MAX = 10_000
"""How many watches a gateway has, in all streams together."""
NOTIFY_S = 5.0
"""After so long without a change, a watch with ``progress_notify`` is told how far it has come."""
FRAGMENT_BYTES = 2 << 20
"""A watch with ``fragment`` gets a longer message in parts."""
CATCH_UP_S = 2.0
"""How long a compaction waits for watches at most."""
NO_WATCH = -1
"""The id in an answer that is for the whole stream."""

service = Service("etcdserverpb.Watch")


@service.method("Watch", "watch", pb.WatchRequest, Right.READ, Kind.DIALOGUE)
async def watch(call: Call, requests: Requests, send: Send) -> None:
    """Send changes until the client goes; also after its last request."""
    stream = _Stream(call, send)
    batches = ReadAhead(requests)
    try:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(stream.follow())
            tasks.create_task(batches.fill())
            await stream.serve(batches)
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
    finally:
        await stream.close()


async def await_watches(call: Call, revision: int) -> None:
    """Wait until the gateway's watches need no history before `revision`, or for `CATCH_UP_S`.

    A node learns of a watch only a moment after its creation, and a compaction in between would cancel it.
    """
    with suppress(TimeoutError):  # Those that are still behind end as compacted.
        async with asyncio.timeout(CATCH_UP_S):
            revision = min(revision, await call.member.store.kv.revision())  # Later watches begin after it.
            for each in [*call.common.watches]:
                if each.lags_behind(revision):
                    with suppress(Unavailable, InvalidRequest, AccessDenied):  # Its own stream reports that.
                        await each.progress()  # That advances the other watches too.


class _Watch:
    """One watch of a stream."""

    def __init__(self, number: int, request: pb.WatchCreateRequest, changes: AsyncWatch, created_at: int) -> None:
        self.number = number
        self.request = request
        self.changes = changes
        self.timer: asyncio.TimerHandle | None = None
        """For ``progress_notify``."""
        self._waits_until = request.start_revision if request.start_revision > created_at + 1 else 0
        """The start revision, if that lies in the future; otherwise 0."""

    def has_begun(self, revision: int) -> bool:
        """Return whether the watch has started by `revision`.

        If not, its client must not be told that revision, because it would then resume too early.
        """
        return revision >= self._waits_until


class _Stream:
    """The watches of one client.

    Two tasks work on a stream. `serve` answers the client's requests, which create and cancel watches. `follow`
    sends the changes: a watch with news marks itself as *due*, which wakes `follow`. `_send_lock` keeps their
    messages in order.
    """

    def __init__(self, call: Call, send: Send) -> None:
        self._member = call.member
        self._all = call.common.watches
        """The watches of all streams of the gateway."""
        self._send = send
        self._due: dict[_Watch, bool] = {}
        """The watches that have something to send. True means that a progress notification is due."""
        self._has_due = asyncio.Event()
        self._watches: dict[int, _Watch] = {}
        self._numbers = count()
        self._backlog = StreamBacklog(call.common.backlogs)
        self._room = call.room
        """The stream's reservation in the memory budget."""
        self._send_lock = asyncio.Lock()
        """Held from taking changes until they are sent, and while a request is answered."""

    async def serve(self, batches: ReadAhead) -> None:
        """Answer the requests in order; never returns."""
        while True:
            # Consecutive requests to create a watch are handled together.
            for creates, run in groupby(await batches.take(), lambda request: request.HasField("create_request")):
                if creates:
                    await self._create_all([each.create_request for each in run])
                    continue
                for request in run:
                    async with self._send_lock:
                        await self._answer(request)

    async def close(self) -> None:
        """End all watches."""
        for each in [*self._watches.values()]:
            await self._forget(each)

    async def _answer(self, request: pb.WatchRequest) -> None:
        match request.WhichOneof("request_union"):
            case "cancel_request" if (known := self._watches.get(request.cancel_request.watch_id)) is not None:
                await self._forget(known)
                await self._send(pb.WatchResponse(header=self._member.header(), watch_id=known.number, canceled=True))
            case "progress_request":
                # As in etcd, a stream that is behind gets no answer.
                with suppress(Unavailable, Compacted, AccessDenied):
                    await self._tell_progress()

    async def _create_all(self, requests: list[pb.WatchCreateRequest]) -> None:
        """Create watches in order, after one round trip to the leader for all of them."""
        # The nodes refuse such a read if the gateway's key or the user may not see the range.
        reads = (Range(*_range_of(each), count_only=True, uncounted=True) for each in requests)
        revisions = await asyncio.gather(*map(self._member.revision, reads), return_exceptions=True)
        for request, revision in zip(requests, revisions, strict=True):
            async with self._send_lock:
                await self._create(request, revision)

    async def _create(self, request: pb.WatchCreateRequest, revision: int | BaseException) -> None:
        """Create one watch, and answer its request. `revision` is the store's revision, or the error of reading it."""
        try:
            if isinstance(revision, BaseException):
                raise revision
            # The revision that was read may be compacted by now, so prefer a newer one that the gateway has seen.
            revision = max(revision, self._member.header().revision)
            made = await self._begin(request, revision)
        except (_Refused, InvalidRequest, AccessDenied) as refused:
            answer = pb.WatchResponse(header=self._member.header(), watch_id=NO_WATCH, created=True, canceled=True)
            answer.cancel_reason = _reason(refused)
        else:
            answer = pb.WatchResponse(header=self._member.header(revision), watch_id=made.number, created=True)
            made.changes.on_news = partial(self._mark_due, made)
            self._await_more(made, has_sent=True)
        await self._send(answer)

    async def _begin(self, request: pb.WatchCreateRequest, revision: int) -> _Watch:
        """Return a new watch; `revision` is that of the store."""
        key, end = _range_of(request)
        if 0 < request.start_revision <= revision:  # Past changes arrive at once, so wait until they would fit.
            await self._room.wait_for(TAKEN_BYTES_MAX)
            self._room.release()
        if request.start_revision < 0:
            raise _Refused(failure_of(Compacted("no revision is negative", 0)).message)
        if end and end <= key:
            raise _Refused("mvcc: watcher range is empty")
        if request.watch_id and request.watch_id in self._watches:
            raise _Refused("mvcc: duplicate watch ID provided on the WatchStream")
        if len(self._all) >= WATCHES_MAX:
            raise _Refused(f"zraft: this gateway has {WATCHES_MAX:,} watches, which is its limit")
        changes = self._member.store.kv.watch(
            key,
            end=end,
            start_revision=request.start_revision or revision + 1,
            previous=request.prev_kv,
            puts=request.NOPUT not in request.filters,
            deletes=request.NODELETE not in request.filters,
            backlog=self._backlog,
            stale=True,
        )
        number = request.watch_id or next(each for each in self._numbers if each not in self._watches)
        made = self._watches[number] = _Watch(number, request, changes, revision)
        self._all.add(changes)
        try:
            await changes.wait(0)
        except InvalidRequest, AccessDenied:
            await self._forget(made)
            raise
        return made

    async def _forget(self, gone: _Watch) -> None:
        del self._watches[gone.number]
        self._all.remove(gone.changes)
        self._due.pop(gone, None)
        gone.changes.on_news = None
        if gone.timer is not None:
            gone.timer.cancel()
        await gone.changes.close()

    def _mark_due(self, own: _Watch, is_quiet: bool = False) -> None:
        """Have `follow` serve a watch. `is_quiet` says that it has had no change for `NOTIFY_S`."""
        self._due[own] = is_quiet or self._due.get(own, False)
        self._has_due.set()

    def _await_more(self, own: _Watch, *, has_sent: bool) -> None:
        """Mark a watch as due if it has more changes. After a message, restart its timer for ``progress_notify``."""
        if own.changes.has_news:
            self._mark_due(own)
        if has_sent and own.request.progress_notify:
            if own.timer is not None:
                own.timer.cancel()
            own.timer = asyncio.get_running_loop().call_later(NOTIFY_S, self._mark_due, own, True)

    async def follow(self) -> None:
        """Send the changes of all watches; never returns. What arrives together is sent in one turn of the loop."""
        while True:
            await self._has_due.wait()
            async with self._send_lock:
                self._has_due.clear()
                for due_watch in [*self._due]:
                    await self._send_news(due_watch, is_quiet=self._due.pop(due_watch))
            await asyncio.sleep(0)

    async def _send_news(self, own: _Watch, *, is_quiet: bool) -> None:
        """Send the changes of a watch. With `is_quiet`, send a progress notification even if there are none."""
        try:
            taken = await own.changes.take_revisions()
        except (Compacted, AccessDenied) as error:
            await self._cancel(own, error)
            return
        if taken.changes or (is_quiet and own.has_begun(taken.revision)):
            await self._send_changes(own, taken)
        self._await_more(own, has_sent=is_quiet or bool(taken.changes))

    async def _cancel(self, own: _Watch, error: Compacted | AccessDenied) -> None:
        """End one watch. The others go on."""
        await self._forget(own)
        answer = pb.WatchResponse(header=self._member.header(0), watch_id=own.number, canceled=True)
        if isinstance(error, Compacted):
            answer.compact_revision = error.revision
        else:
            answer.cancel_reason = _reason(error)
        await self._send(answer)

    async def _tell_progress(self) -> None:
        """Send all changes up to the store's present revision, and then that revision."""
        watches = [*self._watches.values()]
        revision = await self._member.store.kv.revision()
        if not all(each.has_begun(revision + 1) for each in watches):
            return
        for each in watches:
            if await self._send_until(each, revision) < revision:
                await each.changes.progress()  # That advances the other watches too.
                if await self._send_until(each, revision) < revision:
                    return
        await self._send(pb.WatchResponse(header=self._member.header(revision), watch_id=NO_WATCH))

    async def _send_until(self, own: _Watch, revision: int) -> int:
        """Send the changes that have arrived, up to a revision; return how far the watch has come."""
        while (taken := await own.changes.take_revisions(until=revision)).changes:
            await self._send_changes(own, taken)
        return taken.revision

    async def _send_changes(self, own: _Watch, taken: Revisions) -> None:
        parts = [*_fragments(taken.changes)] if own.request.fragment else [taken.changes]
        for part in parts:
            await self._room.wait_for(2 * _size(part))  # For the message, and for its encoding.
            answer = pb.WatchResponse(header=self._member.header(taken.revision), watch_id=own.number)
            answer.fragment = part is not parts[-1]  # Tells the client that more parts follow.
            for number, change in enumerate(part, 1):
                _fill_event(answer.events.add(), change)
                if not number % SLICE_ENTRIES:
                    await asyncio.sleep(0)
            await self._send(answer)


class _Refused(Exception):
    """A watch cannot be created; the stream goes on."""


def _range_of(request: pb.WatchCreateRequest) -> tuple[bytes, bytes | None]:
    """Return the first key and the end of the watched range. An empty key stands for the lowest key."""
    return request.key or b"\0", end_of(request.range_end)


def _reason(error: _Refused | InvalidRequest | AccessDenied) -> str:
    """Return the text for a watch that is cancelled. etcd gives a denial in the form in which Go prints a status."""
    if isinstance(error, _Refused):
        return str(error)
    failure = failure_of(error)
    is_denial = failure.code is Code.PERMISSION_DENIED
    return f"rpc error: code = PermissionDenied desc = {failure.message}" if is_denial else failure.message


def _fill_event(event: pb.Event, change: Change) -> None:
    if change.removed:
        event.type = pb.Event.DELETE
    fill_entry(event.kv, change.entry)
    if change.previous is not None:
        fill_entry(event.prev_kv, change.previous)


def _size(changes: list[Change]) -> int:
    return size_of([entry for change in changes for entry in (change.entry, change.previous) if entry is not None])


def _fragments(changes: list[Change]) -> Iterator[list[Change]]:
    """Split changes into parts of at most `FRAGMENT_BYTES`; a larger change is a part of its own."""
    part: list[Change] = []
    size = 0
    for change in changes:
        change_size = _size([change])
        size += change_size
        if part and size > FRAGMENT_BYTES:
            yield part
            part = []
            size = change_size
        part.append(change)
    yield part
