"""Describes annotations like `msgspec.inspect`, also those msgspec cannot decode: collections, models, unions."""

import annotationlib
import enum
import re
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator
from pathlib import Path, PosixPath
from typing import Annotated, Any, Literal, Union, get_args, get_origin

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.codec.scalars import SCALARS, is_textual
from zraft.machines.replicated.deferred import hidden_types
from zraft.machines.replicated.real_time import Real
from zraft.orderedset import OrderedSet

COLLECTIONS: dict[type, type] = {deque: list, OrderedSet: list, Counter: dict, OrderedDict: dict, defaultdict: dict}
"""Maps each special container to the plain one as which it is described.

A `Metadata` around that description names the real container; see `collection_of`.
"""
ANNOTATION_ERRORS = (TypeError, ValueError, NameError, NotImplementedError)
"""What msgspec raises for an annotation that it cannot use."""
_ALIASES_MAX = 8
"""How deep a type alias may be nested in itself, as in ``Pair[Pair[int]]``."""
_EXTRA = "zraft collection"


class Unusable(types.CustomType):
    """Stands for an unsupported or invalid annotation in a type description, with the reason."""

    why: str = ""
    field: str = ""
    """The field of `cls` that is at fault, if known."""


def type_info(annotation: Any) -> types.Type:
    """Return the `msgspec.inspect` description of an annotation; invalid parts become `Unusable`."""
    return _Translator(()).translate(annotation)  # type: ignore[no-untyped-call]


def collection_of(info: types.Type) -> type | None:
    """Return the container of `collections` that a description stands for, if any."""
    return (info.extra or {}).get(_EXTRA) if isinstance(info, types.Metadata) else None


def is_collection(info: types.Type) -> bool:
    """Return whether a type is one of the `COLLECTIONS`, or a union with one. No class had those before zraft 0.11."""
    is_wrapper = isinstance(info, types.Metadata | types.UnionType)
    return collection_of(info) is not None or (is_wrapper and any(map(is_collection, inner_types(info))))


def plain_annotation(annotation: Any) -> Any:
    """Return the list or dict annotation for one of the `COLLECTIONS`, such as ``list[int]`` for ``deque[int]``."""
    origin = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    plain: Any = COLLECTIONS[origin]
    if arguments:
        parameters = (*arguments, Any) if origin is Counter else arguments  # A Counter names only its key type.
        return plain[parameters]
    return plain


def inner_types(info: types.Type) -> Iterator[types.Type]:
    """Yield the types that are directly within a type, except those of fields."""
    for name in ("type", "item_type", "key_type", "value_type", "item_types", "types"):
        inner = getattr(info, name, ())
        yield from inner if isinstance(inner, tuple) else (inner,)


def parts_of(info: types.Type, where: str = "", seen: set[int] | None = None) -> Iterator[tuple[str, types.Type]]:
    """Yield a type and all types within it, each with its field path. The type may be recursive."""
    seen = set() if seen is None else seen
    if id(info) in seen:
        return
    seen.add(id(info))
    yield where, info
    for field in getattr(info, "fields", ()):
        yield from parts_of(field.type, f"{where}.{field.name}", seen)
    for each in inner_types(info):
        yield from parts_of(each, where, seen)


def usable_info(kind: type) -> types.Type | None:
    """Return the type description of a subclass; None if it is invalid, which is reported when an object is refused."""
    info = type_info(kind)
    return None if any(isinstance(part, Unusable) for _, part in parts_of(info)) else info


def fits_msgspec(annotation: Any) -> bool:
    """Return whether msgspec can decode an annotation with the help of `legacy`. zraft 0.11 supports no others."""
    translator = _Translator(())  # type: ignore[no-untyped-call]
    translator.translate(annotation)
    return translator.fits_msgspec and _is_decodable(annotation)


def members_of(info: types.Type, collection: type | None = None) -> list[tuple[Any, type | None]]:
    """Return the members of a union, or else the type itself, each with the `COLLECTIONS` type that it stands for."""
    if isinstance(info, types.Metadata):
        return members_of(info.type, collection_of(info) or collection)
    if isinstance(info, types.UnionType):
        return [member for each in info.types for member in members_of(each)]
    return [(info, collection)]


def _is_decodable(annotation: Any) -> bool:
    try:
        msgspec.msgpack.Decoder(annotation)
    except (*ANNOTATION_ERRORS, RecursionError):
        return False
    return True


