"""The types of commands and queries, for a user's type checker.

A client's proxy stands for the user's class. No type can say "the same methods, but awaited", so the difference is made by where
a method is looked up: on an object it blocks, and on the class it is awaited. The proxy of `Client` is typed as an object, and that
of `AsyncClient` as the class.
"""

from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, ParamSpec, Protocol, TypeVar, overload

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)


class Blocking(Protocol[Parameters, Result]):
    """A method of a proxy of `Client`."""

    def __call__(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Result:
        """Have the cluster carry it out, and wait for the result."""

    def submit(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Future[Result]:
        """Return a future at once."""


class Awaited(Protocol[Parameters, Result_co]):
    """A method of a proxy of `AsyncClient`."""

    def __call__(self, *arguments: Parameters.args, **options: Parameters.kwargs) -> Coroutine[Any, Any, Result_co]:
        """Have the cluster carry it out."""


class Command(Protocol[Parameters, Result]):
    """A method that is marked with `command`."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> Awaited[Parameters, Result]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Blocking[Parameters, Result]: ...


class Query(Protocol[Parameters, Result]):
    """A method that is marked with `query`."""

    @overload
    def __get__(self, instance: None, owner: type, /) -> Awaited[Parameters, Result]: ...
    @overload
    def __get__(self, instance: object, owner: type, /) -> Blocking[Parameters, Result]: ...
