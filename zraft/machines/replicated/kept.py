"""Finds the record classes that keep their class under `Any` in the state: those that the user's own modules have.

A snapshot names such a class as the machine's module does, or else as in ``orders.Order``, by another module that
`carry_out_imports` has found. So reading it imports nothing. A record of any other class is flattened to a dict. So is
a stored record whose class has lost that name, since the node must still start.
"""

from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Any, get_origin

from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import Records
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.codec.shapes import Record, is_any, kept_record
from zraft.machines.replicated.deferred import carry_out_imports
from zraft.machines.replicated.type_info import parts_of, type_info

_LIBRARIES = ("zraft", "msgspec", "pydantic")


def kept_records(kind: type[Replicated], records: Records) -> dict[str, Record]:
    """Return, by name, the record classes of the user's own modules and those in their fields.

    A class may have several names, all of which can be read. A snapshot writes the last one that is enabled.

    `records` has the machine's annotated records. If no field of theirs has `Any`, the result is empty.
    """
    fields = (field for each in records.values() for field in each)
    if not any(is_any(part) for field in fields for _, part in parts_of(field.type)):
        return {}
    modules = carry_out_imports(kind)
    own = {name: each for module in modules[:1] for name, each in _classes_in(module, "")}
    others = {name: each for module in modules[1:] for name, each in _classes_in(module, f"{module.__name__}.")}
    further = _with_inner(others, _full_name)
    # The name in the module that defines a class is more likely to last than that in a module that imports it.
    ordered = sorted(further.items(), key=lambda item: item[0] == _full_name(_class_of(item[1])))
    first = _with_inner(own, attrgetter("__name__"))
    found = {name: info for name, info in ordered if name not in first} | first
    return {name: kept_record(info, name) for name, info in found.items()}


def _with_inner(classes: dict[str, type], name_of: Callable[[type], str]) -> dict[str, Any]:
    """Return the descriptions of the records among `classes`, and of the other records in their fields, by name."""
    described = {name: _records_in(each) for name, each in sorted(classes.items())}
    found = {name: infos[0] for name, infos in described.items() if infos}
    for infos in described.values():
        for info in infos[1:]:
            if (inner := _class_of(info)) not in classes.values():
                found.setdefault(name_of(inner), info)
    return found


def _class_of(info: Any) -> Any:
    return get_origin(info.cls) or info.cls


def _full_name(kind: type) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _classes_in(owner: Any, prefix: str) -> Iterator[tuple[str, type]]:
    """Yield the classes in a module or class by name, and those defined within them."""
    for name, each in list(getattr(owner, "__dict__", {}).items()):
        # `isinstance` would wake a lazy proxy.
        if not issubclass(type(each), type):
            continue
        if not isinstance(owner, type) or each.__qualname__ == f"{owner.__qualname__}.{name}":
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
    return [each for each in infos if _can_be_kept(_class_of(each))] if is_described else []


def _can_be_kept(kind: type) -> bool:
    is_foreign = kind.__module__.partition(".")[0] in _LIBRARIES or issubclass(kind, Replicated)
    return not is_foreign and layout_of(kind) is not None and not models.is_table(kind)
