"""Tracks which slots of a shared semaphore each thread or task has acquired.

The record is a context variable. So a new task inherits a view of the slots of the task that has created it.
"""

import sys
import threading
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary, ref


class _Owner(NamedTuple):
    """The semaphore slots of one thread or task. A new task sees its creator's until it acquires a slot itself."""

    identity: object
    """The thread or task to which this record belongs; see `_identity`."""
    own: WeakKeyDictionary[object, list[Any]]
    """The slots that it has acquired itself, by semaphore, the newest last."""
    inherited: WeakKeyDictionary[object, list[Any]]
    """The slots of its creators, by semaphore."""


_OWNER: ContextVar[_Owner | None] = ContextVar("owner", default=None)


def own_slots(semaphore: object) -> list[Any]:
    """Register the calling thread or task as a user of `semaphore`; return the mutable list of its slots."""
    owner = _OWNER.get()
    identity = _identity()
    if owner is None or owner.identity != identity:
        inherited = WeakKeyDictionary() if owner is None else owner.inherited | owner.own
        _OWNER.set(owner := _Owner(identity, WeakKeyDictionary(), inherited))
    return owner.own.setdefault(semaphore, [])


def known_slots(semaphore: object) -> tuple[list[Any], bool]:
    """Return the caller's slots and True; if the caller has never acquired, those of its creator and False."""
    if (owner := _OWNER.get()) is None:
        return [], False
    if semaphore in owner.own:
        return owner.own[semaphore], owner.identity == _identity()
    return owner.inherited.get(semaphore, []), False


def _identity() -> object:
    """Return what identifies the caller: a weak reference to its asyncio task, or else the id of its thread."""
    current_task = getattr(sys.modules.get("asyncio"), "current_task", None)
    with suppress(RuntimeError):  # No event loop runs.
        if current_task is not None and (task := current_task()) is not None:
            return ref(task)
    return threading.get_ident()
