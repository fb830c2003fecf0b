"""All that the codec needs to know about pydantic 2.

pydantic is optional, so its classes are looked up in ``sys.modules``: if the user's code has not imported it, no value
can be a model. Only decoding a URL or a secret imports it. That import cannot be lazy: freezegun carries out all lazy
imports while the classes of `datetime` are replaced, and pydantic would then refuse the real ones.
"""

import inspect
import ipaddress
import sys
from collections.abc import Callable, Iterator
from copy import deepcopy
from functools import cache, partial
from typing import Any, Optional

import msgspec
from msgspec import inspect as types

from zraft.machines.replicated.real_time import Real

# The names of the slots of a pydantic model.
FIELDS_SET = "__pydantic_fields_set__"
EXTRA = "__pydantic_extra__"
PRIVATE = "__pydantic_private__"

_MARKERS: dict[str, Any] = {
    "EmailStr": str,
    "JsonValue": Any,
    **dict.fromkeys(("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"), Real.datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), Real.date),
    "IPvAnyAddress": ipaddress.IPv4Address | ipaddress.IPv6Address,
    "IPvAnyNetwork": ipaddress.IPv4Network | ipaddress.IPv6Network,
    "IPvAnyInterface": ipaddress.IPv4Interface | ipaddress.IPv6Interface,
}
"""Maps pydantic's marker annotations to the real types of their values."""
NO_TABLE = (
    "a table of SQLModel belongs to a database session; use a model without table=True, such as its base class,"
    " and convert with model_validate"
)


def is_model(kind: Any) -> bool:
    """Return whether a class is a `BaseModel`."""
    # If pydantic is not loaded, this tests against the empty tuple, of which nothing is a subclass.
    return isinstance(kind, type) and issubclass(kind, getattr(sys.modules.get("pydantic.main"), "BaseModel", ()))


def is_table(kind: Any) -> bool:
    """Return whether a class is a model of SQLModel with ``table=True``."""
    return is_model(kind) and bool(kind.model_config.get("table"))


def is_secret(kind: Any) -> bool:
    """Return whether a class is `SecretStr`."""
    return kind is getattr(sys.modules.get("pydantic.types"), "SecretStr", ...)  # No class is the Ellipsis.


def as_text(value: Any) -> str:
    """Return the text of a URL or secret; raise ValueError if a secret holds something else."""
    text = value.get_secret_value() if is_secret(type(value)) else str(value)
    if type(text) is not str:
        raise ValueError(f"a SecretStr of the type {type(text).__name__}; give it a str")
    return text


def from_text(name: str, text: str) -> Any:
    """Return the URL or secret with this text, given the name of its class."""
    import pydantic  # noqa: PLC0415 - see above

    value = getattr(pydantic, name)(text)
    if as_text(value) == text:
        return value
    # pydantic has appended a slash to a URL without a path. Parse it again, so that it stays as it was.
    return pydantic.TypeAdapter(type(value), config={"url_preserve_empty_path": True}).validate_python(text)


def validates(kind: Any) -> bool:
    """Return whether a class is a model or a dataclass of pydantic."""
    return isinstance(kind, type) and "__pydantic_validator__" in vars(kind)


def meant_by(annotation: Any) -> Any:
    """Return the real type behind a pydantic annotation such as `EmailStr`; return other annotations unchanged."""
    is_of_pydantic = str(getattr(annotation, "__module__", "")).startswith("pydantic.")
    return _MARKERS.get(getattr(annotation, "__name__", ""), annotation) if is_of_pydantic else annotation


def declared(kind: Any) -> dict[str, Any]:
    """Return the `FieldInfo` of each field."""
    return dict(kind.model_fields if is_model(kind) else kind.__pydantic_fields__)


def private_factories(kind: Any) -> list[str]:
    """Return the names of a model's private attributes that have a `default_factory`."""
    attributes = kind.__private_attributes__ if is_model(kind) else {}
    return [name for name, each in attributes.items() if each.default_factory]


