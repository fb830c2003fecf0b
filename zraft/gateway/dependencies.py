"""The FastAPI dependency that gives a route the `Backend`."""

from typing import Annotated

from fastapi import Depends, Request

from zraft.gateway.backend import Backend


def backend_of(request: Request) -> Backend:
    """Return the `Backend`. The busiest routes call this, because FastAPI is slow to resolve a dependency."""
    backend: Backend = request.app.state.backend
    return backend


async def _backend(request: Request) -> Backend:  # A plain function would run in a thread, each time.
    return backend_of(request)


Cluster = Annotated[Backend, Depends(_backend)]
"""The annotation for a parameter of a route that receives the `Backend`."""
