"""Matches the end of a ``with`` block to its beginning, for context managers that threads and tasks share.

Python does not tell `__exit__` which `__enter__` it belongs to, and the thread is no guide: FastAPI runs the two in
different threads. So a block is identified by its *site*, the statement, exit stack or wrapper that makes both calls;
or else by the `contextvars` context in which it began; or else by being the only open block. If all that fails, nothing
is released until all candidates have ended, since a guess could free what another block still uses.

A program may release inside a block, which is then *vacant*, and call `acquire` again. The block's end releases that
hold too, if the same thread or task has acquired it. In a generator or an exit stack that proves nothing, since the
thread or task also runs other code meanwhile, so there `acquire` is refused. What another thread or task has acquired
is kept, with a warning.
"""

import logging
import threading
from collections.abc import Callable
from contextvars import ContextVar
from types import SimpleNamespace
from typing import Any

from zraft.client.patterns.call_sites import CallSite
from zraft.errors import InvalidRequest
from zraft.system.host import this_process

_CONTEXT_PROBE: ContextVar[None] = ContextVar("zraft block")
"""Tests whether two calls run in the same context: a token can be reset only in the context that has created it."""
_UNIDENTIFIED = (
    "%s %s cannot tell which of its open blocks has ended, and delays the release until all of them have; "
    "use it directly in a with statement, or create one object for each block"
)
_STILL_HELD = (
    "%s %s is still held after a with block that had released it; "
    "the thread or task that has called acquire() must call release()"
)


class Block[Held]:
    """One open ``with`` block, and its *hold*: the `Waiter` of a lock or a once, or the `Slot` of a semaphore."""

    def __init__(self, site: CallSite | None, held: Held) -> None:
        self.site = site
        self.held = held
        self.retaken: Held | None = None
        """What its thread or task has acquired after it had released `held`."""
        self.taken_elsewhere: Held | None = None
        """What other code has acquired meanwhile, perhaps on behalf of this block."""
        self.process = this_process()
        # The keeper holds the token of `_CONTEXT_PROBE`, which refers to the whole context. A statement's finalizer
        # must not keep that alive, so there the keeper is the weak proxy of the statement's exit callback.
        self._keeper: Any = SimpleNamespace() if site is None or site.statement is None else site.statement
        self._keeper.token = _CONTEXT_PROBE.set(None)

    def began_in_this_context(self) -> bool:
        """Return whether the block began in the current context. A copy, such as a child task has, does not count."""
        try:
            _CONTEXT_PROBE.reset(self._keeper.token)
            self._keeper.token = _CONTEXT_PROBE.set(None)
        except ValueError, RuntimeError, ReferenceError:  # Another context, an earlier interrupt, or a freed keeper.
            return False
        return True


