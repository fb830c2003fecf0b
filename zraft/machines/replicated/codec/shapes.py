"""Compiles annotations into shapes, which tell the codec which types are accepted where.

A `Shape` stands for one annotation, with all members of its union. It refers to further shapes for the items of its
containers, and to a `Record` for each annotated Struct, dataclass or model. The *wire type* of a scalar is the type
that it has in plain MessagePack, such as str for a UUID. An ``info`` is a type as `msgspec.inspect` describes it.
"""

import enum
from collections.abc import Sequence
from contextlib import suppress
from pathlib import PurePath
from typing import Annotated, Any, Literal, Union, get_origin

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.annotations import PLAIN
from zraft.machines.replicated.codec.records import Layout, layout_of
from zraft.machines.replicated.codec.scalars import SCALARS, is_textual, is_url_or_secret
from zraft.machines.replicated.codec.table import encode
from zraft.machines.replicated.family import subclasses_of
from zraft.machines.replicated.type_info import inner_types, members_of, parts_of, type_info, usable_info

SCALAR_TYPES: dict[type, type] = {
    types.NoneType: type(None),
    types.BoolType: bool,
    types.IntType: int,
    types.FloatType: float,
    types.StrType: str,
    types.BytesType: bytes,
    **{each.described_as: kind for kind, each in SCALARS.items() if each.described_as is not types.CustomType},
}
SEQUENCE_TYPES: dict[type, type] = {
    types.ListType: list,
    types.VarTupleType: tuple,
    types.SetType: set,
    types.FrozenSetType: frozenset,
}


