"""Does the work of an `operation` in a task of asyncio, as `Caller` does in a thread."""

import asyncio
import functools
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Concatenate, cast

from zraft.client import onbehalf
from zraft.client.caller import Caller
from zraft.client.mailbox import Mailbox
from zraft.client.operations import Parameters, Result, Wait, Work, described
from zraft.client.session import Call


def _submitted(caller: Caller, call: Call[Result]) -> "asyncio.Future[Result]":
    if (user := onbehalf.USER.get()) is not None:
        onbehalf.name_user(call, user)
    return Mailbox.here().awaitable(caller.submit(call))


async def perform(caller: Caller, work: Work[Result] | Wait) -> Any:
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
            go_on, outcome = work.send, await perform(caller, step)
        except BaseException as error:  # noqa: BLE001 - the program cleans up, also if it is cancelled, and raises it again
            go_on, outcome = work.throw, error


async def call(method: Callable[..., Result], /, *arguments: Any, **options: Any) -> Result:
    """Return the result of an `operation` of a part of `Client`."""
    return cast(Result, await perform(cast(Any, method).__self__._caller, described(method)(*arguments, **options)))


def awaited(
    blocking: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """Return the twin of an `operation`, for a class whose `_part` has that."""
    build = vars(blocking)["build"]

    @functools.wraps(blocking)
    async def method(self: Any, /, *arguments: Any, **options: Any) -> Any:
        caller, work = self._part._caller, build(self._part, *arguments, **options)
        return await (_submitted(caller, work) if isinstance(work, Call) else perform(caller, work))

    return method
