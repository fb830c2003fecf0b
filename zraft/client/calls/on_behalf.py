"""Lets a gateway call the store for one of its users. The nodes then check each call against that user's prefixes.

The user is a context variable, so that no route of a gateway can forget to pass it on. `AsyncClient` reads it. The
changes of a watch are not checked, so read the watched range first.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from zraft.client.calls.call import Call, NextQuery
from zraft.machines.kv.commands import LEASE_TIMES, MACHINE, User, for_user

USER: ContextVar[User | None] = ContextVar("user", default=None)


@contextmanager
def on_behalf_of(user: User | None) -> Iterator[None]:
    """Send the calls of the block for a user, also those of the tasks that it creates."""
    with USER.set(user):
        yield


def name_user(call: Call[Any], user: User) -> None:
    """Add the user to a call of the store, and to the queries for its further pages."""
    if call.machine not in (MACHINE, LEASE_TIMES):
        return
    read = call.read

    def read_for_user(result: bytes) -> Any:
        found = read(result)
        return NextQuery(for_user(user, found.payload)) if isinstance(found, NextQuery) else found

    call.payload = for_user(user, call.payload)
    call.read = read_for_user
