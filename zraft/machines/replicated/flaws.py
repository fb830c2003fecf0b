"""Finds the flaws of a class: mistakes that a cluster refuses only in what is new to its data.

Earlier versions accepted them, so a class with a flaw must load, and run as it did. `checks` has the other mistakes.
"""

import inspect
from annotationlib import type_repr
from collections.abc import Container, Iterator
from typing import Any, NamedTuple, get_origin

from msgspec import inspect as types

from zraft.machines.replicated import generics, models
from zraft.machines.replicated.answers import annotations_in
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.codec.doubts import is_frozen_class
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.shapes import is_any
from zraft.machines.replicated.family import subclasses_of
from zraft.machines.replicated.interface import interface_of
from zraft.machines.replicated.names import argument_name, command_name, error_name, field_name, record_name
from zraft.machines.replicated.type_info import inner_types, type_info, usable_info

_MUTABLE = (types.ListType, types.SetType, types.DictType, types.TypedDictType, types.ByteArrayType)
_KEEP_TYPE = ". If the cluster has that already, its type cannot change, so add a field or argument"


class Flaw(NamedTuple):
    """One flaw of a class."""

    names: frozenset[str]
    """The parts of the schema that have the flaw. It is new to the cluster's data if all of them are."""
    refusal: str
    """The text for the user, with the fix; it follows the name of the machine."""
    if_stored: str = ""
    """What a warning adds, since the fix may not be open to a cluster that has the flaw."""

    @property
    def warning(self) -> str:
        """The text for a flaw that may be in the cluster's data."""
        return self.refusal + self.if_stored


class _Slot(NamedTuple):
    """A place with an annotation."""

    name: str
    """The part of the schema to which it belongs. No schema has the parts of a query."""
    place: str
    """What a message calls it."""


_NOWHERE = _Slot("", "")


def flaws_of(kind: type[Replicated], kept: Container[type]) -> list[Flaw]:
    """Return the flaws of a valid class, and of the records that it names. `kept` has those that `Any` keeps."""
    found = [flaw for slot, record in _stored_records(kind, kept) for flaw in _stale_caches(slot, record)]
    seen = set[Any]()
    for root, annotation in [(_NOWHERE, kind), *_signatures(kind)]:
        if (meant := generics.corrected(annotation)) is not None:
            found.append(_misread(root, meant))
        for slot, part in _parts(root, type_info(annotation), seen):
            if isinstance(part, types.FrozenDictType):
                text = f"has the type frozendict in {slot.place}, which no snapshot can hold; write dict"
                found.append(Flaw(frozenset({slot.name}), text, _KEEP_TYPE))
            elif hasattr(part, "fields"):
                found += (_misread(_slot_of(each, part, slot), meant) for each, meant in generics.misread_fields(part))
    return list(dict.fromkeys(found))


def _stored_records(kind: type[Replicated], kept: Container[type]) -> list[tuple[_Slot, Any]]:
    """Return the records that the state names, and those in the commands' annotations that it can keep under `Any`."""
    seen = set[Any]()
    parts = list(_parts(_NOWHERE, type_info(kind), seen))
    if any(is_any(part) for _, part in parts):
        for annotation in interface_of(kind).annotations:
            passed = _parts(_NOWHERE, type_info(annotation), seen)
            parts += ((slot, part) for slot, part in passed if _is_record(part) and _class_of(part) in kept)
    return [(slot, part) for slot, part in parts if _is_record(part)]


def _signatures(kind: type[Replicated]) -> Iterator[tuple[_Slot, Any]]:
    """Yield the annotations of the arguments, results and exceptions of a class."""
    interface = interface_of(kind)
    for method in interface.methods.values():
        for argument, annotation in method.annotations.items():
            name = argument_name(method.name, argument)
            yield _Slot(name, name), annotation
        yield _Slot(command_name(method.name), method.result_place), method.result_annotation
    for error in (*interface.errors.declared.values(), *interface.errors.own_subclasses()):
        for attribute, annotation in annotations_in(error).items():
            yield _Slot(error_name(error), f"{error.__name__}.{attribute}"), annotation


