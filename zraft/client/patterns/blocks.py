"""Matches the end of a ``with`` block to its beginning, for context managers that threads and tasks share.

Python does not tell `__exit__` which call of `__enter__` it belongs to, and the thread is no guide: FastAPI runs the
two halves of a dependency in different threads, each with its own copy of the context. So a block is identified by:

1. the ``with`` statement in the calling frame, or the `ExitStack` or wrapping context manager that makes the call;
2. the context in which it began;
3. being the only open block.

If none of these works, nothing is released until all candidates have ended, since a guess could free what another
block still uses.
"""

import contextlib
import inspect
import logging
import threading
import weakref
from contextvars import ContextVar
from types import CodeType
from typing import Generic, NamedTuple, TypeVar

from zraft.system.host import this_process

Held = TypeVar("Held")
_CONTEXT_PROBE: ContextVar[None] = ContextVar("zraft block")
_STACKED: ContextVar[tuple[weakref.ref[object], ...]] = ContextVar("zraft stacked blocks", default=())
"""The blocks that exit stacks have begun in this context, or in the one that it was copied from."""
_WRAPPER_METHODS = frozenset({"__enter__", "__exit__", "__aenter__", "__aexit__"})


class CallSite(NamedTuple):
    """The origin of a call of `__enter__` or `__exit__`. It does not refer to the frame, which would keep it alive."""

    statement: tuple[int, CodeType, int | None]
    """The id, the code and the line of the calling frame."""
    instruction: int
    stack: weakref.ref[object] | None = None
    """The exit stack that makes the call, if any."""
    wrapper: int | None = None
    """The id of the context manager that passes the call on, if any."""

    def ends(self, beginning: "CallSite") -> bool:
        """Return whether this call certainly ends the block that began at `beginning`, unless it ends a newer one.

        A ``with`` statement enters and exits with two different instructions. The worker of a thread pool makes all its
        calls with the same one, and says nothing about the block.
        """
        if self.stack is not None:
            return self.stack == beginning.stack
        return self.statement == beginning.statement and self.instruction != beginning.instruction


def call_site() -> CallSite | None:
    """Return where the calling method was called from; None if that was not Python code."""
    frame = inspect.currentframe()
    frame = frame and frame.f_back and frame.f_back.f_back
    if frame is None:
        return None
    code = frame.f_code
    site = CallSite((id(frame), code, frame.f_lineno), frame.f_lasti)
    is_indirect = code.co_name in _WRAPPER_METHODS or frame.f_globals is vars(contextlib)
    if not (is_indirect and code.co_argcount):
        return site
    receiver = frame.f_locals.get(code.co_varnames[0])
    if isinstance(receiver, contextlib.ExitStack | contextlib.AsyncExitStack):
        return site._replace(stack=weakref.ref(receiver))
    return site._replace(wrapper=id(receiver))


class _Block(Generic[Held]):
    def __init__(self, site: CallSite | None, held: Held) -> None:
        self.site = site
        self.held = held
        self.process = this_process()
        self._token = _CONTEXT_PROBE.set(None)
        if site is not None and site.stack is not None:
            _STACKED.set((*(each for each in _STACKED.get() if each() is not None), weakref.ref(self)))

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
            if (block := self._identify(site)) is not None:
                del self._open[block]
                return [*self._settle(unmatched), block.held] if unmatched else [block.held]
            candidates = [each for each in self._open.copy() if each.process == process]
            if acquired is not None and all(each.held is not acquired for each in candidates):
                return [acquired]
            unmatched.append(candidates)
            released = self._settle(unmatched)
        if candidates and not released:
            self._warn()
        return released

    def _identify(self, site: CallSite | None) -> _Block[Held] | None:
        blocks = list(self._open)
        for block in reversed(blocks):
            if site is not None and block.site is not None and site.ends(block.site):
                return block
        if site is not None and site.stack is not None:
            # `pop_all` has moved the block to another stack, often for a child task. Such stacks close in any order.
            inherited = [each for each in blocks if weakref.ref(each) in _STACKED.get()]
            return inherited[0] if len(inherited) == 1 else None
        if site is not None and site.wrapper is not None:
            wrapped = [each for each in blocks if each.site is not None and each.site.wrapper == site.wrapper]
            if len(wrapped) == 1:
                return wrapped[0]
            blocks = wrapped or blocks
        return next((block for block in reversed(blocks) if block.leave_context()), None)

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
