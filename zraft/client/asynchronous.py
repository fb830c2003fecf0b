"""`AsyncClient`: a `Client` for programs that use asyncio, with the same names.

Each call goes through the same engine. What has a future there is awaited without a thread: reads and writes of the key-value
store. Everything else runs in a thread, so that the event loop goes on.
"""

import asyncio
import functools
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Generator, Iterable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Generic, Self, TypeVar

from zraft.client.client import Client
from zraft.client.leases import Lease
from zraft.client.locks import Election, Lock, Turn
from zraft.client.transactions import Compare, Step
from zraft.client.watches import Watch
from zraft.config import Config, Limits
from zraft.errors import InvalidRequest
from zraft.machines.kv.commands import Change, Found, KeyValue, Range, TransactionResult
from zraft.raft.types import NodeId
from zraft.wire.requests import From, Header

Result = TypeVar("Result")


def begin(function: Callable[..., Result], *arguments: Any, **options: Any) -> "Future[Result]":
    """Call a function in a thread of its own, and return the future of its result.

    The pool of asyncio has few threads. Programs that wait for a lock could take them all, and its holder could not release it.
    """
    future: Future[Result] = Future()

    def run() -> None:
        try:
            future.set_result(function(*arguments, **options))
        except BaseException as error:  # noqa: BLE001 - passed on to the caller
            future.set_exception(error)

    threading.Thread(target=run, name="zraft-async", daemon=True).start()
    return future


async def result_of(future: "Future[Result]") -> Result:
    """Wait for a future, which goes on if this task is cancelled."""
    waiting = asyncio.wrap_future(future)
    # Asyncio complains of an error that no task has asked for, which is no fault if this task was cancelled.
    waiting.add_done_callback(lambda done: done.cancelled() or done.exception())
    return await asyncio.shield(waiting)


