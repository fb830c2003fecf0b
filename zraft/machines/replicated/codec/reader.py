"""Decodes a `Table` into Python values.

`Columns` calls `_values` for each column, after its child columns. A user's ``__post_init__`` runs to derive
attributes, but must not change the stored data. So afterwards, all that it could reach is *refilled* with the decoded
contents.

A `Node` is a column while it is decoded, and `within` has its child columns. It is *exposed* if a ``__post_init__`` can
reach its values. A *shape* is a compiled annotation. An *attribute* is a value of a record that is no field.
"""

import enum
import functools
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping, Sequence
from itertools import repeat
from typing import Any

import msgspec

from zraft.machines.replicated.annotations import default_of
from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.columns import (
    MAPPINGS,
    SEQUENCES,
    Columns,
    Node,
    contents_of,
    counted,
    merged,
    traits,
)
from zraft.machines.replicated.codec.scalars import READERS
from zraft.machines.replicated.codec.shapes import BUILT_IN, Record, Shape, wire_type
from zraft.machines.replicated.codec.table import ABSENT, Table, Unreadable
from zraft.orderedset import OrderedSet

_REFILLED = frozenset({"list", "deque", "set", "OrderedSet", "bytearray", table.RECORD, *MAPPINGS})
"""The kinds of columns whose objects are mutable."""
_MALFORMED = (msgspec.MsgspecError, ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError)


def read(
    written: Table,
    roots: Sequence[tuple[str, Shape]],
    *,
    takes_sets: bool = False,
    kept: Mapping[str, Record] | None = None,
    note_orphan: Callable[[str, str], object] | None = None,
) -> list[Any]:
    """Decode the values of a table, given the name and shape of each; raises `Unreadable`.

    Only classes are taken from the shapes. Whether a value fits its annotation is not checked.

    `kept` has the classes for records under `Any`, by name. If it lacks one, the records become dicts, and
    `note_orphan` gets their path and that name.
    """
    columns = Columns(written, _values, takes_sets=takes_sets, kept=kept)
    try:
        values = columns.values(roots)
        for node in reversed(columns.nodes):
            if node.is_orphan and node.column.kind == table.RECORD and note_orphan is not None:
                note_orphan(node.path, node.info.subclass or "record")
            if node.is_exposed and node.column.kind in _REFILLED:
                columns.present = node
                _refill(node)
    except _MALFORMED as error:
        raise Unreadable(f"{columns.present.path}: {error}") from error
    return values


def _values(node: Node) -> list[Any]:
    """Build the values of a column from those of its child columns."""
    kind = node.column.kind
    if kind in READERS:
        return READERS[kind](node.column.data)
    if kind == table.RECORD:
        return _orphans(node) if node.is_orphan else _records(node)
    if kind == table.ENUM:
        values = node.within[0].values
        if node.is_orphan:
            return values
        members = {each: _member(node.shape, node.info, each) for each in set(values)}
        return list(map(members.__getitem__, values))
    if kind == table.MIXED:
        return merged(node)
    return _mappings(node) if kind in MAPPINGS else _sequences(node)


def _member(shape: Shape, name: str | None, value: Any) -> enum.Enum:
    """Return the enum member for a value. Without a class `name`, use the first annotated enum of that value type."""
    for kind in shape.enums:
        if name:
            is_match = kind.__name__ == name
        else:
            is_match = len(shape.enums) == 1 or wire_type(kind) is type(value)
        if is_match:
            return kind(value)
    raise ValueError("this process lacks a hint for this enum")


def _sequences(node: Node) -> list[Any]:
    kind = node.column.kind
    contents = contents_of(node)
    if kind == "deque":
        return [deque(each, maxlen) for each, maxlen in zip(contents, traits(node), strict=True)]
    if kind != table.NAMED_TUPLE:
        return list(map(SEQUENCES[kind], contents))
    if node.is_orphan:
        return list(map(tuple, contents))
    if len(getattr(node.shape.sequence, "_fields", ())) != node.info.width:
        raise ValueError("this process lacks a hint for this NamedTuple")
    return list(map(tuple.__new__, repeat(node.shape.sequence), contents))


def _mappings(node: Node) -> list[Any]:
    kind = MAPPINGS[node.column.kind]
    contents = contents_of(node)
    if kind is defaultdict:
        return [defaultdict(table.FACTORIES[name], each) for each, name in zip(contents, traits(node), strict=True)]
    # A Counter would count the pairs, so it gets them as a dict.
    mappings = map(Counter, map(dict, contents)) if kind is Counter else map(kind, contents)
    return list(mappings)


def _orphans(node: Node) -> list[Any]:
    """Make a dict of each record whose class is gone."""
    made: list[dict[str, Any]] = [{} for _ in node.rows]
    for name, column in zip(node.info.fields, node.within, strict=False):
        for fields, value in zip(made, column.values, strict=True):
            if value is not ABSENT and value is not msgspec.UNSET:
                fields[name] = value
    return made


