"""The words by which an `Edition` names the parts of a class. They are replicated, and must never change."""

from msgspec import inspect as types

from zraft.machines.replicated.base import Replicated

EXACT = "the codec of zraft 0.11"
"""Is in the edition of each class from feature level 6 on. Until it is in force, the `legacy` codec is used."""


def command_name(method: str) -> str:
    """Return the name of a command."""
    return f"the command {method}"


def argument_name(method: str, argument: str) -> str:
    """Return the name of an argument."""
    return f"the argument {argument} of {method}"


def error_name(error: type[BaseException]) -> str:
    """Return the name of a declared exception."""
    return f"the error {error.__name__}"


def subclass_name(kind: type) -> str:
    """Return the name of a subclass of a hinted record or of a declared exception."""
    return f"the subclass {kind.__name__}"


def field_name(record: type, field: types.Field) -> str:
    """Return the name of a field: one of the state, or one of a record."""
    is_state = issubclass(record, Replicated)
    return f"the field {field.encode_name}" if is_state else f"{record.__name__}.{field.encode_name}"