def _parts(slot: _Slot, info: Any, seen: set[Any], within: tuple[Any, ...] = ()) -> Iterator[tuple[_Slot, Any]]:
    """Yield a type and all types within it and within its subclasses, each with the slot that has it.

    A record in `seen` is left out. Other classes with fields belong to each slot that has them, so only the enclosing
    ones are left out, which `within` has.
    """
    kind = getattr(info, "cls", None)
    if hasattr(info, "fields") and (kind in within or kind in seen):
        return
    if _has_named_fields(info):
        seen.add(kind)
    yield slot, info
    for each in inner_types(info):
        yield from _parts(slot, each, seen, within)
    for field in getattr(info, "fields", ()):
        yield from _parts(_slot_of(field, info, slot), field.type, seen, (*within, kind))
    if _is_record(info) and not issubclass(_class_of(info), Replicated):
        for subclass in subclasses_of(_class_of(info)).values():
            if subclass not in seen and (described := usable_info(subclass)) is not None:
                yield from _parts(slot, described, seen, (*within, kind))


def _is_record(info: types.Type) -> bool:
    return isinstance(info, types.StructType | types.DataclassType)


def _has_named_fields(info: types.Type) -> bool:
    """Return whether a type is a record whose fields a schema names."""
    return _is_record(info) and not getattr(info, "array_like", False)


def _class_of(info: Any) -> Any:
    return get_origin(info.cls) or info.cls


def _slot_of(field: types.Field, owner: Any, around: _Slot) -> _Slot:
    """Return the slot of a field; `around` is the slot that has its owner."""
    kind = _class_of(owner)
    return _Slot(field_name(kind, field) if _has_named_fields(owner) else around.name, f"{kind.__name__}.{field.name}")


def _misread(slot: _Slot, meant: Any) -> Flaw:
    text = f"has type parameters that msgspec fills in wrongly, in {slot.place}; write {type_repr(meant)} there"
    # A schema has one set of types for all uses of a generic class, so even a new use could count as narrower.
    return Flaw(frozenset({slot.name}), text, f"{_KEEP_TYPE} that does without this generic class or alias")


def _stale_caches(slot: _Slot, record: Any) -> Iterator[Flaw]:
    """Yield a flaw for each cached property of a record that can change. A query fills it on one node only."""
    kind = _class_of(record)
    if not (caches := _caches_of(kind)):
        return
    if _can_be_set(kind):
        names = {_slot_of(each, record, slot).name for each in record.fields} or {record_name(kind.__name__)}
    else:
        names = {_slot_of(each, record, slot).name for each in record.fields if _can_change(each.type)}
    for name in sorted(caches) if names else ():
        yield Flaw(
            frozenset(names),
            f"has the cached_property {kind.__name__}.{name} on a record that can change, so nodes and restarts would"
            " differ; write @property, or make the record frozen, with tuples in place of lists and dicts",
        )


def _caches_of(kind: type) -> set[str]:
    """Return the names of a record's cached properties."""
    layout = layout_of(kind)
    assert layout is not None, "only a record has caches"
    found = set(layout.caches)
    for base in kind.__mro__:
        # In a class with slots, attrs moves the cached properties into a default argument of its ``__getattr__``.
        if "__attrs_attrs__" in vars(base) and inspect.isfunction(getter := vars(base).get("__getattr__")):
            moved = inspect.signature(getter).parameters.get("cached_properties")
            found.update(moved.default if moved else ())
    return found


def _can_be_set(kind: Any) -> bool:
    """Return whether a record's attributes can be assigned. Even a frozen model allows that for private ones."""
    is_frozen = is_frozen_class(kind) or kind.__setattr__.__name__ == "_frozen_setattrs"  # The latter is of attrs.
    return not is_frozen or (models.is_model(kind) and bool(kind.__private_attributes__))


def _can_change(info: types.Type) -> bool:
    """Return whether a value of a type, or anything within it, may change."""
    return any(
        isinstance(part, _MUTABLE) or is_any(part) or (_is_record(part) and _can_be_set(_class_of(part)))
        for _, part in _parts(_NOWHERE, info, set())
    )
