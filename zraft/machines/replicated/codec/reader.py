"""Reads the values of a `Table`.

A first pass goes down, and gives each column its shape. A second goes up, and makes the values of each column from those within.
"""

import enum
import functools
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, repeat
from typing import Any

import msgspec
from msgspec.msgpack import Decoder

from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.scalars import ABSENT_KIND, READERS
from zraft.machines.replicated.codec.shapes import BUILT_IN, Record, Shape
from zraft.machines.replicated.codec.table import ABSENT, Column, Place, Table, Unreadable
from zraft.machines.replicated.hints import default_of

_SEQUENCES = {name: kind for kind, name in table.SEQUENCES.items()}
_MAPPINGS = {name: kind for kind, name in table.MAPPINGS.items()}
_INFO: dict[str, Decoder[Any]] = {
    **dict.fromkeys((*_SEQUENCES, table.NAMED_TUPLE), Decoder(table.SequenceInfo)),
    **dict.fromkeys(_MAPPINGS, Decoder(list[str])),
    table.RECORD: Decoder(table.RecordInfo),
    table.MIXED: Decoder(table.MixedInfo),
}
_REFILLED = frozenset({"list", "deque", "set", "bytearray", table.RECORD, *_MAPPINGS})
_MALFORMED = (msgspec.MsgspecError, ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError)
_SKIPPED = Shape()
"""The shape of a field that a newer class has, and of all within it."""
_decode_numbers = Decoder(list[int]).decode
_decode_bytes = Decoder(bytes).decode


class _Node(Place):
    """A column that is read."""

    __slots__ = ("column", "has_absent", "info", "is_exposed", "record", "shape", "values", "within")
    column: Column
    info: Any
    record: Record
    values: list[Any]

    def __init__(self, parent: "_Node | None", shape: Shape, step: str = "") -> None:
        self.parent, self.step = parent, step
        self.shape: Shape = _SKIPPED if parent is not None and parent.shape is _SKIPPED else shape
        self.within: list[_Node] = []
        self.has_absent = False
        """Whether any of its values is `ABSENT`."""
        self.is_exposed: bool = parent is not None and parent.is_exposed
        """Whether the ``__post_init__`` of a record above can reach its values."""


def read(written: Table, roots: Sequence[tuple[str, Shape]], *, takes_sets: bool = False) -> list[Any]:
    """Return the values of a table, given the name and shape of each; raises `Unreadable`.

    Only classes are taken from the shapes. Whether a value fits its hint is not checked.
    """
    tops = [_Node(None, shape, name) for name, shape in roots]
    nodes: list[_Node] = []
    node = _Node(None, BUILT_IN, "the data")
    try:
        for top, columns in zip(tops, written.values, strict=True):
            waiting = deque([top])
            for column in columns:
                nodes.append(node := waiting.popleft())
                _open(node, column, len(columns), takes_sets=takes_sets)
                waiting += node.within
                if len(waiting) > len(columns):
                    raise ValueError("columns are missing")
        shared: dict[int, Any] = {}
        for number in reversed(range(len(nodes))):
            node = nodes[number]
            if node.shape is _SKIPPED:
                continue
            node.values = _values(node)
            if number in written.links:
                node.values = _linked(node.values, written.links[number], shared)
            if not node.is_exposed:
                node.within = []
        for node in reversed(nodes):
            if node.is_exposed and node.column.kind in _REFILLED and node.shape is not _SKIPPED:
                _refill(node)
        return [value for top in tops for (value,) in [top.values]]
    except _MALFORMED as error:
        raise Unreadable(f"{node.path}: {error}") from error


# -- down --------------------------------------------------------------------------------------------------------------


def _open(node: _Node, column: Column, within_max: int, *, takes_sets: bool) -> None:
    """Give a node its column, and the nodes within it."""
    node.column, kind, shape = column, column.kind, node.shape
    if kind == ABSENT_KIND:
        _note_absent(node)
    if kind in READERS:
        return
    if kind == table.ENUM:
        node.within = [_Node(node, BUILT_IN)]
        return
    info = node.info = _INFO[kind].decode(column.info)
    if not takes_sets and {"set", "frozenset"} & {kind, *(info if kind == "defaultdict" else ())}:
        raise ValueError("a set is not taken here")
    shapes: Iterable[Shape]
    if kind == table.RECORD:
        _open_record(node, info)
        return
    if kind in _MAPPINGS:
        shapes = (shape.key, shape.value if shape.keyed is None else shape)
    elif kind == table.MIXED:
        keyed = shape.keyed or {}
        shapes = [keyed.get(key, BUILT_IN) for key in info.keys] or repeat(shape, min(info.count, within_max))
    elif info.width is None:
        shapes = [shape.item]
    else:
        is_row = shape.row is not None and len(shape.row) == info.width
        shapes = (shape.row or ()) if is_row else repeat(shape.item, min(info.width, within_max))
    node.within = [_Node(node, each) for each in shapes]


