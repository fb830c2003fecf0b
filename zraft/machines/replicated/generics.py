"""Works out what generic annotations mean, to find those whose type parameters msgspec fills in wrongly.

msgspec ignores the default of a type parameter, and fills in an alias in the order in which its value uses the
parameters. The codec follows msgspec all the same, since stored schemas and logs do.

A *scope* has the type for which each type parameter stands.
"""

import typing
from collections.abc import Iterable, Iterator, Mapping
from types import get_original_bases
from typing import Annotated, Any, Literal, TypeVar, TypeVarTuple, get_args, get_origin

from msgspec import inspect as types

from zraft.machines.replicated import models
from zraft.machines.replicated.codec.shapes import is_any, limits_of
from zraft.machines.replicated.type_info import ANNOTATION_ERRORS, annotations_of, inner_types, members_of, type_info

_Scope = Mapping[Any, Any]
_QUALIFIERS = (typing.Final, typing.Required, typing.NotRequired)


def corrected(annotation: Any) -> Any:
    """Return what an annotation means if msgspec reads it as something else; otherwise None."""
    meant = _meant(annotation, {})
    return None if meant == annotation or _is_same(type_info(annotation), type_info(meant), set()) else meant


def misread_fields(record: Any) -> Iterator[tuple[types.Field, Any]]:
    """Yield the fields of a record, NamedTuple or TypedDict that msgspec reads wrongly, each with what it means."""
    is_model = models.is_model(record.cls)
    annotations = _model_annotations(record.cls) if is_model else _class_annotations(record.cls)
    for field in record.fields:
        written, scope = annotations.get(field.name, (Any, {}))
        meant = _meant(written, scope)
        if scope or meant != written:
            read = type_info(written) if is_model else field.type  # A model's field may have gained None.
            if not _is_same(read, type_info(meant), set()):
                yield field, meant


def _model_annotations(model: Any) -> dict[str, tuple[Any, _Scope]]:
    """Return each annotation of a model with its scope. pydantic has filled in the parameters that were given."""
    scope = {each: each for each in model.__pydantic_generic_metadata__["parameters"]}
    return {name: (each.annotation, scope) for name, each in models.declared(model).items()}


def _class_annotations(generic: Any) -> dict[str, tuple[Any, _Scope]]:
    """Return each annotation of a class, which may have type arguments, with the scope of the base that has it."""
    kind = get_origin(generic) or generic
    try:
        written = typing.get_type_hints(kind, include_extras=True)
    except ANNOTATION_ERRORS:  # An annotation that is no field is at fault, since `checks` accepts the class.
        return {}
    parameters = _parameters_of(kind)
    scopes = dict(_scopes(kind, _bound(parameters, get_args(generic) or parameters)))
    # A TypedDict has copies of the annotations of its bases, which are not in its MRO.
    owners = scopes if issubclass(kind, dict) else reversed(kind.__mro__)
    scope_of = {name: scopes.get(owner, {}) for owner in owners for name in annotations_of(owner)}
    return {name: (each, scope_of[name]) for name, each in written.items()}


def _scopes(kind: type, scope: _Scope) -> Iterator[tuple[type, _Scope]]:
    """Yield a class and its bases, each with its scope."""
    yield kind, scope
    for base in get_original_bases(kind):
        origin = get_origin(base) or base
        if isinstance(origin, type):
            parameters = _parameters_of(origin)
            yield from _scopes(origin, _bound(parameters, _arguments(parameters, get_args(base), scope)))


def _meant(annotation: Any, scope: _Scope) -> Any:
    """Return an annotation without aliases, in which each type parameter is filled in."""
    origin = get_origin(annotation) or annotation
    given = get_args(annotation)
    if isinstance(annotation, TypeVar):
        return scope.get(annotation, annotation)
    if origin is Annotated:
        return Annotated[_meant(given[0], scope), *given[1:]]
    if isinstance(annotation, typing.NewType) or (origin in _QUALIFIERS and given):
        return _meant(given[0] if given else annotation.__supertype__, scope)
    if origin is Literal or models.meant_by(origin) is not origin:
        return annotation
    return _meant_model(origin, scope) if models.is_model(origin) else _meant_generic(annotation, scope)


def _meant_generic(annotation: Any, scope: _Scope) -> Any:
    """Return `_meant` for an alias, a union or a class."""
    origin = get_origin(annotation) or annotation
    given = get_args(annotation)
    if type(origin).__name__ == "TypeAliasType":
        parameters = origin.__type_params__
        return _meant(origin.__value__, _bound(parameters, _arguments(parameters, given, scope)))
    parameters = _parameters_of(origin)
    if not (given or any(each.has_default() for each in parameters)):
        return annotation
    arguments = _arguments(parameters, given, scope)
    return annotation if arguments == given else origin[arguments]


