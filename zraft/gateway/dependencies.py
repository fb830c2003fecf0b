"""The FastAPI dependency that gives a route the `Backend`."""

from typing import Annotated

from fastapi import Depends, Request

from zraft.gateway.backend import Backend


async def _backend(request: Request) -> Backend:  # A plain function would run in a thread, each time.
    backend: Backend = request.app.state.backend
    return backend


Cluster = Annotated[Backend, Depends(_backend)]
"""The annotation for a parameter of a route that receives the `Backend`."""
