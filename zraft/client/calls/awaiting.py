"""Runs the client's methods in an asyncio task, as `Caller` runs them in a thread.

An *operation* is a method of the blocking client that has the decorator `operations.operation`. Its body sends nothing.
It returns the *work* to do, which is one of these:

* A `Call`: one command or query for the cluster, and the future of its result.
* A `Program`: a generator for work of several steps, such as acquiring a lock. Each step that it yields is a `Call`, or
  a `Wait` for some future. The result of the step is sent back into the generator, and an error is thrown into it.

`perform` does such work with ``await``. `AsyncClient` builds its methods with `awaited` and `threaded`, so it needs no
second copy of the client's logic.
"""

import asyncio
import functools
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from types import BuiltinFunctionType
from typing import Any, Concatenate, cast

from zraft.client.calls import on_behalf
from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.calls.future import QuickFuture, Wakeup
from zraft.client.calls.mailbox import Mailbox
from zraft.client.calls.operations import Program, Wait, Work, described
from zraft.machines.kv.commands import User


def _submitted[Result](caller: Caller, call: Call[Result]) -> asyncio.Future[Result]:
    """Send a call, for the gateway's current user if there is one; return an asyncio future of its result."""
    if (user := on_behalf.USER.get()) is not None:
        on_behalf.name_user(call, user)
    return Mailbox.here().awaitable(caller.submit(call))


def start_before_writes[Result](caller: Caller, program: Program[Result]) -> Future[Result]:
    """Start a program that yields only queries, and return at once; the future gets its result or its error.

    The client's later writes and reads wait for the answer to the first query, so keep that query cheap. Callbacks
    drive the program, so this needs no event loop.
    """
    outcome: Future[Result] = QuickFuture()
    outcome.set_running_or_notify_cancel()
    _advance(caller, program, on_behalf.USER.get(), outcome, None)
    return outcome


def _advance[Result](
    caller: Caller, program: Program[Result], user: User | None, outcome: Future[Result], answered: Future[Any] | None
) -> None:
    """Resume a background program with the outcome of its `answered` query, and send the next query that it yields.

    `answered` is None for the first step. This function is the callback of each query, until the program ends and
    `outcome` is set.
    """
    try:
        if answered is not None and (failure := answered.exception()) is not None:
            query = program.throw(failure)
        else:
            query = program.send(None if answered is None else answered.result())
        assert isinstance(query, Call), "a program in the background cannot wait"
        if user is not None:
            on_behalf.name_user(query, user)
        if answered is None:
            caller.connection.submit_before_writes(query)
        else:
            caller.submit(query)
    except StopIteration as end:
        outcome.set_result(end.value)
    except Exception as error:  # noqa: BLE001 - the future passes it on
        outcome.set_exception(error)
    else:
        query.add_done_callback(functools.partial(_advance, caller, program, user, outcome))


async def wait_at_most(awaited: asyncio.Future[Any], seconds: float) -> None:
    """Wait until a future is done, or cancel it after `seconds`; also if a test has frozen the loop's clock."""
    is_frozen = type(time.monotonic) is not BuiltinFunctionType  # A test has patched the clock.
    try:
        if is_frozen:
            await _wait_by_thread(awaited, seconds)
        else:
            await asyncio.wait([awaited], timeout=seconds)
    finally:
        awaited.cancel()


async def _wait_by_thread(awaited: asyncio.Future[Any], seconds: float) -> None:
    """Wait at most `seconds` for a future, timed by a thread instead of the event loop's clock."""
    expired = Wakeup()
    timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), expired.ring)
    timer.name = "zraft-timeout"
    timer.daemon = True
    timer.start()
    try:
        await asyncio.wait([awaited, Mailbox.here().awaitable(expired)], return_when=asyncio.FIRST_COMPLETED)
    finally:
        timer.cancel()


async def _wait(wait: Wait) -> Any:
    """Carry out a `Wait`: return the result of its future, or None on timeout."""
    awaited = asyncio.wrap_future(wait.future)
    if wait.seconds is None:
        return await awaited
    await wait_at_most(awaited, wait.seconds)
    return None if awaited.cancelled() else awaited.result()


async def perform[Result](caller: Caller, work: Work[Result] | Wait) -> Any:
    """Run a call, a wait or a program in this task, and return its result. Cancelling withdraws an unsent call."""
    if isinstance(work, Call):
        return await _submitted(caller, work)
    if isinstance(work, Wait):
        return await _wait(work)
    # Drive the generator. `resume` passes it the `outcome` of its last step: by `send` a result, by `throw` an error.
    resume: Any = work.send
    outcome: Any = None
    while True:
        try:
            step = resume(outcome)
        except StopIteration as end:
            return end.value
        try:
            resume = work.send
            outcome = await perform(caller, step)
        except BaseException as error:  # noqa: BLE001 - the program cleans up, also if cancelled, and raises again
            resume = work.throw
            outcome = error


async def call[Result](method: Callable[..., Result], /, *arguments: Any, **options: Any) -> Result:
    """Await a bound `operation` of the blocking client, such as ``client.kv.get``, and return its result."""
    return cast(Result, await perform(cast(Any, method).__self__._caller, described(method)(*arguments, **options)))


def awaited[**Parameters, Result](
    blocking: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """Turn an `operation` into a coroutine method, for a class that keeps the blocking object in `_part`."""
    build = vars(blocking)["build"]  # The undecorated method, which returns the work.

    @functools.wraps(blocking)
    async def method(self: Any, /, *arguments: Any, **options: Any) -> Any:
        caller = self._part._caller
        work = build(self._part, *arguments, **options)
        return await (_submitted(caller, work) if isinstance(work, Call) else perform(caller, work))

    return method


def threaded[**Parameters, Result](
    blocking: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """Turn any other blocking method into a coroutine method, which calls it on `_part` in a thread."""

    @functools.wraps(blocking)
    async def method(self: Any, /, *arguments: Any, **options: Any) -> Any:
        return await asyncio.to_thread(getattr(self._part, blocking.__name__), *arguments, **options)

    return method
