"""What a user writes: a subclass of `Replicated`, with methods that are marked `command` or `query`."""

from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from typing import Any, ClassVar, Concatenate, Protocol, overload

import msgspec

from zraft.machines.machine import Applied
from zraft.machines.replicated.annotations import copy_defaults
from zraft.machines.replicated.calls import Command, Query
from zraft.machines.replicated.checks import check
from zraft.machines.replicated.reading import MARK, Mark

AT = ContextVar[Applied]("at")
"""The value of ``self.at`` for the running method. It lives here, since a Struct can hold only its fields."""


class Replicated(msgspec.Struct):
    """A class of your own that the cluster replicates; see ``zraft help state-machines``.

    Its fields are the state. Each has a type annotation and a default. Methods that are marked `command` change the
    state, on every node alike: they use no clock, no randomness, and no input or output. Methods that are marked
    `query` only read it.

    Without a cluster, an object of the class is an ordinary object, so you can test it as any other.
    `zraft.testing.machine` also tests what a cluster makes of its values.
    """

    version: ClassVar[int] = 1
    """The class's version. Increase it when a command changes its meaning, and branch there on ``self.at.version``."""
    errors: ClassVar[tuple[type[Exception], ...]] = ()
    """The exceptions that methods raise on purpose. The client raises them again, with the same class."""

    def __post_init__(self) -> None:
        check(type(self))
        copy_defaults(self)

    @property
    def at(self) -> Applied:
        """The current log position, cluster time and enabled version. A test may set it, for all objects."""
        return AT.get(None) or Applied(0, 0, 0, 0, None, None, version=self.version)

    @at.setter
    def at(self, place: Applied) -> None:
        AT.set(place)


class _MarksCommand(Protocol):
    def __call__[**Parameters, Result](
        self, method: Callable[Concatenate[Any, Parameters], Result], /
    ) -> Command[Parameters, Result]: ...


class _MarksQuery(Protocol):
    def __call__[**Parameters, Result](
        self, method: Callable[Concatenate[Any, Parameters], Result], /
    ) -> Query[Parameters, Result]: ...


@overload
def command[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result], /
) -> Command[Parameters, Result]: ...
@overload
def command(*, since: int = 1) -> _MarksCommand: ...
def command(method: Any = None, /, *, since: int = 1) -> Any:
    """Mark a method that changes the state. Each call is applied exactly once, on every node.

    `since` is the `version` of the class that introduced the method. Calls are refused until all nodes have it.
    """
    mark = partial(_marked, Mark(is_command=True, since=since))
    return mark if method is None else mark(method)


@overload
def query[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result], /
) -> Query[Parameters, Result]: ...
@overload
def query(*, since: int = 1) -> _MarksQuery: ...
def query(method: Any = None, /, *, since: int = 1) -> Any:
    """Mark a method that only reads the state. It sees every command that has returned. `since` is as in `command`."""
    mark = partial(_marked, Mark(is_command=False, since=since))
    return mark if method is None else mark(method)


def _marked(mark: Mark, method: Any) -> Any:
    if not callable(method) or isinstance(method, staticmethod):
        decorator = "command" if mark.is_command else "query"
        raise TypeError(
            f"zraft.{decorator} marks a plain method, not {method!r};"
            f" write @zraft.{decorator} or @zraft.{decorator}(since=2)"
        )
    setattr(method, MARK, mark)
    return method
