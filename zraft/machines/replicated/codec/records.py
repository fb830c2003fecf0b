"""What the codec needs to know of the class of a record, whatever its hints: a Struct, a dataclass or a class of attrs."""

import dataclasses
import functools
from collections.abc import Callable, Container, Sequence
from itertools import chain, repeat
from operator import attrgetter
from types import MemberDescriptorType
from typing import Any

import msgspec

from zraft.machines.replicated.codec.table import ABSENT

Attribute = tuple[type, str]
"""A class of records, and the name of a field or another attribute."""


class Layout:
    """The fields of one class, and the room that it has for other attributes."""

    def __init__(self, kind: Any, fields: dict[str, str]) -> None:
        self.fields = fields
        """The attribute of each field, by the name under which it is stored."""
        self.is_struct = issubclass(kind, msgspec.Struct)
        post_init = getattr(kind, "__post_init__", None) or getattr(kind, "__attrs_post_init__", None)
        self.post_init: Any = None if getattr(post_init, "__module__", "").startswith("zraft.") else post_init
        """The user's ``__post_init__``, if any. That of `Replicated` derives nothing."""
        members = {name: each for base in reversed(kind.__mro__) for name, each in vars(base).items()}
        self.caches = {name for name, each in members.items() if isinstance(each, functools.cached_property)}
        """A read fills these, on one node. So they count only if they differ from what a new read gives."""
        self._known = frozenset(fields.values())
        self._has_dict = bool(kind.__dictoffset__)
        self._slots = [name for name, each in members.items() if isinstance(each, MemberDescriptorType)]
        self._slots = [name for name in self._slots if self.may_store(name)]

    def may_store(self, name: str) -> bool:
        """Return whether a name can be that of an attribute beside the fields."""
        return name not in self._known and not name.startswith("__")

    def attributes_in(self, records: Sequence[Any]) -> set[str]:
        """Return the names of the attributes beside the fields that any of some records has."""
        names = set(chain.from_iterable(map(vars, records))) - self._known if self._has_dict else set()
        names.update(name for name in self._slots if any(map(hasattr, records, repeat(name))))
        return set(filter(self.may_store, names))

    def held(self, records: Sequence[Any], name: str) -> list[Any]:
        """Return one attribute of each record, without filling a cache; `ABSENT` where it is not set."""
        return [vars(each).get(name, ABSENT) for each in records] if name in self.caches else values_of(records, name)


def _layout_of(kind: Any) -> Layout | None:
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
    """Return a record as it arrives without a hint: a dict of its fields, or a list for a Struct that asks for one."""
    kind = type(record)
    layout, config = layout_of(kind), getattr(kind, "__struct_config__", None)
    assert layout is not None, "only records are flattened"
    fields = {} if config is None or config.tag is None else {config.tag_field: config.tag}
    for stored, name in layout.fields.items():
        value = getattr(record, name, msgspec.UNSET)
        if value is not msgspec.UNSET and (kind, name) not in left_out:
            fields[stored] = value
    return list(fields.values()) if config is not None and config.array_like else fields
