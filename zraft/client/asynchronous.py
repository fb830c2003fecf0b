"""`AsyncClient`: a `Client` for programs that use asyncio, with the same names.

Each task does the work of the same operations, and awaits their calls. No call needs a thread, except for the rare ones that ask
the nodes outside the session, such as `status`, and `close`: these use the pool of asyncio.
"""

import asyncio
import functools
import threading
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Coroutine, Generator, Iterable
from contextlib import aclosing, nullcontext, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Concatenate, Self, cast

from zraft.client import onbehalf
from zraft.client.arguments import checked
from zraft.client.caller import Caller
from zraft.client.client import Client, Machine
from zraft.client.kv import KeyValueClient
from zraft.client.leases import Lease, awaiting_end
from zraft.client.locks import Election, Lock, Turn
from zraft.client.mailbox import Mailbox
from zraft.client.operations import Parameters, Result, Wait, Work, described
from zraft.client.proxy import Proxy, RemoteMethod, target_of
from zraft.client.querywatch import Following
from zraft.client.session import Call
from zraft.client.watches import Backlog, Revisions, Watch
from zraft.config import Config, Limits
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import Change, KeyValue
from zraft.raft.types import NodeId
from zraft.wire.requests import Header, Status


def _submitted(caller: Caller, call: Call[Result]) -> "asyncio.Future[Result]":
    if (user := onbehalf.USER.get()) is not None:
        onbehalf.name_user(call, user)
    return Mailbox.here().awaitable(caller.submit(call))


async def _perform(caller: Caller, work: Work[Result] | Wait) -> Any:
    """Do what `Caller.perform` does, in a task. A call that is cancelled before it is sent is not sent."""
    if isinstance(work, Call):
        return await _submitted(caller, work)
    if isinstance(work, Wait):
        with suppress(TimeoutError):
            async with asyncio.timeout(work.seconds):
                return await asyncio.wrap_future(work.future)
        return None
    go_on: Any = work.send
    outcome: Any = None
    while True:
        try:
            step = go_on(outcome)
        except StopIteration as end:
            return end.value
        try:
            go_on, outcome = work.send, await _perform(caller, step)
        except BaseException as error:  # noqa: BLE001 - the program cleans up, also if it is cancelled, and raises it again
            go_on, outcome = work.throw, error


async def _call(method: Callable[..., Result], /, *arguments: Any, **options: Any) -> Result:
    """Return the result of an `operation` of a part of `Client`."""
    return cast(Result, await _perform(cast(Any, method).__self__._caller, described(method)(*arguments, **options)))


def _awaited(
    blocking: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """Return the twin of an `operation`, for a class whose `_part` has that."""
    build = vars(blocking)["build"]

    @functools.wraps(blocking)
    async def method(self: Any, /, *arguments: Any, **options: Any) -> Any:
        caller, work = self._part._caller, build(self._part, *arguments, **options)
        return await (_submitted(caller, work) if isinstance(work, Call) else _perform(caller, work))

    return method


class AsyncClient:
    """A connection to a cluster for asyncio; the parameters, methods and errors are those of `Client`."""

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

    @property
    def history(self) -> Any:
        """Elections, leaders and events."""
        return _Awaited(self._part.history)

    @property
    def catalog(self) -> Any:
        """Brokers, topics, partitions and producers."""
        return _Awaited(self._part.catalog)

    @property
    def escort(self) -> Any:
        """The formation of the nodes, and its marches."""
        return _Awaited(self._part.escort)

    @property
    def keys(self) -> Any:
        """The keys of the clients of an encrypted cluster."""
        return _Awaited(self._part.keys)

    @property
    def members(self) -> Any:
        """The members of the cluster."""
        return _Awaited(self._part.members)

    @property
    def leases(self) -> Any:
        """The leases of the key-value store; `lease` is all that most programs need."""
        return _Awaited(self._part.leases)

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

    command = _awaited(Client.command)
    query = _awaited(Client.query)
    locks = _awaited(Client.locks)

    def machine(self, kind: type[Machine], name: str | None = None) -> type[Machine]:
        """Return an object with the commands and queries of a `Replicated` class, to be awaited; see `Client.machine`.

        For a type checker it is a ``type[Jobs]``, while that of `Client` is a ``Jobs``.
        """
        target = target_of(self._part._caller, kind, name, self._part._mounted)
        return cast(type[Machine], Proxy(target, _AwaitedMethod))

    def watch_query(self, machine: str, query: bytes, read: Callable[[bytes], Any] = bytes) -> "AsyncQueryWatch[Any]":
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

    def lease(self, ttl_s: float = 10.0) -> "AsyncLease":
        """Return a lease that is kept alive; use it in an ``async with`` statement, or ``await`` it and revoke it later."""
        return AsyncLease(self._part, ttl_s)

    def lock(self, name: str | bytes, ttl_s: float = 10.0) -> "AsyncLock":
        """Return a lock that one program holds at a time; use it in an ``async with`` statement, which waits in line."""
        return AsyncLock(self._part.lock(name, ttl_s))

    def election(self, name: str | bytes, ttl_s: float = 10.0) -> "AsyncElection":
        """Return an election among programs: one of them leads at a time."""
        return AsyncElection(self._part.election(name, ttl_s))

    async def close(self) -> None:
        """Close the session, fail all calls under way and release all resources."""
        await asyncio.shield(asyncio.to_thread(self._part.close))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class AsyncKeyValueClient:
    """The key-value store; use it as `AsyncClient.kv`. `KeyValueClient` describes the methods."""

    def __init__(self, client: Client) -> None:
        self._part = client.kv

    put = _awaited(KeyValueClient.put)
    get = _awaited(KeyValueClient.get)
    entry = _awaited(KeyValueClient.entry)
    delete = _awaited(KeyValueClient.delete)
    compare_and_set = _awaited(KeyValueClient.compare_and_set)
    list = _awaited(KeyValueClient.list)
    transaction = _awaited(KeyValueClient.transaction)
    revision = _awaited(KeyValueClient.revision)
    read = _awaited(KeyValueClient.read)
    compact = _awaited(KeyValueClient.compact)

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
    ) -> "AsyncWatch":
        """Return an iterator for ``async for`` over the changes of `key`, or of all keys that begin with `prefix`.

        Without `start_revision`, it begins with the first ``await``.
        """
        watch = functools.partial(_call, self._part.watch, key, prefix=prefix, end=end, puts=puts, deletes=deletes)
        return AsyncWatch(
            lambda: watch(
                initial=initial, start_revision=start_revision, previous=previous, backlog=backlog, stale=stale
            )
        )


