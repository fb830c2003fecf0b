"""Finds the annotations of a changed class that accept fewer values than the enabled schema does.

With such a class, a replay would refuse or change acknowledged calls.

An annotation is split into facts: at this place it accepts this kind of value, within these constraints. Each fact of
the enabled schema must be covered by a fact of the new class.
"""

import re
from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from math import inf
from typing import Any, NamedTuple, get_origin

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated.codec.shapes import SEQUENCE_TYPES, is_any, limits_of, scalar_type, wire_type
from zraft.machines.replicated.type_info import members_of
from zraft.machines.schemas import wider_kind

ANYTHING = "anything"
LATER = ", later in a union"
"""The suffix of a union member that looks like an earlier member in plain MessagePack.

Only a class name in the data tells them apart. Data without a name belongs to the first member, so the order matters.
"""
_STEP = re.compile(r"""\[(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|\w+)\]""")
"""Matches one step of `Fact.place`, such as ``[item]``, ``[0]`` or ``['name']``."""
_KEPT_WITHOUT_ANNOTATION = frozenset(
    {ANYTHING, "None", "bool", "int", "float", "str", "bytes", "list", "dict", "TypedDict"}
)
"""The kinds that the legacy codec also brings back under `Any`. Old requests and snapshots stay in that codec."""


class Fact(NamedTuple):
    """One kind of value that the annotation of a field or argument accepts, with its position and constraints."""

    name: str
    place: str
    """The position within the annotated value, such as ``[key]``; empty for the value itself."""
    kind: str
    limits: str = "{}"
    """The constraints in JSON; for a record, the name of its class."""

    def __str__(self) -> str:
        limits = ", ".join(f"{name}={value!r}" for name, value in msgspec.json.decode(self.limits).items())
        return f"{self.name}{self.place} as {self.kind}" + (f" ({limits})" if limits else "")


def packed(facts: Iterable[Fact]) -> bytes:
    """Encode facts for `Schema.annotations`. Each heartbeat response carries them, and bytes are cheap to decode."""
    ordered = sorted(set(facts))
    return msgspec.msgpack.encode(ordered) if ordered else b""


def unpacked(data: bytes) -> set[Fact]:
    """Decode the facts in `Schema.annotations`."""
    return set(msgspec.msgpack.decode(data, type=list[Fact])) if data else set()


def facts_of(name: str, info: types.Type, place: str = "", within: tuple[Any, ...] = ()) -> Iterator[Fact]:
    """Yield a `Fact` for each kind of value that a field or argument accepts, not descending into records' fields."""
    # A family has the members of a union that look alike in plain MessagePack. This has the first type of each.
    first_by_family: dict[object, object] = {}
    for member, collection in members_of(info):
        family, python_type = _family(member)
        is_later = first_by_family.setdefault(family, python_type) != python_type
        suffix = LATER if is_later else ""
        limits = limits_of(member)
        if isinstance(member, types.StructType | types.DataclassType):
            limits = {"class": (get_origin(member.cls) or member.cls).__name__}
        for kind in _kinds(member, collection):
            yield Fact(name, place, kind + suffix, msgspec.json.encode(limits).decode())
        owner = getattr(member, "cls", None)
        if owner is not None and owner in within:  # `within` has the enclosing classes, so this type is recursive.
            continue
        for step, inner in _inner(member):
            yield from facts_of(name, inner, place + step, (*within, owner))


def _family(info: Any) -> tuple[object, object]:
    """Return the type that a union member has in plain MessagePack, and its Python type."""
    if isinstance(info, types.StructType | types.DataclassType):
        if tag := getattr(info, "tag", None):
            return tag, info.cls
        container = list if getattr(info, "array_like", False) else dict
        return container, info.cls
    if isinstance(info, types.DictType | types.TypedDictType):
        return dict, dict
    kind = type(info.values[-1]) if isinstance(info, types.LiteralType) else scalar_type(info)
    kind = info.cls if isinstance(info, types.EnumType) else kind
    if kind is None:  # It is no scalar, so it gets a family of its own.
        return id(info), None
    return wire_type(kind), kind


def _kinds(info: Any, collection: type | None) -> list[str]:
    """Return the words for the kinds of value that one member of a union accepts."""
    if isinstance(info, types.EnumType):
        return [f"{each.name} = {each.value!r}" for each in info.cls]
    if isinstance(info, types.LiteralType):
        return list(map(repr, info.values))
    if isinstance(info, types.StructType | types.DataclassType):
        tag = getattr(info, "tag", None)
        return ["a record" if tag is None else f"a record with the tag {tag!r}"]
    if isinstance(info, types.TupleType):
        return [f"a tuple of {len(info.item_types)}"]
    kind = collection or scalar_type(info) or SEQUENCE_TYPES.get(type(info))
    name = (kind or type(info)).__name__.removesuffix("Type")
    if is_any(info):
        word = ANYTHING
    elif name == "Dict":
        word = "dict"
    else:
        word = name
    return [word]


