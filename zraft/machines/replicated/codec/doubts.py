"""Detects attributes whose state cannot be compared: iterators, functions and caches. A restart recreates them.

Such an attribute is called a *doubt*: the codec cannot tell whether its copy equals it, so the node warns of it.
"""

import functools
import itertools
from collections.abc import Iterator, Mapping
from types import FunctionType
from typing import Any

from zraft.machines.replicated.annotations import PLAIN
from zraft.machines.replicated.codec.records import layout_of

CACHE = "cached_property"
"""How a warning names a cache."""
_DEPTH_MAX = 8
"""How far to follow functions within functions, and frozen records within frozen records."""


def doubt_about(value: Any, copy: Any, copy_of: Mapping[int, Any]) -> str:
    """Return "iterator" or "function" for such a value if it may differ from its copy, else "".

    `copy_of` has the copy of each object, by the original's id.
    """
    if isinstance(value, Iterator) and type(value) not in (itertools.count, itertools.repeat):  # Those two have a repr.
        return "iterator"
    return "function" if callable(value) and not _is_same(value, copy, copy_of, 0) else ""


def _is_same(value: Any, copy: Any, copy_of: Mapping[int, Any], depth: int) -> bool:
    """Return whether a callable, or a part of one, certainly equals its copy: same code, defaults and closure."""
    # It is the same if `copy` is the very object, or its known copy. Only a callable that is no record needs more.
    if copy_of.get(id(value), value) is copy and (value is copy or layout_of(type(value)) or not callable(value)):
        return True
    if type(value) is not type(copy) or depth > _DEPTH_MAX:
        return False
    # A hashable value counts as immutable, so ``==`` decides.
    if type(value) in PLAIN or (not callable(value) and type(value).__hash__ is not None and type(value) is not tuple):
        return bool(value == copy)
    ours = _parts(value)
    theirs = _parts(copy)
    if ours is None or theirs is None or len(ours) != len(theirs):
        return False
    return all(_is_same(each, other, copy_of, depth + 1) for each, other in zip(ours, theirs, strict=True))


def _parts(value: Any) -> tuple[Any, ...] | None:
    """Return all that makes up a callable or a tuple; None if that is unknown."""
    if isinstance(value, FunctionType):
        try:
            cells = [each.cell_contents for each in value.__closure__ or ()]
        except ValueError:  # A cell is empty.
            return None
        return value.__code__, value.__defaults__, *(value.__kwdefaults__ or {}).items(), *vars(value).items(), *cells
    if isinstance(value, functools.partial):
        return value.func, value.args, *value.keywords.items()
    if hasattr(value, "__self__"):  # A bound method, or a built-in function.
        return getattr(value, "__func__", None) or value.__name__, value.__self__
    if type(value).__module__ == "operator":  # Such as an attrgetter.
        return (repr(value),)
    return value if type(value) is tuple else None


def is_frozen(value: Any, depth: int = 0) -> bool:
    """Return whether nothing within a value can change, so that no cache of it can become stale."""
    kind = type(value)
    layout = layout_of(type(value))
    if layout is None and not isinstance(value, tuple):
        return kind.__hash__ is not None  # A hashable value counts as immutable.
    if layout is not None:
        if not is_frozen_class(kind):
            return False
        value = [getattr(value, name, None) for name in layout.fields.values()]
    return depth < _DEPTH_MAX and all(is_frozen(each, depth + 1) for each in value)


def is_frozen_class(kind: type) -> bool:
    """Return whether a Struct, dataclass or model is declared as frozen."""
    options = getattr(kind, "__struct_config__", None) or getattr(kind, "__dataclass_params__", None)
    return bool(getattr(options, "frozen", False) or getattr(kind, "model_config", {}).get("frozen"))
