"""Runs pydantic's validators on an argument outside of a model, such as `AfterValidator` or `EmailStr`.

They run once, in the caller, as those of a model do. The log has their result, so no replay depends on them.

pydantic gets each part of an annotation whose types it knows. It would not look into a dataclass that exists already,
and does not know a Struct or an `OrderedSet`. So this module takes those apart itself.
"""

import copy
import typing
from collections import deque
from collections.abc import Callable, Iterator
from functools import cache, partial
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

from zraft.machines.replicated import limits, models
from zraft.machines.replicated.annotations import set_field
from zraft.machines.replicated.codec.records import layout_of
from zraft.orderedset import OrderedSet

_TAKE_ANY_INPUT = ("BeforeValidator", "WrapValidator", "PlainValidator")
type _Validate = Callable[[Any], Any]


class Validator:
    """Validates one argument. A `default` such as ``Field(strict=True)`` counts as part of its annotation."""

    def __init__(self, annotation: Any, default: Any) -> None:
        extras = default.metadata if type(default).__name__ == "FieldInfo" else ()
        self._annotation = Annotated[annotation, *extras] if extras else annotation
        parts = list(_parts(self._annotation))
        self.takes_any_input = not any(map(_is_foreign, parts)) and any(
            type(each).__name__ in _TAKE_ANY_INPUT for each in parts
        )
        """Whether it must get the argument as it was given, and not converted to the annotated type."""
        self._made: dict[int, tuple[Any, _Validate]] = {}
        """The function for each part of the annotation, by its id, since an annotation need not have a hash."""

    def validated(self, value: Any) -> Any:
        """Return what the validators make of a value; raises ValueError."""
        return self._apply(self._annotation, value)

    def _apply(self, annotation: Any, value: Any) -> Any:
        if id(annotation) not in self._made:
            self._made[id(annotation)] = annotation, self._function_for(annotation)
        return self._made[id(annotation)][1](value)

    def _function_for(self, annotation: Any) -> _Validate:
        import pydantic  # noqa: PLC0415 - not lazy; see `models`

        if (reader := limits.Reader(annotation, None)).is_complete and not reader.members:
            return _unchanged
        if not any(map(_is_foreign, _parts(annotation))):
            return pydantic.TypeAdapter(annotation).validate_python
        if (meant := _behind(annotation)) is not annotation:
            return partial(self._apply, meant)
        if get_origin(annotation) is Annotated:
            inner, *extras = get_args(annotation)
            inside = pydantic.AfterValidator(lambda value: self._apply(inner, value))
            return pydantic.TypeAdapter(Annotated[Any, inside, *extras]).validate_python
        return self._taking_apart(annotation)

    def _taking_apart(self, annotation: Any) -> _Validate:
        if get_origin(annotation) in (Union, UnionType):
            return partial(self._member, get_args(annotation))
        if _has_fields(_class_of(annotation)):
            return partial(self._fields, annotation, cache(partial(_field_annotations, annotation)))
        return partial(self._items, annotation)

    def _member(self, members: tuple[Any, ...], value: Any) -> Any:
        """Validate a value by the member of a union that has its class."""
        fitting = (each for each in members if isinstance(value, _class_of(each, runtime=True)))
        return self._apply(next(fitting, Any), value)

    def _fields(self, annotation: Any, fields_of: Callable[[Any], dict[str, Any]], value: Any) -> Any:
        """Return a record, NamedTuple or TypedDict with validated fields; a copy, if any of them changes."""
        is_dict = isinstance(value, dict)
        changed = {}
        for name, each in fields_of(_class_of(annotation) if is_dict else type(value)).items():
            given = value.get(name, msgspec.UNSET) if is_dict else getattr(value, name, msgspec.UNSET)
            if given is not msgspec.UNSET and (result := self._apply(each, given)) is not given:
                changed[name] = result
        if not changed:
            return value
        if is_dict:
            return value | changed
        if isinstance(value, tuple):
            return copy.replace(typing.cast("Any", value), **changed)
        value = copy.copy(value)
        for name, result in changed.items():
            set_field(value, name, result)
        return value

    def _items(self, annotation: Any, value: Any) -> Any:
        """Return a container with validated items."""
        arguments = get_args(annotation)
        if isinstance(value, dict):
            items = {self._apply(arguments[0], key): self._apply(arguments[-1], each) for key, each in value.items()}
            value = copy.copy(value)  # It may have a factory.
            value.clear()
            for key, each in items.items():
                value[key] = each
            return value
        if _class_of(annotation) is tuple and ... not in arguments:
            return tuple(map(self._apply, arguments, value, strict=True))
        results = [self._apply(arguments[0], each) for each in value]
        return deque(results, value.maxlen) if isinstance(value, deque) else type(value)(results)


def _unchanged(value: Any) -> Any:
    return value


def _behind(annotation: Any) -> Any:
    """Return what an alias, a NewType or ``Required`` stands for; any other annotation unchanged."""
    kind = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    if type(kind).__name__ == "TypeAliasType" and models.meant_by(kind) is kind:
        return kind.__value__[arguments] if arguments else kind.__value__
    if kind in (typing.Required, typing.NotRequired):
        return arguments[0]
    return kind.__supertype__ if isinstance(kind, typing.NewType) else annotation


def _class_of(annotation: Any, *, runtime: bool = False) -> Any:
    """Return the class that an annotation names. With `runtime`, it is one for `isinstance`."""
    if (meant := _behind(annotation)) is not annotation:
        return _class_of(meant, runtime=runtime)
    kind = get_origin(annotation) or annotation
    if kind is Annotated:
        return _class_of(get_args(annotation)[0], runtime=runtime)
    if not runtime:
        return kind
    if kind in (Union, UnionType):
        return tuple(_class_of(each, runtime=True) for each in get_args(annotation))
    if typing.is_typeddict(kind):
        return dict
    kind = models.meant_by(kind)
    return kind if isinstance(kind, type | UnionType) and kind is not Any else ()


def _parts(annotation: Any) -> Iterator[Any]:
    """Yield an annotation and all that it is made of, but not the fields of classes."""
    yield annotation
    meant = _behind(annotation)
    for each in get_args(annotation) if meant is annotation else (meant,):
        yield from _parts(each)


def _is_foreign(part: Any) -> bool:
    """Return whether pydantic would not validate the contents of such a value, or would build it anew."""
    return isinstance(kind := get_origin(part) or part, type) and (kind is OrderedSet or _has_fields(kind))


def _has_fields(kind: Any) -> bool:
    return layout_of(kind) is not None or hasattr(kind, "_fields") or hasattr(kind, "__required_keys__")


def _field_annotations(annotation: Any, kind: type) -> dict[str, Any]:
    """Return the fields of the annotated class or its subclass `kind`, with the annotation's type arguments."""
    given = dict(zip(getattr(get_origin(annotation), "__parameters__", ()), get_args(annotation), strict=False))

    def filled(field: Any) -> Any:
        if isinstance(field, typing.TypeVar):
            return given.get(field, Any)
        parameters = getattr(field, "__parameters__", ()) if get_origin(field) else ()
        return field[tuple(map(filled, parameters))] if parameters else field

    return {step.removeprefix("."): filled(each) for step, each in limits.field_annotations(kind).items()}
