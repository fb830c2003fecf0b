"""Writes values as a `Table`."""

import enum
from collections import defaultdict, deque
from collections.abc import Collection, Container, Sequence
from itertools import compress, repeat
from operator import attrgetter, eq, itemgetter
from typing import Any

from msgspec import Raw, UnsetType

from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.records import Attribute, flattened, layout_of, values_of
from zraft.machines.replicated.codec.scalars import SCALARS, write_plain
from zraft.machines.replicated.codec.shapes import ANY, BUILT_IN, Record, Shape
from zraft.machines.replicated.codec.sharing import SharedObjects, contains_itself
from zraft.machines.replicated.codec.table import Column, Place, Refused, Table, encode
from zraft.machines.replicated.hints import NO_SET, PLAIN

Root = tuple[str, Any, Shape]
"""A value with its name, for messages, and its shape."""
_FACTORY_NAMES = {id(factory): name for name, factory in table.FACTORIES.items()}
_NO_VALUE = frozenset({UnsetType, table.Absent})


class _Job(Place):
    """A column to write."""

    __slots__ = ("keys", "kinds_above", "number", "shape", "values")

    def __init__(self, parent: "_Job | None", values: Sequence[Any], shape: Shape, step: str = "") -> None:
        self.parent, self.step, self.values, self.shape = parent, step, values, shape
        self.kinds_above: frozenset[type] = frozenset() if parent is None else parent.kinds_above
        """The types of the objects that hold these values."""
        self.keys: list[Any] | None = None
        """The key of each value, if a TypedDict holds them."""
        self.number = 0