class AsyncWatch:
    """The changes of some keys, for ``async for``; close it when it is done, or use it in an ``async with`` statement.

    Attributes
    ----------
    on_news : callable or None
        Called in the event loop when `has_news` may have become true, once the watch has begun; it must be short.
    """

    def __init__(self, start: Callable[[], Coroutine[Any, Any, Watch]]) -> None:
        self._start = start
        self.on_news: Callable[[], object] | None = None
        self._starting: asyncio.Task[Watch] | None = None
        """Goes on if the task that has begun it is cancelled, so that the next one misses no change."""
        self._watch: Watch | None = None
        """What it has returned."""
        self._mailbox: Mailbox | None = None
        """That of the loop that has read last."""
        self._news = asyncio.Event()
        self._is_closed = False

    async def _begun(self) -> Watch:
        if self._mailbox is not (mailbox := Mailbox.here()):
            self._mailbox, self._news = mailbox, asyncio.Event()
        if self._watch is not None:
            return self._watch
        if self._starting is None or _has_failed(self._starting):
            self._starting = asyncio.create_task(self._start())
        watch = self._watch = await asyncio.shield(self._starting)
        myself = weakref.ref(self)  # A watch that is forgotten, as in a cancelled `async for`, must not last for ever.
        watch.on_change = lambda: None if (own := myself()) is None else own.tell()
        return watch

    def tell(self) -> None:
        """Wake the tasks that wait; called by the thread of the client."""
        if self._mailbox is not None:
            self._mailbox.post(self._told)

    def _told(self) -> None:
        self._news.set()
        if self.on_news is not None:
            self.on_news()

    @property
    def has_news(self) -> bool:
        """Whether changes wait to be read, or the watch has ended."""
        return self._watch is not None and self._watch.has_news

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
        with suppress(TimeoutError):
            async with nullcontext() if timeout_s is None else asyncio.timeout(timeout_s):
                self._news.clear()
                while not watch.has_news:
                    await self._news.wait()
                    self._news.clear()
        return watch.has_news

    async def take_revisions(self, until: int | None = None) -> Revisions:
        """Return the changes that have arrived, in whole revisions, as `Watch.take_revisions` does."""
        return (await self._begun()).take_revisions(until)

    async def progress(self) -> int:
        """Return a revision up to which all changes have arrived, as `Watch.progress` does."""
        return await _call((await self._begun()).progress)

    async def close(self) -> None:
        """Stop watching."""
        self._is_closed = True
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


def _has_failed(starting: asyncio.Task[Watch]) -> bool:
    return starting.done() and (starting.cancelled() or starting.exception() is not None)


def _close_started(starting: asyncio.Task[Watch]) -> None:
    if not _has_failed(starting):
        starting.result().close()


