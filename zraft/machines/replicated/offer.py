"""Derives the schema that a node offers for a class, and checks the class against the schema that is enabled.

`zraft.machines.schemas` explains the names in a schema. A `Schema` has them in three groups, by the version of zraft
that introduced them: `names`, `details` and `extras`. A *namesake* is a record class with the same name as another, and
its *title* is a longer name that is unique.

A *slot* is a field or an argument. A *kind* is a phrase for values that a slot accepts, such as ``int``. A *fact* is a
kind with its position in the annotation and its constraints. A default *varies* if it differs between calls or imports.
"""

from collections.abc import Iterator
from importlib.util import find_spec
from typing import Any, get_origin

import msgspec
from msgspec import inspect as types

from zraft.machines.failures import describe_error
from zraft.machines.replicated import defaults, models, narrowing
from zraft.machines.replicated.annotations import Records, default_kinds, default_of, has_class, kinds_in, records_in
from zraft.machines.replicated.answers import annotations_in
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.family import subclasses_of
from zraft.machines.replicated.flaws import flaws_of
from zraft.machines.replicated.interface import interface_of
from zraft.machines.replicated.kept import kept_records
from zraft.machines.replicated.names import (
    argument_name,
    command_name,
    error_name,
    field_name,
    kept_name,
    limits_name,
    record_name,
    subclass_name,
)
from zraft.machines.replicated.reading import parameters_of
from zraft.machines.replicated.type_info import is_collection, parts_of, type_info, usable_info
from zraft.machines.replicated.unsteady import Finding, Search
from zraft.machines.schemas import AS, AS_ANYTHING, AS_VARYING, EXACT, GRAPHS, URLS, is_partial, missing_from
from zraft.raft.types import Schema

_Slot = tuple[types.Type, Any]
"""The type and the default of a field or argument."""


