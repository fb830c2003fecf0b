"""Matches the end of a ``with`` block to its beginning, for context managers that threads and tasks share.

Python does not tell `__exit__` which call of `__enter__` it belongs to, and the thread is no guide: FastAPI runs the
two halves of a dependency in different threads, each with its own copy of the context. So a block is identified by:

1. the ``with`` statement in the calling frame, or the `ExitStack` that makes the call;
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


class _Statement(NamedTuple):
    """A line in one running function. A reference to the frame itself would keep the function's variables alive."""

    frame_id: int
    code: CodeType
    line: int | None


class CallSite(NamedTuple):
    """The origin of a call of `__enter__` or `__exit__`."""

    owner: "_Statement | weakref.ref[object]"
    """The calling statement, or the exit stack."""
    instruction: tuple[CodeType, int]

    def ends(self, beginning: "CallSite") -> bool:
        """Return whether this call ends the block that began at `beginning`.

        A ``with`` statement enters and exits with two different instructions. The worker of a thread pool makes all its
        calls with the same one, and says nothing about the block.
        """
        return self.owner == beginning.owner and self.instruction != beginning.instruction


def call_site() -> CallSite | None:
    """Return where the calling method was called from; None if that was not Python code."""
    frame = inspect.currentframe()
    for _ in ("this function", "the calling method"):
        frame = frame.f_back if frame else None
    if frame is None:
        return None
    code = frame.f_code
    instruction = (code, frame.f_lasti)
    if frame.f_globals is vars(contextlib) and code.co_argcount:
        receiver = frame.f_locals.get(code.co_varnames[0])
        if isinstance(receiver, contextlib.ExitStack | contextlib.AsyncExitStack):
            return CallSite(weakref.ref(receiver), instruction)
    return CallSite(_Statement(id(frame), code, frame.f_lineno), instruction)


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
            if (block := self._identify(site)) is not None:
                del self._open[block]
                return [*self._settle(unmatched), block.held]
            candidates = [each for each in self._open.copy() if each.process == process]
            if acquired is not None and all(each.held is not acquired for each in candidates):
                return [acquired]
            unmatched.append(candidates)
            released = self._settle(unmatched)
        if candidates and not released:
            self._warn()
        return released

    def _identify(self, site: CallSite | None) -> _Block[Held] | None:
        blocks = self._open.copy()
        for block in reversed(blocks):
            if site is not None and block.site is not None and site.ends(block.site):
                return block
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
                "use it directly in a with statement or an ExitStack, or create one object for each block",
                self._kind,
                self._name,
            )
