"""Matches the end of a ``with`` block to its beginning, for context managers that threads and tasks share.

Python does not tell `__exit__` which call of `__enter__` it belongs to, and the thread is no guide: FastAPI runs the
two halves of a dependency in different threads, each with its own copy of the context. So a block is identified by:

1. its caller: the ``with`` statement, the exit stack's callback, or the context manager that passes the call on;
2. the context in which it began;
3. being the only open block.

If none of these works, nothing is released until all candidates have ended, since a guess could free what another
block still uses.
"""

import contextlib
import inspect
import logging
import threading
from collections.abc import Callable
from contextvars import ContextVar
from functools import partial
from types import CodeType, FrameType
from typing import Any, Generic, NamedTuple, TypeVar, cast

from zraft.system.host import this_process

Held = TypeVar("Held")
_Method = TypeVar("_Method", bound=Callable[..., Any])
_CONTEXT_PROBE: ContextVar[None] = ContextVar("zraft block")
_WRAPPER_METHODS = frozenset({"__enter__", "__exit__", "__aenter__", "__aexit__"})


class _ThreadState(threading.local):
    lookup: object = None
    """Stands for this thread's newest lookup of an `exit_method`, until the next block begins or ends."""


_thread = _ThreadState()


class _ExitDescriptor:
    def __init__(self, method: Callable[..., object]) -> None:
        self._method = method

    def __get__(self, instance: object, owner: type | None = None) -> Callable[..., object]:
        _thread.lookup = object()
        receiver = () if instance is None else (instance,)
        return partial(self._method, *receiver, lookup=_thread.lookup)


def exit_method(method: _Method) -> _Method:
    """Decorate `__exit__` or `__aexit__`, so that it gets a `lookup` that differs each time the method is looked up.

    An exit stack looks the method up just before it enters a block, and keeps the result as its callback. So `lookup`
    identifies that block, even after `pop_all` has moved it to another stack.
    """
    return cast(_Method, _ExitDescriptor(method))


class CallSite(NamedTuple):
    """The origin of a call of `__enter__` or `__exit__`. It does not refer to the frame, which would keep it alive."""

    statement: tuple[int, CodeType, int | None]
    """The id, the code and the line of the calling frame."""
    instruction: int
    callback: object = None
    """If an exit stack makes the call: the `lookup` of its callback; see `exit_method`."""
    wrapper: int | None = None
    """The id of the context manager that passes the call on, if any."""
    outer: "CallSite | None" = None
    """Where that context manager was called from."""

    def ends(self, beginning: "CallSite | None") -> bool:
        """Return whether this call certainly ends the block that began at `beginning`, unless it ends a newer one.

        A ``with`` statement enters and exits with two different instructions. The worker of a thread pool makes all its
        calls with the same one, and says nothing about the block.
        """
        if beginning is None:
            return False
        if self.callback is not None:
            return self.callback is beginning.callback
        if self.statement == beginning.statement and self.instruction != beginning.instruction:
            return True
        return self.outer is not None and self.wrapper == beginning.wrapper and self.outer.ends(beginning.outer)


def call_site(lookup: object = None) -> CallSite | None:
    """Return where the calling method was called from; None if that was not Python code. An exit gives its `lookup`."""
    lookup = lookup or _thread.lookup
    _thread.lookup = None
    frame = inspect.currentframe()
    frame = frame and frame.f_back and frame.f_back.f_back  # A frame that refers to itself would outlive its call.
    return _site_of(frame, lookup)


def _site_of(frame: FrameType | None, lookup: object) -> CallSite | None:
    if frame is None:
        return None
    code = frame.f_code
    site = CallSite((id(frame), code, frame.f_lineno), frame.f_lasti)
    is_indirect = code.co_name in _WRAPPER_METHODS or frame.f_globals is vars(contextlib)
    if not (is_indirect and code.co_argcount):
        return site
    receiver = frame.f_locals.get(code.co_varnames[0])
    if isinstance(receiver, contextlib.ExitStack | contextlib.AsyncExitStack):
        return site._replace(callback=lookup)
    return site._replace(wrapper=id(receiver), outer=_site_of(frame.f_back, None))


