"""Converts arguments to their hints, by the rules of msgspec: a dict to its dataclass, a list to a tuple, an int to a float.

What fits its hint stays as it is, the very same object. So nothing is lost on the way, and no ``__post_init__`` runs again.
"""

import copy
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime, time
from decimal import Decimal
from operator import is_
from typing import Any

import msgspec

from zraft.machines.replicated.codec import table
from zraft.machines.replicated.codec.records import flattened, layout_of
from zraft.machines.replicated.codec.shapes import ANY, Record, Shape
from zraft.machines.replicated.hints import PLAIN, SEQUENCE, default_of, set_field

_SEQUENCES = (*SEQUENCE, *table.SETS)


class Misfit(ValueError):
    """A value cannot be converted to its hint."""

    def __init__(self, why: str) -> None:
        self.why, self.path = why, ""

    def __str__(self) -> str:
        return f"{self.why} - at `{self.path}`"


class Converter:
    """Converts the values of one call. With `keeps_ints`, an int stays an int under the hint float.

    `digits` has the text of each float that came from JSON, by the float's id. A Decimal is made from that text.
    """

    def __init__(self, *, keeps_ints: bool = False, digits: Mapping[int, str] | None = None) -> None:
        self._keeps_ints, self._digits = keeps_ints, digits or {}
        self.is_simple = True
        """Whether msgspec alone would bring all results back the same, given their hints."""
        self._done: dict[tuple[int, int], tuple[Any, Any]] = {}
        """By the ids of an object and its shape: the object, and what it has become."""
        self._seen: set[int] = set()

    def convert(self, value: Any, shape: Shape, step: str) -> Any:
        """Return a value as its shape takes it; raises `Misfit`, with `step` in front of its path."""
        kind = type(value)
        if kind in shape.unlimited and kind in PLAIN or kind in PLAIN and shape.is_any or kind in shape.enums:
            return value
        try:
            if not isinstance(value, (*_SEQUENCES, dict)) and layout_of(kind) is None or msgspec.Raw in shape.scalars:
                return self._scalar(value, shape)
            self.is_simple &= id(value) not in self._seen or isinstance(value, tuple) and not value
            self._seen.add(id(value))
            if (key := (id(value), id(shape))) not in self._done:
                self._done[key] = value, self._object(value, shape)
            return self._done[key][1]
        except Misfit as misfit:
            misfit.path = step + misfit.path
            raise

    def _scalar(self, value: Any, shape: Shape) -> Any:
        kind = type(value)
        if shape.is_any or value is msgspec.UNSET:
            self.is_simple = False
            return value
        if kind not in shape.unlimited:
            try:
                (converted,) = shape.converted([value])
            except ValueError as error:
                raise Misfit(str(error)) from None
            if type(converted) is Decimal and id(value) in self._digits:
                converted = Decimal(self._digits[id(value)])
            is_kept = kind in shape.scalars or isinstance(value, datetime | time) and type(converted) is not str
            if not is_kept and not (self._keeps_ints and kind is int and type(converted) is float):
                value = converted
        is_zoned = isinstance(value, datetime | time) and (value.tzinfo is not None or value.fold)
        self.is_simple &= not is_zoned and type(value) is not bytearray
        return value

    def _object(self, value: Any, shape: Shape) -> Any:
        kind = type(value)
        if shape.is_any:
            self.is_simple &= kind in (list, dict)
            if self.is_simple:  # The items are only looked at.
                self._all(value, ANY)
                self._all(value.values() if kind is dict else (), ANY)
            return value
        if layout_of(kind) is not None:
            record = shape.record_of(kind)
            if record is not None:
                return self._record(value, record)
            if any(issubclass(kind, each.kind) for each in shape.records):
                self.is_simple = False
                return value  # The writer says why this subclass is refused.
            value = flattened(value)
        is_mapping = isinstance(value, dict)
        records = [each for each in shape.records if each.is_array != is_mapping]
        if records:
            return self._new_record(value, records)
        if (shape.mapping if is_mapping else shape.sequence) is None:
            raise Misfit(shape.expected(value))
        if len(value) not in shape.lengths.get(is_mapping, (len(value),)):
            raise Misfit(f"Expected `{' | '.join(shape.names)}` of another length than {len(value)}")
        return self._mapping(value, shape) if is_mapping else self._sequence(value, shape)

    def _all(self, values: Iterable[Any], shape: Shape) -> list[Any]:
        given = list(values)
        if set(map(type, given)) <= (PLAIN if shape.is_any else PLAIN & shape.unlimited):
            return given
        return [self.convert(each, shape, f"[{position}]") for position, each in enumerate(given)]

    def _sequence(self, value: Any, shape: Shape) -> Any:
        kind = shape.sequence
        if shape.row is None:
            items = self._all(value, shape.item)
        else:
            defaults = list(getattr(kind, "_field_defaults", {}).values())
            if not len(shape.row) - len(defaults) <= len(value) <= len(shape.row):
                raise Misfit(f"Expected `{kind.__name__}` of length {len(shape.row)}, got {len(value)}")
            given = [*value, *defaults[len(defaults) + len(value) - len(shape.row) :]]
            items = [self.convert(each, shape.row[position], f"[{position}]") for position, each in enumerate(given)]
        self.is_simple &= table.SEQUENCES.get(kind) != "deque"
        if type(value) is kind and len(items) == len(value) and all(map(is_, items, value)):
            return value
        if table.SEQUENCES.get(kind) == "deque":
            return kind(items, getattr(value, "maxlen", None))
        return kind(items) if kind in table.SEQUENCES else kind(*items)

    def _mapping(self, value: Any, shape: Shape) -> Any:
        keys = self._all(value, shape.key)
        if shape.keyed is None:
            items = self._all(value.values(), shape.value)
        else:
            if missing := sorted(shape.required - value.keys()):
                raise Misfit(f"Object missing required field `{missing[0]}`")
            self.is_simple &= value.keys() <= shape.keyed.keys()
            items = [self.convert(each, shape.keyed.get(key, ANY), f".{key}") for key, each in value.items()]
        factory = getattr(value, "default_factory", None)
        is_kept = type(value) in table.MAPPINGS and isinstance(value, shape.mapping)
        # Under the hint dict, any factory has always been dropped. One that cannot be sent still is.
        is_kept &= shape.mapping is defaultdict or any(factory is each for each in table.FACTORIES.values())
        kind = type(value) if is_kept else shape.mapping
        self.is_simple &= kind is dict
        if is_kept and all(map(is_, keys, value)) and all(map(is_, items, value.values())):
            return value
        converted = dict(zip(keys, items, strict=True))
        if len(converted) < len(value):
            raise Misfit("Two keys are converted to the same one")
        return (
            kind(factory, converted)
            if kind is defaultdict
            else Counter(converted)
            if kind is Counter
            else kind(converted)
        )

    def _record(self, value: Any, record: Record) -> Any:
        layout, result = record.layout, value
        self.is_simple &= not (record.is_subclass or layout.post_init or layout.attributes_in([value]))
        for name, field in record.fields.items():
            given = getattr(value, field.name, msgspec.UNSET)
            if (converted := self.convert(given, record.shapes[name], f".{field.name}")) is not given:
                result = copy.copy(value) if result is value else result
                set_field(result, field.name, converted)
        return result

    def _new_record(self, value: Any, records: list[Record]) -> Any:
        """Return the record for a dict of its fields, or for a list of them. Its ``__post_init__`` runs, once."""
        record, given = _fields_for(value, records)
        if unknown := [key for key in given if key not in record.fields]:
            raise Misfit(f"{record.kind.__name__} has no field {unknown[0]!r}")
        fields = {}
        for name, field in record.fields.items():
            if name not in given and field.required:
                raise Misfit(f"Object missing required field `{name}`")
            each = given[name] if name in given else default_of(field)
            fields[field.name] = self.convert(each, record.shapes[name], f".{field.name}")
        self.is_simple &= record.layout.post_init is None
        try:
            return _create(record, fields)
        except (TypeError, ValueError) as error:
            raise Misfit(str(error)) from error


def _fields_for(value: Any, records: list[Record]) -> tuple[Record, dict[Any, Any]]:
    """Return which of some hinted records a dict or a list stands for, and its fields."""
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
    return record, dict(zip([*record.fields, *range(len(record.fields), len(items))], items, strict=False))


def _create(record: Record, fields: dict[str, Any]) -> Any:
    if record.layout.is_struct:
        return record.kind(**fields)
    made = object.__new__(record.kind)
    for name, value in fields.items():
        set_field(made, name, value)
    if record.layout.post_init is not None:
        record.layout.post_init(made)
    return made