class AsyncQueryWatch(Following[Result]):
    """The answers to a query, for ``async for``; `QueryWatch` describes them."""

    async def __aiter__(self) -> AsyncIterator[Result]:
        answer = await _perform(self._caller, self._ask())
        while answer is not None:
            yield self._read(answer)
            answer = await _perform(self._caller, self._next(answer))

    async def until(self, predicate: Callable[[Result], object], timeout_s: float | None = None) -> Result:
        """Return the first answer for which `predicate` is true, as `QueryWatch.until` does."""
        return cast(Result, await _perform(self._caller, self._until(predicate, timeout_s)))


class _AwaitedMethod(RemoteMethod):
    """A command or query of a proxy of `AsyncClient`."""

    async def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        """Have the cluster carry it out."""
        return await _perform(self._caller, self._call(arguments, options))

    def watch(self, /, *arguments: Any, **options: Any) -> Any:
        """Return the answers of a query as they change, for ``async for`` or to wait for."""
        return self._watch(AsyncQueryWatch, arguments, options)


class AsyncLease:
    """A lease that is kept alive until `revoke`; `Lease` describes its attributes."""

    def __init__(self, client: Client, ttl_s: float) -> None:
        self._caller, self._grant = client._caller, functools.partial(_call, client.leases.grant, ttl_s)
        self._granting = asyncio.Lock()
        self._lease: Lease | None = None
        self._is_revoked = False

    async def _begin(self) -> Self:
        async with self._granting:
            if self._lease is None or self._is_revoked:
                self._lease, self._is_revoked = await self._grant(), False
        return self

    def __await__(self) -> Generator[Any, None, Self]:
        return self._begin().__await__()

    @property
    def number(self) -> int:
        """The number of the lease."""
        return self._granted.number

    @property
    def ttl_s(self) -> int:
        """How long it lasts without this program."""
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
        """End the lease and remove its keys; the next ``await`` begins another one."""
        await self._end(is_unwinding=False)

    async def _end(self, *, is_unwinding: bool) -> None:
        async with self._granting:
            self._is_revoked = True
        if self._lease is not None:
            await _perform(self._caller, awaiting_end(self._lease.submit_revoke(), is_unwinding=is_unwinding))

    async def __aenter__(self) -> Self:
        return await self._begin()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._end(is_unwinding=error is not None)


class _AsyncCandidate:
    """The common part of `AsyncLock` and `AsyncElection`."""

    def __init__(self, candidate: Lock | Election) -> None:
        self._part = candidate

    @property
    def token(self) -> int:
        """The fencing token: higher than that of everyone who had the turn before."""
        return self._part.token

    @property
    def lost(self) -> threading.Event:
        """Set when the turn may be over: end at once what it protects."""
        return self._part.lost


class AsyncLock(_AsyncCandidate):
    """A lock that one program holds at a time; see `AsyncClient.lock`. A task that is cancelled leaves the line."""

    def __init__(self, lock: Lock) -> None:
        super().__init__(lock)
        self._blocks: dict[asyncio.Task[Any] | None, Turn | None] = {}
        """By task: the turn of the ``async with`` block that it has begun."""

    acquire = _awaited(Lock.acquire)
    release = _awaited(Lock.release)

    async def __aenter__(self) -> Self:
        self._blocks[asyncio.current_task()] = await _call(self._part.join, b"", None, threading.Event(), in_block=True)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # A generator can be closed by another task than that which has begun the block.
        turn = self._blocks.pop(asyncio.current_task(), self._part.turn)
        await _call(self._part.end, turn, is_unwinding=error is not None)


class AsyncElection(_AsyncCandidate):
    """An election among programs; see `AsyncClient.election`. `Election` describes the methods."""

    _part: Election
    campaign = _awaited(Election.campaign)
    proclaim = _awaited(Election.proclaim)
    resign = _awaited(Election.resign)
    leader = _awaited(Election.leader)
    first = _awaited(Election.first)

    async def observe(self) -> AsyncIterator[bytes | None]:
        """Yield the value of the program that leads, now and after each change."""
        async with aclosing(self.leaders()) as leaders:
            async for entry, _ in leaders:
                yield None if entry is None else entry.value

    async def leaders(self) -> AsyncGenerator[tuple[KeyValue | None, int], None]:
        """Do the same with what `first` returns: the whole entry, and the revision at which it led."""
        entry, revision = await _call(self._part.first)
        yield entry, revision
        async with AsyncWatch(functools.partial(_call, self._part.changes, revision + 1)) as changes:
            async for change in changes:
                revision = max(revision, change.entry.mod_revision)
                before, (entry, revision) = entry, await _call(self._part.first, revision)
                if entry != before:
                    yield entry, revision


class _Awaited:
    """A part of `Client` that is seldom used, with methods that are awaited."""

    def __init__(self, part: object) -> None:
        self._part = part

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._part, name)
        if not callable(found):
            return _Awaited(found)
        return functools.partial(_call if hasattr(found, "build") else asyncio.to_thread, found)
