"""Converts arguments to their annotated types, as msgspec does: dict to dataclass, list to tuple, int to float.

A value that fits its annotation stays the very same object. So nothing is lost, and no ``__post_init__`` runs again.

The methods that return a `Call` are generators, which `trampoline` runs, so that values of any depth can be converted.
In them, ``yield call`` stands for a recursive call, and evaluates to its result.

A *shape* is a compiled annotation; its *unlimited* types are the scalar types that it accepts without constraints. A
*record* is a Struct, dataclass or model. A *step* is a field name or an index in the path of an error. The values of a
call are *simple* as long as plain MessagePack would keep them, so that a client need not use the exact codec.
"""

import copy
from collections import defaultdict, deque
from collections.abc import Iterable, Sequence
from datetime import time
from itertools import count, repeat
from operator import is_
from typing import Any, Literal, get_args, get_origin

import msgspec

from zraft.machines import validation_errors
from zraft.machines.error_text import text_of
from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import PLAIN, SEQUENCE, conversion_for, default_of, has_class, set_field
from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.records import flattened, layout_of
from zraft.machines.replicated.codec.shapes import ANY, Record, Shape
from zraft.machines.replicated.codec.sharing import long_texts
from zraft.machines.replicated.codec.trampoline import Call, run
from zraft.machines.replicated.real_time import Real
from zraft.orderedset import OrderedSet

_CONTAINERS = (*SEQUENCE, *table.SETS, dict)
_SIMPLE_DEPTH_MAX = 100
"""The deepest nesting that is left to msgspec: it recurses, and a node's stack is limited."""
_STEPS_SHOWN_MAX = 20
_FEW = 8
"""With fewer values than this, the search for a shared long string is skipped."""
_ENTERED = sentinel("_ENTERED")
"""Marks an object whose parts are being converted, to detect cycles."""


class Misfit(ValueError):
    """A value cannot be converted to its annotated type."""

    def __init__(self, why: str) -> None:
        self.why = why
        self.path = ""

    def __str__(self) -> str:
        return f"{self.why} - at `{self.path}`"


