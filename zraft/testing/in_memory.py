"""A `Replicated` class behind the codec of a cluster, in memory. It restarts from its snapshot after each command.

`machine` returns the same `Proxy` that a real client does. But its methods are `_Method`s, which hand the encoded call
to a `_Node` instead of a cluster. That has the `Adapter` through which a real node runs the class.
"""

import contextvars
import threading
import warnings
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from copy import copy
from math import isfinite
from typing import Any, cast

import msgspec

from zraft.client.proxy import Proxy, RemoteMethod, target_of
from zraft.errors import InvalidRequest, MachineFailed, StoreFull, WrongArgument, ZraftError
from zraft.machines.machine import Applied
from zraft.machines.replicated.adapter import Adapter
from zraft.machines.replicated.answers import is_exception
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.flat_warning import FlatWarning
from zraft.machines.replicated.interface import Method, interface_of
from zraft.machines.user import chunks
from zraft.machines.user.tracebacks import locate_error
from zraft.machines.user.versions import check_for_new_cluster
from zraft.machines.validation_errors import without_inputs
from zraft.raft.types import FEATURE_LEVEL, Membership

_NODE = "n1"


class StateChanged(ZraftError, AssertionError):
    """A query, or a command that has refused, has changed the state; or two runs of a command differ."""


def machine[Machine: Replicated](kind: type[Machine]) -> Machine:
    """Return an object with the methods of ``client.machine(kind)``, and a state of its own.

    It runs the class in memory, and reports these mistakes:

    * A query changes the state, or a command changes it and then refuses the call, for example with one of the class's
      `errors`. You get `zraft.testing.StateChanged`, and the change is undone.
    * A command is not deterministic, as with ``time.time()`` or ``uuid4()``. Each command runs twice, and if the
      answers or the states differ, you get `StateChanged` too.
    * The state cannot be saved in a snapshot, or a restart may change it. You get a `StorageError`, and the change is
      undone.
    * The class has a mistake that ``zraft status`` would warn about, such as a default of ``datetime.now()``, or a
      record that comes back as a dict. You get a `UserWarning`.

    Raises
    ------
    ConfigError
        A new cluster would refuse the class, for example because a command uses a default that varies.
    """
    # The target says which machine a proxy calls, and through which caller. There is no client, so a `_Node` is the
    # caller.
    target = target_of(cast("Any", None), kind, None, {})
    return cast("Machine", Proxy(target._replace(caller=cast("Any", _Node(kind, target.name))), _Method))


def advance(machine: Replicated, *, seconds: float) -> None:
    """Move ``self.at.time_ms`` of an object from `machine` forward. Otherwise its time stands still."""
    node = getattr(getattr(machine, "__target__", None), "caller", None)
    if not isinstance(node, _Node):
        raise WrongArgument(f"advance needs what zraft.testing.machine has returned, not {machine!r:.80}")
    if not (isinstance(seconds, int | float) and isfinite(seconds) and seconds >= 0):
        raise WrongArgument(f"the cluster's time never goes back; seconds must be a number from 0 on, not {seconds!r}")
    node.advance(seconds * 1_000)


