"""`AsyncClient`: a `Client` for programs that use asyncio, with the same names.

Each task runs the same operations as the blocking client, and awaits their calls. Only `close` and the rare calls
outside the session, such as `status`, need a thread; they use the thread pool of asyncio.

Each class here wraps an object of the blocking client, which it keeps in `_part`. ``awaited(method)`` turns a method of
that object into a coroutine method. `perform` and `call` do the same for a single use; see `calls.awaiting`.
"""

import asyncio
import functools
import threading
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterable
from concurrent.futures import Future
from contextlib import aclosing
from pathlib import Path
from types import TracebackType
from typing import Any, Self, cast

from zraft.client.calls.arguments import checked
from zraft.client.calls.awaiting import awaited, call, perform, start_before_writes, wait_at_most
from zraft.client.calls.mailbox import Mailbox
from zraft.client.client import Client
from zraft.client.kv import KeyValueClient
from zraft.client.leases import Lease, awaiting_end, logging_failed_release
from zraft.client.locks import Election, Lock
from zraft.client.patterns.asynchronous import AsyncOnce, AsyncSemaphore, AsyncSingleton, close_in_thread
from zraft.client.patterns.call_sites import CallSite
from zraft.client.patterns.exit_callbacks import AsyncBlockManager, entry_site, is_failure
from zraft.client.patterns.other_work import leaving
from zraft.client.patterns.owners import current_runner
from zraft.client.patterns.runs import Callbacks
from zraft.client.proxy import Proxy, RemoteMethod, target_of
from zraft.client.query_watch import Following
from zraft.client.watches import Backlog, Revisions, Watch
from zraft.config import Config, Limits
from zraft.errors import InvalidRequest, Unavailable
from zraft.machines.kv.commands import Change, KeyValue
from zraft.raft.types import NodeId
from zraft.system.host import this_process
from zraft.wire.requests import Header, Status
lazy from zraft.client.async_parts import (
    AsyncCatalogClient,
    AsyncEscortClient,
    AsyncHistoryClient,
    AsyncKeysClient,
    AsyncLeaseClient,
    AsyncMembersClient,
)
lazy from zraft.machines.replicated.base import Replicated


