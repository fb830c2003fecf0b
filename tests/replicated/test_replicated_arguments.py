"""A wrong argument of `Client.command` or `query`, or a `read` that raises, hits only its own call."""

import asyncio
import enum
import sys
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

from tests.client.fake_cluster import FakeCluster
from tests.replicated.fake_board import started
from tests.replicated.plain_machine import Board
from zraft import AsyncClient, Client, OutcomeUnknown
from zraft.errors import WrongArgument

WRONG = [
    (("board", "x=1"), r"must be bytes, not str; .*text\.encode\(\)"),
    (("board", None), "must be bytes, not NoneType"),
    (("board", 3), "must be bytes, not int"),
    (("board", [1]), "must be bytes, not list"),
    ((b"board", b"x"), "name of a state machine must be a str, not bytes"),
    ((Board, b"x"), "name of a state machine must be a str"),
    (("b" * 65, b"x"), "at most 64"),
    (("\udc80\x1b", b"x"), r"^'\\udc80\\x1b' is no name"),
    (("board", b"x", "utf-8"), "read must be a function"),
]


@pytest.fixture(scope="module")
def cluster() -> Iterator[FakeCluster]:
    with closing(started()) as made:
        yield made


@pytest.fixture(scope="module")
def client(cluster: FakeCluster) -> Iterator[Client]:
    with Client(cluster.config, timeout_s=20) as made:
        yield made


@pytest.mark.parametrize(("arguments", "message"), WRONG)
def test_wrong_argument_is_refused_in_its_own_call(client: Client, arguments: Any, message: str) -> None:
    for method in (client.command, client.query, client.submit_command, client.submit_query, client.watch_query):
        before = client.submit_command("board", b"x=1"), client.submit_query("board", b"none")
        with pytest.raises(WrongArgument, match=message):
            method(*arguments)
        assert [each.result() for each in (*before, client.submit_command("board", b"x=2"))] == [b"1", b"", b"2"]


def test_wrong_argument_is_refused_in_its_own_task(cluster: FakeCluster) -> None:
    async def calls() -> list[Any]:
        async with AsyncClient(cluster.config, timeout_s=20) as client:
            wrong = [method(*each) for method in (client.command, client.query) for each, _ in WRONG]
            return await asyncio.gather(client.command("board", b"x=1"), *wrong, return_exceptions=True)

    first, *others = asyncio.run(calls())
    assert first == b"1" and {type(each) for each in others} == {WrongArgument}


@pytest.mark.parametrize("source", [None, 3, "stale"])
def test_wrong_source_is_refused(client: Client, source: Any) -> None:
    with pytest.raises(WrongArgument, match="source must be"):
        client.query("board", b"x", source=source)


def test_buffers_and_enumerations_are_taken(client: Client) -> None:
    buffer, names = bytearray(b"x=1"), enum.Enum("Names", {"BOARD": "board"})
    futures = [client.submit_command("board", each) for each in (b"x=0", buffer, memoryview(b"x=2"))]
    buffer[:] = b"x=9"
    assert [each.result() for each in futures] == [b"0", b"1", b"2"]
    assert client.query(names.BOARD, bytearray(b"x"), source=0) == b"2"


@pytest.mark.parametrize(("read", "error"), [(int, OutcomeUnknown), ({}.pop, KeyError), (sys.exit, SystemExit)])
def test_read_that_raises_fails_only_its_own_call(client: Client, read: Any, error: type[BaseException]) -> None:
    futures = [client.submit_command("board", b"x=a", each) for each in (bytes, bytes, read, bytes)]
    failure = futures.pop(2).exception(20)
    assert type(failure) is error and (error is not OutcomeUnknown or type(failure.__cause__) is ValueError)
    assert [each.result(20) for each in futures] == [b"a"] * 3
