"""The text of a user's exception, in bounded time.

`str` prints a shared object once for each path that leads to it, which can take exponential time.
"""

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
    """Return whether printing these values would visit at most about `_VALUES_MAX` objects.

    This is a depth-first walk, with one step to enter an object and one to leave it. Like `repr`, it skips cycles.
    """
    # The stack: for each object that was entered, by its id, the parts that are still to be visited.
    path: dict[int, Iterator[Any]] = {0: iter(values)}  # No object has the id 0.
    for _ in range(2 * _VALUES_MAX):
        innermost = next(reversed(path))
        each = next(path[innermost], path)
        if each is path:  # The stack itself is the sentinel for "no more parts".
            path.popitem()
        elif id(each) not in path:
            path[id(each)] = iter(_shown_parts(each))
        if not path:
            return True
    return False


def _shown_parts(value: Any) -> list[Any]:
    """Return the objects that the `repr` of a value may print."""
    if isinstance(value, BaseException):
        return list(value.args)
    kind: Any = type(value)
    if callable(value) or kind is ModuleType or kind.__repr__ is object.__repr__:
        return []
    fields = getattr(kind, "__struct_fields__", ())  # The garbage collector may not know a Struct.
    return [getattr(value, name, None) for name in fields] or gc.get_referents(value)
