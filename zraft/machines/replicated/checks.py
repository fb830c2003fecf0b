"""Validates a replicated class when it is loaded, and reports each mistake with its fix."""

import dataclasses
import functools
import inspect
from collections.abc import Iterator
from typing import Any

import msgspec

from zraft.errors import ConfigError
from zraft.machines.old_data import legacy
from zraft.machines.replicated.annotations import UNSTORABLE, mistakes_in
from zraft.machines.replicated.codec import checked
from zraft.machines.replicated.codec.convert import Converter, Misfit
from zraft.machines.replicated.codec.shapes import shape_of
from zraft.machines.replicated.codec.table import Refused
from zraft.machines.replicated.deferred import carry_out_imports, hidden_types
from zraft.machines.replicated.reading import (
    MARK,
    Mark,
    attributes_of,
    declared_in,
    marked_in,
    parameters_of,
    signature_annotations,
)
from zraft.machines.replicated.type_info import annotations_of

_RESERVED = {"version": "version = 2", "errors": "errors = (QueueEmpty,)", "at": ""}
"""The names that a class cannot use for a field or method, each with an example of its proper use, if it has one."""
_UNREADABLE = "{}: its type annotations cannot be read: {}; define or import that at the top of the module"
_NAMED = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
_DATA = (int, float, str, bytes, bytearray, list, tuple, dict, set, frozenset, type(None))
"""The types of class attributes that look like a field whose annotation was forgotten."""


@functools.cache
def check(kind: Any) -> None:
    """Raise `ConfigError`, with one line for each mistake, if a subclass of `Replicated` cannot be replicated."""
    carry_out_imports(kind)
    if hidden := dict.fromkeys(hidden_types(kind)):  # The other checks would read the annotations wrongly.
        raise ConfigError(*hidden)
    mistakes = [*_mistakes_in_attributes(kind), *_mistakes_in_fields(kind)]
    for name, function in marked_in(kind).items():
        mistakes += _mistakes_in_method(function, f"{kind.__name__}.{name}", kind.version)
    if mistakes:
        raise ConfigError(*mistakes)


def _mistakes_in_attributes(kind: Any) -> Iterator[str]:
    attributes = attributes_of(kind)
    owner = kind.__name__
    taken = [name for name in _RESERVED if name in kind.__struct_fields__ or name in marked_in(kind)]
    for name in taken:
        own_use = f", or write it without a type annotation: {_RESERVED[name]}" if _RESERVED[name] else ""
        yield f"{owner}.{name}: zraft uses this name; choose another{own_use}"
    if "version" not in taken and (type(kind.version) is not int or not 1 <= kind.version < 1 << 31):
        yield f"{owner}.version is {kind.version!r}; it must be a whole number from 1 on"
    if "errors" not in taken and not all(isinstance(e, type) and issubclass(e, Exception) for e in declared_in(kind)):
        yield f"{owner}.errors must be a tuple of exception classes, such as errors = (KeyError,)"
    annotated = {name for each in kind.__mro__ for name in annotations_of(each)}
    for name, value in attributes.items():
        if isinstance(value, _DATA) and name not in annotated and not name.startswith("__") and not name.isupper():
            yield (
                f"{owner}.{name} has no type annotation, so it is no field, and would not be stored; write {name}: "
                f"{type(value).__name__} = ..., or for a constant {name.upper()} or {name}: ClassVar"
            )


def _mistakes_in_fields(kind: Any) -> Iterator[str]:
    mistakes = list(mistakes_in(kind, kind.__name__, is_state=True))
    yield from mistakes
    if mistakes:  # A default can only be checked against a valid annotation.
        return
    for field in msgspec.structs.fields(kind):
        if field.required:
            yield f"{kind.__name__}.{field.name} has no default; the state of a new cluster needs one"
        elif why := _mistake_in_default(field):
            yield f"{kind.__name__}.{field.name}: {why}"


def _mistake_in_default(field: msgspec.structs.FieldInfo) -> str:
    """Return why the default of a field cannot be stored; empty if it can."""
    default = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    if isinstance(default, dataclasses.Field):
        return "write msgspec.field in place of dataclasses.field"
    if callable(default):
        return "a method has the name of this field; give one of them another"
    shape = shape_of(field.type)
    try:
        if isinstance(default, dict | list) and type(default) not in (dict, list):
            checked.write([("its default", default, shape)])  # Converting it would lose the behaviour of its class.
        # The result is not needed: `checked.write` raises `Refused` if a value would not come back the same.
        checked.write([("its default", Converter(keeps_ints=True).convert(default, shape, field.name), shape)])
    except Misfit as error:
        return f"its default {default!r:.40} does not fit its type annotation: {error.why}"
    except Refused as error:
        return "" if _has_always_loaded(default, field.type) else str(error)
    return ""


def _has_always_loaded(default: Any, annotation: Any) -> bool:
    """Return whether the legacy codec accepts a default.

    Earlier versions loaded such a class, so it must still load. Its first snapshot then reports what is wrong.
    """
    try:
        legacy.decoder(annotation)(msgspec.msgpack.encode(default))
    except UNSTORABLE:
        return False
    # msgspec encodes a subclass of dict or list too, but its class would be lost.
    return type(default) in (dict, list) or not isinstance(default, dict | list)


def _mistakes_in_method(function: Any, where: str, version: Any) -> Iterator[str]:
    try:
        is_plain = inspect.isfunction(function) and bool(inspect.signature(function).parameters)
    except NameError as error:  # Python 3.14 evaluates the annotations only now.
        yield _UNREADABLE.format(where, error)
        return
    if not is_plain:
        yield f"{where} must be a plain method, with self"
        return
    mark: Mark = getattr(function, MARK)
    if any(test(inspect.unwrap(function)) for test in (inspect.iscoroutinefunction, inspect.isasyncgenfunction)):
        yield (
            f"{where}: a node cannot await; write def, without async."
            " With AsyncClient the calls are awaited all the same"
        )
    if inspect.isgeneratorfunction(function):
        yield f"{where}: a generator cannot be sent; return a list"
    if type(mark.since) is not int or mark.since < 1:
        yield f"{where}: since is {mark.since!r}; it must be a version of the class, such as 2"
    elif type(version) is int and mark.since > version:
        yield (
            f"{where} has since={mark.since}, but the class has version {version};"
            f" write version = {mark.since} in the class"
        )
    for parameter in parameters_of(function):
        if parameter.kind not in _NAMED:
            yield (
                f"{where}: each argument travels by its name;"
                f" replace {parameter} by a named one, such as a list or a dict"
            )
    try:
        annotations, result = signature_annotations(function)
    except (NameError, TypeError) as error:
        yield _UNREADABLE.format(where, error)
        return
    for name, annotation in annotations.items():
        yield from mistakes_in(annotation, f"{where}({name})", is_replicated=mark.is_command)
    yield from mistakes_in(result, f"the result of {where}", is_replicated=mark.is_command)
