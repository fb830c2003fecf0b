"""Encodes Python values as a `Table` of columns.

The writer keeps a queue of columns to write. Writing a column of containers or records queues a column for their items,
or for each field. `table` describes the format.

Terms:

* A *column* has all values at one place of an annotation, such as one field of all records in a list. A `Job` is a
  column in the queue; it has nothing to do with the job that a cluster runs.
* A *shape* is a compiled annotation. Its *row* has a shape for each position of a tuple of fixed length.
* A *record* is a Struct, dataclass or model. Under `Any` it is *flattened* to a dict, unless its class is *kept*.
* A shared object is copied to each of its places, and *links* say which copies are one object. So the writer estimates
  the size as it goes, and raises `Expands` if the copies are too many. The caller then writes a graph instead.
* The *current* rules are those of zraft 0.12 and later. Under *canonical* rules, equal values must give equal bytes.
"""

import enum
from collections import defaultdict, deque
from collections.abc import Collection, Container, Mapping, Sequence
from itertools import compress, repeat
from operator import attrgetter, eq, itemgetter
from typing import Any

from msgspec import Raw, UnsetType

from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import NO_SET, OR_ORDERED_SET, PLAIN, conversion_for
from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.records import Attribute, Layout, flattened, layout_of, values_of
from zraft.machines.replicated.codec.scalars import (
    SCALARS,
    TIMES,
    foreign_zone,
    is_pydantic_zone,
    is_textual,
    is_url_or_secret,
    scalar_of,
    write_plain,
)
from zraft.machines.replicated.codec.shapes import ANY, BUILT_IN, Record, Shape, wire_type
from zraft.machines.replicated.codec.sharing import SIZE_MAX, SharedObjects, contains_itself, long_texts
from zraft.machines.replicated.codec.table import CURRENT, TEXT_PER_VALUE, Column, Place, Refused, Rules, Table, encode
from zraft.machines.replicated.real_time import Real
from zraft.orderedset import OrderedSet

Root = tuple[str, Any, Shape]
"""A value with its name, for messages, and its shape."""
_FACTORY_NAMES = {id(factory): name for name, factory in table.FACTORIES.items()}
_NEWER = frozenset({*filter(is_textual, SCALARS), OrderedSet})
"""The types that zraft 0.11 cannot read."""
_LEAVES = PLAIN.union(SCALARS)
_NO_VALUE = frozenset({UnsetType, table.Absent})

SLACK = 10_000
"""How many values of shared objects may be duplicated, plus three for each other value, before `Expands` is raised."""
CANONICAL_TREE_MAX = 100_000
"""Where equal values must give equal bytes, a value of up to this size is always written as a tree, not a graph."""
CYCLE = "holds an object that contains itself; refer to it by a key or a number"
_SUSPECTS_MAX = 8
"""How many columns must suggest a reference cycle before the slow search for one runs."""
_FEW = 8
"""The length up to which a tuple of scalars need not keep its identity."""


class Expands(Exception):
    """Raised when copying shared objects to each occurrence may make the encoding too large."""


class Job(Place):
    """A column that is still to be written: its values, their shape, and its place in the tree of columns."""

    __slots__ = ("keys", "kinds", "kinds_above", "number", "shape", "values")

    def __init__(self, parent: Job | None, values: Sequence[Any], shape: Shape, step: str = "") -> None:
        self.parent = parent
        self.step = step
        self.values = values
        self.shape = shape
        self.kinds_above: frozenset[type] = frozenset() if parent is None else parent.kinds_above
        """The types of the objects that hold these values."""
        self.keys: list[Any] | None = None
        """The key of each value, if a TypedDict holds them."""
        self.kinds: set[type] | None = None
        """The types of the values, if known."""
        self.number = 0
        """The position of the column in the table; set when it is written."""


