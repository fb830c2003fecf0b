"""Describes a hint as `msgspec.inspect` does, also within the containers of `collections`, whose items msgspec leaves out."""

import typing
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator
from types import UnionType
from typing import Annotated, Any, Literal, get_args, get_origin

import msgspec
from msgspec import inspect as types

COLLECTIONS: dict[type, type] = {deque: list, Counter: dict, OrderedDict: dict, defaultdict: dict}
"""Each is described as the plain container beside it, within a `Metadata` that `collection_of` reads."""
_EXTRA = "zraft collection"


def type_info(hint: Any) -> types.Type:
    """Return the description of a hint; raises as `msgspec.inspect.type_info` does."""
    return _described(hint, {})


def collection_of(info: types.Type) -> type | None:
    """Return the container of `collections` that a description stands for, if any."""
    return (info.extra or {}).get(_EXTRA) if isinstance(info, types.Metadata) else None


def is_collection(info: types.Type) -> bool:
    """Return whether a type is one of the `COLLECTIONS`, or a union with one. No class had such a hint before version 0.11."""
    is_wrapper = isinstance(info, types.Metadata | types.UnionType)
    return collection_of(info) is not None or (is_wrapper and any(map(is_collection, inner_types(info))))


def plain_hint(hint: Any) -> Any:
    """Return the hint of the plain container for a hint of one of the `COLLECTIONS`."""
    origin, arguments = get_origin(hint) or hint, get_args(hint)
    plain: Any = COLLECTIONS[origin]
    return plain[(*arguments, Any) if origin is Counter else arguments] if arguments else plain


def inner_types(info: types.Type) -> Iterator[types.Type]:
    """Yield the types that are directly within a type, except those of fields."""
    for name in ("type", "item_type", "key_type", "value_type", "item_types", "types"):
        inner = getattr(info, name, ())
        yield from inner if isinstance(inner, tuple) else (inner,)


def parts_of(info: types.Type, where: str = "", seen: set[int] | None = None) -> Iterator[tuple[str, types.Type]]:
    """Yield a type and all types within it, each with its place. A type may contain itself."""
    seen = set() if seen is None else seen
    if id(info) in seen:
        return
    seen.add(id(info))
    yield where, info
    for field in getattr(info, "fields", ()):
        yield from parts_of(field.type, f"{where}.{field.name}", seen)
    for each in inner_types(info):
        yield from parts_of(each, where, seen)


def _described(hint: Any, known: dict[tuple[Any, str], types.Field]) -> types.Type:
    """Describe a hint. `known` has the fields that are described again already, since a record may contain itself."""
    info = types.type_info(_rewritten(hint))
    owners: list[Any] = [part for _, part in parts_of(info) if hasattr(part, "fields")]
    for owner in owners:
        fields = []
        for field in owner.fields:
            if _has_collection(field.type) and known.setdefault((owner.cls, field.name), field) is field:
                field.type = _described(_hint_of(owner.cls, field.name), known)
            fields.append(known.get((owner.cls, field.name), field))
        owner.fields = tuple(fields)
    return info


def _has_collection(info: types.Type) -> bool:
    is_one = isinstance(info, types.CustomType) and info.cls in COLLECTIONS
    return is_one or any(map(_has_collection, inner_types(info)))


def _hint_of(owner: Any, name: str) -> Any:
    """Return the hint of a field, with the arguments of a generic class filled in."""
    kind = get_origin(owner) or owner
    hint = typing.get_type_hints(kind, include_extras=True)[name]
    given = dict(zip(getattr(kind, "__parameters__", ()), get_args(owner), strict=False))
    if isinstance(hint, typing.TypeVar):
        return given.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if get_origin(hint) else ()
    return hint[tuple(given.get(each, each) for each in variables)] if variables else hint


def _rewritten(hint: Any) -> Any:
    """Return a hint in which the `COLLECTIONS` are plain containers with a mark, except within fields."""
    origin, arguments = get_origin(hint), get_args(hint)
    if isinstance(kind := origin or hint, type) and kind in COLLECTIONS:
        msgspec.msgpack.Decoder(plain_hint(hint))  # Raises for a union within that msgspec does not allow.
        return Annotated[_rewritten(plain_hint(hint)), msgspec.Meta(extra={_EXTRA: kind})]
    if origin is None:  # A NewType or an alias stands for another hint.
        meant = getattr(hint, "__supertype__", None) or getattr(hint, "__value__", None)
        is_collection = (get_origin(meant) or meant) in tuple(COLLECTIONS)
        return _rewritten(meant) if is_collection else hint
    if origin is Literal:
        return hint
    hints = arguments[:1] if origin is Annotated else arguments
    rewritten = tuple(map(_rewritten, hints))
    if all(new is old for new, old in zip(rewritten, hints, strict=True)):
        return hint
    whole = (*rewritten, *arguments[len(hints) :])
    return (typing.Union if origin is UnionType else origin)[whole if len(whole) > 1 else whole[0]]