class Shape:
    """The types that one annotation accepts. A union has one sequence and one mapping at most."""

    is_any = False
    """Whether the shape accepts all built-in types, and names no class of the user's."""
    sequence: Any = None
    """The annotated sequence type, as `mapping` is the annotated dict type; None if none is accepted."""
    mapping: Any = None
    row: tuple[Shape, ...] | None = None
    """The shape of each item of a tuple of fixed length."""
    keyed: dict[str, Shape] | None = None
    """The shape of a TypedDict's value for each key; `required` has the mandatory keys."""
    common: Shape | None = None
    """One shape that fits all items of a tuple or TypedDict; None if their classes differ.

    It is the item shape that a list or dict annotation for the same values would have.
    """
    begins_with_record = False
    """Whether a union names a record before its dict."""
    required: frozenset[str] = frozenset()
    item: Shape
    """The shape of a sequence's items, as `key` and `value` are those of a mapping's."""
    key: Shape
    value: Shape

    def __init__(self) -> None:
        self.scalars: set[type] = set()
        """The accepted scalar types; `unlimited` has those without constraints."""
        self.unlimited: set[type] = set()
        self.enums: list[type[enum.Enum]] = []
        self.records: list[Record] = []
        self.first_by_tag: dict[str | int | None, Record] = {}
        """The first of the records with each msgspec tag; None is the tag of untagged records."""
        self.lengths: dict[bool, range] = {}
        """The permitted lengths of a mapping (key True) and of a sequence (key False)."""
        self.names: list[str] = []
        """The names of all accepted types, for error messages."""
        self.scalar_annotations: list[Any] = []
        """The annotation of each scalar member, with its constraints; also each enum and Literal."""
        self._decoder: msgspec.msgpack.Decoder[Any] | None = None
        """Decodes a list of any of the `scalar_annotations`. `_prepare` sets either this or `_members`."""
        self._members: list[Shape] = []
        """A shape for each of the `scalar_annotations`, if msgspec refuses their union."""

    def converted(self, values: Sequence[Any], *, is_wire: bool = False) -> list[Any]:
        """Convert values to the annotated scalar types, as msgspec does; raise ValueError if any does not fit.

        In a union a value keeps its own type if it can. With `is_wire`, the legacy codec may have lost that type, and
        the first member that fits is taken.
        """
        if not self.scalar_annotations:
            raise ValueError(self.expected(values[0]))
        if self._decoder is None and not self._members:
            self._prepare()
        if self._decoder is None:
            return [self._converted_by_member(each, is_wire=is_wire) for each in values]
        try:
            try:
                return list(self._decoder.decode(encode(values)))
            except OverflowError:  # MessagePack has no room for a large int.
                return list(msgspec.convert(values, self._decoder.type))
        except (msgspec.MsgspecError, TypeError, ValueError) as error:
            # msgspec knows only the scalars of a union, and sees a Decimal as a str.
            kind, is_union = type(values[0]), len(self.scalar_annotations) < len(self.names)
            is_other = kind not in self.scalars and (is_union or kind not in PLAIN)
            message = self.expected(values[0]) if is_other else str(error).partition(" - at `$")[0]
            raise ValueError(message) from None

    def _prepare(self) -> None:
        """Create one decoder for all scalar annotations; if msgspec cannot, create a shape for each of them."""
        if not any(map(is_textual, self.scalars)):
            with suppress(TypeError):  # msgspec refuses this union.
                item: Any = Union[tuple(self.scalar_annotations)]  # noqa: UP007
                self._decoder = msgspec.msgpack.Decoder(list[item])
                return
        members = [Shape() for _ in self.scalar_annotations]
        for member, annotation in zip(members, self.scalar_annotations, strict=True):
            member.scalar_annotations = [annotation]
        self._members = members

    def _converted_by_member(self, value: Any, *, is_wire: bool) -> Any:
        """Convert a value with each member of the union; prefer the result that keeps its type."""
        found = []
        for member in self._members:
            with suppress(ValueError):
                if not is_textual(kind := member.scalar_annotations[0]):
                    found += member.converted([value])
                elif isinstance(value, str | PurePath | kind):
                    found.append(value if is_textual(type(value)) and isinstance(value, kind) else kind(str(value)))
        if not found:
            is_bad_url = isinstance(value, str) and any(map(is_url_or_secret, self.scalars))
            raise ValueError(f"Invalid URL for `{' | '.join(self.names)}`" if is_bad_url else self.expected(value))
        kind_of = wire_type if is_wire else lambda kind: kind
        return next((each for each in found if kind_of(type(each)) is kind_of(type(value))), found[0])

    def is_later(self, record: Record) -> bool:
        """Return whether an earlier record of the union has the same tag, so that only the name tells them apart."""
        return self.first_by_tag.get(record.tag, record) is not record

    def expected(self, value: object) -> str:
        """Return the error message for a value of the wrong type, in the words of msgspec."""
        return f"Expected `{' | '.join(self.names)}`, got `{type(value).__name__}`"

    def record_of(self, kind: type) -> Record | None:
        """Return the `Record` for a class; None unless it is an annotated class or a subclass of one."""
        for each in self.records:
            if each.kind is kind:
                return each
        # The first annotated base that knows it as a subclass.
        return next(filter(None, (each.subclass(kind) for each in self.records if issubclass(kind, each.kind))), None)


def wire_type(kind: type) -> type:
    """Return the primitive type to which plain MessagePack reduces a scalar type."""
    if issubclass(kind, enum.Enum):
        return next((type(each.value) for each in kind), str)
    if kind in PLAIN:
        return kind
    return bytes if kind in (bytearray, memoryview) else str


def _any_shape() -> Shape:
    shape = Shape()
    shape.is_any = True
    shape.item = shape
    shape.key = shape
    shape.value = shape
    return shape


ANY = _any_shape()
"""The shape of `Any`, under which a record is flattened to a dict, unless its class is kept by name."""
BUILT_IN = _any_shape()
"""The shape for values without a fitting annotation: it accepts built-in types, and refuses records."""
Shape.item = Shape.key = Shape.value = BUILT_IN


