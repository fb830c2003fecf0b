"""Takes pydantic's `ValidationError` apart and rebuilds it, without importing pydantic."""

import sys
from typing import Any


def is_validation_error(kind: type) -> bool:
    """Return whether a class is pydantic's `ValidationError`, which has no `args` and no usable constructor."""
    return kind is getattr(sys.modules.get("pydantic_core"), "ValidationError", None)


def arguments_of(error: Any) -> tuple[str, list[tuple[str, Any, str]]]:
    """Return the title of a `ValidationError`, and the type, location and message of each of its errors."""
    return error.title, [(each["type"], each["loc"], each["msg"]) for each in error.errors()]


def validation_error(title: str = "the command", errors: Any = ()) -> Exception:
    """Rebuild pydantic's `ValidationError` from the result of `arguments_of`. The inputs are not sent."""
    core = sys.modules["pydantic_core"]
    lines = [
        {"type": core.PydanticCustomError(kind, text), "loc": place, "input": None} for kind, place, text in errors
    ]
    made: Exception = core.ValidationError.from_exception_data(title, lines, hide_input=True)
    return made


def without_inputs(error: BaseException) -> BaseException:
    """Return a `ValidationError` without its inputs, which show secrets as plain text; other errors unchanged."""
    return validation_error(*arguments_of(error)) if is_validation_error(type(error)) else error
