"""Identifies threads and tasks, and tracks which slots of a shared semaphore each has acquired.

The record is a context variable. So a new task inherits a view of the slots of the task that has created it.
"""

import sys
import threading
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, ref


class Runner(NamedTuple):
    """A thread, or an asyncio task in a thread."""

    thread: int
    task: ref[Any] | None

    def includes(self, other: Runner) -> bool:
        """Return whether `other` is this thread or task. A thread includes the tasks of the loop that it runs."""
        return self.thread == other.thread and self.task in (None, other.task)


class Slots(list[Any]):
    """The slots that one thread or task has acquired from one semaphore, the newest last."""

    has_failed = False
    """Whether its last attempt to acquire has got no slot."""


class _Owner(NamedTuple):
    """The semaphore slots of one thread or task. A new task sees its creator's until it acquires a slot itself."""

    identity: Runner
    """The thread or task to which this record belongs."""
    own: WeakKeyDictionary[object, Slots]
    """The slots that it has acquired itself, by semaphore, the newest last."""
    inherited: WeakKeyDictionary[object, Slots]
    """The slots of its creators, by semaphore."""


_OWNER: ContextVar[_Owner | None] = ContextVar("owner", default=None)


def own_slots(semaphore: object) -> Slots:
    """Note that the calling thread or task tries to acquire `semaphore`; return the mutable list of its slots."""
    owner = _OWNER.get()
    identity = current_runner()
    if owner is None or owner.identity != identity:
        inherited = WeakKeyDictionary() if owner is None else owner.inherited | owner.own
        _OWNER.set(owner := _Owner(identity, WeakKeyDictionary(), inherited))
    slots = owner.own.setdefault(semaphore, Slots())
    slots.has_failed = True  # Already now, since an attempt may be cancelled before its first step.
    return slots


def known_slots(semaphore: object) -> tuple[Slots, bool]:
    """Return the caller's slots and True; if the caller has never acquired, those of its creator and False."""
    if (owner := _OWNER.get()) is None:
        return Slots(), False
    if semaphore in owner.own:
        return owner.own[semaphore], owner.identity == current_runner()
    return owner.inherited.get(semaphore, Slots()), False


def current_runner() -> Runner:
    """Return the calling thread or task."""
    current_task = getattr(sys.modules.get("asyncio"), "current_task", None)
    with suppress(RuntimeError):  # No event loop runs.
        if current_task is not None and (task := current_task()) is not None:
            return Runner(threading.get_ident(), ref(task))
    return Runner(threading.get_ident(), None)