class Record:
    """The fields and field types of an annotated Struct, dataclass or model, or of one of its subclasses."""

    title = ""
    """For a class that is kept under `Any`: its name in the data."""

    def __init__(self, info: Any, *, is_subclass: bool = False) -> None:
        self.kind: Any = get_origin(info.cls) or info.cls
        layout = layout_of(self.kind)
        assert layout is not None, "msgspec takes this class for a record"
        self.layout: Layout = layout
        self.is_subclass = is_subclass
        self.tag: str | int | None = getattr(info, "tag", None)
        self.is_array: bool = getattr(info, "array_like", False)
        self.fields: dict[str, types.Field] = {each.encode_name: each for each in info.fields}
        self.shapes: dict[str, Shape] = {}
        """The shape of each field, by the name under which it is stored, as in `fields`."""
        self.by_name = dict(sorted(self.fields.items()))
        """The fields sorted by name, so that reordering them in the class changes nothing."""
        self.validates = models.validates(self.kind)
        self.is_root: bool = getattr(self.kind, "__pydantic_root_model__", False)
        self.aliases = models.aliases(self.kind)
        self._is_generic = self.kind is not info.cls
        self._subclasses: dict[str, Record] = {}

    def subclass(self, kind: type) -> Record | None:
        """Return the `Record` of a subclass; None if its name does not identify it, or an annotation is invalid."""
        known = self._subclasses.get(kind.__name__)
        if known is None or known.kind is not kind:
            known = self._look_up(kind.__name__)
        return known if known is not None and known.kind is kind else None

    def named(self, name: str) -> Record | None:
        """Return the record of the subclass with a name; None if this process has none."""
        return self._subclasses.get(name) or self._look_up(name)

    def _look_up(self, name: str) -> Record | None:
        """Find the subclass with this name, and build and cache its `Record`."""
        if (kind := subclasses_of(self.kind).get(name)) is None:
            return None
        if (info := usable_info(kind)) is None:
            return None
        record = _Builder().record(info, is_subclass=True)
        if self._is_generic:  # Only the annotation with the base says what its type variables stand for.
            own = {name for each in kind.__mro__ if each not in self.kind.__mro__ for name in _annotated(each)}
            record.shapes |= {key: self.shapes[key] for key, each in self.fields.items() if each.name not in own}
        self._subclasses[name] = record
        return record


def _annotated(kind: type) -> list[str]:
    return list(getattr(kind, "__annotations__", ()))


def shape_of(annotation: Any) -> Shape:
    """Compile a valid annotation into a `Shape`."""
    return _Builder().shape(type_info(annotation))


def kept_record(info: types.Type, title: str) -> Record:
    """Return the `Record` of a class that is kept under `Any`, by the name `title`."""
    record = _LooseBuilder().record(info)
    record.title = title
    record.by_name = record.fields  # In this order, it can be read as the dict that flattening would have given.
    return record


def limits_of(info: types.Type) -> dict[str, Any]:
    """Return the constraints of a type, by the names that `msgspec.Meta` has for them."""
    names = ("gt", "ge", "lt", "le", "multiple_of", "pattern", "min_length", "max_length", "tz")
    return {name: value for name in names if (value := getattr(info, name, None)) is not None}


def scalar_type(info: types.Type) -> type | None:
    """Return the Python type for msgspec's description of a scalar; None for other descriptions."""
    return info.cls if isinstance(info, types.CustomType) and is_textual(info.cls) else SCALAR_TYPES.get(type(info))


def is_any(info: types.Type) -> bool:
    """Return whether a type is `Any` or `object`."""
    return isinstance(info, types.AnyType) or (type(info) is types.CustomType and info.cls is object)


