"""The exit methods of locks, semaphores and `once`, and the safety net of a plain ``with`` statement.

Before a ``with`` statement or an exit stack enters a block, it looks up the exit method, and keeps the result as the
block's *exit callback*. Here each lookup returns a new function, which therefore identifies one block.

A signal handler may raise between any two instructions, so no ``try`` can protect all of `__enter__` and `__exit__`.
But a ``with`` statement drops its callback when it is over. So when such a callback has ended or is freed, whatever its
block still holds is released. Other code gets no such net, since it may drop a callback and go on using the lock.
"""

import threading
import weakref
from collections.abc import Callable
from types import MethodType, TracebackType
from typing import TYPE_CHECKING, Any

import msgspec

from zraft.client.patterns.call_sites import BLOCK_METHODS, CallSite, call_site
from zraft.system.threads import is_from_signal_handler

_FINALIZERS_MAX = 16
"""How many of a block's newest attempts are kept. A loop inside the block may release and acquire without end."""


class _Lifetime:
    """An object that is freed together with its `_ExitCallback`, so that finalizers can be attached to it."""


class _Lookup:
    """One lookup of an exit method. It does not keep the callback alive."""

    def __init__(self, instance: object, lifetime: _Lifetime) -> None:
        self.statement_on: int | None = None if instance is None else id(instance)
        """The id of the object, if a ``with`` statement may have made the lookup."""
        self.site: CallSite | None = None
        """Where that statement has entered the block. The exit reuses this, since compiled code has no frame."""
        self.method: weakref.ref[Callable[..., object]]
        self._lifetime = weakref.ref(lifetime)
        self._finalizers: list[weakref.finalize[[], _Lifetime]] = []

    def if_interrupted(self, release: Callable[[], None]) -> None:
        """Have `release` called when the callback has ended or is freed. It must do nothing if nothing is left."""
        if (lifetime := self._lifetime()) is not None:
            finalizer = weakref.finalize(lifetime, release)
            finalizer.atexit = False  # A daemon thread may still be in its block.
            self._finalizers.append(finalizer)
            if len(self._finalizers) > _FINALIZERS_MAX:
                self._finalizers.pop(0).detach()

    def exit_ended(self) -> None:
        """Release what is left now, since the traceback of an exception may keep the callback alive for long."""
        self.site = None
        for each in self._finalizers:
            each()


class _ExitCallback(msgspec.Struct, gc=False):
    """The state of the function that one lookup returns. With ``gc=False``, `lifetime` lasts until that is freed.

    Otherwise the collector would run the finalizers before it closes an abandoned generator, which may still clean up.
    """

    lifetime: _Lifetime
    lookup: _Lookup


class _ThreadState(threading.local):
    lookup: _Lookup | None = None
    """This thread's newest lookup of an exit method, until the next block begins or ends."""


_thread = _ThreadState()


def is_failure(error: BaseException | None) -> bool:
    """Return whether a block that ends with `error` has failed. A signal handler's exit interrupts the work."""
    if isinstance(error, SystemExit) and isinstance(error.code, int | None):
        return bool(error.code) or is_from_signal_handler(error)
    return error is not None


def entry_site(manager: object) -> CallSite | None:
    """Return where the calling `__enter__` or `__aenter__` of `manager` was called from."""
    lookup = _thread.lookup
    _thread.lookup = None
    site = call_site(lookup, depth=2)
    if site is None or lookup is None or (method := lookup.method()) is None:
        return site
    is_direct = site.callback is None and site.wrapper is None
    if is_direct and lookup.statement_on == id(manager):
        lookup.site = site._replace(if_interrupted=lookup.if_interrupted, statement=weakref.proxy(method))
    return lookup.site or site


def _new_exit(callback: _ExitCallback) -> Callable[..., None]:
    """Return a new `__exit__` function, which belongs to one lookup."""

    def __exit__(
        self: BlockManager, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            _thread.lookup = None
            self._exit(callback.lookup.site or call_site(callback.lookup, depth=1), error)
        finally:
            callback.lookup.exit_ended()

    return __exit__


def _new_async_exit(callback: _ExitCallback) -> Callable[..., object]:
    """Return a new `__aexit__` function, which belongs to one lookup."""

    async def __aexit__(
        self: AsyncBlockManager,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            _thread.lookup = None
            await self._exit(callback.lookup.site or call_site(callback.lookup, depth=1), error)
        finally:
            callback.lookup.exit_ended()

    return __aexit__


class _ExitDescriptor:
    """Creates an exit method at each lookup. It is in a base class, so that `mock.patch` too gets one by a lookup."""

    def __init__(self, new_method: Callable[[_ExitCallback], Callable[..., object]]) -> None:
        self._new_method = new_method

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., object]:
        lifetime = _Lifetime()
        callback = _ExitCallback(lifetime, _Lookup(instance, lifetime))
        method = self._new_method(callback)
        callback.lookup.method = weakref.ref(method)
        _thread.lookup = callback.lookup
        return method if instance is None else MethodType(method, instance)


def _explicit_attribute(self: object, name: str) -> Any:
    """Serve as `__getattribute__`. A ``with`` statement bypasses that method, so this lookup is not a statement's."""
    found = object.__getattribute__(self, name)
    if name in BLOCK_METHODS and _thread.lookup is not None:
        _thread.lookup.statement_on = None
    return found


class BlockManager:
    """The base of a context manager whose `__enter__` calls `entry_site`."""

    def _exit(self, site: CallSite | None, error: BaseException | None) -> None:
        raise NotImplementedError

    if TYPE_CHECKING:

        def __exit__(
            self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
        ) -> None: ...

    else:
        __exit__ = _ExitDescriptor(_new_exit)
        __getattribute__ = _explicit_attribute


class AsyncBlockManager:
    """The base of an asynchronous context manager whose `__aenter__` calls `entry_site`."""

    async def _exit(self, site: CallSite | None, error: BaseException | None) -> None:
        raise NotImplementedError

    if TYPE_CHECKING:

        async def __aexit__(
            self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
        ) -> None: ...

    else:
        __aexit__ = _ExitDescriptor(_new_async_exit)
        __getattribute__ = _explicit_attribute