async def in_thread(function: Callable[..., Result], *arguments: Any, **options: Any) -> Result:
    """Call a function in a thread of its own, and return its result."""
    return await result_of(begin(function, *arguments, **options))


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
        self._client = Client(config, endpoints=endpoints, timeout_s=timeout_s, node=node)
        self.kv = AsyncKeyValueClient(self._client)
        """The key-value store."""

    @property
    def history(self) -> Any:
        """Elections, leaders and events."""
        return _InThread(self._client, "history")

    @property
    def catalog(self) -> Any:
        """Brokers, topics, partitions and producers."""
        return _InThread(self._client, "catalog")

    @property
    def escort(self) -> Any:
        """The formation of the nodes, and its marches."""
        return _InThread(self._client, "escort")

    @property
    def members(self) -> Any:
        """The members of the cluster."""
        return _InThread(self._client, "members")

    @property
    def leases(self) -> Any:
        """The leases of the key-value store; `lease` is all that most programs need."""
        return _InThread(self._client, "leases")

    @property
    def limits(self) -> Limits | None:
        """The cluster's limits for keys and values. With `endpoints`, None until a node has answered."""
        return self._client.limits

    @property
    def timeout_s(self) -> float:
        """How long each call may take before it fails."""
        return self._client.timeout_s

    @property
    def header(self) -> Header | None:
        """The store's revision and the term of the newest answer."""
        return self._client.header

    async def command(self, machine: str, command: bytes, read: Callable[[bytes], Any] = bytes) -> Any:
        """Have a state machine apply `command`, exactly once; return the result."""
        return await asyncio.wrap_future(self._client.submit_command(machine, command, read))

    async def query(
        self, machine: str, query: bytes, read: Callable[[bytes], Any] = bytes, source: From = From.LEADER
    ) -> Any:
        """Have a state machine answer `query`; return the result."""
        return await asyncio.wrap_future(self._client.submit_query(machine, query, read, source))

    async def status(self) -> Any:
        """Return the status of every node, as `Client.status`."""
        return await in_thread(self._client.status)

    async def pause_hooks(self) -> None:
        """Stop starting and ending hooks when roles change, until `resume_hooks`."""
        await in_thread(self._client.pause_hooks)

    async def resume_hooks(self) -> None:
        """Start and end hooks on role changes again."""
        await in_thread(self._client.resume_hooks)

    def lease(self, ttl_s: float = 10.0) -> "AsyncLease":
        """Return a lease that is kept alive; use it in an ``async with`` statement, or ``await`` it and revoke it later."""
        return AsyncLease(functools.partial(self._client.lease, ttl_s))

    def lock(self, name: str | bytes, ttl_s: float = 10.0) -> "AsyncLock":
        """Return a lock that one program holds at a time; use it in an ``async with`` statement, which waits in line."""
        return AsyncLock(self._client.lock(name, ttl_s))

    def election(self, name: str | bytes, ttl_s: float = 10.0) -> "AsyncElection":
        """Return an election among programs: one of them leads at a time."""
        return AsyncElection(self._client.election(name, ttl_s))

    async def close(self) -> None:
        """Close the session, fail all calls under way and release all resources."""
        await in_thread(self._client.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class AsyncKeyValueClient:
    """The key-value store; use it as `AsyncClient.kv`. `KeyValueClient` describes the methods."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._kv = client.kv

    async def put(self, key: str | bytes, value: bytes, *, lease: "AsyncLease | Lease | int | None" = None) -> int:
        """Set `key` to `value`; return the store's revision."""
        if lease is not None:
            return await in_thread(self._kv.put, key, value, lease=getattr(lease, "number", lease))
        return await asyncio.wrap_future(self._kv.submit_put(key, value))

    async def get(self, key: str | bytes, *, from_follower: bool = False, stale: bool = False) -> bytes | None:
        """Return the value of `key`, or None if there is none."""
        return await asyncio.wrap_future(self._kv.submit_get(key, from_follower=from_follower, stale=stale))

    async def entry(self, key: str | bytes, *, from_follower: bool = False, stale: bool = False) -> KeyValue | None:
        """Return the entry of `key` with its revisions, or None if there is none."""
        return await asyncio.wrap_future(self._kv.submit_entry(key, from_follower=from_follower, stale=stale))

    async def delete(self, key: str | bytes) -> bool:
        """Remove `key`; return whether it existed."""
        return await asyncio.wrap_future(self._kv.submit_delete(key))

    async def compare_and_set(self, key: str | bytes, expected: bytes | int | None, value: bytes | None) -> int | None:
        """Set `key` to `value` if it is as expected, atomically; return the new revision, or None."""
        return await asyncio.wrap_future(self._kv.submit_compare_and_set(key, expected, value))

    async def list(
        self, prefix: str | bytes = b"", limit: int = 0, *, from_follower: bool = False, stale: bool = False
    ) -> "list[KeyValue]":
        """Return the entries whose keys begin with `prefix`, in the order of their keys."""
        return await asyncio.wrap_future(self._kv.submit_list(prefix, limit, from_follower=from_follower, stale=stale))

    async def transaction(
        self, *, when: Iterable[Compare] = (), then: Iterable[Step] = (), otherwise: Iterable[Step] = ()
    ) -> TransactionResult:
        """Carry out `then` if all conditions in `when` hold, and `otherwise` if not; in one revision, all or nothing."""
        return await result_of(self._kv.submit_transaction(when=when, then=then, otherwise=otherwise))

    async def revision(self) -> int:
        """Return the store's present revision."""
        return await in_thread(self._kv.revision)

    async def read(self, query: Range, *, from_follower: bool = False, stale: bool = False) -> Found:
        """Return the entries of a range, all as of one revision."""
        return await in_thread(self._kv.read, query, from_follower=from_follower, stale=stale)

    async def compact(self, revision: int) -> None:
        """Forget what entries were before `revision`."""
        await in_thread(self._kv.compact, revision)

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
    ) -> "AsyncWatch":
        """Return an iterator for ``async for`` over the changes of `key`, or of all keys that begin with `prefix`.

        Without `start_revision`, it begins with the first ``await``.
        """
        watch = functools.partial(self._kv.watch, key, prefix=prefix, end=end, puts=puts, deletes=deletes)
        return AsyncWatch(lambda: watch(initial=initial, start_revision=start_revision, previous=previous))


