"""The less common parts of `AsyncClient` offer all that their blocking twins offer."""

import asyncio
import inspect
import threading
from operator import attrgetter

import pytest

from zraft import AsyncClient

RECORDS = [f"catalog.{kind}" for kind in ("broker", "topic", "partition", "producer")]


@pytest.fixture
def client():
    made = AsyncClient(endpoints=["ipc:///nowhere/zraft"], timeout_s=0.1)
    yield made
    asyncio.run(made.close())


@pytest.mark.parametrize("path", ["leases", "members", "keys", "history", "escort", "catalog", *RECORDS])
def test_part_has_each_method_of_its_blocking_twin(client, path):
    awaited, blocking = attrgetter(path)(client), attrgetter(path)(client._part)
    names = [name for name in dir(blocking) if not name.startswith("_")]
    assert [name for name in dir(awaited) if not name.startswith("_")] == names
    assert awaited._part is blocking
    for name in names:
        if callable(method := getattr(blocking, name)):
            twin = getattr(awaited, name)
            assert inspect.iscoroutinefunction(twin) and twin.__name__ == name
            assert inspect.signature(twin) == inspect.signature(method)


def test_blocking_method_gets_its_arguments_outside_the_event_loop(client, monkeypatch):
    monkeypatch.setattr(client._part.members, "add", lambda *given, **named: (given, named, threading.current_thread()))
    given, named, thread = asyncio.run(client.members.add("n4", None, manual=True))
    assert (given, named) == (("n4", None), {"manual": True})
    assert thread is not threading.current_thread()
