"""Finds the record classes that keep their class under `Any` in the state: those that the machine's module has.

A snapshot names such a class as the module does, so reading it imports nothing. A record of any other class is
flattened to a dict. So is a stored record whose class the module has lost, since the node must still start.
"""

import sys
from collections.abc import Iterator
from typing import Any, get_origin

from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import Records
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.shapes import Record, is_any, kept_record
from zraft.machines.replicated.type_info import parts_of, type_info

_LIBRARIES = ("zraft", "msgspec", "pydantic")


def kept_records(kind: type[Replicated], records: Records) -> dict[str, Record]:
    """Return, by name, the record classes of a machine's module and those in their fields.

    `records` has the machine's annotated records. If no field of theirs has `Any`, the result is empty.
    """
    fields = (field for each in records.values() for field in each)
    if not any(is_any(part) for field in fields for _, part in parts_of(field.type)):
        return {}
    own = dict(_classes_in(sys.modules.get(kind.__module__), ""))
    described = {name: _records_in(each) for name, each in sorted(own.items())}
    found = {name: infos[0] for name, infos in described.items() if infos}
    for infos in described.values():
        for info in infos[1:]:
            inner = get_origin(info.cls) or info.cls
            if inner not in own.values():
                found.setdefault(inner.__name__, info)
    return {name: kept_record(info, name) for name, info in found.items()}


def _classes_in(owner: Any, prefix: str) -> Iterator[tuple[str, type]]:
    """Yield the classes in a module or class by name, and those defined within them."""
    for name, each in list(getattr(owner, "__dict__", {}).items()):
        # `isinstance` would wake a lazy proxy.
        if issubclass(type(each), type) and (not prefix or each.__qualname__ == f"{owner.__qualname__}.{name}"):
            yield prefix + name, each
            yield from _classes_in(each, f"{prefix}{name}.")


def _records_in(kind: type) -> list[Any]:
    """Return the description of a record class, and then of the records within it; nothing if it cannot be kept."""
    try:
        if not _can_be_kept(kind):
            return []
        info = type_info(kind)
    except Exception:  # noqa: BLE001 - the state may never hold this class; if it does, the snapshot warns
        return []
    infos = [part for _, part in parts_of(info) if isinstance(part, types.StructType | types.DataclassType)]
    is_described = bool(infos) and infos[0] is info
    return [each for each in infos if _can_be_kept(get_origin(each.cls) or each.cls)] if is_described else []


def _can_be_kept(kind: type) -> bool:
    is_foreign = kind.__module__.partition(".")[0] in _LIBRARIES or issubclass(kind, Replicated)
    return not is_foreign and layout_of(kind) is not None and not models.is_table(kind)