class _Once(Generic[Result]):
    """A watch or a lease, which the first task that wants it begins in a thread. It is begun also if the task is cancelled.

    Parameters
    ----------
    start, end
        Begin it, and end it.
    """

    def __init__(self, start: Callable[[], Result], end: Callable[[Result], None]) -> None:
        self._start, self._end = start, end
        self._future: Future[Result] | None = None
        self._waiting = 0
        """How many tasks wait for it."""

    async def begun(self) -> Result:
        """Return it as soon as it has begun."""
        if self._future is None or (self._future.done() and self._future.exception() is not None):
            self._future = begin(self._start)
        self._waiting += 1
        try:
            return await result_of(self._future)
        finally:
            self._waiting -= 1

    def end(self) -> "Future[None]":
        """End it, as soon as it has begun; return the future of that."""
        return begin(self._end_begun, self._future)

    def undo(self) -> None:
        """End it for a task that was cancelled, unless others wait for it."""
        if not self._waiting:
            self.end()
            self.forget()

    def forget(self) -> None:
        """Have the next task that wants it begin another one."""
        self._future = None

    def _end_begun(self, future: "Future[Result] | None") -> None:
        if future is not None and future.exception() is None:
            self._end(future.result())


class AsyncWatch:
    """The changes of some keys, for ``async for``; close it when it is done, or use it in an ``async with`` statement."""

    def __init__(self, start: Callable[[], Watch]) -> None:
        self._once = _Once(start, Watch.close)
        self._loop: asyncio.AbstractEventLoop | None = None
        """The loop that has read last."""
        self._news = asyncio.Event()
        self._is_closed = False

    async def _begun(self) -> Watch:
        loop = asyncio.get_running_loop()
        if self._loop is not loop:
            self._loop, self._news = loop, asyncio.Event()
        watch = await self._once.begun()
        myself = weakref.ref(self)  # A watch that is forgotten, as in a cancelled `async for`, must not last for ever.
        watch.on_change = lambda: None if (own := myself()) is None else own.tell()
        return watch

    def tell(self) -> None:
        """Wake the tasks that wait; called by the thread of the client."""
        if self._loop is not None:
            with suppress(RuntimeError):  # The program has ended its loop without closing the watch.
                self._loop.call_soon_threadsafe(self._news.set)

    def __aiter__(self) -> AsyncIterator[Change]:
        return self

    async def __anext__(self) -> Change:
        if self._is_closed:
            raise StopAsyncIteration
        watch = await self._begun()
        while True:
            self._news.clear()
            change = watch.take(0)
            if change is not None:
                return change
            if watch.is_closed:
                raise StopAsyncIteration
            await self._news.wait()

    async def progress(self) -> int:
        """Return a revision up to which all changes have arrived, as `Watch.progress` does."""
        return await in_thread((await self._begun()).progress)

    async def close(self) -> None:
        """Stop watching."""
        self._is_closed = True
        await result_of(self._once.end())

    async def __aenter__(self) -> Self:
        await self._begun()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class AsyncLease:
    """A lease that is kept alive until `revoke`; `Lease` describes its attributes."""

    def __init__(self, grant: Callable[[], Lease]) -> None:
        self._once = _Once(grant, Lease.revoke)
        self._lease: Lease | None = None
        self._is_revoked = False

    async def _begin(self) -> Self:
        if self._lease is None or self._is_revoked:
            try:
                self._lease = await self._once.begun()
                self._is_revoked = False
            except asyncio.CancelledError:
                if self._lease is None or self._is_revoked:
                    self._once.undo()
                raise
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
        self._is_revoked, ending = True, self._once.end()
        self._once.forget()
        await result_of(ending)

    async def __aenter__(self) -> Self:
        return await self._begin()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.revoke()


