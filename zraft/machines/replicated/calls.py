"""The types of commands and queries, for a user's type checker.

A client's proxy stands for the user's class. No type can say "the same methods, but awaited", so the difference is made
by where a method is looked up: on an object it blocks, and on the class it is awaited. The proxy of `Client` is typed
as an object, and that of `AsyncClient` as the class.
"""

from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from concurrent.futures import Future
from typing import Any, Protocol, overload


class Blocking[**Parameters, Result](Protocol):
    """The type of a replicated method that is called through the blocking `Client`."""

    def __call__(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Result:
        """Run the method on the cluster, and wait for the result."""

    def submit(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Future[Result]:
        """Send the call without waiting; return a future for its result."""


class Awaited[**Parameters, Result](Protocol):
    """The type of a replicated method that is called through `AsyncClient`."""

    def __call__(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Coroutine[Any, Any, Result]:
        """Return a coroutine that runs the method on the cluster."""


class Answers[Result](Protocol):
    """The results of a watched query as they change."""

    def __iter__(self) -> Iterator[Result]:
        """Yield the present answer, and then each that differs from the last."""

    def until(self, predicate: Callable[[Result], object], timeout_s: float | None = None) -> Result:
        """Return the first answer for which `predicate` is true; raise `TimeoutError` if there is none in time."""


class AwaitedAnswers[Result](Protocol):
    """The results of a watched query as they change, for `AsyncClient`."""

    def __aiter__(self) -> AsyncIterator[Result]:
        """Yield the present answer, and then each that differs from the last."""

    async def until(self, predicate: Callable[[Result], object], timeout_s: float | None = None) -> Result:
        """Return the first answer for which `predicate` is true; raise `TimeoutError` if there is none in time."""


class BlockingQuery[**Parameters, Result](Blocking[Parameters, Result], Protocol):
    """The type of a query method that is called or watched through the blocking `Client`."""

    def watch(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Answers[Result]:
        """Watch the query: return an iterable of its results as they change."""


class AwaitedQuery[**Parameters, Result](Awaited[Parameters, Result], Protocol):
    """The type of a query method that is called or watched through `AsyncClient`."""

    def watch(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> AwaitedAnswers[Result]:
        """Watch the query: return an async iterable of its results as they change."""


class Command[**Parameters, Result](Protocol):
    """A method that is marked with `command`."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> Awaited[Parameters, Result]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Blocking[Parameters, Result]: ...


class Query[**Parameters, Result](Protocol):
    """A method that is marked with `query`."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> AwaitedQuery[Parameters, Result]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> BlockingQuery[Parameters, Result]: ...
