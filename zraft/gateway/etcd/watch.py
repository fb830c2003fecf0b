"""The service Watch: one stream carries many watches.

A client that has lost its stream goes on after the last revision that a message has named. So no message has a part of a
revision, and none names a revision before all changes up to it have been sent.

A client that does not read holds up `Send`. Its watches then pause together, and later get the rest from the history of the store.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from itertools import count

from zraft.client.asynchronous import AsyncWatch
from zraft.client.watches import Backlog, Revisions
from zraft.errors import Compacted, InvalidRequest, Unavailable
from zraft.gateway.etcd import messages_pb2 as pb
from zraft.gateway.etcd.failures import failure_of
from zraft.gateway.etcd.fields import end_of, entry_of
from zraft.gateway.etcd.service import Call, Kind, Requests, Send, Service
from zraft.gateway.users import Right

WATCHES_MAX = 10_000
"""How many watches a gateway has, in all streams together."""
NOTIFY_S = 5.0
"""After so long without a change, a watch with ``progress_notify`` is told how far it has come."""
FRAGMENT_BYTES = 2 << 20
"""A watch with ``fragment`` gets a longer message in parts."""
NO_WATCH = -1
"""The id in an answer that is for the whole stream."""

service = Service("etcdserverpb.Watch")


@service.method("Watch", "watch", pb.WatchRequest, Right.READ, Kind.DIALOGUE)
async def watch(call: Call, requests: Requests, send: Send) -> None:
    """Send changes until the client goes; also after its last request."""
    try:
        async with asyncio.TaskGroup() as tasks:
            if call.needs_leader:
                tasks.create_task(call.member.need_leader())
            await _Stream(call, send, tasks).serve(requests)
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


class _Watch:
    """One watch of a stream."""

    def __init__(self, number: int, request: pb.WatchCreateRequest, changes: AsyncWatch, created_at: int) -> None:
        self.number, self.request, self.changes = number, request, changes
        self.task: asyncio.Task[None] | None = None
        self._waits_until = request.start_revision if request.start_revision > created_at + 1 else 0

    def has_begun(self, revision: int) -> bool:
        """Return False if it waits for a later revision. Told of this one, its client would go on too early."""
        return revision >= self._waits_until


class _Stream:
    """The watches of one client; `tasks` has one for each."""

    def __init__(self, call: Call, send: Send, tasks: asyncio.TaskGroup) -> None:
        self._member, self._all, self._send, self._tasks = call.member, call.common.watches, send, tasks
        self._watches: dict[int, _Watch] = {}
        self._numbers, self._backlog = count(), Backlog()
        self._turn = asyncio.Lock()
        """Held from taking changes until they are sent, and while a request is answered."""

    async def serve(self, requests: Requests) -> None:
        """Answer the requests in order; never returns."""
        try:
            async for request in requests:
                async with self._turn:
                    await self._answer(request)
            await asyncio.Future()
        finally:
            for each in [*self._watches.values()]:
                await self._forget(each)

    async def _answer(self, request: pb.WatchRequest) -> None:
        match request.WhichOneof("request_union"):
            case "create_request":
                await self._create(request.create_request)
            case "cancel_request" if (known := self._watches.get(request.cancel_request.watch_id)) is not None:
                await self._forget(known)
                await self._send(pb.WatchResponse(header=self._member.header(), watch_id=known.number, canceled=True))
            case "progress_request":
                with suppress(Unavailable, Compacted):  # As in etcd, a stream that is behind gets no answer.
                    await self._tell_progress()

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        revision = await self._member.revision()
        answer = pb.WatchResponse(header=self._member.header(revision), created=True)
        try:
            made = await self._begin(request, revision)
        except _Refused as refused:
            answer.watch_id, answer.canceled, answer.cancel_reason = NO_WATCH, True, str(refused)
        else:
            answer.watch_id = made.number
            made.task = self._tasks.create_task(self._follow(made))
        await self._send(answer)

    async def _begin(self, request: pb.WatchCreateRequest, revision: int) -> _Watch:
        key, end = request.key or b"\0", end_of(request.range_end)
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
        )
        number = request.watch_id or next(each for each in self._numbers if each not in self._watches)
        made = self._watches[number] = _Watch(number, request, changes, revision)
        self._all.add(changes)
        try:
            await changes.wait(0)
        except InvalidRequest as error:
            await self._forget(made)
            raise _Refused(failure_of(error).message) from error
        return made

    async def _forget(self, gone: _Watch) -> None:
        del self._watches[gone.number]
        self._all.remove(gone.changes)
        if gone.task is not None:
            gone.task.cancel()
            gone.task = None  # Its error refers to the watch, and to the changes that it was sending.
        await gone.changes.close()

    async def _follow(self, own: _Watch) -> None:
        while True:
            has_news = await own.changes.wait(NOTIFY_S if own.request.progress_notify else None)
            async with self._turn:
                try:
                    taken = await own.changes.take_revisions()
                except Compacted as error:
                    own.task = None  # This one, which ends by itself.
                    await self._forget(own)
                    answer = pb.WatchResponse(header=self._member.header(0), watch_id=own.number, canceled=True)
                    answer.compact_revision = error.revision
                    await self._send(answer)
                    return
                if taken.changes or (not has_news and own.has_begun(taken.revision)):
                    await self._send_changes(own, taken)

    async def _tell_progress(self) -> None:
        """Send all changes up to the store's present revision, and then that revision."""
        watches = [*self._watches.values()]
        revision = await self._member.store.kv.revision()
        if not all(each.has_begun(revision + 1) for each in watches):
            return
        for each in watches:
            if await self._send_until(each, revision) < revision:
                await each.changes.progress()  # That brings the others as far.
                if await self._send_until(each, revision) < revision:
                    return
        await self._send(pb.WatchResponse(header=self._member.header(revision), watch_id=NO_WATCH))

    async def _send_until(self, own: _Watch, revision: int) -> int:
        """Send the changes that have arrived, up to a revision; return how far the watch has come."""
        while (taken := await own.changes.take_revisions(until=revision)).changes:
            await self._send_changes(own, taken)
        return taken.revision

    async def _send_changes(self, own: _Watch, taken: Revisions) -> None:
        events = [
            pb.Event(
                type=pb.Event.DELETE if change.removed else pb.Event.PUT,
                kv=entry_of(change.entry),
                prev_kv=entry_of(change.previous),
            )
            for change in taken.changes
        ]
        header, parts = self._member.header(taken.revision), [*_fragments(events)] if own.request.fragment else [events]
        for part in parts:
            await self._send(
                pb.WatchResponse(header=header, watch_id=own.number, events=part, fragment=part is not parts[-1])
            )


class _Refused(Exception):
    """A watch cannot be created; the stream goes on."""


def _fragments(events: list[pb.Event]) -> Iterator[list[pb.Event]]:
    part: list[pb.Event] = []
    size = 0
    for event in events:
        size += (own := event.ByteSize())
        if part and size > FRAGMENT_BYTES:
            yield part
            part, size = [], own
        part.append(event)
    yield part
