"""Uniform access to the fields and attributes of records: Structs, dataclasses, attrs classes and pydantic models."""

import dataclasses
import functools
from collections.abc import Callable, Container, Sequence
from itertools import chain, repeat
from operator import attrgetter
from types import MemberDescriptorType
from typing import Any

import msgspec

from zraft.machines.replicated import models
from zraft.machines.replicated.codec.table import ABSENT

Attribute = tuple[type, str]
"""A class of records, and the name of a field or another attribute."""


class Layout:
    """How to create the objects of one record class, and to get and set their fields and other attributes."""

    always_stored: tuple[str, ...] = ()
    """The attributes beside the fields that are stored for every record. Only pydantic models have any."""

    def __init__(self, kind: Any, fields: dict[str, str]) -> None:
        self.fields = fields
        """The attribute of each field, by the name under which it is stored."""
        self.is_struct = issubclass(kind, msgspec.Struct)
        post_init = getattr(kind, "__post_init__", None) or getattr(kind, "__attrs_post_init__", None)
        self.post_init: Any = None if getattr(post_init, "__module__", "").startswith("zraft.") else post_init
        """The user's ``__post_init__``, if any. That of `Replicated` derives nothing."""
        members = {name: each for base in reversed(kind.__mro__) for name, each in vars(base).items()}
        self.caches = {name for name, each in members.items() if isinstance(each, functools.cached_property)}
        """The names of the class's cached properties.

        A query fills them on one node only, so they count only if they differ from a fresh computation.
        """
        self.has_private_fields = not self.is_struct and any(name.startswith("_") for name in fields)
        """Whether the class has fields with a leading underscore that msgspec would leave out."""
        self._kind = kind
        self._known = frozenset(fields.values())
        self._has_dict = bool(kind.__dictoffset__)
        self._slots = [name for name, each in members.items() if isinstance(each, MemberDescriptorType)]
        self._slots = [name for name in self._slots if self.may_store(name)]

    def may_store(self, name: str) -> bool:
        """Return whether `name` may be stored as an extra attribute: it is no field, and does not start with ``__``."""
        return name not in self._known and not name.startswith("__")

    def attributes_in(self, records: Sequence[Any]) -> set[str]:
        """Return the names of the non-field attributes that any of the records has."""
        names = set(chain.from_iterable(map(vars, records))) - self._known if self._has_dict else set()
        names.update(name for name in self._slots if any(map(hasattr, records, repeat(name))))
        return set(filter(self.may_store, names))

    def held(self, records: Sequence[Any], name: str, left_out: Container[Attribute] = ()) -> list[Any]:
        """Return one attribute of each record, without filling a cache; `ABSENT` where it is not set."""
        if name in self.caches:
            return [vars(each).get(name, ABSENT) for each in records]
        return values_of(records, name)

    def blank(self, count: int) -> list[Any]:
        """Create `count` uninitialized instances; not for a Struct."""
        return list(map(object.__new__, repeat(self._kind, count)))

    def setter(self, name: str) -> Callable[[Any, str, Any], None]:
        """Return a function that sets an attribute, bypassing the class's ``__setattr__``, even if it is frozen."""
        if self.is_struct:
            return msgspec.structs.force_setattr if name in self._kind.__struct_fields__ else _put_into_dict
        return setattr if self._kind.__setattr__ is object.__setattr__ else object.__setattr__


class ModelLayout(Layout):
    """The layout of a pydantic model. Private attributes count as attributes, which `model_post_init` derives."""

    def __init__(self, kind: Any) -> None:
        super().__init__(kind, {name: name for name in models.declared(kind)})
        self.post_init = (lambda model: model.model_post_init(None)) if kind.__pydantic_post_init__ else None
        self._private = frozenset(kind.__private_attributes__)
        self._empty_slots = () if kind.__pydantic_root_model__ else (models.EXTRA, models.PRIVATE)
        # The set of given fields, and the extra fields, which a RootModel lacks.
        self.always_stored = (models.FIELDS_SET, *self._empty_slots[:1])

    def attributes_in(self, records: Sequence[Any]) -> set[str]:
        """Return the names of the private and other attributes."""
        return super().attributes_in(records) | self._private

    def held(self, records: Sequence[Any], name: str, left_out: Container[Attribute] = ()) -> list[Any]:
        """Return one attribute of each model; pydantic's set of given fields is joined into one string."""
        values = super().held(records, name)
        if name != models.FIELDS_SET:
            return values
        not_enabled = {each for each in self.fields if (self._kind, each) in left_out}
        return ["\0".join(sorted(each - not_enabled)) for each in values]

    def blank(self, count: int) -> list[Any]:
        """Create `count` models whose fields are not set yet."""
        for each in (made := super().blank(count)):
            object.__setattr__(each, models.FIELDS_SET, set())
            for slot in self._empty_slots:
                object.__setattr__(each, slot, None)
        return made

    def setter(self, name: str) -> Callable[[Any, str, Any], None]:
        """Return a function that sets an attribute without pydantic's validation."""
        if name == models.FIELDS_SET:
            return lambda model, _, text: object.__setattr__(model, name, set(text.split("\0") if text else ()))
        if name == models.EXTRA:
            return object.__setattr__
        return _put_private if name in self._private else _put_into_dict


def _put_into_dict(record: Any, name: str, value: Any) -> None:
    record.__dict__[name] = value


def _put_private(model: Any, name: str, value: Any) -> None:
    held = (getattr(model, models.PRIVATE) or {}) | {name: value}
    object.__setattr__(model, models.PRIVATE, {key: each for key, each in held.items() if each is not ABSENT})


def _layout_of(kind: Any) -> Layout | None:
    if models.is_model(kind):
        return ModelLayout(kind)
    if issubclass(kind, msgspec.Struct):
        return Layout(kind, dict(zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True)))
    if dataclasses.is_dataclass(kind):
        return Layout(kind, {each.name: each.name for each in dataclasses.fields(kind)})
    if hasattr(kind, "__attrs_attrs__"):
        return Layout(kind, {each.name: each.name for each in kind.__attrs_attrs__})
    return None


layout_of: Callable[[Any], Layout | None] = functools.lru_cache(maxsize=4096)(_layout_of)
"""Returns the layout of a class; None if its objects are no records."""


def values_of(records: Sequence[Any], name: str) -> list[Any]:
    """Return one attribute of each record; `ABSENT` where it is not set."""
    try:
        return list(map(attrgetter(name), records))
    except AttributeError:
        return [getattr(each, name, ABSENT) for each in records]


def flattened(record: Any, left_out: Container[Attribute] = ()) -> dict[str, Any] | list[Any]:
    """Convert a record to its form without an annotation: a dict of its fields, or a list for an array-like Struct."""
    kind = type(record)
    layout = layout_of(kind)
    config = getattr(kind, "__struct_config__", None)
    assert layout is not None, "only records are flattened"
    fields = {} if config is None or config.tag is None else {config.tag_field: config.tag}
    for stored, name in layout.fields.items():
        value = getattr(record, name, msgspec.UNSET)
        if value is not msgspec.UNSET and (kind, name) not in left_out:
            fields[stored] = value
    # Only a pydantic model has `always_stored`. Its extra fields count as fields here.
    fields |= (getattr(record, models.EXTRA) or {}) if layout.always_stored else {}
    return list(fields.values()) if config is not None and config.array_like else fields