class Converter:
    """Converts the values of one call to their annotated types.

    With `keeps_ints`, an int stays an int where float is annotated.

    `is_wire` says that the values come from the legacy codec. Such a value was written before its annotation became a
    union, so it is of the first member that fits. Unknown fields are those of a newer class, and nothing is validated
    again.
    """

    def __init__(self, *, keeps_ints: bool = False, is_wire: bool = False) -> None:
        self._keeps_ints = keeps_ints
        self._is_wire = is_wire
        self.is_simple = True
        """Whether msgspec alone would round-trip all converted values, given their annotations."""
        self.records: list[tuple[Record, Sequence[Any], None]] = []
        """The records among the converted values, in the format of `Writer.records`."""
        self._done: dict[tuple[int, int], Any] = {}
        """The result of each conversion so far, by the ids of the object and its shape."""
        self._seen: dict[int, Any] = {}
        """The containers, records and long texts so far, by id, to notice one that is shared."""
        self._steps: list[str | int] = []
        """The field names and indexes that lead to the current value, for the path in an error."""

    def convert(self, value: Any, shape: Shape, step: str) -> Any:
        """Convert a value to the type that `shape` describes; raises `Misfit`, with `step` in front of its path."""
        if type(value) in PLAIN and (type(value) in shape.unlimited or shape.is_any) and not self._is_wire:
            return value
        try:
            if type(value) in shape.scalars:
                return self._scalar(value, shape)
            return run(self._each([(value, shape, step)]))[0]
        except Misfit as misfit:
            steps = [f"[{each}]" if type(each) is int else f".{each}" for each in self._steps[1:]]
            # A long path is shown by its last steps, after an ellipsis.
            misfit.path = step + "…" * (len(steps) > _STEPS_SHOWN_MAX) + "".join(steps[-_STEPS_SHOWN_MAX:])
            raise

    def _each(self, parts: Iterable[tuple[Any, Shape, str | int]]) -> Call:
        """Convert values, each given with its shape and its field name or index; return a list."""
        results = []
        for value, shape, step in parts:
            kind = type(value)
            fits_as_is = (
                kind in PLAIN and (kind in shape.unlimited or shape.is_any) and not self._is_wire
            ) or kind in shape.enums
            if fits_as_is:
                if (kind is str or kind is bytes) and len(value) >= table.LONG_TEXT:
                    self._note(value)
                results.append(value)
                continue
            self._steps.append(step)
            is_scalar = not isinstance(value, _CONTAINERS) and layout_of(kind) is None
            if is_scalar or msgspec.Raw in shape.scalars:
                results.append(self._scalar(value, shape))
            else:
                self._note(value)
                if (key := (id(value), id(shape))) not in self._done:
                    self._done[key] = _ENTERED
                    self._done[key] = yield self._object(value, shape)
                if self._done[key] is _ENTERED:
                    raise Misfit("An object contains itself; refer to it by a key or a number")
                results.append(self._done[key])
            self._steps.pop()
        return results

    def _note(self, value: Any) -> None:
        """Clear `is_simple` if an object occurs again, or is nested too deep. The empty tuple is always shared."""
        is_shared = id(value) in self._seen and not (isinstance(value, tuple) and not value)
        if is_shared or len(self._steps) > _SIMPLE_DEPTH_MAX:
            self.is_simple = False
        self._seen[id(value)] = value

    def _scalar(self, value: Any, shape: Shape) -> Any:
        """Convert a value that is neither a container nor a record."""
        if (kind := type(value)).__module__ == "freezegun.api":  # Replace its fake time by a real one.
            kind = kind.__mro__[1]
            value = kind(*value.__reduce_ex__(4)[1])
        if shape.is_any or value is msgspec.UNSET:
            self.is_simple = False
            return value
        if not shape.scalar_annotations and len(shape.records) == 1 and shape.records[0].validates:  # As a RootModel.
            return self._validated(value, shape.records[0])
        is_time = isinstance(value, (Real.datetime, time))
        if kind not in shape.unlimited or self._is_wire:
            try:
                (converted,) = shape.converted([value], is_wire=self._is_wire)
            except ValueError as error:
                raise Misfit(f"{error}{conversion_for(kind)}") from None
            # A value of an accepted type stays the same object; converting it has only checked its constraints.
            is_kept = (kind in shape.scalars or is_time and type(converted) is not str) and not self._is_wire
            if not is_kept and not (self._keeps_ints and kind is int and type(converted) is float):
                value = converted
                is_time = isinstance(converted, (Real.datetime, time))
        # Plain MessagePack would lose the zone or the fold of a time, and may return a bytearray as bytes.
        self.is_simple &= not (is_time and (value.tzinfo is not None or value.fold)) and type(value) is not bytearray
        return value

    def _object(self, value: Any, shape: Shape) -> Call:
        """Choose how to convert a container or record, and return the call that does it."""
        kind = type(value)
        if shape.is_any:
            return self._unconverted(value, is_simple=kind in (list, dict))
        if layout_of(kind) is not None:
            record = shape.record_of(kind)
            if record is not None and not record.layout.always_stored:
                return self._record(value, record)
            if any(issubclass(kind, each.kind) for each in shape.records):
                # pydantic has converted the fields of a model. The writer says why another subclass is refused.
                return self._unconverted(value, is_simple=False)
            value = flattened(value)
        is_mapping = isinstance(value, dict)
        container = shape.mapping if is_mapping else shape.sequence
        # The records that this value may stand for: a dict for an ordinary one, and a sequence for an array-like one.
        records = [each for each in shape.records if each.is_array != is_mapping or each.is_root]
        if records and (container is None or (self._is_wire and shape.begins_with_record)):
            return self._new_record(value, records)
        if container is None:
            raise Misfit(shape.expected(value))
        if len(value) not in shape.lengths.get(is_mapping, (len(value),)):  # Without a constraint, any length fits.
            raise Misfit(f"Expected `{' | '.join(shape.names)}` of another length than {len(value)}")
        return self._mapping(value, shape) if is_mapping else self._sequence(value, shape)

    def _unconverted(self, value: Any, *, is_simple: bool) -> Call:
        """Return a value unchanged, but look at its items if they may still affect `is_simple`."""
        self.is_simple &= is_simple
        if self.is_simple:
            yield from self._all(value, ANY)
            if type(value) is dict:
                yield from self._all(value.values(), ANY)
        return value

    def _all(self, values: Iterable[Any], shape: Shape) -> Call:
        """Convert values that all have one shape; return a list. Primitives that fit take a fast path."""
        given = list(values)
        is_plain = set(map(type, given)) <= (PLAIN if shape.is_any else PLAIN & shape.unlimited)
        if is_plain and not self._is_wire and (len(given) + len(self._seen) < _FEW or not long_texts(given)):
            return given
        return (yield from self._each(zip(given, repeat(shape), count())))

    def _sequence(self, value: Any, shape: Shape) -> Call:
        """Convert a sequence. It stays the same object if its type fits and no item changes."""
        kind = shape.sequence
        if shape.row is None:  # All items have one shape. A *row* has a shape for each position.
            is_unordered = kind is OrderedSet and isinstance(value, table.SETS)
            items = yield from self._all(OrderedSet(value) if is_unordered else value, shape.item)
        else:
            defaults = list(getattr(kind, "_field_defaults", {}).values())
            if not len(shape.row) - len(defaults) <= len(value) <= len(shape.row):
                raise Misfit(f"Expected `{kind.__name__}` of length {len(shape.row)}, got {len(value)}")
            # Fill the missing last items of a NamedTuple with their defaults.
            given = [*value, *defaults[len(defaults) + len(value) - len(shape.row) :]]
            items = yield from self._each(zip(given, shape.row, count()))
        self.is_simple &= kind is not deque
        if type(value) is kind and len(items) == len(value) and all(map(is_, items, value, strict=False)):
            return value
        if kind is deque:
            return kind(items, getattr(value, "maxlen", None))
        try:
            return kind(items) if kind in table.SEQUENCES else kind(*items)
        except TypeError as error:  # An item of a set has no hash.
            raise Misfit(str(error)) from None

    def _mapping(self, value: Any, shape: Shape) -> Call:
        """Convert a mapping. It stays the same object if its type fits and no key or value changes."""
        keys = yield from self._all(value, shape.key)
        if shape.keyed is None:
            items = yield from self._all(value.values(), shape.value)
        else:  # A TypedDict has a shape for each key.
            if missing := sorted(shape.required - value.keys()):
                raise Misfit(f"Object missing required field `{missing[0]}`")
            self.is_simple &= value.keys() <= shape.keyed.keys()
            items = yield from self._each((each, shape.keyed.get(key, ANY), str(key)) for key, each in value.items())
        factory = getattr(value, "default_factory", None)
        is_kept = type(value) in table.MAPPINGS and isinstance(value, shape.mapping)
        # Where dict is annotated, a factory that cannot be sent is dropped, not refused, for compatibility.
        is_kept &= (
            factory is None or shape.mapping is defaultdict or any(factory is each for each in table.FACTORIES.values())
        )
        kind = type(value) if is_kept else shape.mapping
        self.is_simple &= kind is dict
        if is_kept and all(map(is_, keys, value, strict=False)) and all(map(is_, items, value.values(), strict=False)):
            return value
        converted = dict(zip(keys, items, strict=True))
        if len(converted) < len(value):
            raise Misfit("Two keys are converted to the same one")
        return kind(factory, converted) if kind is defaultdict else kind(converted)

    def _record(self, value: Any, record: Record) -> Call:
        """Convert the fields of a record of the annotated class. If any of them changes, return a copy."""
        layout = record.layout
        result = value
        if self.is_simple:
            self.is_simple = not (
                record.is_subclass or layout.post_init or layout.has_private_fields or layout.attributes_in([value])
            )
        parts = [
            (getattr(value, each.name, msgspec.UNSET), record.shapes[name], each.name)
            for name, each in record.fields.items()
        ]
        for (given, _, name), converted in zip(parts, (yield from self._each(parts)), strict=True):
            if converted is not given:
                result = copy.copy(value) if result is value else result  # Copy it at the first change.
                set_field(result, name, converted)
        self.records.append((record, (result,), None))
        return result

    def _new_record(self, value: Any, records: list[Record]) -> Call:
        """Construct a record from a dict or list of its fields. Its ``__post_init__`` runs, once."""
        if len(records) > 1 and any(each.tag is None for each in records):
            records = records[:1] if self._is_wire else [_member_for(value, records)]
        if records[0].validates and not self._is_wire:
            return self._validated(value, records[0])
        record, given = _fields_for(value, records)
        if not self._is_wire and (unknown := [key for key in given if key not in record.fields]):
            raise Misfit(f"{record.kind.__name__} has no field {unknown[0]!r}")
        fields = {}
        for name, field in record.fields.items():
            if name not in given and field.required:
                raise Misfit(f"Object missing required field `{name}`")
            each = fields[field.name] = given[name] if name in given else default_of(field)
            if name in given or not self._is_wire:
                (fields[field.name],) = yield from self._each([(each, record.shapes[name], field.name)])
        self.is_simple &= record.layout.post_init is None and not record.layout.has_private_fields
        try:
            made = _create(record, fields)
        except (TypeError, ValueError) as error:
            raise Misfit(str(error)) from error
        self.records.append((record, (made,), None))
        return made

    def _validated(self, value: Any, record: Record) -> Any:
        """Let pydantic create a record from a value. If it has secrets, an error does not show the input."""
        self.is_simple = False
        try:
            return models.validated(record.kind, value)
        except ValueError as error:
            has_secret = any(has_class(each.type, models.is_secret) for each in record.fields.values())
            cause = validation_errors.without_inputs(error) if has_secret else error
        raise Misfit(text_of(cause)) from cause


