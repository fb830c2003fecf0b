"""Inspects the annotations of a replicated class: whether their values can be stored, and which records they contain.

A record is a Struct or a dataclass. It is stored with the names of its fields, so it can gain fields later.
"""

import enum
import zlib
from collections import deque
from collections.abc import Callable, Container, Iterator, Mapping
from copy import copy, deepcopy
from typing import Any, get_origin

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.codec.scalars import is_textual
from zraft.machines.replicated.type_info import COLLECTIONS, Unusable, inner_types, is_collection, parts_of, type_info
from zraft.orderedset import OrderedSet

Records = Mapping[type, tuple[types.Field, ...]]
UNSTORABLE = (msgspec.MsgspecError, TypeError, ValueError, OverflowError)
"""What msgspec raises for a value that it cannot encode, or that is not of the type."""
SEQUENCE = (list, tuple, deque, OrderedSet)
NO_SET = "a set has another order on each node; use a list, or a dict with None as its values"
"""Why a set is refused. Answers in the codec of zraft 0.11 have this text; `OR_ORDERED_SET` follows it elsewhere."""
OR_ORDERED_SET = ", or zraft.OrderedSet"
PLAIN = frozenset({int, float, bool, str, bytes, type(None)})
"""The primitive types, whose values MessagePack round-trips unchanged."""
DEFAULT_SHOWN_MAX = 40
_INSTEAD = {
    "Url": "a str, or the AnyUrl of pydantic 2.10 or later",
    "PurePath": "PurePosixPath",
    "Self": "the name of the class",
    "Fraction": "a Decimal, or two ints",
}
"""For some types that cannot be stored, by name: what an error message recommends instead."""
_KINDS: Mapping[type, tuple[str, ...]] = {
    **dict.fromkeys((types.UnionType, types.Metadata), ()),
    **dict.fromkeys((types.StructType, types.DataclassType), ("a record",)),
    types.VarTupleType: ("list",),
    types.FloatType: ("float", "int"),
    types.ByteArrayType: ("bytes",),
    types.NoneType: ("None",),
}
"""What a schema calls the values of each msgspec type, where that does not follow from the type's name."""
_STORABLE = (
    "numbers, str, bytes, list, tuple, dict, a datetime, an Enum, a dataclass, a pydantic model or a msgspec.Struct"
)


def mistakes_in(annotation: Any, where: str, *, is_replicated: bool = True, is_state: bool = False) -> Iterator[str]:
    """Yield why values of a type cannot be stored, each with the fix. Sets are refused only if `is_replicated`."""
    parts = list(parts_of(type_info(annotation), where))
    for place, part in parts:
        # The first part is the annotated type itself. If that is the state, it gets copies of its defaults.
        if not is_state or part is not parts[0][1]:
            yield from _shared_defaults(part, place)
        if is_replicated and isinstance(part, types.SetType | types.FrozenSetType):
            yield f"{place}: {NO_SET}{OR_ORDERED_SET}"
        elif isinstance(part, Unusable):
            # The place is followed by ".field" if the field at fault is known.
            yield f"{place}{part.field and '.'}{part.field}: the type annotation cannot be used: {part.why}"
        elif isinstance(part, types.CustomType) and part.cls is not object and not is_textual(part.cls):
            name = getattr(part.cls, "__name__", str(part.cls))
            yield f"{place}: values of the type {name} cannot be stored; use {_INSTEAD.get(name, _STORABLE)}"


def conversion_for(kind: type) -> str:
    """Return advice for an error message on converting a numpy value or a subclass of a primitive; otherwise ""."""
    if kind.__module__.partition(".")[0] == "numpy":
        method = ".tolist()" if kind.__name__ == "ndarray" else ".item()"
        return f"; convert numpy's {kind.__name__} with {method}"
    base = next((each for each in kind.__mro__[1:] if each in PLAIN), None)
    needs_no_conversion = base is None or kind in PLAIN or issubclass(kind, enum.Enum)
    return "" if needs_no_conversion else f"; convert it with {getattr(base, '__name__', '')}(value)"


def _shared_defaults(part: types.Type, place: str) -> Iterator[str]:
    """Yield a mistake for each field whose default is a collection that all instances would share."""
    for field in getattr(part, "fields", ()):
        if type(field.default) in COLLECTIONS and is_collection(field.type):
            name = type(field.default).__name__
            yield f"{place}.{field.name}: all objects would share this {name}; write msgspec.field(default_factory=...)"


def records_in(annotation: Any) -> Records:
    """Return the fields of all Structs and dataclasses within a valid annotation, by class."""
    return {
        get_origin(part.cls) or part.cls: part.fields
        for _, part in parts_of(type_info(annotation))
        if isinstance(part, types.DataclassType) or (isinstance(part, types.StructType) and not part.array_like)
    }


def has_class(info: types.Type, test: Callable[[Any], bool]) -> bool:
    """Return whether a type names a class that passes `test`, also within its records."""
    return any(test(part.cls) for _, part in parts_of(info) if hasattr(part, "cls"))