class _Builder:
    """Builds the shapes for one type description, which may be recursive."""

    def __init__(self) -> None:
        self._shapes: dict[int, Shape] = {}
        self._records: dict[int, Record] = {}
        """The records built so far, by the id of their type description, as in `_shapes`."""

    def shape(self, info: types.Type) -> Shape:
        if id(info) not in self._shapes:
            members = members_of(info)
            if any(is_any(each) for each, _ in members):
                return ANY
            shape = self._shapes[id(info)] = Shape()
            for each, collection in members:
                shape.names.append(self._add(shape, each, collection).__name__.replace("NoneType", "None"))
        return self._shapes[id(info)]

    def record(self, info: Any, *, is_subclass: bool = False) -> Record:
        if not is_subclass and id(info) in self._records:
            return self._records[id(info)]
        record = Record(info, is_subclass=is_subclass)
        if not is_subclass:
            self._records[id(info)] = record
        record.shapes = {each.encode_name: self.shape(each.type) for each in info.fields}
        return record

    def _add(self, shape: Shape, info: Any, collection: type | None) -> Any:
        """Add one member of a union to the types that a shape accepts; return the member's type."""
        limits = limits_of(info)
        if (scalar := scalar_type(info)) is not None:
            shape.scalars.add(scalar)
            # Only a type without constraints is unlimited.
            shape.unlimited |= set() if limits else {scalar}
            shape.scalar_annotations.append(Annotated[scalar, msgspec.Meta(**limits)] if limits else scalar)
            return scalar
        if isinstance(info, types.LiteralType):
            shape.scalars.update(map(type, info.values))
            shape.scalar_annotations.append(Literal[info.values])
            return Literal
        if isinstance(info, types.EnumType):
            shape.enums.append(info.cls)
            shape.scalar_annotations.append(info.cls)
        elif isinstance(info, types.StructType | types.DataclassType):
            shape.begins_with_record |= shape.mapping is None
            shape.records.append(self.record(info))
            shape.first_by_tag.setdefault(shape.records[-1].tag, shape.records[-1])
        elif not isinstance(info, types.CustomType):
            if limits:
                allowed = range(limits.get("min_length", 0), limits.get("max_length", 1 << 62) + 1)
                shape.lengths[isinstance(info, types.DictType)] = allowed
            return self._add_container(shape, info, collection)
        return get_origin(info.cls) or info.cls

    def _common(self, infos: Sequence[types.Type]) -> Shape | None:
        """Return `Shape.common` for these item types: `ANY` if none names a class, or their shape if all agree."""
        with_classes = [
            each
            for each in infos
            if any(hasattr(part, "cls") and not is_any(part) and not scalar_type(part) for _, part in parts_of(each))
        ]
        # The outline of an item type lists the classes within it. All items must have classes, and the same outline.
        outlines = [[getattr(part, "cls", type(part)) for _, part in parts_of(each)] for each in with_classes]
        if not with_classes:
            return ANY
        all_agree = len(with_classes) == len(infos) == outlines.count(outlines[0])
        return self.shape(with_classes[0]) if all_agree else None

    def _add_container(self, shape: Shape, info: Any, collection: type | None) -> Any:
        """Add a mapping or sequence to the types that a shape accepts; return its Python type."""
        if isinstance(info, types.TypedDictType):
            shape.mapping, shape.keyed = dict, {each.name: self.shape(each.type) for each in info.fields}
            shape.required = frozenset(each.name for each in info.fields if each.required)
            shape.common = self._common([each.type for each in info.fields])
            return dict
        if hasattr(info, "key_type"):
            shape.mapping = collection or dict
            shape.key, shape.value = self.shape(info.key_type), self.shape(info.value_type)
            return shape.mapping
        if isinstance(info, types.TupleType):
            shape.sequence, shape.row = tuple, tuple(map(self.shape, info.item_types))
            shape.common = self._common(info.item_types)
        elif isinstance(info, types.NamedTupleType):
            shape.sequence = get_origin(info.cls) or info.cls
            shape.row = tuple(self.shape(each.type) for each in info.fields)
        else:
            shape.sequence, shape.item = collection or SEQUENCE_TYPES[type(info)], self.shape(info.item_type)
        return shape.sequence


class _LooseBuilder(_Builder):
    """Builds the shapes for the fields of a record under `Any`, which accept values that violate their annotations.

    No schema guards these annotations, so the data depends on them only where it must: for enums and NamedTuples.
    """

    def shape(self, info: types.Type) -> Shape:
        if not _names_enum_or_row(info):
            return ANY
        shape = super().shape(info)
        shape.is_any = True
        return shape


def _names_enum_or_row(info: types.Type) -> bool:
    """Return whether a type has an enum or a NamedTuple, outside the fields of records."""
    if isinstance(info, types.TypedDictType):
        return any(isinstance(part, types.EnumType | types.NamedTupleType) for _, part in parts_of(info))
    return isinstance(info, types.EnumType | types.NamedTupleType) or any(map(_names_enum_or_row, inner_types(info)))
