"""The ``with`` blocks that each thread or task is in, for objects that several of them share."""

from contextvars import ContextVar
from typing import Any, TypeVar, cast

Held = TypeVar("Held")
_OPEN: ContextVar[tuple[tuple[object, Any], ...]] = ContextVar("blocks", default=())


def begin(owner: object, held: object) -> None:
    """Note what a block of an object holds."""
    _OPEN.set((*_OPEN.get(), (owner, held)))


def end(owner: object, otherwise: Held) -> Held:
    """Return what the innermost block of an object holds. A generator may be closed by a thread or task that has none."""
    blocks = _OPEN.get()
    own = next((each for each in reversed(blocks) if each[0] is owner), (owner, otherwise))
    _OPEN.set(tuple(each for each in blocks if each is not own))
    return cast(Held, own[1])