def kinds_in(info: types.Type, within: tuple[type, ...] = ()) -> set[str]:
    """Return the schema's words for the values that a type accepts, without those in its records. `Any` has none.

    They include everything that a stored value's meaning depends on, such as an enum's values or a tuple's positions.
    `within` has the enclosing classes, to end the recursion.
    """
    match info:
        case types.AnyType() | types.CustomType():
            return set()
        case types.EnumType():
            return {f"{each.name} = {each.value!r}" for each in info.cls}
        case types.LiteralType():
            return set(map(repr, info.values))
        case types.NamedTupleType() | types.TypedDictType() | types.StructType(array_like=True):
            # The names of the fields that a value must have, and the kinds within each field.
            fixed = [each.encode_name for each in info.fields if each.required or type(info) is not types.TypedDictType]
            inner = [] if info.cls in within else [kinds_in(each.type, (*within, info.cls)) for each in info.fields]
            return {f"({', '.join(fixed)})"}.union(*inner)
        case types.TupleType():
            own: tuple[str, ...] = (f"a tuple of {len(info.item_types)}",)
        case _:
            own = _KINDS.get(type(info), (type(info).__name__.removesuffix("Type").lower(),))
    return set(own).union(*(kinds_in(each, within) for each in inner_types(info)))


def default_kinds(default: Any) -> set[str]:
    """Return the schema's words for a default, if any: a replay with another default would give another state."""
    if default is msgspec.NODEFAULT:
        return set()
    try:
        if type(default) is deque:
            default = {"maxlen": default.maxlen, "items": list(default)}
        text = msgspec.json.encode(default, order="deterministic").decode()
    except UNSTORABLE:  # For example a sentinel, which stands for no value.
        return set()
    return {f"optional with the default {shortened(text)}"}


def shortened(text: str) -> str:
    """Truncate a long text and append its checksum; return a short text unchanged."""
    return text if len(text) <= DEFAULT_SHOWN_MAX else f"{text[:DEFAULT_SHOWN_MAX]}... ({zlib.crc32(text.encode()):x})"


def default_of(field: types.Field) -> Any:
    """Return a new default of a field; UNSET if it has none."""
    if field.default_factory is not msgspec.NODEFAULT:
        return field.default_factory()
    if _is_shared(field.default):
        return deepcopy(field.default)
    return msgspec.UNSET if field.default is msgspec.NODEFAULT else field.default


def _is_shared(default: Any) -> bool:
    """Return whether a default is mutable, and shared by all instances. msgspec copies only an empty list or dict."""
    options = getattr(type(default), "__dataclass_params__", None)
    return (
        type(default) in COLLECTIONS or models.is_model(type(default)) or (options is not None and not options.frozen)
    )


def copy_defaults(record: msgspec.Struct) -> None:
    """Give a Struct copies of those defaults that it still shares with its class, such as ``deque()``."""
    # The defaults belong to the last fields, so the two are paired from the end.
    for name, default in zip(reversed(record.__struct_fields__), reversed(record.__struct_defaults__), strict=False):
        if _is_shared(default) and getattr(record, name) is default:
            set_field(record, name, deepcopy(default))


def is_default(field: types.Field, value: Any) -> bool:
    """Return whether a field has the value that it would get if it were left out."""
    if field.default_factory in (list, dict, bytearray, OrderedSet):
        return bool(value == field.default_factory())
    return field.default is not msgspec.NODEFAULT and bool(value == field.default)


def without(value: Any, records: Records, is_left_out: Callable[[type, types.Field, Any], bool]) -> Any:
    """Return a copy of a value, for the encoder, in which records lack some of their fields."""
    if isinstance(value, SEQUENCE):
        return [without(each, records, is_left_out) for each in value]
    if isinstance(value, dict):
        return {key: without(each, records, is_left_out) for key, each in value.items()}
    if (kind := type(value)) not in records:
        return value
    record = copy(value)
    for field in records[kind]:
        inner = getattr(value, field.name)
        is_kept = not is_left_out(kind, field, inner)
        set_field(record, field.name, without(inner, records, is_left_out) if is_kept else msgspec.UNSET)
    return record


def reset(whole: Any, records: Records, fields: Container[tuple[type, str]]) -> None:
    """Reset `fields` to their defaults in all records within `whole`, which may be cyclic or violate annotations.

    The walk only collects what to do. Then the fields are reset, and the dicts and sets whose keys may be records are
    filled again.
    """
    waiting = [whole]
    seen = set[int]()
    changes: list[tuple[Any, types.Field]] = []
    to_rehash: list[tuple[Any, list[Any]]] = []
    while waiting:
        value = waiting.pop()
        if not (isinstance(value, (*SEQUENCE, dict)) or type(value) in records) or id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, dict):
            waiting += (*value, *value.values())
        elif isinstance(value, SEQUENCE):
            waiting += value
        if isinstance(value, dict | OrderedSet) and not PLAIN.issuperset(map(type, value)):
            to_rehash.append((value, list(value.items() if isinstance(value, dict) else value)))
        for field in records.get(type(value), ()):
            if (type(value), field.name) not in fields:
                waiting.append(getattr(value, field.name, None))
            else:
                changes.append((value, field))
    for record, field in changes:
        set_field(record, field.name, default_of(field))
        getattr(record, models.FIELDS_SET, set()).discard(field.name)  # pydantic notes which were given.
    for container, contents in to_rehash:  # The hash of a key may have changed.
        container.clear()
        container.update(dict(contents) if isinstance(container, dict) else contents)


def set_field(record: Any, name: str, value: Any) -> None:
    """Set a field, even if the record is frozen."""
    setter = msgspec.structs.force_setattr if isinstance(record, msgspec.Struct) else object.__setattr__
    setter(record, name, value)
