"""Checks the limits that pydantic's annotations, such as `PositiveInt`, put on arguments outside of models.

The limits are read from the annotations as plain data, which a schema carries as JSON. A node checks a command against
the limits in the enabled schema, and not against those of its own class. So a replay refuses exactly the calls that
were refused the first time, even if the class has other limits by then.

Only limits are checked. No value is changed, and no validator runs, since it could use a clock or a file. The client
runs those; see `validators`.
"""

import datetime
import json
import re
import typing
from collections.abc import Collection, Iterable, Iterator, Mapping
from decimal import Decimal
from functools import cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin
from uuid import UUID

import msgspec

from zraft.machines import validation_errors
from zraft.machines.replicated import models
from zraft.machines.replicated.codec.records import layout_of
from zraft.machines.replicated.real_time import Real
from zraft.machines.replicated.type_info import ANNOTATION_ERRORS

_NAMES = frozenset({"gt", "ge", "lt", "le", "multiple_of", "min_length", "max_length", "pattern"}).union(
    {"allow_inf_nan", "max_digits", "decimal_places", "uuid_version"}
)
"""The limits that are checked, as pydantic calls them."""
_MODULES = ("annotated_types", "pydantic.types", "pydantic.functional_validators", "pydantic._internal._fields")
"""Where the limits and validators within an `Annotated` come from."""
_IRRELEVANT = frozenset({"strict", "fail_fast", "union_mode", "documentation"})
"""The options that are no limits. The conversion of arguments is strict in any case."""
_ZONE_MARKERS = ("AwareDatetime", "NaiveDatetime")
_TEXTS = {each.__name__: each for each in (Decimal, Real.datetime, Real.date, datetime.time, datetime.timedelta)}
"""The types of bounds that JSON lacks. Such a bound is written as its type's name and a text."""
_OWN_VALIDATOR = frozenset({int, float, str, bytes, list, tuple, dict, UUID, *_TEXTS.values()})
"""The types whose values pydantic checks as such. It checks others, such as a deque, as `Any`."""


class Member(msgspec.Struct, omit_defaults=True):
    """An annotation, or one member of a union, with its limits. Schemas have it as JSON, so it must never change."""

    kind: str = ""
    """The name of the class of the values; empty for any."""
    literals: list[str] = []
    """For a Literal: the `repr` of each value."""
    limits: str = ""
    """The limits of the value itself, as a JSON object."""
    parts: dict[str, list[Member]] = {}
    """The union for each part that has limits; see `_values_at` for the keys."""
    is_record: bool = False


Limits = dict[str, list[Member]]
"""The members of the annotation of each argument that has limits."""
decoded = msgspec.json.Decoder(Limits).decode


class Reader:
    """Reads the limits of one argument from its annotation, and from a default such as ``Field(gt=0)``."""

    def __init__(self, annotation: Any, default: Any) -> None:
        self._has_validator = False
        self._is_recursive = False
        self._parts: dict[type, dict[str, list[Member]] | None] = {}
        """The `Member.parts` of each class with fields so far; None while they are being read."""
        self._type_arguments: list[Any] = []
        """Those of generic records. Their limits are not among the `members`, so only a client checks them."""
        members = self._members(annotation, self._limits_in([default]))
        for each in self._type_arguments:  # The list may grow meanwhile.
            is_limited = _has_limits(self._members(each, {}))
            self._has_validator |= is_limited
        self.members = members if _has_limits(members) else []
        self.is_complete = not (self._has_validator or (self._is_recursive and self.members))
        """Whether `members` has all that pydantic would check."""

    def _members(self, annotation: Any, limits: dict[str, Any]) -> list[Member]:
        """Return the members of an annotation; `limits` come from around it."""
        kind = get_origin(annotation) or annotation
        arguments = get_args(annotation)
        if kind is Annotated:
            return self._members(arguments[0], self._limits_in(arguments[1:]) | limits)
        if kind in (Union, UnionType, typing.Required, typing.NotRequired):
            return [member for each in arguments for member in self._members(each, limits)]
        if isinstance(kind, typing.NewType):
            return self._members(kind.__supertype__, limits)
        if type(kind).__name__ == "TypeAliasType":
            return self._members(kind.__value__[arguments] if arguments else kind.__value__, limits)
        if (meant := models.meant_by(kind)) is kind:
            return [self._member(kind, arguments, limits)]
        if kind.__name__ in _ZONE_MARKERS:
            limits = limits | {"type": kind.__name__}
        else:
            self._has_validator |= meant in (str, Real.datetime, Real.date)  # As `EmailStr` and `PastDate`.
        return self._members(meant, limits)

    def _member(self, kind: Any, arguments: tuple[Any, ...], limits: dict[str, Any]) -> Member:
        if kind in (None, NoneType):
            return Member(NoneType.__name__)
        if kind is Literal:
            return Member(literals=list(map(repr, arguments)))
        text = json.dumps(limits, sort_keys=True) if limits else ""
        if kind is Any or not isinstance(kind, type):
            return Member(limits=text)
        is_record = layout_of(kind) is not None
        if not (is_record or hasattr(kind, "_fields") or hasattr(kind, "__required_keys__")):
            return Member(_name_of(kind), [], text, self._limited(_item_annotations(kind, arguments)))
        if kind not in self._parts:
            self._parts[kind] = None
            self._parts[kind] = self._limited(field_annotations(kind))
        self._is_recursive |= self._parts[kind] is None
        self._type_arguments += arguments
        return Member(_name_of(kind), [], text, self._parts[kind] or {}, is_record)

    def _limited(self, annotations: dict[str, Any]) -> dict[str, list[Member]]:
        """Return the members of those annotations that have limits."""
        parts = {step: self._members(each, {}) for step, each in annotations.items()}
        return {step: each for step, each in parts.items() if _has_limits(each)}

    def _limits_in(self, metadata: Iterable[Any]) -> dict[str, Any]:
        """Return the limits among the extras of an `Annotated`, ready for JSON."""
        found: dict[str, Any] = {}
        for each in metadata:
            if type(each).__name__ == "FieldInfo":
                found |= self._limits_in(each.metadata)
            elif type(each).__module__ in _MODULES:
                names: Any = getattr(each, "__dataclass_fields__", None) or getattr(each, "__dict__", ())
                for name in sorted(set(names) - _IRRELEVANT):
                    if (value := getattr(each, name, None)) is None:
                        continue
                    if name in _NAMES and (written := _written(name, value)) is not None:
                        found[name] = written
                    else:
                        self._has_validator |= value is not False
        return found


