"""Describes defaults for the schema, and detects nondeterministic default factories.

A constant default belongs to the schema, since a replay uses it. With a varying default, nodes would diverge.

In a schema, the name of a field is followed by a phrase for its default, its *kind*, as in ``the field count as
optional with the default 0``.
"""

import sys
import time
from collections import defaultdict, deque
from collections.abc import Iterator
from hashlib import sha256
from math import isfinite
from types import FrameType
from typing import Any

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import SEQUENCE, default_of, has_class, shortened
from zraft.machines.replicated.codec.compare import Comparer
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.scalars import is_textual
from zraft.machines.replicated.codec.table import Refused
from zraft.machines.replicated.type_info import inner_types, type_info
from zraft.machines.schemas import AS_DEFAULT, AS_FIELDS, AS_VARYING, MASK

CALLS = 32
"""How often to call a default factory to see whether it varies. A coin toss is missed once in two billion times."""
CLOCKS = frozenset({"now", "utcnow", "today", "time_ns", "monotonic", "getpid", "gethostname"})
"""Functions that may well return the same a moment later, but not on another node or at a replay."""
_CLOCKS_OF_TIME = frozenset({"time", "strftime", "localtime", "gmtime"})
"""More such functions, in the module `time`. A date's methods with these names read no clock."""
_ENVIRONMENT = frozenset({"environ", "getcwd", "uname"})


def varies(field: types.Field) -> bool:
    """Return whether the default of a field differs between calls that follow each other."""
    factory = field.default_factory
    if factory is msgspec.NODEFAULT:
        return False
    first = factory()
    try:
        for _ in range(CALLS):
            Comparer().compare([(field.name, first, factory())])  # Raises `Refused` if the two differ.
    except Refused:
        return True
    return False


def calls_clock(field: types.Field) -> bool:
    """Return whether the factory of a field reads a clock, also through other functions."""
    try:
        return bool(_readings(field) - _ENVIRONMENT)
    except Exception:  # noqa: BLE001 - a factory that works only in the caller's program
        return False


def is_varying(field: types.Field) -> bool:
    """Return whether a schema counts the factory of a field as varying. Unlike `varies`, this never raises."""
    return _kind_of(field) == AS_VARYING


def is_defaultdict(field: types.Field) -> bool:
    """Return whether the default of a field is a defaultdict, whatever its annotation."""
    try:
        return type(default_of(field)) is defaultdict
    except Exception:  # noqa: BLE001 - a factory that works only in the caller's program
        return False


def names_of(name: str, field: types.Field) -> Iterator[str]:
    """Yield the `Schema.extras` for the default of a field or argument, and for those of the named tuples within."""
    if (kind := _kind_of(field)) is not None:
        yield name + kind
    for each in _fields_of_rows(field.type, set()):
        if (kind := _kind_of(each)) not in (None, AS_VARYING):
            yield f"{name}{kind} for {each.name}"


def _fields_of_rows(info: Any, seen: set[int]) -> Iterator[types.Field]:
    """Yield the fields of NamedTuples, TypedDicts and array-like Structs within a type; a schema does not name them."""
    is_row = isinstance(info, types.NamedTupleType | types.TypedDictType) or getattr(info, "array_like", False)
    fields = info.fields if is_row and id(info) not in seen else ()
    seen.add(id(info))
    yield from fields
    for inner in (*inner_types(info), *(each.type for each in fields)):
        yield from _fields_of_rows(inner, seen)


def _kind_of(field: types.Field) -> str | None:
    """Return the words that a schema appends to a field's name for its default; None if it cannot be described."""
    try:
        if varies(field) or _readings(field):
            return AS_VARYING
        records: list[Any] = []
        outline = _outline(masked(default_of(field), field.type), records)
        text = msgspec.json.encode(outline, order="deterministic").decode()
    except Exception:  # noqa: BLE001 - no default, a sentinel, or a factory that works only in the caller's program
        return None
    prefix = AS_FIELDS if records else f"{AS_DEFAULT} the default "
    return prefix + shortened(text)


def masked(default: Any, info: types.Type) -> Any:
    """Return a default, masked if it is a plain str for a `SecretStr`, since errors and the status show schemas."""
    return _mask(default) if isinstance(default, str) and has_class(info, models.is_secret) else default


def _mask(secret: str) -> str:
    """Return asterisks with a checksum that shows a change, but is too short to find the secret by."""
    return f"{MASK} {sha256(secret.encode(errors='surrogatepass')).hexdigest()[:4]}"


def _outline(value: Any, records: list[Any]) -> Any:
    """Convert a default for JSON, and append its records to `records`. Fields at their own default are omitted."""
    kind = type(value)
    if layout_of(kind) is not None:
        records.append(value)
        fields = getattr(type_info(kind), "fields", ())
        values = {each.name: _outline(masked(getattr(value, each.name), each.type), records) for each in fields}
        field_defaults = {each.name: _outline(masked(default_of(each), each.type), []) for each in fields}
        return {name: each for name, each in values.items() if each != field_defaults[name]}
    if models.is_secret(kind):
        return _mask(value.get_secret_value())
    if isinstance(value, dict):
        items = {}
        for key, each in value.items():
            if isinstance(key, str):
                name = key
            else:  # JSON has only text as keys.
                name = msgspec.json.encode(_outline(key, records)).decode().strip('"')
            items[name] = _outline(each, records)
        if factory := getattr(value, "default_factory", None):
            return {"factory": factory.__name__, "items": items}
        return items
    if isinstance(value, SEQUENCE):
        listed = [_outline(each, records) for each in value]
        return {"maxlen": value.maxlen, "items": listed} if isinstance(value, deque) else listed
    return str(value) if is_textual(kind) or (kind is float and not isfinite(value)) else value


def _readings(field: types.Field) -> set[str]:
    """Return the clocks and the parts of the `_ENVIRONMENT` that a factory reads, also through other functions.

    This calls the factory under a profiler, which notes each C function that it calls, and any code of `os`.
    """
    called: set[str] = set()

    def note(frame: FrameType, event: str, function: Any) -> None:
        if frame.f_globals.get("__name__") == "os":
            called.add("environ")
        elif event == "c_call":
            name = getattr(function, "__name__", "")
            if name not in _CLOCKS_OF_TIME or function.__self__ is time:
                called.add(name)

    if field.default_factory is msgspec.NODEFAULT or sys.getprofile() is not None:
        return called
    sys.setprofile(note)
    try:
        field.default_factory()
    finally:
        sys.setprofile(None)
    return called & (CLOCKS | _CLOCKS_OF_TIME | _ENVIRONMENT)
