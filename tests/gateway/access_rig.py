"""Users and credentials for tests of access control."""

import base64
from pathlib import Path
from typing import Any

from starlette.responses import PlainTextResponse

from zraft.gateway.access import (
    AccessControl,
)
from zraft.gateway.settings import Settings


async def show_right(scope: Any, receive: Any, send: Any) -> None:
    await PlainTextResponse(scope["state"]["user"].right.name)(scope, receive, send)


def control(users: Path | None = None) -> AccessControl:
    return AccessControl(show_right, Settings(users=users), {"localhost", "db.example"})


def basic(name: str, password: str) -> dict[str, str]:
    return {"Authorization": "Basic " + base64.b64encode(f"{name}:{password}".encode()).decode()}
