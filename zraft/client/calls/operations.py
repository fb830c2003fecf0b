"""Derives the blocking, future and asyncio forms of a client method from one definition.

A method marked with `operation` describes the work, and does none. Most work is one `Call`. Work of several steps, such
as waiting for a lock, is a `Program`: a generator that yields calls and waits, and gets their results and errors. It
runs in the thread or task that wants its result, so no work needs a thread of its own.
"""

import functools
import inspect
from collections.abc import Callable, Generator
from concurrent.futures import Future
from typing import Any, Concatenate, NamedTuple, get_args

from zraft.client.calls.call import Call


class Wait(NamedTuple):
    """A step of a `Program` that waits for a future. The program gets the result, or None on timeout."""

    future: Future[Any]
    seconds: float | None = None


type Program[Result] = Generator[Call[Any] | Wait, Any, Result]
type Work[Result] = Call[Result] | Program[Result]


def operation[Part, **Parameters, Result](
    build: Callable[Concatenate[Part, Parameters], Work[Result]],
) -> Callable[Concatenate[Part, Parameters], Result]:
    """Turn a method that returns a `Call` or `Program` into a blocking method that runs it and returns the result.

    Its object is a part of a client, such as `Client.kv`, whose attribute `_caller` is the `Caller` that does the work.
    """

    @functools.wraps(build)
    def blocking(self: Any, /, *arguments: Any, **options: Any) -> Any:
        return self._caller.perform(build(self, *arguments, **options))

    # The blocking method returns `X` where `build` returns `Call[X]` or `Program[X]`, and its signature says so.
    declared = inspect.signature(build)
    shown = declared.replace(return_annotation=get_args(declared.return_annotation)[-1])
    vars(blocking).update(build=build, __signature__=shown)  # The other forms of the method are made from `build`.
    return blocking


def submitting[Part, **Parameters, Result](
    blocking: Callable[Concatenate[Part, Parameters], Result],
) -> Callable[Concatenate[Part, Parameters], Future[Result]]:
    """Return the ``submit_`` variant of a single-call `operation`, which returns a future instead of blocking."""
    build = vars(blocking)["build"]
    shown = inspect.signature(blocking)

    def submit(self: Any, /, *arguments: Any, **options: Any) -> Any:
        return self._caller.submit_for_program(build(self, *arguments, **options))

    submit.__name__ = submit.__qualname__ = f"submit_{blocking.__name__}"
    submit.__doc__ = f"Like `{blocking.__name__}`, but return a future at once."
    returned = Future[shown.return_annotation]  # type: ignore[name-defined]
    vars(submit)["__signature__"] = shown.replace(return_annotation=returned)
    return submit


def described[**Parameters, Result](method: Callable[Parameters, Result]) -> Callable[Parameters, Any]:
    """Return the undecorated form of a bound `operation`, which builds its `Call` or `Program` without running it."""
    return functools.partial(method.build, method.__self__)  # type: ignore[attr-defined]


def steps[**Parameters, Result](method: Callable[Parameters, Result]) -> Callable[Parameters, Program[Result]]:
    """Wrap a bound `operation` for use inside another `Program`: ``yield from steps(kv.get)("a")``."""

    def program(*arguments: Any, **options: Any) -> Program[Any]:
        work = described(method)(*arguments, **options)
        if isinstance(work, Call):
            return (yield work)
        return (yield from work)

    return program


def read_nothing(result: bytes) -> None:
    """Ignore a command's result: the `read` function for commands that return nothing."""