def _meant_model(model: Any, scope: _Scope) -> Any:
    """Return `_meant` for a model of pydantic.

    To fill it in would define a subclass, which would enter the schema. So if that subclass does not exist, an empty
    class of its name stands for it.
    """
    generic = model.__pydantic_generic_metadata__
    parameters = generic["parameters"]
    filled = _bound(parameters, _arguments(parameters, (), scope)) | dict(scope)
    fields = [each.annotation for each in models.declared(model).values()]
    used = [each for each in parameters if any(_mentions(field, each) for field in fields)]
    if all(_is_same(type_info(each), type_info(filled[each]), set()) for each in used):
        return model
    origin = generic["origin"] or model
    arguments = tuple(_meant(each, filled) for each in generic["args"] or parameters)
    for each in origin.__subclasses__():
        if each.__pydantic_generic_metadata__["args"] == arguments:
            return each
    return type(origin.model_parametrized_name(arguments), (), {"__module__": origin.__module__})


def _mentions(annotation: Any, parameter: Any) -> bool:
    is_model = models.is_model(annotation)
    inner = annotation.__pydantic_generic_metadata__["parameters"] if is_model else get_args(annotation)
    return annotation is parameter or any(_mentions(each, parameter) for each in inner)


def _parameters_of(kind: Any) -> tuple[Any, ...]:
    """Return the type parameters of a generic class; none for anything else."""
    return tuple(kind.__parameters__) if typing.Generic in getattr(kind, "__mro__", ())[1:] else ()


def _arguments(parameters: tuple[Any, ...], given: Iterable[Any], scope: _Scope) -> tuple[Any, ...]:
    """Return the meant type arguments: those that are given, and then the defaults of the other parameters."""
    found: list[Any] = []
    for each in given:
        # Python appends the defaults of a class as they are written, and they may name its earlier parameters.
        found += _spread(each, dict(zip(parameters, found, strict=False)) | dict(scope))
    is_variadic = any(isinstance(each, TypeVarTuple) for each in parameters)
    for each in () if found and is_variadic else parameters[len(found) :]:
        if each.has_default():
            found += _spread(each.__default__, dict(zip(parameters, found, strict=False)))
        else:
            found.append(_meant(getattr(each, "__bound__", None) or Any, {}))
    return tuple(found)


def _spread(argument: Any, scope: _Scope) -> tuple[Any, ...]:
    """Return the types for which an argument stands: several for ``*Ts``, and otherwise one."""
    if get_origin(argument) is typing.Unpack:
        return tuple(scope.get(get_args(argument)[0], (argument,)))
    return (_meant(argument, scope),)


def _bound(parameters: tuple[Any, ...], arguments: tuple[Any, ...]) -> dict[Any, Any]:
    """Return the scope that pairs parameters and arguments. ``*Ts`` gets those that the others leave."""
    for start, each in enumerate(parameters):
        if isinstance(each, TypeVarTuple):
            end = start + len(arguments) - len(parameters) + 1
            arguments = (*arguments[:start], arguments[start:end], *arguments[end:])
    return dict(zip(parameters, arguments, strict=False))


def _is_same(one: types.Type, other: types.Type, seen: set[tuple[int, int]]) -> bool:
    """Return whether two descriptions accept the same values. `seen` has the pairs that are taken to do so."""
    pair = id(one), id(other)
    if pair in seen:
        return True
    seen.add(pair)
    ours = [each for each, _ in members_of(one)]
    theirs = [each for each, _ in members_of(other)]
    # A union may have a member twice, and in any order.
    matches = [[_is_same_member(each, match, seen) for match in theirs] for each in ours]
    if all(map(any, matches)) and all(map(any, zip(*matches, strict=True))):
        return True
    seen.remove(pair)
    return False


def _is_same_member(one: Any, other: Any, seen: set[tuple[int, int]]) -> bool:
    if is_any(one) or is_any(other):
        return is_any(one) and is_any(other)
    return _outline(one) == _outline(other) and all(
        _is_same(ours, theirs, seen) for ours, theirs in zip(_within(one), _within(other), strict=True)
    )


def _outline(info: types.Type) -> tuple[Any, ...]:
    """Return what a description says apart from the types within it."""
    kind = getattr(info, "cls", None)
    return type(info), get_origin(kind) or kind, getattr(info, "values", ()), limits_of(info), len(_within(info))


def _within(info: types.Type) -> list[types.Type]:
    return [*inner_types(info), *(each.type for each in getattr(info, "fields", ()))]