class _Block(Generic[Held]):
    def __init__(self, site: CallSite | None, held: Held) -> None:
        self.site = site
        self.held = held
        self.process = this_process()
        self._token = _CONTEXT_PROBE.set(None)

    def leave_context(self) -> bool:
        """Return whether the block began in the current context. A copy, such as a child task has, does not count."""
        try:
            _CONTEXT_PROBE.reset(self._token)
        except ValueError:
            return False
        return True


class OpenBlocks(Generic[Held]):
    """The open ``with`` blocks of one lock, semaphore or once, and what each of them holds."""

    def __init__(self, kind: str, name: str) -> None:
        self._kind = kind
        self._name = name
        self._open: dict[_Block[Held], None] = {}
        """The blocks that are not known to have ended, oldest first."""
        self._unmatched: dict[int, list[list[_Block[Held]]]] = {}
        """For each process, the exits that could not be identified, each as the list of its candidates."""
        self._mutexes: dict[int, threading.RLock] = {}
        """One for each process, because a forked child may inherit a mutex that is held."""
        self._has_warned = False

    def __bool__(self) -> bool:
        return bool(self._open)

    def begin(self, site: CallSite | None, held: Held) -> None:
        """Record that a block has begun at `site`, and holds `held`."""
        self._open[_Block(site, held)] = None

    def end(self, site: CallSite | None, acquired: Held | None = None) -> list[Held]:
        """Record that a block has ended at `site`, and return all that can be released now.

        `acquired` is what the caller may have acquired without a block, as before `ExitStack.push`.
        """
        process = this_process()
        with self._mutexes.setdefault(process, threading.RLock()):
            unmatched = self._unmatched.setdefault(process, [])
            blocks = list(self._open)
            candidates = [each for each in blocks if each.process == process]
            if any(each.held is acquired for each in candidates):
                acquired = None
            if (block := _identify(site, blocks, has_acquired=acquired is not None)) is not None:
                del self._open[block]
                return [*self._settle(unmatched), block.held] if unmatched else [block.held]
            if acquired is not None:
                return [acquired]
            unmatched.append(candidates)
            released = self._settle(unmatched)
        if candidates and not released:
            self._warn()
        return released

    def _settle(self, unmatched: list[list[_Block[Held]]]) -> list[Held]:
        """Close the blocks that must have ended, and return what they hold.

        The candidates of an exit include those of all earlier exits. So if the first N exits have only N candidates
        left, all of those have ended.
        """
        for exits in range(len(unmatched), 0, -1):
            candidates = [each for each in unmatched[exits - 1] if each in self._open]
            if len(candidates) <= exits:
                del unmatched[:exits]
                for each in candidates:
                    del self._open[each]
                return [each.held for each in candidates]
        return []

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            logging.getLogger(f"zraft.{self._kind}").warning(
                "%s %s cannot tell which of its open blocks has ended, and delays the release until all of them have; "
                "use it directly in a with statement, or create one object for each block",
                self._kind,
                self._name,
            )


def _identify(site: CallSite | None, blocks: list[_Block[Held]], *, has_acquired: bool) -> _Block[Held] | None:
    """Return the block that ends at `site`, by its caller or else by its context."""
    for block in reversed(blocks):
        if site is not None and site.ends(block.site):
            return block
    if site is not None and site.callback is not None:  # `push` has added this callback, and not `enter_context`.
        if has_acquired:
            return None
        blocks = [each for each in blocks if each.site is None or each.site.callback is None]
    if site is not None and site.wrapper is not None:
        wrapped = [each for each in blocks if each.site is not None and each.site.wrapper == site.wrapper]
        if len(wrapped) == 1:
            return wrapped[0]
        blocks = wrapped or blocks
    return next((block for block in reversed(blocks) if block.leave_context()), None)
