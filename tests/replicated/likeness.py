"""A model of "the same in type and value" that shares no code with the codec."""

import dataclasses
from collections import deque
from typing import Any

import msgspec
from pydantic import BaseModel

from zraft import OrderedSet


def picture(value: Any, seen: dict[int, int] | None = None) -> Any:
    """Return nested lists that are equal only for the same types and values. With `seen`, shared objects count too."""
    kind = type(value)
    is_record = dataclasses.is_dataclass(value) or isinstance(value, msgspec.Struct)
    if (
        seen is not None
        and isinstance(value, list | dict | deque | bytearray | OrderedSet | BaseModel)
        or seen is not None
        and _can_change(value)
    ):
        if id(value) in seen:
            return ["the same object as", seen[id(value)]]
        seen[id(value)] = len(seen)
    if isinstance(value, BaseModel):
        fields = [(name, picture(each, seen)) for name, each in vars(value).items()]
        return [
            kind,
            fields,
            sorted(value.model_fields_set),
            picture(value.model_extra),
            picture(value.__pydantic_private__),
        ]
    if is_record:
        names = getattr(value, "__struct_fields__", None) or [each.name for each in dataclasses.fields(value)]
        names = sorted({*names, *getattr(value, "__dict__", ())})
        return [kind, [(name, picture(getattr(value, name, "not set"), seen)) for name in names]]
    if isinstance(value, dict):
        pairs = [(picture(key), picture(each, seen)) for key, each in value.items()]
        return [kind, getattr(value, "default_factory", None), pairs]
    if isinstance(value, list | tuple | deque | OrderedSet):
        return [kind, getattr(value, "maxlen", None), [picture(each, seen) for each in value]]
    if isinstance(value, BaseException):
        shown = [picture(value.args), picture(vars(value))]
    else:
        shown = hex(value) if kind is int else repr(value)  # That of a time has its zone and fold.
    return [kind, shown]


def _can_change(value: Any) -> bool:
    options = getattr(value, "__struct_config__", None) or getattr(value, "__dataclass_params__", None)
    return options is not None and not options.frozen