def _note_absent(node: Any) -> None:
    """Note that some records lack an attribute. Its column may be split."""
    while node.parent is not None and node.parent.column.kind == table.MIXED:
        node = node.parent
    if node.parent is None or node.parent.column.kind != table.RECORD:
        raise ValueError("only an attribute can be absent")
    node.has_absent = True


def _open_record(node: _Node, info: table.RecordInfo) -> None:
    hinted = node.shape.records
    if node.shape is _SKIPPED:
        node.within = [_Node(node, _SKIPPED) for _ in (*info.fields, *info.attributes)]
        return
    if info.subclass:
        found = next(filter(None, (each.named(info.subclass) for each in hinted)), None)
    else:
        found = next((each for each in hinted if each.tag == info.tag), None)
    if found is None:
        lacking = f"the subclass {info.subclass:.60}; import it" if info.subclass else "a hint for this record"
        raise ValueError(f"this process lacks {lacking}")
    fields = found.layout.fields.values()  # A changed class may have made a field of an attribute.
    if not all(found.layout.may_store(name) or name in fields for name in info.attributes):
        raise ValueError("no such attribute can be stored")
    node.record = found
    node.within = [_Node(node, found.shapes.get(name, _SKIPPED), name) for name in info.fields]
    node.within += [_Node(node, BUILT_IN, name) for name in info.attributes]
    for each in node.within:
        each.is_exposed |= found.layout.post_init is not None


# -- up ----------------------------------------------------------------------------------------------------------------


def _values(node: _Node) -> list[Any]:
    kind = node.column.kind
    if kind in READERS:
        return READERS[kind](node.column.data)
    if kind == table.RECORD:
        return _records(node)
    if kind == table.ENUM:
        values = node.within[0].values
        return list(map({each: _member(node.shape, each) for each in set(values)}.__getitem__, values))
    if kind == table.MIXED:
        numbers, groups = _decode_numbers(node.column.data), [iter(each.values) for each in node.within]
        return _counted(list(map(next, map(groups.__getitem__, numbers))), len(numbers))
    return _mappings(node) if kind in _MAPPINGS else _sequences(node)


def _counted(values: list[Any], count: int) -> list[Any]:
    if len(values) != count:
        raise ValueError(f"{len(values)} values stand for {count}")
    return values


def _member(shape: Shape, value: Any) -> enum.Enum:
    """Return the member of a hinted enum. A union may have one enum of numbers, and one of texts."""
    for kind in shape.enums:
        if len(shape.enums) == 1 or any(type(each.value) is type(value) for each in kind):
            return kind(value)
    raise ValueError("this process lacks a hint for this enum")


def _contents(node: _Node) -> Iterator[Iterable[Any]]:
    """Return the items of each sequence of a column, or the pairs of each mapping; to be read in order."""
    lengths, columns = _decode_numbers(node.column.data), [each.values for each in node.within]
    is_mapping = node.column.kind in _MAPPINGS
    if not is_mapping and node.info.width is not None:
        rows = zip(*(_counted(each, len(lengths)) for each in columns), strict=True)
        return rows if columns else repeat((), len(lengths))
    for each in columns:
        _counted(each, sum(lengths))
    items: Iterable[Any] = zip(*columns) if is_mapping else columns[0]  # noqa: B905 - counted above
    if len(lengths) == 1:
        return iter([items])
    if len(set(lengths)) == 1 and lengths[0]:  # This is faster.
        return zip(*repeat(iter(items), lengths[0]), strict=True)
    return map(islice, repeat(iter(items)), lengths)


def _sequences(node: _Node) -> list[Any]:
    kind, contents = node.column.kind, _contents(node)
    if kind == "deque":
        return [deque(each, maxlen) for each, maxlen in zip(contents, node.info.maxlens, strict=True)]
    if kind != table.NAMED_TUPLE:
        return list(map(_SEQUENCES[kind], contents))
    if len(getattr(node.shape.sequence, "_fields", ())) != node.info.width:
        raise ValueError("this process lacks a hint for this NamedTuple")
    return list(map(tuple.__new__, repeat(node.shape.sequence), contents))


def _mappings(node: _Node) -> list[Any]:
    kind, contents = _MAPPINGS[node.column.kind], _contents(node)
    if kind is defaultdict:
        return [defaultdict(table.FACTORIES[name], each) for each, name in zip(contents, node.info, strict=True)]
    return list(map(Counter, map(dict, contents)) if kind is Counter else map(kind, contents))