class Offer:
    """The schema that this node's version of a class supports, with the subclasses imported so far."""

    warnings: list[str]
    """A text for each flaw, and each default that varies and may do harm, with the fix."""

    def __init__(self, kind: type[Replicated]) -> None:
        self._kind = kind
        self._interface = interface_of(kind)
        commands = self._interface.commands
        annotations = self._interface.annotations
        self.annotated = self._interface.records
        """The class itself, and the records in its fields and commands."""
        errors = self._interface.errors
        error_subclasses = errors.own_subclasses()
        error_annotations = [
            annotation
            for each in (*errors.declared.values(), *error_subclasses)
            for annotation in annotations_in(each).values()
        ]
        subclasses = _subclasses_in(annotations + error_annotations)
        other_records = {
            record: each
            for annotation in (*error_annotations, *subclasses)
            for record, each in records_in(annotation).items()
        }
        self.records: Records = {**other_records, **self.annotated}
        """All record classes: those in `annotated` and in exceptions, their subclasses, and the records within."""
        self.kept = kept_records(kind, self.records)
        """The record classes that keep their class under `Any`, by the name that a snapshot has for each."""

        # `Schema.names`: the commands, the errors, and the fields and arguments of the annotated records.
        slots = _fields_of(self.annotated) | dict(self._arguments())
        names = {*_with_kinds(slots), *(command_name(each.name) for each in commands)}
        names.update(map(error_name, errors.declared.values()))

        # `Schema.details`: also the subclasses, and the fields of all other records.
        slots = _fields_of(self.records) | slots
        self._facts = {fact for name, (info, _) in slots.items() for fact in narrowing.facts_of(name, info)}
        details = {
            EXACT,
            *_with_kinds(slots),
            *map(subclass_name, subclasses + error_subclasses),
        }
        details.update(each.name + AS_ANYTHING for each in self._facts if each.kind == narrowing.ANYTHING)
        ordered = tuple(sorted(names)), tuple(sorted(details - names))
        self._facts.update(self._further_facts())

        # `Schema.extras`: also namesakes and default factories, and which defaults vary.
        further = set(self._extras())
        self._clocked = {
            field_name(record, field)
            for record, fields in self.records.items()
            for field in fields
            if field_name(record, field) + AS_VARYING in further and defaults.calls_clock(field)
        }
        """The fields whose default factory reads a clock."""
        try:
            self._unsteady = list(Search(kind, self.records, further).findings())
            self.warnings = [each.warning for each in self._unsteady]
        except Exception as error:  # noqa: BLE001 - inspecting a lazy proxy may raise; the class must still load
            self._unsteady = []
            self.warnings = [f"was not searched for defaults that vary: {describe_error(error)}"]
        try:
            self._flaws = flaws_of(kind, {each.kind for each in self.kept.values()})
            self.warnings += [each.warning for each in self._flaws]
        except Exception as error:  # noqa: BLE001 - a class that earlier versions accepted must still load
            self._flaws = []
            self.warnings.append(f"was not searched for flaws in its types: {describe_error(error)}")
        further.update(each.name + AS_VARYING for each in self._unsteady if each.call)
        extras = tuple(sorted(further - names - details))

        self.schema = Schema(kind.version, *ordered, narrowing.packed(self._facts), extras)
        partly_shown = {name.partition(AS)[0] for name in self.schema.all_names if is_partial(name)}
        self.replayed = {each.name for each in self._unsteady if each.call and each.is_replayed} - partly_shown
        """The fields and arguments whose default is computed at import, and may be used by a replay of the log.

        The schema keeps their first value, so that the user can write it into the class as a constant. Defaults that it
        shows only in part are not included.
        """

    def _further_facts(self) -> Iterator[narrowing.Fact]:
        """Yield the accepted types of records that share a name, and of results with a union whose order matters."""
        for record in self._interface.namesakes:
            for field in self.records[record]:
                yield from narrowing.facts_of(field_name(record, field), field.type)
        for method in self._interface.commands:
            facts = [
                each
                for each in narrowing.facts_of(method.result_place, type_info(method.result_annotation))
                if each.kind.startswith("a record")
            ]
            if any(each.kind.endswith(narrowing.LATER) for each in facts):
                yield from facts

    def _extras(self) -> Iterator[str]:
        """Yield the names for `Schema.extras`: newer codecs, limits, the records themselves, namesakes, defaults."""
        yield GRAPHS
        yield from map(kept_name, self.kept)
        if has_pydantic := find_spec("pydantic") is not None:
            yield URLS
        for method in self._interface.commands:  # Also without limits, so that those of an earlier class end.
            yield limits_name(method.name, msgspec.json.encode(method.limits if has_pydantic else {}).decode())
        for record, fields in self.records.items():
            if record in self._interface.namesakes:
                yield from _with_kinds(_fields_of({record: fields}))
            title = self._interface.namesakes.get(record)
            if record is not self._kind:
                yield from map(record_name, {record.__name__, title or record.__name__})
            for field in fields:
                if title:
                    yield f"{title}.{field.encode_name}"
                yield from defaults.names_of(field_name(record, field), field)
        for name, (info, default) in self._arguments():
            yield from defaults.names_of(name, types.Field(name, name, info, default=default))

    def _arguments(self) -> Iterator[tuple[str, _Slot]]:
        """Yield the schema name, type and default of each argument of each command."""
        for method in self._interface.commands:
            for each in parameters_of(method.function):
                default = msgspec.NODEFAULT if each.default is each.empty else each.default
                yield argument_name(method.name, each.name), (type_info(method.annotations[each.name]), default)

    def has_secrets(self) -> bool:
        """Return whether the annotation of any field or argument has a `SecretStr`."""
        return any(each.secrets for each in self._interface.methods.values()) or any(
            has_class(each.type, models.is_secret) for fields in self.records.values() for each in fields
        )

    def new_fields(self, schema: Schema) -> list[tuple[type, types.Field]]:
        """Return this class's fields that `schema` lacks. Skips records that are wholly new, or were renamed."""
        names = schema.all_names
        found = [(record, field) for record in self.records for field in self._new_in(record, schema, names)]
        # A new field of a base class is also new in each subclass that no annotation names.
        inherited = []
        for record, fields in self.records.items():
            for base, new in found:
                if record not in self.annotated and base in record.__mro__[1:]:
                    inherited += [(record, field) for field in fields if field.name == new.name]
        return found + inherited

    def _new_in(self, record: type, schema: Schema, names: frozenset[str]) -> list[types.Field]:
        """Return the fields of one record that `schema` lacks; none if the record as a whole is new or renamed."""
        fields = self.records[record]
        title = self._interface.namesakes.get(record)
        if title and record_name(title) in names:
            return [each for each in fields if f"{title}.{each.encode_name}" not in names]
        if title and GRAPHS in names and not self._is_original(record, names):
            return []
        new = [each for each in fields if field_name(record, each) not in names]
        if record is self._kind or len(new) < len(fields) or record_name(record.__name__) in names:
            return new
        # A schema of zraft 0.11 names a record without fields only as a subclass, or in its annotations.
        is_known = subclass_name(record) in names or f'{{"class":"{record.__name__}"}}'.encode() in schema.annotations
        return new if is_known and not any(each.required for each in new) else []

    def _is_original(self, record: type, names: frozenset[str]) -> bool:
        """Return whether an older schema, which has only one record of this name, means this one of the namesakes.

        That is the namesake whose fields differ least from those in the schema.
        """
        old = {each for each in names if each.startswith(f"{record.__name__}.") and AS not in each}
        titles = {kind: title for kind, title in self._interface.namesakes.items() if kind.__name__ == record.__name__}
        # For each namesake: how many fields only the schema has, or only the class.
        changes = {kind: len(old ^ {field_name(kind, each) for each in self.records[kind]}) for kind in titles}
        return names.isdisjoint(map(record_name, titles.values())) and changes[record] == min(changes.values())

    def without_default(self, schema: Schema) -> list[str]:
        """Return the required fields and arguments added since `schema`; older calls and snapshots lack them."""
        names = schema.all_names
        commands = [each for each in self._interface.commands if command_name(each.name) in names]
        required = [argument_name(each.name, name) for each in commands for name in sorted(each.required)]
        required += [field_name(record, field) for record, field in self.new_fields(schema) if field.required]
        return [name for name in required if name not in names]

    def varying(self, schema: Schema) -> list[str]:
        """Return the fields added since `schema` whose default differs from call to call."""
        return [field_name(record, field) for record, field in self.new_fields(schema) if defaults.varies(field)]

    def refused_defaults(self, enabled: Schema | None) -> list[Finding]:
        """Return the varying defaults that a command may use, and whose field or argument `enabled` lacks.

        Without an enabled schema, all of them are new. Otherwise only those count that it would have named.

        A new field whose factory reads a clock needs no such command, since each node gives it to the data that it has.
        """
        used = [each for each in self._unsteady if each.commands]
        if self._clocked:
            added = {field_name(record, field) for record, field in self.new_fields(enabled or Schema())}
            clocked = sorted(added & self._clocked)
            used += [Finding(name, "", "the stored data", needs_constant=True) for name in clocked]
        if enabled is None or not used:
            return used
        named = self.schema.names + (self.schema.details if EXACT in enabled.details else ())
        new = set(named) - enabled.all_names
        return [each for each in used if each.name in new]

    def refusals(self, enabled: Schema | None) -> list[str]:
        """Return, with the fix, why a cluster with the `enabled` schema, or with none, does not enable this class."""
        flaws = self._flaws
        if enabled is not None and flaws:
            # An older schema lacks whole groups of names, although its data has those parts.
            named = self.schema.names + (self.schema.details if EXACT in enabled.details else ())
            named += self.schema.extras if GRAPHS in enabled.extras else ()
            new = set(named) - enabled.all_names
            flaws = [each for each in flaws if each.names <= new]
        return [each.refusal for each in self.refused_defaults(enabled)] + [each.refusal for each in flaws]

    def lost_defaults(self, schema: Schema, before: Schema) -> list[str]:
        """Return the defaults of `schema` that vary in this class, although a replay from `before` may use them.

        A default that the schema shows only in part is not reported, since the user could not restore it from there. A
        factory with a constant result may become a varying one.
        """
        used = {each.name for each in self._unsteady if each.is_replayed}
        used.update(field_name(record, field) for record, field in self.new_fields(before))
        computed_at_import = {each.name for each in self._unsteady if each.call}
        # `missing_from` skips a default that is marked as varying, so compare without those marks.
        unmarked = tuple(each for each in self.schema.extras if not each.endswith(AS_VARYING))
        lost = []
        for name in missing_from(msgspec.structs.replace(self.schema, extras=unmarked), schema):
            slot = name.partition(AS)[0]
            # A default in `extras` may come from a factory, so it counts only if it is now computed at the import.
            needed = used & computed_at_import if name in schema.extras else used
            if slot in needed and not is_partial(name):
                lost.append(name)
        return lost

    def tables(self, schema: Schema) -> list[str]:
        """Return, with the fix, the tables of SQLModel in the annotations, except those that `schema` has already."""
        known = {name.partition(".")[0] for name in schema.all_names}
        found = [each.__name__ for each in self.annotated if models.is_table(each)]
        return [f"{name}: {models.NO_TABLE}" for name in found if name not in known]

    def narrowed(self, schema: Schema) -> list[str]:
        """Return, in words, what the annotations of `schema` accept and those of this class do not."""
        classes = {each.__name__ for each in self.records}
        return list(map(str, narrowing.uncovered(narrowing.unpacked(schema.annotations), self._facts, classes)))