def _has_limits(members: list[Member]) -> bool:
    return any(each.limits or each.parts for each in members)


def _name_of(kind: type) -> str:
    """Return the `Member.kind` for an annotated class."""
    if issubclass(kind, Mapping):
        return "dict"
    if issubclass(kind, tuple):
        return "tuple"
    return "list" if kind.__module__ == "collections.abc" else kind.__name__


def field_annotations(kind: type) -> dict[str, Any]:
    """Return the annotations of a record, NamedTuple or TypedDict, by their keys in `Member.parts`."""
    if models.validates(kind):  # A model checks itself.
        return {}
    try:
        hints = typing.get_type_hints(kind, include_extras=True)
    except ANNOTATION_ERRORS:  # An annotation that is no field is at fault, since `checks` accepts the class.
        return {}
    layout = layout_of(kind)
    return {f".{name}": each for name, each in hints.items() if layout is None or name in layout.fields.values()}


def _item_annotations(kind: type, arguments: tuple[Any, ...]) -> dict[str, Any]:
    """Return the annotations within a container, by their keys in `Member.parts`."""
    if issubclass(kind, Mapping):
        return dict(zip(("key", "value"), arguments, strict=False))
    if kind is tuple and ... not in arguments:
        return {str(position): each for position, each in enumerate(arguments)}
    return {"item": arguments[0]} if arguments and issubclass(kind, Collection) else {}


def _written(name: str, value: Any) -> Any:
    """Return a limit in the types of JSON; None if it cannot be checked."""
    if isinstance(value, re.Pattern):
        return ["Pattern", value.pattern, value.flags] if isinstance(value.pattern, str) else None
    if type(value) in _TEXTS.values():
        return [type(value).__name__, msgspec.to_builtins(value)]
    if name == "pattern":
        try:
            _validator(str, json.dumps({name: value}))
        except Exception:  # noqa: BLE001 - pydantic's own engine lacks look-arounds, for example
            return None
        return value
    return value if type(value) in (int, float, bool) else None


# -- checking ----------------------------------------------------------------------------------------------------------


def violation(value: Any, members: list[Member], path: str) -> str:
    """Return which limit a value violates, and where; empty if any member of its type accepts it."""
    kinds = {"", *(each.__name__ for each in type(value).__mro__)}
    fitting = [each for each in members if each.kind in kinds and (not each.literals or repr(value) in each.literals)]
    if not fitting and layout_of(type(value)) is not None:  # Its class has been renamed since.
        fitting = [each for each in members if each.is_record][:1]
    found = [next(filter(None, _violations(value, each, path)), "") for each in fitting]
    return found[0] if found and all(found) else ""


def _violations(value: Any, member: Member, path: str) -> Iterator[str]:
    """Yield a text, which may be empty, for a value and each of its parts. It never shows a value, or a secret."""
    if member.limits:
        kind: type = type(value)
        try:
            _validator(kind, member.limits)(value)
        except (ValueError, TypeError) as error:
            is_invalid = validation_errors.is_validation_error(type(error))
            why = (
                validation_errors.arguments_of(error)[1][0][2]
                if is_invalid
                else "Its limits do not fit the type of the input"
            )
            yield f"{why} - at `{path}`"
    for step, members in member.parts.items():
        place = path + (step if step.startswith(".") else f"[{step}]")
        for each in _values_at(value, step):
            yield violation(each, members, place)


def _values_at(value: Any, step: str) -> Iterable[Any]:
    """Return the parts of a value for a step: ``item``, ``key``, ``value``, a position, or a dot and a field."""
    if step.startswith("."):
        part = (
            value.get(step[1:], msgspec.UNSET) if isinstance(value, dict) else getattr(value, step[1:], msgspec.UNSET)
        )
        return () if part is msgspec.UNSET else (part,)
    if step.isdecimal():
        return list(value[int(step) : int(step) + 1])
    return list(value.values() if step == "value" else value)


@cache
def _validator(kind: type, text: str) -> Any:
    """Return pydantic's function that checks values of a type against the limits in a JSON object."""
    import pydantic  # noqa: PLC0415 - not lazy; see `models`

    limits = {name: _read(each) for name, each in json.loads(text).items()}
    annotation: Any = kind if kind in _OWN_VALIDATOR else Any
    if marker := limits.pop("type", ""):
        annotation = getattr(pydantic, marker)
    if version := limits.pop("uuid_version", 0):
        annotation = Annotated[annotation, pydantic.types.UuidVersion(version)]
    return pydantic.TypeAdapter(Annotated[annotation, pydantic.Field(**limits)]).validate_python


def _read(written: Any) -> Any:
    """Return the limit that `_written` has prepared for JSON."""
    if not isinstance(written, list):
        return written
    name, text, *flags = written
    return re.compile(text, *flags) if name == "Pattern" else msgspec.convert(text, _TEXTS[name])
