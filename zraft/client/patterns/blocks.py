"""Tracks what each open ``with`` block holds, per thread or task, for context managers that several of them share."""

from contextvars import ContextVar
from typing import Any, TypeVar, cast

Held = TypeVar("Held")
_OPEN: ContextVar[tuple[tuple[object, Any], ...]] = ContextVar("blocks", default=())


def begin(owner: object, held: object) -> None:
    """Record that the current thread or task has entered a ``with`` block of `owner`, which holds `held`."""
    _OPEN.set((*_OPEN.get(), (owner, held)))


def end(owner: object, otherwise: Held) -> Held:
    """Pop the caller's innermost ``with`` block of `owner`, and return what it holds.

    Return `otherwise` if the caller has no such block: a generator may be closed by another thread or task.
    """
    blocks = _OPEN.get()
    own = next((each for each in reversed(blocks) if each[0] is owner), (owner, otherwise))
    _OPEN.set(tuple(each for each in blocks if each is not own))
    return cast(Held, own[1])