class OpenBlocks[Held]:
    """The open blocks of one lock, semaphore or once. `is_held` returns whether a hold has not been released yet."""

    def __init__(self, kind: str, name: str, is_held: Callable[[Held], bool] = bool) -> None:
        self._kind = kind
        self._name = name
        self._is_held = is_held
        self._open: dict[Block[Held], None] = {}
        """The blocks that are not known to have ended, oldest first."""
        self._unmatched: dict[int, list[list[Block[Held]]]] = {}
        """For each process, the exits that could not be identified, each as the list of its candidates."""
        self._mutexes: dict[int, threading.RLock] = {}
        """One for each process, because a forked child may inherit a mutex that is held."""
        self._warnings: set[str] = set()

    def __bool__(self) -> bool:
        return bool(self._open)

    def begin(self, site: CallSite | None, held: Held) -> None:
        """Record that a block has begun at `site`, and holds `held`."""
        self._open[Block(site, held)] = None

    def forget(self, site: CallSite | None) -> None:
        """Drop the block that began at `site`, whose exit was interrupted. This takes no mutex."""
        for each in list(self._open):
            if each.site is site:
                self._open.pop(each, None)

    def own_vacant_block(self) -> Block[Held] | None:
        """Return the newest block of the calling thread or task that holds nothing any more, for an `acquire`.

        Raises
        ------
        InvalidRequest
            The end of that block could not release a new hold.
        """
        if not self._open:
            return None
        with self._mutex:
            here = (each for each in self._vacant() if each.site is not None and each.process == this_process())
            block = next((each for each in here if each.began_in_this_context()), None)
        if block is not None and block.site is not None and block.site.is_open_ended:
            raise InvalidRequest(
                f"cannot acquire the {self._kind} {self._name} again in a with block that has released it: "
                "behind a generator, @contextmanager or ExitStack, it would stay held after the block; "
                "end the block, and begin a new one"
            )
        return block

    def acquired(self, held: Held, own_block: Block[Held] | None) -> None:
        """Record the result of an `acquire`. `own_block` is what `own_vacant_block` returned before it."""
        if own_block is not None and own_block in self._vacant():
            own_block.retaken = held
            return
        for each in self._vacant():
            each.taken_elsewhere = held

    def _vacant(self) -> list[Block[Held]]:
        """Return the open blocks that have released what they held, newest first."""
        return [each for each in list(self._open)[::-1] if not self._holds_any(each.held, each.retaken)]

    def _holds_any(self, *holds: Held | None) -> bool:
        return any(each is not None and self._is_held(each) for each in holds)

    @property
    def _mutex(self) -> threading.RLock:
        process = this_process()
        return self._mutexes.get(process) or self._mutexes.setdefault(process, threading.RLock())

    def end(self, site: CallSite | None, acquired: Held | None = None) -> list[Held]:
        """Record that a block has ended at `site`, and return all that can be released now.

        `acquired` is what the caller may have acquired without a block, as before `ExitStack.push`.
        """
        process = this_process()
        with self._mutex:
            unmatched = self._unmatched.setdefault(process, [])
            blocks = list(self._open)
            candidates = [each for each in blocks if each.process == process]
            if any(each.held is acquired for each in candidates):
                acquired = None
            if (block := _identify(site, blocks, has_acquired=acquired is not None)) is not None:
                self._open.pop(block, None)
                return [*self._settle(unmatched), *self._holds_of(block, site)]
            if acquired is not None:
                return [acquired]
            unmatched.append(candidates)
            released = self._settle(unmatched)
        if candidates and not released:
            self._warn(_UNIDENTIFIED)
        return released

    def _holds_of(self, block: Block[Held], end: CallSite | None) -> list[Held]:
        """Return what a block releases at its end."""
        if block.retaken is not None and end is not None and end.callback is None and end.ends(block.site):
            return [block.held, block.retaken]
        if self._holds_any(block.retaken, block.taken_elsewhere):
            self._warn(_STILL_HELD)
        return [block.held]

    def _settle(self, unmatched: list[list[Block[Held]]]) -> list[Held]:
        """Close the blocks that must have ended, and return what they hold."""
        # An exit's candidates include those of earlier exits. So if N exits have N candidates left, all have ended.
        for exits in range(len(unmatched), 0, -1):
            candidates = [each for each in unmatched[exits - 1] if each in self._open]
            if len(candidates) <= exits:
                del unmatched[:exits]
                for each in candidates:
                    self._open.pop(each, None)
                return [held for each in candidates for held in self._holds_of(each, None)]
        return []

    def _warn(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            logging.getLogger(f"zraft.{self._kind}").warning(text, self._kind, self._name)


def _identify[Held](site: CallSite | None, blocks: list[Block[Held]], *, has_acquired: bool) -> Block[Held] | None:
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
    if site is not None and any(site.is_same_call(each.site) for each in blocks):
        return None  # The thread of a pool keeps one context for all its jobs.
    return next((block for block in reversed(blocks) if block.began_in_this_context()), None)