class Writer:
    """Encodes values as one `Table`, and collects the records and lossy values that it meets.

    With `is_strict`, a value must fit its annotation; otherwise any value that round-trips is written. With
    `takes_sets`, the bytes may differ from node to node. The fields in `left_out` are omitted, and the non-field
    attributes in `stored` are added. With `may_expand`, `Expands` is never raised. The classes in `kept` are not
    flattened.
    """

    def __init__(
        self,
        *,
        is_strict: bool = True,
        takes_sets: bool = False,
        left_out: Container[Attribute] = (),
        stored: Collection[Attribute] = (),
        rules: Rules = CURRENT,
        may_expand: bool = False,
        kept: Mapping[type, Record] | None = None,
    ) -> None:
        self._rules = rules
        self._may_expand = may_expand

        # The size estimate, and other counters.
        self._size_max = (CANONICAL_TREE_MAX if rules.is_canonical else rules.expanded_max or SIZE_MAX) // 2
        self._size = 0
        """The estimated number of values so far."""
        self._repeated = 0
        """How many of them are further copies of shared objects."""
        self._number = 0
        """The number of the next column."""
        self._suspects = 0
        """How many columns have suggested a reference cycle."""

        # What the writer finds out about the values.
        self.needs_current = False
        """Whether zraft 0.11 could not read the table."""
        self.has_urls = False
        """Whether the table has a URL or secret of pydantic, so that zraft 0.12 could not read it."""
        self.doubts: dict[str, str] = {}
        """The iterators, functions and caches whose round trip cannot be verified, by path; set by `checked`."""
        self._texts: set[int] = set()
        """The ids of the long texts so far."""

        # The options.
        self._is_strict = is_strict
        self._takes_sets = takes_sets
        self._left_out = left_out
        self._stored = stored
        self._kept = kept or {}

        # The records that it has written.
        self.flattened: dict[str, type] = {}
        """The classes whose objects were written as dicts for lack of an annotation, by path."""
        self.records: list[tuple[Record, Sequence[Any], Place]] = []
        """The class, objects and location of each column of records that was written."""

        # The queue, and the bookkeeping for shared objects and cycles.
        self._waiting: deque[Job] = deque()
        self._shared = SharedObjects()
        self._unchecked: list[Any] = []
        """The top-level values to search for a cycle; empty if they are known to have none."""
        self._dicts: dict[int, Any] = {}
        """The dict or list that each record was flattened to, by the record's id."""
        self._with_flattened: set[int] = set()
        """The numbers of the columns whose objects contain a flattened record."""

    def write(self, roots: Sequence[Root], *, has_links: bool = True) -> Table:
        """Encode values as a table; raises `Refused` or `Expands`."""
        self._unchecked = [value for _, value, _ in roots]
        written = [self._columns(Job(None, [value], shape, name)) for name, value, shape in roots]
        if self._size > self._size_max:
            self._grow(0, 0)  # Raises `Expands`, unless that is turned off.
        return Table(written, self._shared.links(self._with_flattened) if has_links else {})

    def _columns(self, top: Job) -> list[Column]:
        """Write the column of a top-level value, and then all columns within it, breadth first."""
        columns = []
        self._waiting.append(top)
        while self._waiting:
            job = self._waiting.popleft()
            job.number, self._number = self._number, self._number + 1
            columns.append(self._column(job))
        return columns

    def _column(self, job: Job) -> Column:
        """Write one column, or split it if its values have several types."""
        if job.keys is not None:
            return self._split(job, job.keys, {})
        kinds = job.kinds or set(map(type, job.values))
        if kinds <= PLAIN:
            return self._plain(job, kinds)
        if job.shape is ANY and any(map(self._is_flattened, kinds)):
            kinds = self._flatten(job)
        if len(kinds) > 1:
            return self._split(job, list(map(type, job.values)), dict.fromkeys(PLAIN))  # Primitives stay together.
        return self._column_of(job, kinds.pop())

    def _column_of(self, job: Job, kind: type) -> Column:
        """Write a column whose values all have the type `kind`."""
        if kind in _NEWER:
            self._require_current(job, kind)
        if kind in SCALARS:
            return self._scalars(job, kind)
        if kind in table.SEQUENCES or kind is job.shape.sequence:
            return self._sequences(job, kind)
        if kind in table.MAPPINGS:
            return self._mappings(job, kind)
        if kind in job.shape.enums:
            self._waiting.append(Job(job, list(map(attrgetter("_value_"), job.values)), BUILT_IN))
            # The class is named only if the union has another enum whose values have the same type.
            alike = [each for each in job.shape.enums if wire_type(each) is wire_type(kind)]
            is_named = len(alike) > 1 and (self._rules.names_members or kind is not alike[0])
            return Column(table.ENUM, info=Raw(encode(kind.__name__ if is_named else None)))
        record = self._record_of(kind, job.shape)
        return self._others(job, kind) if record is None else self._records(job, record)

    def _record_of(self, kind: type, shape: Shape) -> Record | None:
        return self._kept.get(kind) if shape is ANY else shape.record_of(kind)

    def _is_flattened(self, kind: type) -> bool:
        """Return whether the objects of a class become dicts under `Any`."""
        return layout_of(kind) is not None and kind not in self._kept

    def _others(self, job: Job, kind: type) -> Column:
        """Write URLs and secrets; refuse any other class."""
        if self._rules.is_current and self._rules.has_urls:
            if is_url_or_secret(kind):
                self.needs_current = True
                self.has_urls = True
                return self._scalars(job, kind)
            for record, _, place in self.records:
                if place is job.parent and models.is_table(record.kind):
                    raise Refused(place.path, f"holds a {record.kind.__name__}, and {models.NO_TABLE}")
        # The advice is added only under the current rules, since the refusals of zraft 0.11 must stay as they were.
        raise Refused(job.path, _why_not(kind, job) + conversion_for(kind) * self._rules.is_current)

    def _require_current(self, job: Job, kind: type) -> None:
        """Note that the table needs the format of zraft 0.12; raise `Refused` if the rules forbid that."""
        if not self._rules.is_current:
            raise Refused(job.path, _why_not(kind, job))
        self.needs_current = True

    def _grow(self, size: int, repeated: int) -> None:
        """Add to the size estimate before values are collected; raise `Expands` if it is too large or repetitive."""
        self._size += size
        self._repeated += repeated
        # It is repetitive if the copies, beyond the `SLACK`, are more than three quarters of all values.
        if (self._size > self._size_max or 4 * (self._repeated - SLACK) > 3 * self._size) and not self._may_expand:
            raise Expands

    def _as_dict(self, record: Any) -> Any:
        if id(record) not in self._dicts:
            self._dicts[id(record)] = flattened(record, self._left_out)
        return self._dicts[id(record)]

    def _flatten(self, job: Job) -> set[type]:
        """Replace the records of a column by dicts, and return the column's new types."""
        values = job.values = list(job.values)
        for position, each in enumerate(values):
            if (layout := layout_of(type(each))) is not None and type(each) not in self._kept:
                if layout.always_stored:
                    self._require_current(job, type(each))
                values[position], kind = self._as_dict(each), type(each)
        self.flattened.setdefault(job.path, kind)
        # Mark all enclosing columns, since their objects now come back changed.
        above: Any = job.parent
        while above is not None and above.number not in self._with_flattened:
            self._with_flattened.add(above.number)
            above = above.parent
        return set(map(type, values))

    def _split(self, job: Job, labels: list[Any], groups: dict[Any, None]) -> Column:
        """Split a column by its values' `labels`, in order of first occurrence; labels in `groups` share a part."""
        numbers: dict[Any, int] = {}
        number_of = {each: numbers.setdefault(groups.get(each, each), len(numbers)) for each in dict.fromkeys(labels)}
        numbered = list(map(number_of.__getitem__, labels))  # For each value, the number of its part.
        keyed = job.shape.keyed if job.keys is not None else None
        for group, number in numbers.items():
            values = list(compress(job.values, map(eq, numbered, repeat(number))))
            if keyed is None:
                self._waiting.append(Job(job, values, job.shape))
            else:
                self._waiting.append(Job(job, values, keyed[group], group))
        info = table.MixedInfo(len(numbers), [] if keyed is None else list(numbers))
        return Column(table.MIXED, Raw(encode(numbered)), Raw(encode(info)))

    def _check_scalars(self, job: Job, kinds: set[type]) -> None:
        if not (job.shape.is_any or kinds <= job.shape.unlimited or kinds <= _NO_VALUE):
            try:
                job.shape.converted(job.values)
            except ValueError as error:
                raise _misfit(job, str(error)) from None

    def _plain(self, job: Job, kinds: set[type]) -> Column:
        """Write a column of primitives, and add its texts to the size estimate."""
        if self._is_strict:
            self._check_scalars(job, kinds)
        # The encoded size of a short column shows faster whether it has a long text.
        is_short = len(job.values) <= _FEW
        counted = self._note_texts(job) if not is_short and (str in kinds or bytes in kinds) else 0
        try:
            kind, data = write_plain(job.values)
        except ValueError as error:
            raise Refused(job.path, f"holds {error}") from None
        if is_short and len(data) >= table.LONG_TEXT:
            counted = self._note_texts(job)
        self._size += (len(data) - counted) // TEXT_PER_VALUE
        return Column(kind, Raw(data))

    def _note_texts(self, job: Job) -> int:
        """Add the long strings of a column to the size estimate; return their total length."""
        texts = long_texts(job.values)
        new = {id(each): len(each) for each in texts if id(each) not in self._texts}
        self._texts.update(new)
        size = sum(map(len, texts))
        self._grow(size // TEXT_PER_VALUE, (size - sum(new.values())) // TEXT_PER_VALUE)
        return size

    def _scalars(self, job: Job, kind: type) -> Column:
        if self._is_strict:
            self._check_scalars(job, {kind})
        if kind is bytearray:
            self._note_objects(job, bytearray, [len(each) // TEXT_PER_VALUE for each in job.values])
        try:
            scalar = scalar_of(kind)
            if scalar.kind in TIMES and not self._rules.is_current:
                # zraft 0.11 refuses the zones of pydantic. This raises for the first one, if there is any.
                for zone in filter(is_pydantic_zone, map(attrgetter("tzinfo"), job.values)):
                    raise foreign_zone(zone)
            return Column(scalar.kind, Raw(scalar.write(job.values)))
        except ValueError as error:
            adds_advice = self._rules.is_current and kind is Real.datetime
            raise Refused(job.path, f"holds {error}" + ", as in value.astimezone(timezone.utc)" * adds_advice) from None

    def _sequences(self, job: Job, kind: type) -> Column:
        """Write the lengths of sequences, and queue their items: in one column, or one for each position of a tuple."""
        shape = job.shape
        values = job.values
        if kind in table.SETS and not self._takes_sets:
            raise Refused(job.path, f"holds a set, and {NO_SET}{OR_ORDERED_SET * self._rules.is_current}")
        lengths = list(map(len, values))
        row = shape.row if shape.row is not None and set(lengths) == {len(shape.row)} else None
        fits = shape.sequence is not None and (shape.row is None or row is not None)
        self._check(job, lengths, fits=fits or any(each.is_array for each in shape.records), is_mapping=False)
        # A short tuple is tracked as a shared object only if it has more than scalars, which is known further down.
        is_short_tuple = issubclass(kind, tuple) and max(lengths) <= _FEW
        if not is_short_tuple:
            self._note_objects(job, kind, lengths)
        common = None if shape.row is None else self._common(shape)
        if row is None or kind in table.SETS or common is not None:
            row = None
            within = [Job(job, table.joined(values), common or shape.item)]
        else:
            within = [Job(job, list(map(itemgetter(position), values)), each) for position, each in enumerate(row)]
        self._waiting += within
        if is_short_tuple:
            for each in within:
                each.kinds = set(map(type, each.values))
            if all(_LEAVES.issuperset(each.kinds or ()) for each in within):
                self._size += sum(lengths)
            else:
                self._note_objects(job, kind, lengths)
        maxlens = list(map(attrgetter("maxlen"), values)) if kind is deque else []
        info = table.SequenceInfo(None if row is None else len(row), maxlens)
        return Column(table.SEQUENCES.get(kind, table.NAMED_TUPLE), Raw(encode(lengths)), Raw(encode(info)))

    def _mappings(self, job: Job, kind: Any) -> Column:
        """Write the lengths of mappings, and queue a column for their keys and one for their values."""
        shape = job.shape
        values = job.values
        lengths = list(map(len, values))
        self._check(job, lengths, fits=shape.mapping is not None or bool(shape.records), is_mapping=True)
        if kind.__dictoffset__ and set(table.joined(values, vars)) - {"__orig_class__"}:  # As of Counter[str]().
            raise Refused(job.path, f"holds a {kind.__name__} with attributes of its own; use a dataclass")
        self._note_objects(job, kind, lengths, 2)
        keys = Job(job, table.joined(values), shape.key)
        items = Job(job, table.joined(values, kind.values), shape.value)
        if shape.keyed is not None and (common := self._common(shape)) is not None:
            items.shape = common
        elif shape.keyed is not None:  # The keys that a TypedDict does not declare are one group.
            items.shape = Shape()
            items.shape.keyed = shape.keyed | {"": BUILT_IN}
            items.keys = [each if each in shape.keyed else "" for each in keys.values]
        self._waiting += (keys, items)
        factories = [self._factory_name(job, each.default_factory) for each in values] if kind is defaultdict else []
        return Column(table.MAPPINGS[kind], Raw(encode(lengths)), Raw(encode(factories)))

    def _factory_name(self, job: Job, factory: Any) -> str:
        """Return the stored name of a defaultdict's factory; raise `Refused` if it is not supported."""
        if factory in table.SETS and not self._takes_sets:
            raise Refused(
                job.path, f"holds a defaultdict of sets, and {NO_SET}{OR_ORDERED_SET * self._rules.is_current}"
            )
        self.needs_current |= factory is OrderedSet
        if id(factory) not in _FACTORY_NAMES or (factory is OrderedSet and not self._rules.is_current):
            raise Refused(job.path, "holds a defaultdict whose factory is no built-in type; use a dict and setdefault")
        return _FACTORY_NAMES[id(factory)]

    def _records(self, job: Job, record: Record) -> Column:
        """Write a column of records, and queue a column for each field and stored attribute."""
        kind = record.kind
        values = job.values
        attributes = self._attributes_of(record) if self._stored else record.layout.always_stored
        self._note_objects(job, kind, None, len(record.fields) + len(attributes))
        self.records.append((record, values, job))
        is_named = record.is_subclass or (len(job.shape.records) > 1 and self._is_named_member(record, job.shape))
        info = table.RecordInfo(kind.__name__ if is_named else record.title, record.tag, [], [*attributes])
        for stored, field in (record.by_name if self._rules.is_current else record.fields).items():
            if not self._left_out or (kind, field.name) not in self._left_out:
                info.fields.append(stored)
                self._waiting.append(Job(job, values_of(values, field.name), record.shapes[stored], field.name))
        for name in attributes:
            self._waiting.append(_Attribute(job, record.layout.held(values, name, self._left_out), BUILT_IN, name))
        return Column(table.RECORD, Raw(encode(bytes(len(values)))), Raw(encode(info)))

    def _attributes_of(self, record: Record) -> Sequence[str]:
        return [*record.layout.always_stored, *sorted(name for owner, name in self._stored if owner is record.kind)]

    def _is_named_member(self, record: Record, shape: Shape) -> bool:
        """Return whether a member of a union is written with its name."""
        if not self._rules.is_current or record.tag is not None:
            return False
        return any(map(shape.is_later, shape.records if self._rules.names_members else [record]))

    def _common(self, shape: Shape) -> Shape | None:
        """Return one shape for all items of a tuple or TypedDict, so that a wider annotation gives the same bytes."""
        return shape.common if self._rules.is_canonical and not self._is_strict else None

    def _check(self, job: Job, lengths: list[int], *, fits: bool, is_mapping: bool) -> None:
        """Refuse containers that their annotation does not allow."""
        shape = job.shape
        if not self._is_strict or shape.is_any:
            return
        if not fits:
            raise _misfit(job, shape.expected(job.values[0]) + (f" of length {lengths[0]}" if shape.row else ""))
        allowed = shape.lengths.get(is_mapping)
        if allowed is not None and (wrong := [each for each in (min(lengths), max(lengths)) if each not in allowed]):
            raise _misfit(job, f"a length of {wrong[0]}")

    def _note_objects(self, job: Job, kind: type, lengths: list[int] | None, width: int = 1) -> None:
        """Track a column's objects for sharing, size and cycles; each has `width` values, times its length if any.

        A cycle shows as an object that occurs again below an object of its own type.
        """
        seen = self._shared.add(job.number, job.values, skips_empty=kind is tuple and not all(lengths or ()))
        size = len(job.values) + width * (len(job.values) if lengths is None else sum(lengths))
        if seen or self._size + size > self._size_max:
            # `seen` counts the objects that occurred before. Assume that each of them is as large as the largest.
            self._grow(size, min(size, seen * (1 + width * max(lengths or [1]))))
        else:
            self._size += size
        if issubclass(kind, tuple):
            return
        if seen and kind in job.kinds_above:
            self._suspects += 1
            # The slow search runs only once: it covers all values, so it need not be repeated.
            if self._suspects == (_SUSPECTS_MAX if self._rules.is_current else 1) and contains_itself(self._unchecked):
                raise Refused(job.path, CYCLE)
        job.kinds_above |= {kind}


class _Attribute(Job):
    """The column of an attribute that is no field."""

    __slots__ = ()


def _misfit(job: Job, why: str) -> Refused:
    return Refused(job.path, f"holds what its hint does not allow: {why}")


def _why_not(kind: type, job: Job) -> str:
    """Return the error message for objects of a class that cannot be written in this column."""
    name = kind.__name__
    shape = job.shape
    above: Any = job
    while above is not None and not isinstance(above, _Attribute):
        above = above.parent
    if above is not None:  # The value is within an attribute that is no field.
        return f"holds a {name}, and is neither a field nor as __post_init__ would make it; declare it as a field"
    if any(issubclass(kind, each.kind) for each in shape.records):
        return f"holds a {name}, a subclass that has the name of another, or hints that cannot be read"
    if issubclass(kind, enum.Enum):
        return f"holds a {name}, which is kept only under a hint that names its class; or use its .value"
    if not shape.is_any and not issubclass(kind, tuple):
        return f"holds what its hint does not allow: {shape.expected(job.values[0])}"
    if hasattr(kind, "_fields") or type(layout_of(kind)) is Layout:
        return f"holds a {name}, which is kept only under a hint that names its class"
    return f"holds an object of the type {name}, which cannot be stored"
