"""Introspects a replicated class: its attributes, marked methods, signatures and declared exceptions."""

import inspect
import typing
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

MARK = "__zraft_mark__"
"""The attribute in which a marked function has its `Mark`."""


class Mark(NamedTuple):
    """What the decorator `command` or `query` records on a method."""

    is_command: bool
    since: int


def attributes_of(kind: type) -> dict[str, Any]:
    """Return the attributes of a class and of its bases, without calling descriptors."""
    own = [each for each in reversed(kind.__mro__) if each not in msgspec.Struct.__mro__]
    return {name: value for each in own for name, value in vars(each).items()}


def marked_in(kind: type) -> dict[str, Any]:
    """Return the commands and queries of a class, also those that a decorator such as `staticmethod` hides."""
    marked = {}
    for name, value in attributes_of(kind).items():
        # A staticmethod or classmethod has its function in `__func__`, and a property in `fget`.
        candidates = (value, getattr(value, "__func__", None), getattr(value, "fget", None))
        if any(hasattr(each, MARK) for each in candidates):
            marked[name] = value
    return marked


def declared_in(kind: type) -> tuple[Any, ...]:
    """Return the exceptions that a class declares. Accepts ``errors = (QueueEmpty)``, without the comma."""
    errors = attributes_of(kind)["errors"]
    return tuple(errors) if isinstance(errors, tuple | list) else (errors,)


def parameters_of(function: Callable[..., Any]) -> list[inspect.Parameter]:
    """Return the parameters of a method, without self."""
    return list(inspect.signature(function).parameters.values())[1:]


def signature_annotations(function: Callable[..., Any]) -> tuple[dict[str, Any], Any]:
    """Return a method's argument annotations by name, and its return annotation; `Any` where there is none."""
    annotations = typing.get_type_hints(function, include_extras=True)
    arguments = {each.name: annotations.get(each.name, Any) for each in parameters_of(function)}
    return arguments, annotations.get("return", Any)