def _member_for(value: Any, records: list[Record]) -> Record:
    """Return the member of a union that a dict stands for: the only one that fits, or that has just its keys."""
    fitting = [each for each in records if not isinstance(value, dict) or _takes(each, value)]
    exact = [each for each in fitting if len(each.fields) == len(value)]
    if len(exact or fitting) == 1:
        return (exact or fitting)[0]
    names = " | ".join(each.kind.__name__ for each in fitting or records)
    if fitting:
        raise Misfit(
            f"The value fits several of `{names}`; pass an object, or give each class a field with its own Literal"
        )
    raise Misfit(f"The keys and values fit none of `{names}`")


def _takes(record: Record, value: dict[Any, Any]) -> bool:
    """Return whether a dict can stand for a record, by its tag, or else by its keys, Literals and primitive values."""
    given = {record.aliases.get(key, key): each for key, each in value.items()}
    if record.tag is not None:
        return bool(given.get(record.kind.__struct_config__.tag_field) == record.tag)
    if not {name for name, each in record.fields.items() if each.required} <= given.keys() <= record.fields.keys():
        return False
    declared = models.declared(record.kind) if record.validates else {}
    for name, each in given.items():
        annotation = getattr(declared.get(name), "annotation", None)
        shape = record.shapes[name]
        if get_origin(annotation) is Literal and not any(
            each in (one, getattr(one, "value", one)) for one in get_args(annotation)
        ):
            return False
        try:
            if type(each) in PLAIN and not shape.is_any and not record.validates:
                shape.converted([each])
        except ValueError:
            return False
    return True


def _fields_for(value: Any, records: list[Record]) -> tuple[Record, dict[Any, Any]]:
    """Return which of the annotated records a dict or a list stands for, by its tag, and the given fields."""
    first = records[0]
    if isinstance(value, dict):
        given = dict(value)
        default = first.tag if len(records) == 1 else None
        tag = None if first.tag is None else given.pop(first.kind.__struct_config__.tag_field, default)
    else:
        items = list(value)
        tag = items.pop(0) if first.tag is not None and items else None
    record = next((each for each in records if each.tag == tag), None)
    if record is None:
        raise Misfit(f"Invalid tag {tag!r:.40}")
    if isinstance(value, dict):
        return record, given
    # Surplus items get their positions as keys, so that the caller reports them as unknown fields.
    return record, dict(zip([*record.fields, *range(len(record.fields), len(items))], items, strict=False))


def _create(record: Record, fields: dict[str, Any]) -> Any:
    """Create a record with these fields, and run its ``__post_init__``."""
    if record.layout.is_struct:
        return record.kind(**fields)
    (made,) = record.layout.blank(1)
    for name, value in fields.items():
        set_field(made, name, value)
    if record.layout.post_init is not None:
        record.layout.post_init(made)
    return made
