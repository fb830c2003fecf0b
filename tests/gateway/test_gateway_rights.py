"""Which routes of the older systems' API need the right to write."""

import json
import re
from types import SimpleNamespace

import pytest
from fastapi import FastAPI

from tests.gateway.asgi import ask
from zraft.gateway.access import Right, User
from zraft.gateway.rest import catalog, escort

READING_POSTS = {"/get_producer/", "/metadata_fetch/"}
ROUTES = [
    (method, re.sub(r"{.*}", "1", route.path))
    for router in (catalog.router, escort.router)
    for route in router.routes
    if route.include_in_schema
    for method in route.methods
]
CHANGING = [(m, path) for m, path in ROUTES if (m != "GET" and path not in READING_POSTS) or path == "/nodes/move"]


@pytest.mark.parametrize(("method", "path"), CHANGING)
def test_change_needs_right_to_write(method: str, path: str) -> None:
    app = FastAPI()
    app.include_router(catalog.router)
    app.include_router(escort.router)
    app.state.settings, app.state.backend = SimpleNamespace(timeout_s=5.0), None
    answer = ask(app, method, path, {"Content-Type": "application/json"}, [b"{}"], user=User(Right.READ))
    assert (answer.code, json.loads(answer.body)["message"]) == (403, "this needs the right to write")


def test_all_changing_routes_are_known() -> None:
    assert len(CHANGING) == 11
