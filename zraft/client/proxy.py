"""The proxy that `Client.machine` returns: its methods call a `Replicated` class in the cluster.

Type checkers see the class itself in its place; see `zraft.machines.replicated.calls`.
"""

import inspect
import sys
from collections.abc import Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

import msgspec

from zraft.client.calls.arguments import machine_name
from zraft.client.calls.call import Call
from zraft.client.calls.caller import Caller
from zraft.client.query_watch import Following, QueryWatch
from zraft.errors import InvalidRequest, WrongArgument
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.interface import WRONG_CALL, as_watched, interface_of
from zraft.wire.requests import From


class Target(NamedTuple):
    """The state machine that a proxy calls: its class, its name, and the client that reaches it."""

    caller: Caller
    kind: type[Replicated]
    name: str


def target_of(caller: Caller, kind: object, name: str | None, mounted: Mapping[str, str]) -> Target:
    """Resolve the arguments of `Client.machine` to a state machine; `mounted` is the configuration's ``machines``."""
    if not (isinstance(kind, type) and issubclass(kind, Replicated)):
        raise WrongArgument(
            f"machine needs a subclass of zraft.Replicated, as in client.machine(Jobs), not {kind!r:.80}; "
            "for a class with four methods, use client.command and client.query"
        )
    default = interface_of(kind).name
    if name is None:
        names = [each for each, path in mounted.items() if _is_path_of(kind, path)]
        name = names[0] if len(names) == 1 else default
    return Target(caller, kind, machine_name(name))


def _is_path_of(kind: type, path: str) -> bool:
    """Return whether ``module:Class`` names this class. It imports nothing: the client may lack the module."""
    module, _, name = path.partition(":")
    if getattr(sys.modules.get(module), name, None) is kind:
        return True
    # A module that runs as the main program is called `__main__` here. So compare its import name, or else its file.
    home = sys.modules.get(kind.__module__)
    spec = getattr(home, "__spec__", None)
    file = getattr(home, "__file__", None) or ""
    if name != kind.__qualname__:
        return False
    return spec.name == module if spec else Path(file).stem == module.rpartition(".")[2]


class _MethodCall(Call[Any]):
    """A call of a `Replicated` method. Exceptions that the class declares pass unchanged, even a ValueError."""

    misreadings = (msgspec.MsgspecError,)

    def set_exception(self, exception: BaseException | None) -> None:
        """Set the error. A node's refusal of the arguments gets the class that the client's own check raises."""
        is_wrong_call = type(exception) is InvalidRequest and str(exception).startswith(WRONG_CALL)
        super().set_exception(WrongArgument(str(exception)) if is_wrong_call else exception)


class RemoteMethod:
    """A command or query of a proxy."""

    def __init__(self, target: Target, name: str) -> None:
        method = interface_of(target.kind).methods[name]
        self._target = target
        self._caller = target.caller
        self._machine = target.name
        self._encode = method.encode
        self._read = method.read
        self._source = None if method.is_command else From.LEADER
        """Which nodes may answer a query; None for a command."""
        self.__name__ = name
        self.__qualname__ = method.function.__qualname__
        self.__doc__ = method.function.__doc__
        self.__signature__ = inspect.signature(method.function.__get__(self))

    def __repr__(self) -> str:
        what = "command" if self._source is None else "query"
        return f"<{what} {self.__name__}{self.__signature__} of the state machine {self._machine!r}>"

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._target, self.__name__)

    def _call(self, arguments: tuple[Any, ...], options: dict[str, Any]) -> Call[Any]:
        return _MethodCall(self._machine, self._encode(arguments, options), self._read, self._source)

    def _watch(self, kind: type[Following[Any]], arguments: tuple[Any, ...], options: dict[str, Any]) -> Any:
        query = self._watched(arguments, options)
        return kind(self._caller, self._machine, query, self._read, as_watched(query))

    def _watched(self, arguments: tuple[Any, ...], options: dict[str, Any]) -> bytes:
        if self._source is None:
            raise WrongArgument(f"{self.__qualname__} is a command, and only a @zraft.query can be watched")
        return self._encode(arguments, options)


class BlockingMethod(RemoteMethod):
    """A command or query of a proxy of `Client`."""

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        """Execute the command or query in the cluster, and wait for the result."""
        return self._caller.perform(self._call(arguments, options))

    def submit(self, /, *arguments: Any, **options: Any) -> Future[Any]:
        """Send the command or query to the cluster, and return a future at once."""
        return self._caller.submit_for_program(self._call(arguments, options))

    def watch(self, /, *arguments: Any, **options: Any) -> Any:
        """Return the answers of a query as they change, to iterate over or to wait for."""
        return self._watch(QueryWatch, arguments, options)


class Proxy:
    """A client's stub with the commands and queries of one state machine. The fields stay on the nodes."""

    def __init__(self, target: Target, method_type: type[RemoteMethod]) -> None:
        methods = {name: method_type(target, name) for name in interface_of(target.kind).methods}
        # Through `vars`, since `__setattr__` refuses every assignment.
        vars(self).update(methods, __doc__=target.kind.__doc__, __target__=target, __method_type__=method_type)

    def __repr__(self) -> str:
        _, kind, name = self.__target__
        return (
            f"<{kind.__qualname__}, the state machine {name!r} of a cluster: {', '.join(interface_of(kind).methods)}>"
        )

    def __reduce__(self) -> tuple[Any, ...]:
        return Proxy, (self.__target__, self.__method_type__)

    def __getattr__(self, name: str) -> Any:
        kind = vars(self)["__target__"].kind
        if name.startswith("__") or not hasattr(kind, name):
            raise AttributeError(f"{kind.__name__} has no command or query {name!r}", name=name, obj=self)
        if inspect.isroutine(getattr(kind, name)):
            fix = "mark it with @zraft.query, or with @zraft.command if it changes the state"
            raise AttributeError(f"{kind.__name__}.{name} is a plain method, which only the nodes can call; {fix}")
        raise AttributeError(
            f"{kind.__name__}.{name} is on the nodes; to read it, write a @zraft.query that returns it"
        )

    def __setattr__(self, name: str, value: object) -> NoReturn:
        kind = self.__target__.kind
        raise AttributeError(f"the state of {kind.__name__} is on the nodes; to set {name}, write a @zraft.command")
