"""The words by which a `Schema` names the parts of a class. They are replicated, and must never change."""

from collections import Counter
from collections.abc import Iterable

from msgspec import inspect as types

from zraft.machines.replicated.annotations import Records
from zraft.machines.replicated.base import Replicated
from zraft.machines.replicated.type_info import inner_types
from zraft.machines.schemas import AS, AS_KEPT, LIMITS_OF


def command_name(method: str) -> str:
    """Return the name under which a schema lists a command."""
    return f"the command {method}"


def argument_name(method: str, argument: str) -> str:
    """Return the name under which a schema lists an argument."""
    return f"the argument {argument} of {method}"


def error_name(error: type[BaseException]) -> str:
    """Return the name under which a schema lists a declared exception."""
    return f"the error {error.__name__}"


def subclass_name(kind: type) -> str:
    """Return the name under which a schema lists a subclass of an annotated record or of a declared exception."""
    return f"the subclass {kind.__name__}"


def field_name(record: type, field: types.Field) -> str:
    """Return the name under which a schema lists a field of the state or of a record."""
    is_state = issubclass(record, Replicated)
    return f"the field {field.encode_name}" if is_state else f"{record.__name__}.{field.encode_name}"


def record_name(title: str) -> str:
    """Return the name under which a schema lists a record itself, which may have no field. It looks like a field's."""
    return f"{title}.__class__"


def kept_name(title: str) -> str:
    """Return the name under which a schema lists a record class that is kept under `Any`."""
    return f"the class {title}{AS_KEPT}"


def limits_name(method: str, limits: str) -> str:
    """Return the name under which a schema lists the limits of a command's arguments, given in JSON."""
    return f"{LIMITS_OF}{method}{AS}{limits}"


def limits_in(names: Iterable[str]) -> dict[str, str]:
    """Return the JSON of each `limits_name` among the names of a schema, by command."""
    parts = (name.removeprefix(LIMITS_OF).partition(AS) for name in names if name.startswith(LIMITS_OF))
    return {method: limits for method, _, limits in parts}


def titles_of_namesakes(records: Records) -> dict[type, str]:
    """Return a unique title, without a dot, for each record class that has the same name as another."""
    names = Counter(each.__name__ for each in records)
    places = Counter(map(_place_of, records))
    titles = {each: f"{each.__name__} of {_place_of(each)}" for each in records if names[each.__name__] > 1}
    # Classes that one function has defined have the same place too. Tell them apart by a field that uses them.
    for kind in [each for each in titles if places[_place_of(each)] > 1]:
        fields = (field for each in records.values() for field in each)
        using_fields = (each.name for each in fields if _names_class(each.type, kind))
        titles[kind] += " in " + min(using_fields, default="a command")
    return titles


def _place_of(kind: type) -> str:
    """Return the module and qualified name of a class, with slashes for dots."""
    return f"{kind.__module__}:{kind.__qualname__}".replace(".", "/")


def _names_class(info: types.Type, kind: type) -> bool:
    """Return whether a type mentions the class `kind`, outside the fields of records."""
    return getattr(info, "cls", None) is kind or any(_names_class(each, kind) for each in inner_types(info))