class Writer:
    """Writes one table, and notes what it has met.

    Parameters
    ----------
    is_strict
        Whether a value must fit its hint. Otherwise any value that can be kept is written.
    takes_sets
        Whether the bytes may differ from node to node.
    left_out
        The fields that are not written.
    stored
        The attributes that are written although they are no fields.
    """

    def __init__(
        self,
        *,
        is_strict: bool = True,
        takes_sets: bool = False,
        left_out: Container[Attribute] = (),
        stored: Collection[Attribute] = (),
    ) -> None:
        self._is_strict, self._takes_sets, self._left_out, self._stored = is_strict, takes_sets, left_out, stored
        self.flattened: dict[str, type] = {}
        """By path: a class whose objects have become dicts there."""
        self.records: list[tuple[Record, Sequence[Any], Place]] = []
        """The columns of records."""
        self._waiting: deque[_Job] = deque()
        self._shared = SharedObjects()
        self._unchecked: list[Any] = []
        """The whole values, until they are known not to contain themselves."""
        self._dicts: dict[int, Any] = {}
        """By the id of a record: what it is flattened to."""
        self._with_flattened: set[int] = set()

    def write(self, roots: Sequence[Root], *, has_links: bool = True) -> Table:
        """Return the table of some values; raises `Refused`."""
        self._unchecked = [value for _, value, _ in roots]
        number, written = 0, []
        for name, value, shape in roots:
            columns = []
            self._waiting.append(_Job(None, [value], shape, name))
            while self._waiting:
                job = self._waiting.popleft()
                job.number, number = number, number + 1
                columns.append(self._column(job))
            written.append(columns)
        return Table(written, self._shared.links(self._with_flattened) if has_links else {})

    def _column(self, job: _Job) -> Column:
        if job.keys is not None:
            return self._split(job, job.keys, {})
        kinds = set(map(type, job.values))
        if kinds <= PLAIN:
            return self._scalars(job, kinds)
        if job.shape is ANY and any(map(layout_of, kinds)):
            kinds = self._flatten(job)
        if len(kinds) > 1:
            return self._split(job, list(map(type, job.values)), dict.fromkeys(PLAIN))
        return self._column_of(job, kinds.pop())

    def _column_of(self, job: _Job, kind: type) -> Column:
        if kind in SCALARS:
            return self._scalars(job, {kind})
        if kind in table.SEQUENCES or kind is job.shape.sequence:
            return self._sequences(job, kind)
        if kind in table.MAPPINGS:
            return self._mappings(job, kind)
        if kind in job.shape.enums:
            self._waiting.append(_Job(job, list(map(attrgetter("_value_"), job.values)), BUILT_IN))
            return Column(table.ENUM)
        if (record := job.shape.record_of(kind)) is None:
            raise Refused(job.path, _why_not(kind, job))
        return self._records(job, record)

    def _flatten(self, job: _Job) -> set[type]:
        """Put dicts in place of the records of a column, and return its types then."""
        values = job.values = list(job.values)
        for position, each in enumerate(values):
            if layout_of(type(each)) is not None:
                if id(each) not in self._dicts:
                    self._dicts[id(each)] = flattened(each, self._left_out)
                values[position], kind = self._dicts[id(each)], type(each)
        self.flattened.setdefault(job.path, kind)
        above: Any = job.parent
        while above is not None and above.number not in self._with_flattened:
            self._with_flattened.add(above.number)
            above = above.parent
        return set(map(type, values))

    def _split(self, job: _Job, labels: list[Any], groups: dict[Any, None]) -> Column:
        """Write one column for each label of the values, in the order in which these first come; some share `groups`."""
        numbers: dict[Any, int] = {}
        of_label = {each: numbers.setdefault(groups.get(each, each), len(numbers)) for each in dict.fromkeys(labels)}
        numbered = list(map(of_label.__getitem__, labels))
        keyed = job.shape.keyed if job.keys is not None else None
        for group, number in numbers.items():
            values = list(compress(job.values, map(eq, numbered, repeat(number))))
            if keyed is None:
                self._waiting.append(_Job(job, values, job.shape))
            else:
                self._waiting.append(_Job(job, values, keyed[group], group))
        info = table.MixedInfo(len(numbers), [] if keyed is None else list(numbers))
        return Column(table.MIXED, Raw(encode(numbered)), Raw(encode(info)))

    def _scalars(self, job: _Job, kinds: set[type]) -> Column:
        shape = job.shape
        if self._is_strict and not (shape.is_any or kinds <= shape.unlimited or kinds <= _NO_VALUE):
            try:
                shape.converted(job.values)
            except ValueError as error:
                raise _misfit(job, str(error)) from None
        try:
            if kinds <= PLAIN:
                kind, data = write_plain(job.values)
                return Column(kind, Raw(data))
            scalar = SCALARS[next(iter(kinds))]
            column = Column(scalar.kind, Raw(scalar.write(job.values)))
        except ValueError as error:
            raise Refused(job.path, f"holds {error}") from None
        if bytearray in kinds:
            self._note_objects(job, bytearray)
        return column

    def _sequences(self, job: _Job, kind: type) -> Column:
        shape, values = job.shape, job.values
        if kind in table.SETS and not self._takes_sets:
            raise Refused(job.path, f"holds a set, and {NO_SET}")
        lengths = list(map(len, values))
        row = shape.row if shape.row is not None and set(lengths) == {len(shape.row)} else None
        fits = shape.sequence is not None and (shape.row is None or row is not None)
        self._check(job, lengths, fits=fits or any(each.is_array for each in shape.records), is_mapping=False)
        if kind not in (frozenset, tuple) and kind in table.SEQUENCES:
            self._note_objects(job, kind)
        if row is None or kind in table.SETS:
            row = None
            self._waiting.append(_Job(job, table.joined(values), shape.item))
        for position, each in enumerate(row or ()):
            self._waiting.append(_Job(job, list(map(itemgetter(position), values)), each))
        maxlens = list(map(attrgetter("maxlen"), values)) if kind is deque else []
        info = table.SequenceInfo(None if row is None else len(row), maxlens)
        return Column(table.SEQUENCES.get(kind, table.NAMED_TUPLE), Raw(encode(lengths)), Raw(encode(info)))

    def _mappings(self, job: _Job, kind: Any) -> Column:
        shape, values = job.shape, job.values
        lengths = list(map(len, values))
        self._check(job, lengths, fits=shape.mapping is not None or bool(shape.records), is_mapping=True)
        if kind.__dictoffset__ and set(table.joined(values, vars)) - {"__orig_class__"}:  # As of Counter[str]().
            raise Refused(job.path, f"holds a {kind.__name__} with attributes of its own; use a dataclass")
        self._note_objects(job, kind)
        keys = _Job(job, table.joined(values), shape.key)
        items = _Job(job, table.joined(values, kind.values), shape.value)
        if shape.keyed is not None:  # The keys that a TypedDict does not declare are one group.
            items.shape = Shape()
            items.shape.keyed = shape.keyed | {"": BUILT_IN}
            items.keys = [each if each in shape.keyed else "" for each in keys.values]
        self._waiting += (keys, items)
        factories = [self._factory_name(job, each.default_factory) for each in values] if kind is defaultdict else []
        return Column(table.MAPPINGS[kind], Raw(encode(lengths)), Raw(encode(factories)))

    def _factory_name(self, job: _Job, factory: Any) -> str:
        if factory in table.SETS and not self._takes_sets:
            raise Refused(job.path, f"holds a defaultdict of sets, and {NO_SET}")
        if id(factory) not in _FACTORY_NAMES:
            raise Refused(job.path, "holds a defaultdict whose factory is no built-in type; use a dict and setdefault")
        return _FACTORY_NAMES[id(factory)]

    def _records(self, job: _Job, record: Record) -> Column:
        kind, values = record.kind, job.values
        self._note_objects(job, kind)
        self.records.append((record, values, job))
        info = table.RecordInfo(kind.__name__ if record.is_subclass else "", record.tag, [], [])
        for stored, field in record.fields.items():
            if (kind, field.name) not in self._left_out:
                info.fields.append(stored)
                self._waiting.append(_Job(job, values_of(values, field.name), record.shapes[stored], field.name))
        if self._stored:
            info.attributes = sorted(name for owner, name in self._stored if owner is kind)
            self._waiting += (
                _Attribute(job, record.layout.held(values, name), BUILT_IN, name) for name in info.attributes
            )
        return Column(table.RECORD, Raw(encode(bytes(len(values)))), Raw(encode(info)))

    def _check(self, job: _Job, lengths: list[int], *, fits: bool, is_mapping: bool) -> None:
        """Refuse containers that their hint does not allow."""
        shape = job.shape
        if not self._is_strict or shape.is_any:
            return
        if not fits:
            raise _misfit(job, shape.expected(job.values[0]) + (f" of length {lengths[0]}" if shape.row else ""))
        allowed = shape.lengths.get(is_mapping)
        if allowed is not None and (wrong := [each for each in (min(lengths), max(lengths)) if each not in allowed]):
            raise _misfit(job, f"a length of {wrong[0]}")

    def _note_objects(self, job: _Job, kind: type) -> None:
        """Note objects that may be shared. One that contains itself comes again below an object of its own type."""
        if self._shared.add(job.number, job.values) and kind in job.kinds_above:
            if contains_itself(self._unchecked):
                raise Refused(job.path, "holds an object that contains itself; refer to it by a key or a number")
            self._unchecked = []
        job.kinds_above |= {kind}


class _Attribute(_Job):
    """The column of an attribute that is no field."""

    __slots__ = ()


def _misfit(job: _Job, why: str) -> Refused:
    return Refused(job.path, f"holds what its hint does not allow: {why}")


def _why_not(kind: type, job: _Job) -> str:
    """Return why the objects of a class cannot be written at a place."""
    name, shape = kind.__name__, job.shape
    above: Any = job
    while above is not None and not isinstance(above, _Attribute):
        above = above.parent
    if above is not None:
        return f"holds a {name}, and is neither a field nor as __post_init__ would make it; declare it as a field"
    if any(issubclass(kind, each.kind) for each in shape.records):
        return f"holds a {name}, a subclass that has the name of another, or hints that cannot be read"
    if issubclass(kind, enum.Enum):
        return f"holds a {name}, which is kept only under a hint that names its class; or use its .value"
    if not shape.is_any and not issubclass(kind, tuple):
        return f"holds what its hint does not allow: {shape.expected(job.values[0])}"
    if hasattr(kind, "_fields") or layout_of(kind) is not None:
        return f"holds a {name}, which is kept only under a hint that names its class"
    return f"holds an object of the type {name}, which cannot be stored"