def _records(node: _Node) -> list[Any]:
    """Make the records of a column. A field that the column lacks gets its default."""
    record, count = node.record, len(_decode_bytes(node.column.data))
    for name, field in record.fields.items():
        if name not in node.info.fields:
            if field.required:
                raise ValueError(f"the field {field.name} is missing, and has no default")
            missing = _Node(node, BUILT_IN, name)
            missing.values = [default_of(field) for _ in range(count)]
            node.within.insert(0, missing)
            node.info.fields.insert(0, name)
    if record.layout.is_struct:
        given = {each.step: each for each in node.within[: len(node.info.fields)]}
        made = _structs(record, [_counted(given[name].values, count) for name in record.fields], count)
        for name, field in record.fields.items():
            _remove_absent(made, field.name, given[name])
    else:
        made = list(map(object.__new__, repeat(record.kind, count)))
        _set_fields(node, made)
        if record.layout.post_init is not None:
            for each in made:
                _derive(record.layout.post_init, each)
    if record.layout.post_init is not None:
        _set_fields(node, made)
    _set_attributes(node, made)
    return made


def _structs(record: Record, columns: list[list[Any]], count: int) -> list[Any]:
    kind, names = record.kind, record.kind.__struct_fields__
    if columns and kind.__match_args__ == names and (made := _derive(list, map(kind, *columns))) is not None:
        return made  # type: ignore[no-any-return]
    rows = zip(*columns, strict=True) if columns else repeat((), count)
    return [_struct(kind, dict(zip(names, row, strict=True))) for row in rows]


def _struct(kind: Any, fields: dict[str, Any]) -> Any:
    """Return a Struct, even if its ``__post_init__`` raises. Only a subclass can be made without that."""
    made = _derive(kind, **fields)
    if made is None:
        made = _without_post_init(kind)(**fields)
        vars(object)["__class__"].__set__(made, kind)
    return made


@functools.cache
def _without_post_init(kind: Any) -> Any:
    return type(kind)(kind.__name__, (kind,), {"__module__": __name__, "__post_init__": lambda self: None})


def _derive(function: Any, /, *arguments: Any, **options: Any) -> Any:
    """Call what runs a ``__post_init__``; return None if that raises.

    It may check what holds only for a new object. An attribute that it then fails to derive was stored by the writer.
    """
    try:
        return function(*arguments, **options)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 - see above
        return None


def _set_fields(node: _Node, records: list[Any]) -> None:
    fields = node.record.fields
    for each in node.within[: len(node.info.fields)]:
        if each.step in fields:
            _set(node.record, records, fields[each.step].name, each)


def _set_attributes(node: _Node, records: list[Any]) -> None:
    for each in node.within[len(node.info.fields) :]:
        _set(node.record, records, each.step, each)


def _set(record: Record, records: list[Any], name: str, source: _Node) -> None:
    """Set one attribute of each record, without a ``__setattr__`` of the class, and also if that is frozen."""
    values = _counted(source.values, len(records))
    setter: Any = setattr if record.kind.__setattr__ is object.__setattr__ else object.__setattr__
    if record.layout.is_struct:
        is_field = name in record.kind.__struct_fields__
        setter = msgspec.structs.force_setattr if is_field else _put_into_dict
    deque(map(setter, records, repeat(name), values), maxlen=0)
    _remove_absent(records, name, source)


def _put_into_dict(record: Any, name: str, value: Any) -> None:
    record.__dict__[name] = value


def _remove_absent(records: list[Any], name: str, source: _Node) -> None:
    if source.has_absent:
        for each in records:
            if getattr(each, "__dict__", {}).get(name) is ABSENT:
                del vars(each)[name]
            elif getattr(each, name) is ABSENT:
                getattr(type(each), name).__delete__(each)


def _linked(values: list[Any], groups: list[int | None], shared: dict[int, Any]) -> list[Any]:
    """Return values with one object in place of all of its copies."""
    linked = [
        each if group is None else shared.setdefault(group, each) for each, group in zip(values, groups, strict=True)
    ]
    if set(map(type, linked)) != set(map(type, values)):
        raise ValueError("a link joins objects of two types")
    return linked


def _refill(node: _Node) -> None:
    """Give objects their contents again, which a ``__post_init__`` may have changed."""
    if node.column.kind == table.RECORD:
        _set_fields(node, node.values)
        _set_attributes(node, node.values)
        return
    fresh = _values(node)
    for each, right in zip(node.values, fresh, strict=True):
        each.clear()
        if isinstance(each, dict):
            (OrderedDict if isinstance(each, OrderedDict) else dict).update(each, right)
        else:
            (each.update if isinstance(each, set) else each.extend)(right)