class AsyncClient:
    """A connection to a cluster for asyncio; the parameters, methods and errors are those of `Client`.

    Most calls need no thread from asyncio's pool. Those that do include `status`, `pause_hooks`, `resume_hooks`, and
    the methods of `members` and `history`.
    """

    def __init__(
        self,
        config: Config | str | Path | None = None,
        *,
        endpoints: Iterable[str] | None = None,
        timeout_s: float = 5.0,
        node: NodeId | None = None,
    ) -> None:
        self._part = Client(config, endpoints=endpoints, timeout_s=timeout_s, node=node)
        self.kv = AsyncKeyValueClient(self._part)
        """The key-value store."""

    @functools.cached_property
    def history(self) -> AsyncHistoryClient:
        """The API for past elections, leaders and events."""
        return AsyncHistoryClient(self._part.history)

    @functools.cached_property
    def catalog(self) -> AsyncCatalogClient:
        """The API of the catalog: brokers, topics, partitions and producers."""
        return AsyncCatalogClient(self._part.catalog)

    @functools.cached_property
    def escort(self) -> AsyncEscortClient:
        """The API of the escort, a demo that moves the nodes in formation on a plane."""
        return AsyncEscortClient(self._part.escort)

    @functools.cached_property
    def keys(self) -> AsyncKeysClient:
        """The keys of the clients of an encrypted cluster."""
        return AsyncKeysClient(self._part.keys)

    @functools.cached_property
    def members(self) -> AsyncMembersClient:
        """The members of the cluster."""
        return AsyncMembersClient(self._part.members)

    @functools.cached_property
    def leases(self) -> AsyncLeaseClient:
        """The leases of the key-value store; `lease` is all that most programs need."""
        return AsyncLeaseClient(self._part.leases)

    @property
    def limits(self) -> Limits | None:
        """The cluster's limits for keys and values. With `endpoints`, None until a node has answered."""
        return self._part.limits

    @property
    def timeout_s(self) -> float:
        """How long each call may take before it fails."""
        return self._part.timeout_s

    @property
    def header(self) -> Header | None:
        """The store's revision and the term of the newest answer."""
        return self._part.header

    command = awaited(Client.command)
    query = awaited(Client.query)
    locks = awaited(Client.locks)

    def machine[Machine: Replicated](self, kind: type[Machine], name: str | None = None) -> type[Machine]:
        """Return an object with the commands and queries of a `Replicated` class, to be awaited; see `Client.machine`.

        For a type checker it is a ``type[Jobs]``, while that of `Client` is a ``Jobs``.
        """
        target = target_of(self._part._caller, kind, name, self._part._mounted)
        return cast(type[Machine], Proxy(target, _AwaitedMethod))

    def watch_query(self, machine: str, query: bytes, read: Callable[[bytes], Any] = bytes) -> AsyncQueryWatch[Any]:
        """Return the answers to `query` as they change, for ``async for`` or to wait for."""
        return AsyncQueryWatch(self._part._caller, *checked(machine, query, read, "query"))

    async def status(self) -> dict[NodeId, Status | None]:
        """Return the status of every node, as `Client.status`."""
        return await asyncio.to_thread(self._part.status)

    async def pause_hooks(self) -> None:
        """Stop starting and ending hooks when roles change, until `resume_hooks`."""
        await asyncio.to_thread(self._part.pause_hooks)

    async def resume_hooks(self) -> None:
        """Start and end hooks on role changes again."""
        await asyncio.to_thread(self._part.resume_hooks)

    def lease(self, ttl_s: float = 10.0) -> AsyncLease:
        """Return a lease that is kept alive; use it with ``async with``, or ``await`` it and revoke it later."""
        return AsyncLease(self._part, ttl_s)

    def lock(self, name: str | bytes, ttl_s: float = 10.0, *, wait_s: float | None = None) -> AsyncLock:
        """Return a lock that one program holds at a time; ``async with`` waits for the lock."""
        return AsyncLock(self._part.lock(name, ttl_s, wait_s=wait_s))

    def election(self, name: str | bytes, ttl_s: float = 10.0) -> AsyncElection:
        """Return an election among programs: one of them leads at a time."""
        return AsyncElection(self._part.election(name, ttl_s))

    def singleton(
        self,
        name: str | bytes,
        on_start: Callable[[], object] | None = None,
        on_stop: Callable[[], object] | None = None,
        *,
        run: Callable[[], object] | None = None,
        ttl_s: float = 10.0,
        grace_s: float = 3.0,
        fast_handover: bool = False,
    ) -> AsyncSingleton:
        """Run `run` or `on_start` as a task in one process at a time, within ``async with``; see `Client.singleton`.

        The task is cancelled when the work must stop. `on_stop` follows its end. Both may be plain functions too. When
        the task of `run` returns, the singleton is released. A plain function as `run` gets a thread, and `on_stop`
        must end that thread. A task that has not ended after `grace_s` gets an extra `on_stop` then. If the lock is
        lost, it is also cancelled again.
        """
        callbacks = Callbacks(on_start, on_stop, run, takes_coroutines=True)
        times = self._part._lock_times(ttl_s, grace_s)
        return AsyncSingleton(self._part._caller, name, ttl_s, times, callbacks, fast_handover=fast_handover)

    def once(
        self, name: str | bytes, keep_s: float | None = None, *, ttl_s: float = 10.0, blocking: bool = True
    ) -> AsyncOnce:
        """Return a block for ``async with`` whose work succeeds once; see `Client.once`."""
        return AsyncOnce(self._part.once(name, keep_s, ttl_s=ttl_s, blocking=blocking))

    def semaphore(
        self, name: str | bytes, slots: int, ttl_s: float = 10.0, *, wait_s: float | None = None
    ) -> AsyncSemaphore:
        """Return a lock that `slots` holders have at a time, for ``async with``; see `Client.semaphore`."""
        return AsyncSemaphore(self._part.semaphore(name, slots, ttl_s, wait_s=wait_s))

    async def close(self) -> None:
        """Close the client as `Client.close` does. A call that another task still awaits fails."""
        await self._close(finishes_writes=True)

    async def _close(self, *, finishes_writes: bool = False, failure: BaseException | None = None) -> None:
        close = self._part._caller.close
        await close_in_thread(
            functools.partial(close, finishes_writes=finishes_writes, failure=failure, closer=current_runner())
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with leaving():
            if is_failure(error):
                await self._close(failure=error)
            else:
                await self.close()
        if error is None:
            self._part._caller.raise_unread_error()


class AsyncKeyValueClient:
    """The key-value store; use it as `AsyncClient.kv`. `KeyValueClient` describes the methods."""

    def __init__(self, client: Client) -> None:
        self._part = client.kv

    put = awaited(KeyValueClient.put)
    increment = awaited(KeyValueClient.increment)
    time_left = awaited(KeyValueClient.time_left)
    get = awaited(KeyValueClient.get)
    entry = awaited(KeyValueClient.entry)
    delete = awaited(KeyValueClient.delete)
    compare_and_set = awaited(KeyValueClient.compare_and_set)
    list = awaited(KeyValueClient.list)
    transaction = awaited(KeyValueClient.transaction)
    revision = awaited(KeyValueClient.revision)
    read = awaited(KeyValueClient.read)
    compact = awaited(KeyValueClient.compact)

    def watch(
        self,
        key: str | bytes | None = None,
        *,
        prefix: str | bytes | None = None,
        initial: bool = False,
        start_revision: int = 0,
        previous: bool = False,
        end: str | bytes | None = None,
        puts: bool = True,
        deletes: bool = True,
        backlog: Backlog | None = None,
        stale: bool = False,
    ) -> AsyncWatch:
        """Return an iterator for ``async for`` over the changes of `key`, or of all keys that begin with `prefix`.

        The call does not block, and errors appear at the first ``await``. Without `start_revision`, the watch starts as
        soon as a node answers, and no later than this client's next write, or its next read from the leader (with
        `stale`: its next stale read). If no node answers in time, the first ``await`` raises that error once, since
        changes may have been missed. With `initial`, it tries again instead.
        """
        caller = self._part._caller
        program = functools.partial(
            self._part._watch,
            key,
            prefix=prefix,
            initial=initial,
            start_revision=start_revision,
            previous=previous,
            end=end,
            puts=puts,
            deletes=deletes,
            backlog=backlog,
            stale=stale,
        )
        # Without a revision, the watch starts at the present one. So ask for that now, before any later write.
        opening = None if start_revision else start_before_writes(caller, program(asks_revision_first=True))
        return AsyncWatch(lambda: perform(caller, program()), opening, can_start_late=initial)


class AsyncWatch:
    """An asynchronous iterator over the changes of some keys; call `close` after use, or use ``async with``.

    Attributes
    ----------
    on_news : callable or None
        Called in the event loop when `has_news` may have become true, once the watch has begun; it must be short.
    """

    def __init__(
        self,
        start: Callable[[], Coroutine[Any, Any, Watch]],
        opening: Future[Watch] | None = None,
        *,
        can_start_late: bool = False,
    ) -> None:
        self._start = start
        """Makes a new attempt to open the watch."""
        self._can_start_late = can_start_late
        """Whether a later start misses nothing, because the watch begins with the entries that are there."""
        self._opening = {} if opening is None else {this_process(): opening}
        """By process: the first attempt to open the watch, if it was made at the call. A forked child makes its own."""
        self.on_news: Callable[[], object] | None = None
        self._starting: asyncio.Task[Watch] | None = None
        """The task that opens the watch. It outlives a cancelled reader, so the next reader misses no change."""
        self._watch: Watch | None = None
        """The underlying watch, once it is open."""
        self._mailbox: Mailbox | None = None
        """The queue through which other threads wake the event loop that read from this watch last."""
        self._news = asyncio.Event()
        """Set when changes have arrived, or the watch has ended."""
        self._is_closed = False

    async def _begun(self) -> Watch:
        """Return the underlying watch; open it at the first call. Bind the wakeups to the running event loop."""
        if self._mailbox is not (mailbox := Mailbox.here()):
            self._news = asyncio.Event()
            self._mailbox = mailbox
        if self._watch is not None:
            return self._watch
        if self._starting is None or _has_failed(self._starting):
            self._starting = asyncio.create_task(self._open())
        watch = self._watch = await asyncio.shield(self._starting)
        myself = weakref.ref(self)  # A watch that is forgotten, as in a cancelled `async for`, must not last for ever.
        watch.on_change = lambda: None if (own := myself()) is None else own.tell()
        return watch

    async def _open(self) -> Watch:
        """Return the watch of the first attempt to open it; make a new attempt if that one is missing or of no use."""
        opening = self._opening.get(this_process())
        if opening is None or (self._can_start_late and _has_found_no_node(opening)):
            return await self._start()
        try:
            return await Mailbox.here().awaitable(opening)
        except Exception:
            self._opening.clear()  # The reader gets this error, and the next one tries again.
            raise

    def tell(self) -> None:
        """Wake the tasks that wait for changes; called by the client's watch thread."""
        if self._mailbox is not None:
            self._mailbox.post(self._told)

    def _told(self) -> None:
        """Do the work of `tell` in the event loop."""
        self._news.set()
        if self.on_news is not None:
            self.on_news()

    @property
    def has_news(self) -> bool:
        """Whether changes wait to be read, or the watch has ended."""
        return self._watch is not None and self._watch.has_news

    def lags_behind(self, revision: int) -> bool:
        """Return whether changes before `revision` may still be on their way. A paused watch awaits none."""
        watch = self._watch
        if self._is_closed:
            return False
        return watch is None or (watch.next < revision and not watch.is_full)

    def __aiter__(self) -> AsyncIterator[Change]:
        return self

    async def __anext__(self) -> Change:
        if self._is_closed:
            raise StopAsyncIteration
        watch = await self._begun()
        while True:
            self._news.clear()
            is_closed = watch.is_closed  # First, or a change or an error that comes just now would be missed.
            if (change := watch.take(0)) is not None:
                return change
            if is_closed:
                raise StopAsyncIteration
            await self._news.wait()

    async def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until there is a change to take, or the watch has ended; return False if the time is over first."""
        watch = await self._begun()
        if timeout_s is None:
            await self._until_news(watch)
        elif not watch.has_news:
            await wait_at_most(asyncio.create_task(self._until_news(watch)), timeout_s)
        return watch.has_news

    async def _until_news(self, watch: Watch) -> None:
        self._news.clear()
        while not watch.has_news:
            await self._news.wait()
            self._news.clear()

    async def take_revisions(self, until: int | None = None) -> Revisions:
        """Return the changes that have arrived, in whole revisions, as `Watch.take_revisions` does."""
        return (await self._begun()).take_revisions(until)

    async def progress(self) -> int:
        """Return a revision up to which all changes have arrived, as `Watch.progress` does."""
        return await call((await self._begun()).progress)

    async def close(self) -> None:
        """Stop watching."""
        self._is_closed = True
        if (opening := self._opening.get(this_process())) is not None:
            opening.add_done_callback(_close_started)
        if self._starting is not None and self._starting.done():
            _close_started(self._starting)
        elif self._starting is not None:
            self._starting.add_done_callback(_close_started)

    async def __aenter__(self) -> Self:
        await self._begun()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


def _has_failed(starting: asyncio.Task[Watch] | Future[Watch]) -> bool:
    return starting.done() and (starting.cancelled() or starting.exception() is not None)


def _has_found_no_node(opening: Future[Watch]) -> bool:
    return opening.done() and isinstance(opening.exception(), Unavailable)


def _close_started(starting: asyncio.Task[Watch] | Future[Watch]) -> None:
    """Close the watch that a finished task or future has opened, unless it has failed."""
    if not _has_failed(starting):
        starting.result().close()


class AsyncQueryWatch[Result](Following[Result]):
    """The answers to a query, for ``async for``; `QueryWatch` describes them."""

    async def __aiter__(self) -> AsyncIterator[Result]:
        answer = await perform(self._caller, self._ask())
        while answer is not None:
            yield self._read(answer)
            answer = await perform(self._caller, self._next(answer))

    async def until(self, predicate: Callable[[Result], object], timeout_s: float | None = None) -> Result:
        """Return the first answer for which `predicate` is true, as `QueryWatch.until` does."""
        return cast(Result, await perform(self._caller, self._until(predicate, timeout_s)))


class _AwaitedMethod(RemoteMethod):
    """A command or query of a proxy of `AsyncClient`."""

    async def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        """Send the command or query to the cluster, and return its result."""
        return await perform(self._caller, self._call(arguments, options))

    def watch(self, /, *arguments: Any, **options: Any) -> Any:
        """Return the answers of a query as they change, for ``async for`` or to wait for."""
        return self._watch(AsyncQueryWatch, arguments, options)


class AsyncLease:
    """A lease that is kept alive until `revoke`; `Lease` describes its attributes."""

    def __init__(self, client: Client, ttl_s: float) -> None:
        self._caller = client._caller
        self._grant = functools.partial(call, client.leases.grant, ttl_s)
        self._granting = asyncio.Lock()
        self._lease: Lease | None = None
        self._is_revoked = False

    async def _begin(self) -> Self:
        """Ask the cluster for a lease, unless this object has one that is not revoked."""
        async with self._granting:
            if self._lease is None or self._is_revoked:
                self._lease = await self._grant()
                self._is_revoked = False
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self._begin().__await__()

    @property
    def number(self) -> int:
        """The number of the lease."""
        return self._granted.number

    @property
    def ttl_s(self) -> int:
        """The lease's TTL: how many seconds it lasts without a renewal."""
        return self._granted.ttl_s

    @property
    def lost(self) -> threading.Event:
        """Set when the lease may have ended."""
        return self._granted.lost

    @property
    def _granted(self) -> Lease:
        if self._lease is None:
            raise InvalidRequest("this lease has not begun: await it first, as in lease = await client.lease(10)")
        return self._lease

    async def revoke(self) -> None:
        """Revoke the lease and remove its keys; the next ``await`` is granted a new lease."""
        await self._end(is_unwinding=False)

    async def _end(self, *, is_unwinding: bool) -> None:
        """Revoke the lease. `is_unwinding` says that an exception is leaving its block, so the wait is short."""
        async with self._granting:
            self._is_revoked = True
        if self._lease is not None:
            await perform(self._caller, awaiting_end(self._lease.submit_revoke(), is_unwinding=is_unwinding))

    async def __aenter__(self) -> Self:
        return await self._begin()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._lease is not None:
            with logging_failed_release(f"lease {self.number:x}"):
                await self._end(is_unwinding=error is not None)


class _AsyncCandidate:
    """The common part of `AsyncLock` and `AsyncElection`."""

    def __init__(self, candidate: Lock | Election) -> None:
        self._part = candidate

    wait_lost = awaited(Lock.wait_lost)

    @property
    def token(self) -> int:
        """The fencing token: higher than the token of every earlier holder."""
        return self._part.token

    @property
    def lost(self) -> threading.Event:
        """Set when the lock or the leadership may be lost: stop the protected work at once."""
        return self._part.lost


class AsyncLock(_AsyncCandidate, AsyncBlockManager):
    """A lock that one program holds at a time; see `AsyncClient.lock`. A task that is cancelled leaves the queue."""

    _part: Lock

    def __init__(self, lock: Lock) -> None:
        super().__init__(lock)

    acquire = awaited(Lock.acquire)
    release = awaited(Lock.release)

    async def __aenter__(self) -> Self:
        await perform(self._part._caller, self._part._begin_block(entry_site(self)))
        return self

    async def _exit(self, site: CallSite | None, error: BaseException | None) -> None:
        await perform(self._part._caller, self._part._end_block(site, error))


class AsyncElection(_AsyncCandidate):
    """An election among programs; see `AsyncClient.election`. `Election` describes the methods."""

    _part: Election
    campaign = awaited(Election.campaign)
    proclaim = awaited(Election.proclaim)
    resign = awaited(Election.resign)
    leader = awaited(Election.leader)
    first = awaited(Election.first)

    async def observe(self) -> AsyncIterator[bytes | None]:
        """Yield the value of the program that leads, now and after each change."""
        async with aclosing(self.leaders()) as leaders:
            async for entry, _ in leaders:
                yield None if entry is None else entry.value

    async def leaders(self) -> AsyncGenerator[tuple[KeyValue | None, int]]:
        """Yield the leader's whole entry and the revision at which it led, now and after each change."""
        entry, revision = await call(self._part.first)
        yield entry, revision
        async with AsyncWatch(functools.partial(call, self._part.changes, revision + 1)) as changes:
            async for change in changes:
                revision = max(revision, change.entry.mod_revision)
                before = entry
                entry, revision = await call(self._part.first, revision)
                if entry != before:
                    yield entry, revision
