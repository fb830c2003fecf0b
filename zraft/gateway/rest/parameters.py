"""Checks of what a request sends, for all REST APIs: the names of its parameters, and the ranges of its numbers."""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Any

from fastapi import Request, status
from fastapi.exceptions import RequestValidationError
from fastapi.routing import APIRoute
from pydantic import GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core import CoreSchema, InitErrorDetails, PydanticCustomError, core_schema

_UNKNOWN_SHOWN_MAX = 8
_NAME_SHOWN_MAX = 64


@dataclass(frozen=True)
class Within:
    """The range of a number, for use in `Annotated`. Pydantic's own error names only the bound that was passed."""

    lowest: int
    highest: int

    def check[Number: (int, float)](self, number: Number) -> Number:
        """Return the number; raise an error that names the range if it is outside."""
        if self.lowest <= number <= self.highest:
            return number
        kind = "greater_than_equal" if number < self.lowest else "less_than_equal"
        raise PydanticCustomError(kind, "must be from {ge} to {le}", {"ge": self.lowest, "le": self.highest})

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        return core_schema.no_info_after_validator_function(self.check, handler(source))

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return handler(schema) | {"minimum": self.lowest, "maximum": self.highest}


def check_query(route: APIRoute, request: Request) -> None:
    """Refuse a query of which the route would ignore a part: an unknown parameter, or one that is repeated."""
    if route.status_code in (status.HTTP_404_NOT_FOUND, status.HTTP_405_METHOD_NOT_ALLOWED):
        return  # The route refuses every request, for a better reason.
    query = request.query_params
    known = [each.alias for each in route.dependant.query_params]
    errors = [
        {"loc": ("query", *each["loc"]), "msg": str(each["type"]), "type": "extra_forbidden"}
        for each in unknown_fields(query, known)
    ]
    errors += [
        {"loc": ("query", name), "msg": "is given more than once", "type": "multiple_argument_values"}
        for name in known
        if len(query.getlist(name)) > 1
    ]
    if errors:
        raise RequestValidationError(errors)


def unknown_fields(given: Iterable[str], known: Collection[str]) -> list[InitErrorDetails]:
    """Return an error for each of the first few `given` names that are not `known`."""
    hint = f"this request has {', '.join(known)}" if known else "this request has none"
    kind = PydanticCustomError("extra_forbidden", "unknown field; {hint}", {"hint": hint})
    # A name can be long, or have half of a surrogate pair.
    names = [name[:_NAME_SHOWN_MAX].encode(errors="replace").decode() for name in given if name not in known]
    return [{"type": kind, "loc": (name,), "input": None} for name in names[:_UNKNOWN_SHOWN_MAX]]
