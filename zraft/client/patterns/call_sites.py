"""Finds where `__enter__` or `__exit__` was called from, so that `blocks` can match the two calls of a block.

This is all that locks and semaphores read of Python's frames. The caller is a ``with`` statement or other direct code;
an `ExitStack` or `AsyncExitStack`; or a *wrapper*: another context manager, whose own methods pass the calls on.
"""

import contextlib
import inspect
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any, NamedTuple

BLOCK_METHODS = frozenset({"__enter__", "__exit__", "__aenter__", "__aexit__"})
_GENERATOR_FLAGS = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR


class CallSite(NamedTuple):
    """The origin of a call of `__enter__` or `__exit__`. It does not refer to the frame, which would keep it alive."""

    frame_id: int
    code: CodeType
    line: int | None
    instruction: int
    callback: object = None
    """If an exit stack makes the call: what identifies its callback, even after `pop_all`; see `exit_callbacks`."""
    is_exit_stack: bool = False
    wrapper: int | None = None
    """The id of the context manager that passes the call on, if any."""
    outer: CallSite | None = None
    """Where that context manager was called from."""
    if_interrupted: Callable[[Callable[[], None]], None] | None = None
    """For a plain ``with`` statement: takes a function that releases what an interrupt has left held."""
    statement: Any = None
    """For a plain ``with`` statement: a weak proxy of its exit callback, which ends the block with this very site."""

    def ends(self, beginning: CallSite | None) -> bool:
        """Return whether this call certainly ends the block that began at `beginning`, unless it ends a newer one.

        A ``with`` statement on a wrapper enters and exits with two different instructions. The worker of a thread pool
        makes all its calls with the same one, and says nothing about the block.
        """
        if beginning is None or self.statement is not None or beginning.statement is not None:
            return self is beginning
        if self.callback is not None:
            return self.callback is beginning.callback
        is_same_line = (self.frame_id, self.code, self.line) == (beginning.frame_id, beginning.code, beginning.line)
        if is_same_line and self.instruction != beginning.instruction:
            return True
        has_same_wrapper = self.wrapper == beginning.wrapper
        return self.outer is not None and has_same_wrapper and self.outer.ends(beginning.outer)

    def is_same_call(self, other: CallSite | None) -> bool:
        """Return whether one instruction has made both calls, as in the worker of a thread pool."""
        if other is None or self.statement is not None:
            return False
        if self.outer is not None and other.outer is not None:
            return self.outer.is_same_call(other.outer)
        return self.code is other.code and self.instruction == other.instruction

    @property
    def is_open_ended(self) -> bool:
        """Whether unrelated code may run in the block's thread or task: the caller is a generator, or an exit stack."""
        is_generator = bool(self.code.co_flags & _GENERATOR_FLAGS)
        return is_generator or self.is_exit_stack or (self.outer is not None and self.outer.is_open_ended)


def call_site(lookup: object, depth: int) -> CallSite | None:
    """Return the site of the call that lies `depth` frames above the caller; None if Python code has not made it.

    `lookup` identifies the block's exit callback. It becomes `CallSite.callback` if an exit stack has made the call.
    """
    frame = inspect.currentframe()
    for _ in range(depth + 1):  # A frame that refers to itself would outlive its call.
        frame = frame and frame.f_back
    return _site_of(frame, lookup)


def _site_of(frame: FrameType | None, lookup: object) -> CallSite | None:
    """Return the site of the call that `frame` is making; for a wrapper, also follow the frames outwards."""
    if frame is None:
        return None
    code = frame.f_code
    site = CallSite(id(frame), code, frame.f_lineno, frame.f_lasti)
    is_indirect = code.co_name in BLOCK_METHODS or frame.f_globals is vars(contextlib)
    if not (is_indirect and code.co_argcount):
        return site
    receiver = frame.f_locals.get(code.co_varnames[0])
    if isinstance(receiver, contextlib.ExitStack | contextlib.AsyncExitStack):
        return site._replace(callback=lookup, is_exit_stack=True)
    return site._replace(wrapper=id(receiver), outer=_site_of(frame.f_back, None))