class _Node:
    """One object of the class, and its place in a log that is not kept."""

    def __init__(self, kind: type[Replicated], name: str) -> None:
        self._name = name
        self._adapter = Adapter(kind)
        self._adapter.refuses_doubts = True  # State that a restart may change is an error here, not only a warning.
        check_for_new_cluster(name, self._adapter)
        for text in self._adapter.offer.warnings:
            warnings.warn(f"the machine {name} {text}", stacklevel=3)
        self._at = Applied(1, 1, 0, 1, _NODE, Membership((_NODE,)), FEATURE_LEVEL, version=kind.version)
        """The log position and time that the class sees as ``self.at``. It begins at the first entry, at time 0."""
        self._time_ms = 0.0
        self._warned = ""
        """The last warning that was passed on."""
        self._saved = self._snapshot()
        """The snapshot after the last successful command."""
        self.changed = threading.Condition()
        """Guards the state, and is notified after each command."""

    def advance(self, by_ms: float) -> None:
        with self.changed:
            self._time_ms += by_ms
            self._at = msgspec.structs.replace(self._at, time_ms=round(self._time_ms))

    def answer(self, method: Method, request: bytes) -> bytes:
        """Carry out a call, in a context of its own, so that the test's plain objects do not see ``self.at``."""
        with self.changed:
            try:
                return contextvars.Context().run(self._answer, method, request)
            finally:
                self._warn()

    def _answer(self, method: Method, request: bytes) -> bytes:
        """Carry out a call. A command runs a second time, as on another node."""
        before = self._saved
        try:
            answer = self._answer_once(method, request)
        except (InvalidRequest, StoreFull) as error:
            self._require_repeatable(method, request, before, _outcome_of(error))
            raise
        self._require_repeatable(method, request, before, answer)
        return answer

    def _answer_once(self, method: Method, request: bytes) -> bytes:
        """Carry out a call. If the class has refused it, the state must be unchanged; otherwise `_restart` follows."""
        try:
            answer = self._call(method, request)
        except InvalidRequest, StoreFull:
            self._require_same(method)
            raise
        except Exception as error:  # noqa: BLE001 - it becomes the cause, without the call's inputs
            self._restart(method)
            cause = without_inputs(error).with_traceback(error.__traceback__)
            raise MachineFailed(f"the machine {self._name} failed: {locate_error(error)}") from cause
        if is_exception(answer):  # One of the exceptions that the class declares, which is a refusal too.
            self._require_same(method)
        else:
            self._restart(method)
        return answer

    def _call(self, method: Method, request: bytes) -> bytes:
        if not method.is_command:
            self._adapter.stand_at(msgspec.structs.replace(self._at, session=0))
            return self._adapter.query(request)
        self._at = msgspec.structs.replace(self._at, index=self._at.index + 1)
        return self._adapter.apply(request, self._at)

    def _restart(self, method: Method) -> None:
        """After a command, save and restore the state, as a restart would. After a query, check that it is the same."""
        if not method.is_command:
            self._require_same(method)
            return
        self.changed.notify_all()
        try:
            self._saved = self._snapshot()
        finally:  # After a failure the test goes on with the last state that could be stored.
            chunks.restore(self._name, self._adapter, self._saved)

    def _require_same(self, method: Method) -> None:
        """Raise `StateChanged`, and undo the change, unless the state is that of the last snapshot."""
        before = copy(self._adapter)
        before.restore(self._saved)
        path = self._adapter.difference_from(before.state)
        if path:
            self._adapter.state = before.state
            what = "has refused, but" if method.is_command else "is a query, but"
            fix = "check first, then change" if method.is_command else "let it only read, or make it a command"
            raise StateChanged(f"{method.function.__qualname__} {what} has changed {path}; {fix}")

    def _require_repeatable(self, method: Method, request: bytes, before: list[bytes], outcome: bytes) -> None:
        """Raise `StateChanged`, and undo a command, unless a second run on the snapshot `before` ends the same."""
        if not method.is_command:
            return
        other = copy(self._adapter)
        other.flat_warning = FlatWarning()
        other.restore(before)
        try:
            second = other.apply(request, self._at)
        except Exception as error:  # noqa: BLE001 - it is compared with that of the first run
            second = _outcome_of(error)
        if what := other.difference_from(self._adapter.state) or ("its answer" if second != outcome else ""):
            self._saved = before
            chunks.restore(self._name, self._adapter, before)
            raise StateChanged(
                f"{method.function.__qualname__} is not deterministic: a second run differs in {what};"
                " pass such a value as an argument, or take it from self.at"
            ) from None

    def _snapshot(self) -> list[bytes]:
        return list(chunks.chunks_of(self._name, self._adapter))

    def _warn(self) -> None:
        """Pass on a new warning of the adapter as a `UserWarning`."""
        if (text := self._adapter.flat_warning.text) and text != self._warned:
            self._warned = text
            warnings.warn(f"the machine {self._name} {text}", stacklevel=4)


def _outcome_of(error: Exception) -> bytes:
    """Return what stands for the answer of a command that has none. The text of an exception may differ by node."""
    is_refusal = isinstance(error, InvalidRequest | StoreFull) and not isinstance(error, MachineFailed)
    return b"refusal" if is_refusal else b"failure"


class _Method(RemoteMethod):
    """A command or query of such an object."""

    def __call__(self, /, *arguments: Any, **options: Any) -> Any:
        return self._read(self._answer(self._encode(arguments, options)))

    def _answer(self, request: bytes) -> bytes:
        return self._node.answer(interface_of(self._target.kind).methods[self.__name__], request)

    @property
    def _node(self) -> _Node:
        return cast("_Node", self._caller)

    def submit(self, /, *arguments: Any, **options: Any) -> Future[Any]:
        """Return a future that is done."""
        request = self._encode(arguments, options)
        future = Future[Any]()
        try:
            future.set_result(self._read(self._answer(request)))
        except StateChanged:
            raise  # The test may never look at the future.
        except Exception as error:  # noqa: BLE001 - the future has it
            future.set_exception(error)
        return future

    def watch(self, /, *arguments: Any, **options: Any) -> _Watch:
        """Return the answers of a query as commands of other threads change them."""
        request = self._watched(arguments, options)
        return _Watch(self._node, lambda: self._answer(request), self._read)


class _Watch:
    """The answers to one query."""

    def __init__(self, node: _Node, ask: Callable[[], bytes], read: Callable[[bytes], Any]) -> None:
        self._node = node
        self._ask = ask
        self._read = read

    def __iter__(self) -> Iterator[Any]:
        last = b""
        while True:
            with self._node.changed:
                while (answer := self._ask()) == last:
                    self._node.changed.wait()
            last = answer
            yield self._read(answer)

    def until(self, predicate: Callable[[Any], object], timeout_s: float | None = None) -> Any:
        """Return the first answer for which `predicate` is true; raise `TimeoutError` if there is none in time."""

        def found() -> list[Any]:
            # In a list, because `wait_for` needs a true value, and the result itself may be false.
            result = self._read(self._ask())
            return [result] if predicate(result) else []

        with self._node.changed:
            results = self._node.changed.wait_for(found, timeout_s)
        if not results:
            raise TimeoutError(f"the machine had no such answer within {timeout_s:g} s")
        return results[0]