def _records(node: Node) -> list[Any]:
    """Make the records of a column. A field that the column lacks gets its default.

    The records are created with their fields, and ``__post_init__`` runs. Then the fields are set again, in case it has
    changed them, and the stored attributes are set.
    """
    record = node.record
    count = len(node.rows)
    if not node.start:  # A column may be built in several slices. The first makes the defaults for all.
        node.defaults = {}
        for name, field in record.fields.items():
            if name not in node.info.fields:
                if field.required:
                    raise ValueError(f"the field {field.name} is missing, and has no default")
                node.defaults[name] = [default_of(field) for _ in node.all_rows]
    if record.layout.is_struct:
        fields = _fields(node)
        made = _structs(record, [counted(each.values, count) for _, each in fields], count)
        for name, each in fields:
            _remove_absent(made, name, each)
    else:
        made = record.layout.blank(count)
        _set_fields(node, made)
        if record.layout.post_init is not None:
            _set_attributes(node, made, len(record.layout.always_stored))
            for each in made:
                _call_or_none(record.layout.post_init, each)
    if record.layout.post_init is not None:
        _set_fields(node, made)
    if node.info.attributes:
        _set_attributes(node, made)
    return made


def _structs(record: Record, columns: list[list[Any]], count: int) -> list[Any]:
    """Construct `count` Structs from the values of each field; by position if possible, which is faster."""
    kind = record.kind
    names = record.kind.__struct_fields__
    # If `__match_args__` has all fields, none of them is keyword-only.
    if (
        columns
        and kind.__match_args__ == names
        and (made := _call_or_none(list, map(kind, *columns, strict=False))) is not None
    ):
        return made  # type: ignore[no-any-return]
    rows = zip(*columns, strict=True) if columns else repeat((), count)
    return [_struct(kind, dict(zip(names, row, strict=True))) for row in rows]


def _struct(kind: Any, fields: dict[str, Any]) -> Any:
    """Construct a Struct, even if its ``__post_init__`` raises. Only a subclass can skip that method."""
    made = _call_or_none(kind, **fields)
    if made is None:
        made = _without_post_init(kind)(**fields)
        vars(object)["__class__"].__set__(made, kind)  # Give it its real class, even if that is frozen.
    return made


@functools.cache
def _without_post_init(kind: Any) -> Any:
    return type(kind)(kind.__name__, (kind,), {"__module__": __name__, "__post_init__": lambda self: None})


def _call_or_none(function: Any, /, *arguments: Any, **options: Any) -> Any:
    """Call a function that runs a user's ``__post_init__``; return None if it raises.

    That method may check what holds only for a new object. The writer has stored any attribute that it fails to derive.
    """
    try:
        return function(*arguments, **options)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 - see above
        return None


def _fields(node: Node) -> list[tuple[str, Node]]:
    """Return the attribute and the column of each field, in the order of the class."""
    given = dict(zip(node.info.fields, node.within, strict=False))
    for name, values in node.defaults.items():
        given[name] = Node(node, BUILT_IN, name)
        given[name].values = values[node.start : node.start + len(node.rows)]
    return [(field.name, given[name]) for name, field in node.record.fields.items()]


def _set_fields(node: Node, records: list[Any]) -> None:
    for name, each in _fields(node):
        _set(node.record, records, name, each)


def _set_attributes(node: Node, records: list[Any], count: int | None = None) -> None:
    """Set the stored attributes that are no fields; with `count`, only the first so many."""
    for each in node.within[len(node.info.fields) :][:count]:
        _set(node.record, records, each.step, each)


def _set(record: Record, records: list[Any], name: str, source: Node) -> None:
    """Set one field or attribute of each record to its value in the column `source`."""
    # A fast loop: the setter returns None, so `any` consumes the whole map.
    any(map(record.layout.setter(name), records, repeat(name), counted(source.values, len(records))))
    _remove_absent(records, name, source)


def _remove_absent(records: list[Any], name: str, source: Node) -> None:
    """Delete an attribute again from the records that did not have it, where it was set to `ABSENT`."""
    if source.has_absent:
        for each in records:
            if getattr(each, "__dict__", {}).get(name) is ABSENT:
                del vars(each)[name]
            elif getattr(each, name, None) is ABSENT:
                getattr(type(each), name).__delete__(each)


def _refill(node: Node) -> None:
    """Restore the decoded contents of a column's objects, which a ``__post_init__`` may have changed."""
    if node.column.kind == table.RECORD and not node.is_orphan:
        _set_fields(node, node.values)
        _set_attributes(node, node.values)
        return
    fresh = _values(node)
    for each, decoded in zip(node.values, fresh, strict=True):
        each.clear()
        if isinstance(each, dict):
            base = OrderedDict if isinstance(each, OrderedDict) else dict  # The `update` of a Counter would add.
            base.update(each, decoded)
        else:
            fill = each.update if isinstance(each, set | OrderedSet) else each.extend
            fill(decoded)