class _AsyncCandidate:
    """The common part of `AsyncLock` and `AsyncElection`."""

    def __init__(self, candidate: Lock | Election) -> None:
        self._candidate = candidate

    @property
    def token(self) -> int:
        """The fencing token: higher than that of everyone who had the turn before."""
        return self._candidate.token

    @property
    def lost(self) -> threading.Event:
        """Set when the turn may be over: end at once what it protects."""
        return self._candidate.lost

    async def _join(self, value: bytes, timeout_s: float | None, *, in_block: bool = False) -> Turn | None:
        """Wait in a thread; a cancelled task leaves the line."""
        given_up = threading.Event()
        joining = begin(self._candidate.join, value, timeout_s, given_up, in_block=in_block)
        try:
            return await result_of(joining)
        except asyncio.CancelledError:
            self._candidate.give_up(given_up)
            begin(self._give_back, joining)
            raise

    def _give_back(self, joining: "Future[Turn | None]") -> None:
        """Wait for the end of the waiting, and end a turn that came after all."""
        if joining.exception() is None:
            self._candidate.end(joining.result())


class AsyncLock(_AsyncCandidate):
    """A lock that one program holds at a time; see `AsyncClient.lock`."""

    def __init__(self, lock: Lock) -> None:
        super().__init__(lock)
        self._lock = lock
        self._blocks: dict[asyncio.Task[Any] | None, Turn | None] = {}
        """By task: the turn of the ``async with`` block that it has begun."""

    async def acquire(self, timeout_s: float | None = None) -> bool:
        """Wait for the lock; return False if it was not free in time."""
        return await self._join(b"", timeout_s) is not None

    async def release(self) -> None:
        """Give the lock to the next in line, also if another task has acquired it."""
        await in_thread(self._lock.release)

    async def __aenter__(self) -> Self:
        self._blocks[asyncio.current_task()] = await self._join(b"", None, in_block=True)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # A generator can be closed by another task than that which has begun the block.
        await in_thread(self._lock.end, self._blocks.pop(asyncio.current_task(), self._lock.turn))


class AsyncElection(_AsyncCandidate):
    """An election among programs; see `AsyncClient.election`. `Election` describes the methods."""

    def __init__(self, election: Election) -> None:
        super().__init__(election)
        self._election = election

    async def campaign(self, value: bytes, timeout_s: float | None = None) -> bool:
        """Stand for election with `value`; return once this program leads, or False in time."""
        return await self._join(value, timeout_s) is not None

    async def proclaim(self, value: bytes) -> bool:
        """Replace the value that the others see; return False if this program does not lead."""
        return await in_thread(self._election.proclaim, value)

    async def resign(self) -> None:
        """Let the next one lead."""
        await in_thread(self._election.resign)

    async def leader(self) -> bytes | None:
        """Return the value of the program that leads; None if none does."""
        return await in_thread(self._election.leader)

    async def observe(self) -> AsyncIterator[bytes | None]:
        """Yield the value of the program that leads, now and after each change."""
        entry, revision = await in_thread(self._election.first)
        yield None if entry is None else entry.value
        async with AsyncWatch(functools.partial(self._election.changes, revision + 1)) as changes:
            async for change in changes:
                revision = max(revision, change.entry.mod_revision)
                before, (entry, revision) = entry, await in_thread(self._election.first, revision)
                if entry != before:
                    yield None if entry is None else entry.value


class _InThread:
    """Calls the methods of a part of `Client` in a thread; for parts that are seldom used."""

    def __init__(self, owner: Any, name: str) -> None:
        self._owner, self._name = owner, name

    def __getattr__(self, name: str) -> Any:
        thing = getattr(self._owner, self._name)
        if callable(getattr(thing, name)):
            return functools.partial(in_thread, getattr(thing, name))
        return _InThread(thing, name)