def _inner(info: Any) -> list[tuple[str, types.Type]]:
    """Return the types directly within a container, each with its step for `Fact.place`."""
    if hasattr(info, "key_type"):
        return [("[key]", info.key_type), ("[value]", info.value_type)]
    if isinstance(info, types.TypedDictType):
        return [(f"[{each.name!r}]", each.type) for each in info.fields]
    if isinstance(info, types.NamedTupleType) or getattr(info, "array_like", False):
        return [(f"[{position}]", each.type) for position, each in enumerate(info.fields)]
    if isinstance(info, types.TupleType):
        return [(f"[{position}]", each) for position, each in enumerate(info.item_types)]
    return [("[item]", info.item_type)] if hasattr(info, "item_type") else []


def uncovered(enabled: set[Fact], own: set[Fact], classes: Container[str]) -> list[Fact]:
    """Return the kinds of value that the enabled schema accepts and a class does not; `classes` names its records."""
    by_name = defaultdict(list)
    for each in own:
        by_name[each.name].append(each)
    known = [each for each in enabled if each.name in by_name and each.kind != "Custom"]  # No data has that kind.
    # A dict can replace a TypedDict only if it accepts str keys.
    dicts = {(each.name, each.place) for each in own if each.kind == "dict"}
    known += [
        Fact(name, f"{place}[key]", "str")
        for name, place, kind, _ in known
        if kind == "TypedDict" and (name, place) in dicts
    ]
    return sorted(old for old in known if not any(_covers(new, old, classes) for new in by_name[old.name]))


def _covers(new: Fact, old: Fact, classes: Container[str]) -> bool:
    """Return whether the fact `new` accepts every value that `old` accepts; `classes` names the class's records."""
    new_steps = _STEP.findall(new.place)
    old_steps = _STEP.findall(old.place)
    if len(new_steps) > len(old_steps) or not all(map(_includes, new_steps, old_steps, strict=False)):
        return False
    if new.kind == ANYTHING:  # `Any` also covers all places below it.
        return not _KEPT_WITHOUT_ANNOTATION.isdisjoint((old.kind, _wider(old.kind)))
    if len(new_steps) < len(old_steps) or new.kind not in (old.kind, _wider(old.kind)):
        return False
    new_limits = msgspec.json.decode(new.limits)
    old_limits = msgspec.json.decode(old.limits)
    if "class" in old_limits:  # Another class name counts as a rename, unless the old class still exists.
        return bool(
            new_limits["class"] == old_limits["class"]
            or (old_limits["class"] not in classes and not old.kind.endswith(LATER))
        )
    new_multiple = new_limits.get("multiple_of")
    old_multiple = old_limits.get("multiple_of")
    return bool(
        _lowest(new_limits) <= _lowest(old_limits)
        and _highest(new_limits) >= _highest(old_limits)
        and (new_multiple is None or (old_multiple is not None and old_multiple % new_multiple == 0))
        and all(new_limits[name] == old_limits.get(name) for name in ("pattern", "tz") if name in new_limits)
    )


def _includes(step: str, old: str) -> bool:
    """Return whether a path step includes the step `old`: ``[item]`` includes any index, and ``[value]`` any key."""
    # After its bracket, an index begins with a digit, and a key with a quote.
    return step == old or (step == "[item]" and old[1].isdigit()) or (step == "[value]" and old[1] in "'\"")


def _wider(kind: str) -> str:
    """Return the kind that includes a literal, a tuple of fixed length or a TypedDict."""
    if kind.endswith(LATER):
        return _wider(kind.removesuffix(LATER)) + LATER
    if kind == "TypedDict":
        return "dict"
    return "tuple" if kind.startswith("a tuple of") else wider_kind(kind)


def _lowest(limits: dict[str, Any]) -> tuple[float, int]:
    """Return the lower bound of some constraints, and 1 if it is exclusive."""
    return (limits["gt"], 1) if "gt" in limits else (limits.get("ge", limits.get("min_length") or -inf), 0)


def _highest(limits: dict[str, Any]) -> tuple[float, int]:
    """Return the upper bound of some constraints, and -1 if it is exclusive."""
    return (limits["lt"], -1) if "lt" in limits else (limits.get("le", limits.get("max_length", inf)), 0)