def _fields_of(records: Records) -> dict[str, _Slot]:
    """Return each field's type and default, by name. A collection's factory is called, for a deque's `maxlen`."""
    return {
        field_name(kind, each): (each.type, default_of(each) if is_collection(each.type) else each.default)
        for kind, fields in records.items()
        for each in fields
    }


def _with_kinds(slots: dict[str, _Slot]) -> Iterator[str]:
    """Yield the name of each field or argument, and that name with each kind of value and with its default."""
    for name, (info, default) in slots.items():
        yield name
        yield from (f"{name}{AS}{kind}" for kind in kinds_in(info) | default_kinds(defaults.masked(default, info)))


def _subclasses_in(annotations: list[Any]) -> list[type]:
    """Return the subclasses of all records within some annotations, and within these subclasses."""
    found: dict[type, None] = {}
    waiting = [type_info(annotation) for annotation in annotations]
    while waiting:
        for _, part in parts_of(waiting.pop()):
            if not isinstance(part, types.StructType | types.DataclassType):
                continue
            base = get_origin(part.cls) or part.cls
            if issubclass(base, Replicated):
                continue
            for kind in subclasses_of(base).values():
                if kind not in found and (info := usable_info(kind)) is not None:
                    found[kind] = None
                    waiting.append(info)
    return list(found)
