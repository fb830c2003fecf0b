"""Finds a default that differs from call to call. Each node would give another value to a field that begins with it."""

from collections.abc import Callable
from typing import Any

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.table import Refused

CALLS = 32
"""A factory that draws one of two values goes unnoticed once in two billion times."""
_CLOCKS = frozenset({"now", "utcnow", "today", "time_ns", "monotonic", "getpid", "gethostname"})
"""Functions that may well return the same a moment later, but not on another node or at a replay."""


def varies(field: types.Field) -> bool:
    """Return whether the default of a field is not the same each time."""
    factory = field.default_factory
    if factory is msgspec.NODEFAULT:
        return False
    first = factory()
    try:
        for _ in range(CALLS):
            Comparer().compare([(field.name, first, factory())])
    except Refused:
        return True
    return _reads_clock(factory)


def _reads_clock(factory: Callable[[], Any]) -> bool:
    code, names = getattr(factory, "__code__", None), getattr(factory, "__globals__", {})
    called = set(getattr(code, "co_names", ())) or {getattr(factory, "__name__", "")}
    is_time_module = "time" in called and getattr(names.get("time"), "__module__", "time") == "time" and "time" in names
    return is_time_module or not _CLOCKS.isdisjoint(called)