def fields_of(kind: Any, describe: Callable[[Any], types.Type]) -> Iterator[types.Field]:
    """Yield the fields of a model. They are stored by their names, so an alias may change."""
    if kind is sys.modules["pydantic.main"].BaseModel:
        raise TypeError("BaseModel stands for any model; name your model, its base class, or a union of models")
    kind.model_rebuild()
    for name, each in declared(kind).items():
        # pydantic accepts ``x: str = None``.
        annotation = Optional[each.annotation] if each.default is None else each.annotation  # noqa: UP045
        field = with_default(types.Field(name, name, describe(annotation)), each)
        option = kind.model_config.get("validate_default") if each.validate_default is None else each.validate_default
        yield _with_validated_default(field, kind) if option and not field.required else field


def with_default(field: types.Field, info: Any) -> types.Field:
    """Return a field with the default of its `FieldInfo`. A factory that reads other fields is no default here."""
    default = msgspec.NODEFAULT
    factory = info.default_factory or msgspec.NODEFAULT
    if info.is_required() or getattr(info, "default_factory_takes_validated_data", False):
        return types.Field(field.name, field.name, field.type)
    # A hashable default counts as immutable, and is shared. For any other, a factory gives each object its own.
    if factory is msgspec.NODEFAULT and type(info.default).__hash__ is not None:
        default = info.default
    elif factory is msgspec.NODEFAULT:
        is_empty = type(info.default) in (list, dict) and not info.default
        factory = type(info.default) if is_empty else partial(deepcopy, info.default)
    return types.Field(field.name, field.name, field.type, False, default, factory)


def _with_validated_default(field: types.Field, kind: Any) -> types.Field:
    """Return a field with the default that `validate_default` gives it, which stored models must get too."""
    validator = _field_validator(kind, field.name)

    def factory() -> Any:
        return validator.get_default_value().value

    try:
        value = factory()
    except Exception:  # noqa: BLE001 - the user's validator refuses the default, or reads other fields
        return types.Field(field.name, field.name, field.type)
    unvalidated = field.default_factory() if field.default_factory in (list, dict) else field.default
    if type(value) is type(unvalidated) and repr(value) == repr(unvalidated):
        return field
    return types.Field(field.name, field.name, field.type, False, default_factory=factory)


def _field_validator(kind: Any, name: str) -> Any:
    """Return pydantic's `SchemaValidator` for one field of a model, with the model's validators of that field."""
    core = sys.modules["pydantic_core"]
    schema = kind.__pydantic_core_schema__
    definitions = {each["ref"]: each for each in schema.get("definitions", ())}
    config = None
    # Unwrap the model's validators and references, down to the schema with its fields or its root value.
    while schema["type"] not in ("model-fields", "default") and schema.keys() & {"schema", "schema_ref"}:
        config = schema.get("config", config)
        schema = schema.get("schema") or definitions[schema["schema_ref"]]
    inner = schema["fields"][name]["schema"] if schema["type"] == "model-fields" else schema
    return core.SchemaValidator(core.core_schema.definitions_schema(inner, [*definitions.values()]), config)


def aliases(kind: Any) -> dict[str, str]:
    """Return the name of a field by each of its aliases."""
    found: dict[str, str] = {}
    if not validates(kind):
        return found
    for name, each in declared(kind).items():
        # A `validation_alias` is None, a str, an `AliasPath`, or an `AliasChoices` with several of these.
        for alias in (each.alias, *getattr(each.validation_alias, "choices", [each.validation_alias])):
            if alias is not None:
                found[alias if isinstance(alias, str) else alias.path[0]] = name
    return found


def takes_text_as_utf8(kind: Any, name: str) -> bool:
    """Return whether pydantic validates a field, and would turn text into bytes as UTF-8, unlike for `Base64Bytes`."""
    return validates(kind) and "EncodedBytes(" not in repr(declared(kind).get(name))


def validated(kind: Any, value: Any) -> Any:
    """Return the object that pydantic makes of a value; raises its `ValidationError`, a ValueError."""
    return _validator(kind)(value)


@cache
def _validator(kind: Any) -> Any:
    import pydantic  # noqa: PLC0415 - see above

    validate = pydantic.TypeAdapter(kind).validate_python
    return partial(validate, by_name=True) if "by_name" in inspect.signature(validate).parameters else validate
