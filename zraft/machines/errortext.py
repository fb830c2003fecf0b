"""The text of a user's exception. `str` shows a shared object once for each path to it, which may take for ever."""

import gc
from collections.abc import Iterator
from types import ModuleType
from typing import Any

_VALUES_MAX = 100_000


def text_of(error: BaseException) -> str:
    """Return `str(error)`; only its text arguments if the exception holds too many values to show."""
    held: list[Any] = [*error.args, *vars(error).values()]
    if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
        held += [part for each in error.errors() for part in (*each["loc"], each["msg"], each["input"])]
    if _is_small(held):
        return str(error)
    return " ".join([*(each for each in held if type(each) is str), "(too large to show)"])


def _is_small(values: list[Any]) -> bool:
    path: dict[int, Iterator[Any]] = {0: iter(values)}
    for _ in range(2 * _VALUES_MAX):
        each = next(path[next(reversed(path))], path)
        if each is path:
            path.popitem()
        elif id(each) not in path:
            path[id(each)] = iter(_shown_parts(each))
        if not path:
            return True
    return False


def _shown_parts(value: Any) -> list[Any]:
    if isinstance(value, BaseException):
        return list(value.args)
    kind: Any = type(value)
    if callable(value) or kind is ModuleType or kind.__repr__ is object.__repr__:
        return []
    fields = getattr(kind, "__struct_fields__", ())  # The garbage collector may not know a Struct.
    return [getattr(value, name, None) for name in fields] or gc.get_referents(value)