class _Translator(types._Translator):
    """msgspec's translator of annotations into descriptions, without the check that msgspec can decode them."""

    fits_msgspec = True
    """Whether msgspec itself supports all that was translated so far."""
    _aliases: tuple[Any, ...] = ()
    """The type aliases that enclose the annotation being translated, within its class."""

    def translate(self, typ: Any) -> types.Type:
        """Describe an annotation, after resolving type aliases and pydantic's markers."""
        around = self._aliases
        alias = get_origin(typ) or typ
        try:
            meant = models.meant_by(typ)
            if meant is not typ or type(alias).__name__ != "TypeAliasType":
                if meant is not typ:  # It is a marker of pydantic, such as `EmailStr`.
                    self.fits_msgspec = False
                return super().translate(meant)  # type: ignore[no-any-return, no-untyped-call]
            if around.count(alias) > _ALIASES_MAX:
                raise RecursionError
            self._aliases += (alias,)
            self.fits_msgspec &= type(alias).__module__ == "typing"  # An alias of typing_extensions does not fit.
            return self.translate(alias.__value__[get_args(typ)] if get_args(typ) else alias.__value__)
        except RecursionError:
            if around:  # Only the outermost alias reports it.
                raise
            return Unusable(object, f"the alias {typ} contains itself; use a dataclass that holds itself, or Any")
        except ANNOTATION_ERRORS as error:
            return _unusable(object, error)
        finally:
            self._aliases = around

    def _translate_inner(self, t: Any, args: Any, **limits: Any) -> types.Type:  # type: ignore[override]
        """Describe the type `t` with its arguments and constraints; msgspec calls this for each part.

        A decoder is created here only for its errors: it raises if the constraints, a Literal or an enum are invalid.
        """
        if type(t).__name__ == "TypeAliasType" or models.meant_by(t) is not t:
            return self.translate(t[args] if args else t)
        kind: Any
        if t is Path:
            kind = PosixPath
        elif getattr(t, "__module__", "") == "freezegun.api":  # Its stand-in for a date or datetime.
            kind = t.__base__
        else:
            kind = t
        if kind is not t or kind is OrderedSet or is_textual(kind) or models.is_model(kind):
            self.fits_msgspec = False
        if limits:
            msgspec.msgpack.Decoder(
                Annotated[object if t is Union else COLLECTIONS.get(kind, kind), msgspec.Meta(**limits)]
            )
        if kind in COLLECTIONS:
            inner = get_args(plain_annotation(kind[args] if args else kind))
            return types.Metadata(self._translate_inner(COLLECTIONS[kind], inner, **limits), extra={_EXTRA: kind})
        if kind in (Real.date, Real.datetime):
            return SCALARS[kind].described_as(**limits)  # type: ignore[no-any-return]
        if kind is Literal and len(enums := {*map(type, args)}) == 1 and isinstance(args[0], enum.Enum):
            return self.translate(enums.pop())  # A Literal of members of one enum counts as that enum.
        if kind is Literal or isinstance(kind, enum.EnumType):
            msgspec.msgpack.Decoder(Literal[args] if args else kind)
        info = self._described(kind, args, limits)
        if kind is Union and isinstance(info, types.UnionType) and not _is_decodable(Union[args]):  # noqa: UP007
            self.fits_msgspec = False
            return _checked_union(info)
        return info  # type: ignore[no-any-return]

    def _described(self, kind: Any, args: Any, limits: dict[str, Any]) -> Any:
        """Describe a pydantic model from its fields, and any other type as msgspec does."""
        if isinstance(kind, type) and kind.__module__ != "builtins" and kind is not Union:
            self._aliases = ()
            if kind not in self.cache and (hidden := next(hidden_types(kind), None)):
                return Unusable(kind, hidden)
        cached_before = len(self.cache)
        try:
            if models.is_model(kind):
                if kind not in self.cache:
                    # It is cached before its fields are described, since those may refer to the model itself.
                    self.cache[kind] = types.DataclassType(kind, ())
                    self.cache[kind].fields = tuple(models.fields_of(kind, self.translate))
                return self.cache[kind]
            info = super()._translate_inner(kind, args, **limits)  # type: ignore[no-untyped-call]
        except (*ANNOTATION_ERRORS, KeyError) as error:
            return _unusable(kind, error)
        if len(self.cache) > cached_before and models.validates(kind):
            # This dataclass of pydantic is new. Where a default is a `FieldInfo`, take the real default from that.
            declared = models.declared(kind)
            info.fields = tuple(
                models.with_default(each, declared[each.name]) if hasattr(each.default, "is_required") else each
                for each in info.fields
            )
        return info


def _checked_union(info: types.UnionType) -> types.Type:
    """Return a union that msgspec refuses if the exact codec can tell its members apart; else an `Unusable`."""
    members = [each for each, _ in members_of(info)]
    sequences = sum(isinstance(each, types.CollectionType | types.TupleType | types.NamedTupleType) for each in members)
    if max(sequences, sum(isinstance(each, types.DictType | types.TypedDictType) for each in members)) > 1:
        return Unusable(object, "a union may have one list or tuple, and one dict; wrap the others in dataclasses")
    names = [
        each.cls.__name__
        for each in members
        if isinstance(each, types.StructType | types.DataclassType | types.EnumType)
    ]
    if len(set(names)) < len(names):
        return Unusable(object, "two classes of this union have the same name; rename one")
    return info


def _unusable(kind: Any, error: BaseException) -> Unusable:
    """Turn an error from inspecting a class into an `Unusable`, with advice and the field at fault."""
    if isinstance(error, NameError):
        written = {
            name: str(annotation)
            for base in getattr(kind, "__mro__", ())
            for name, annotation in annotations_of(base).items()
        }
        field = next((name for name, text in written.items() if re.search(rf"\b{error.name}\b", text)), "")
        return Unusable(
            kind,
            f"{error.name} is not defined; define or import it at the top of the module, outside TYPE_CHECKING",
            field,
        )
    for each in getattr(kind, "__attrs_attrs__", ()):
        if getattr(each.default, "takes_self", False):
            return Unusable(kind, "its default reads the object (takes_self); set it in __attrs_post_init__", each.name)
    for name, each in getattr(kind, "__dataclass_fields__", {}).items():
        if "InitVar" in str(each.type):
            return Unusable(kind, "an InitVar is not stored; make it a field", name)
    return Unusable(kind, str(error))


def annotations_of(kind: type) -> dict[str, Any]:
    """Return a class's own annotations; as text if they cannot be evaluated."""
    try:
        return annotationlib.get_annotations(kind)
    except NameError:
        return annotationlib.get_annotations(kind, format=annotationlib.Format.STRING)
