"""The stream from which the page draws."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.gateway.stream import Stream, leader_of
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft.gateway.ui import live
from zraft.gateway.ui.live import BEHIND_MAX, PAGES_MAX, Pages

GREETING = {"administers": True}


def parts(**values: Any) -> dict[str, bytes]:
    return {name: json.dumps(value).encode() for name, value in values.items()}


async def open_page(pages: Pages) -> Any:
    """Return the stream of a new page, and what it begins with."""
    stream = pages.follow(GREETING)
    return stream, await anext(stream)


def scene_in(message: bytes) -> dict[str, Any]:
    """Return the scene in a message, without its time."""
    lines = message.decode().splitlines()
    data = json.loads(lines[lines.index("event: scene") + 1].removeprefix("data: "))
    return {name: value for name, value in data.items() if name != "at_ms"}


# -- without a cluster -------------------------------------------------------------------------------------------------


def test_page_gets_whole_scene_then_changes() -> None:
    async def check() -> None:
        pages = Pages()
        first, hello = await open_page(pages)
        assert hello.startswith(b"retry: ") and b'{"administers":true}' in hello and b"scene" not in hello
        pages.send(parts(verdict="good", nodes=[1]), [])
        assert scene_in(await anext(first)) == {"verdict": "good", "nodes": [1]}
        pages.send(parts(verdict="bad", nodes=[1]), [{"what": "yes"}])
        news = await anext(first)
        assert scene_in(news) == {"verdict": "bad"} and b'event: moves\ndata: [{"what":"yes"}]\n\n' in news
        assert scene_in((await open_page(pages))[1]) == {"verdict": "bad", "nodes": [1]}

    asyncio.run(check())


def test_unchanged_scene_is_not_sent_again() -> None:
    async def check() -> None:
        pages = Pages()
        stream, _ = await open_page(pages)
        for verdict in ("good", "good", "bad"):
            pages.send(parts(verdict=verdict), [])
        assert [scene_in(await anext(stream)) for _ in range(2)] == [{"verdict": "good"}, {"verdict": "bad"}]

    asyncio.run(check())


def test_page_that_does_not_read_is_dropped() -> None:
    """It gets the end of its stream when it reads again, and a page that opens later gets the scene of then."""

    async def check() -> None:
        pages = Pages()
        slow, _ = await open_page(pages)
        for number in range(BEHIND_MAX + 1):
            pages.send(parts(number=number), [])
        assert pages.is_empty
        assert [news async for news in slow] == []
        late, hello = await open_page(pages)
        assert b"scene" not in hello, "the scene is outdated, because nothing was sent since"
        pages.send(parts(number=1), [])
        assert scene_in(await anext(late)) == {"number": 1}

    asyncio.run(check())


def test_number_of_pages_is_limited() -> None:
    async def check() -> None:
        pages = Pages()
        streams = [(await open_page(pages))[0] for _ in range(PAGES_MAX)]
        assert pages.is_full
        await streams[0].aclose()
        assert not pages.is_full

    asyncio.run(check())


def test_quiet_stream_has_comments(monkeypatch: pytest.MonkeyPatch) -> None:
    async def check() -> None:
        stream, _ = await open_page(Pages())
        assert (await anext(stream)).startswith(b":")

    monkeypatch.setattr(live, "KEEP_ALIVE_S", 0.01)
    asyncio.run(check())


# -- with a cluster ----------------------------------------------------------------------------------------------------


def test_scene_begins_with_the_words_of_status(gateway: Gateway, cluster: Cluster) -> None:
    with Stream(gateway) as stream:
        assert stream.answer.getheader("content-type", "").startswith("text/event-stream")
        assert stream.next() == ("hello", {"administers": True})
        stream.until("all is well", lambda scene: scene["verdict"]["level"] == "OK")
        leader = leader_of(stream.scene)
        assert stream.scene["verdict"]["text"].startswith(f"Leader: {leader}")
        said = cluster.run("status").stdout
        assert f"OK  Leader: {leader}" in said and "3 of 3 nodes up; tolerates 1 failure." in said
        assert "3 of 3 nodes up; tolerates 1 failure." in stream.scene["verdict"]["text"]
        assert {node["name"] for node in stream.scene["nodes"]} == {"n1", "n2", "n3"}


def test_heartbeats_travel_from_the_leader(gateway: Gateway) -> None:
    with Stream(gateway) as stream:
        stream.until("heartbeats", lambda scene: {move["to"] for move in stream.moves if move["what"] == "heartbeat"})
        leader = leader_of(stream.scene)
        assert {move["from"] for move in stream.moves if move["what"] == "heartbeat"} == {leader}


@pytest.mark.processes
def test_pages_go_on_with_the_next_gateway(cluster: Cluster) -> None:
    first = Gateway(cluster)
    with Stream(first) as stream:
        stream.until("a leader", leader_of)
        first.process.kill()
        first.process.wait()
        with pytest.raises((EOFError, OSError)):
            while True:
                stream.next()
    second = Gateway(cluster, "--listen", f"{first.host}:{first.port}")
    with Stream(second) as stream:
        stream.until("a leader", leader_of)
    assert second.end() == 0


@pytest.fixture
def fresh() -> Iterator[Cluster]:
    with temporary_cluster("zf") as made:
        yield made


@pytest.mark.long
def test_stream_goes_on_with_a_new_cluster(fresh: Cluster) -> None:
    """``zraft cluster up --fresh`` puts another cluster into the place of the one that the page shows."""
    fresh.control_line("up", "--nodes", "1", "--detach")
    fresh.remember()
    gateway = Gateway(fresh)
    with Stream(gateway) as stream:
        stream.until("a leader", leader_of)
        fresh.control_line("down")
        stream.until("no leader", lambda scene: scene["verdict"]["level"] == "NO LEADER")
        fresh.run("cluster", "up", "--nodes", "3", "--detach", "--fresh", "--yes")
        fresh.remember()
        stream.until("the new nodes", lambda scene: leader_of(scene) and len(scene["nodes"]) == 3)
    assert gateway.end() == 0
    fresh.control_line("down")


@pytest.mark.processes
def test_gateway_with_open_pages_ends_well(cluster: Cluster) -> None:
    gateway = Gateway(cluster)
    with Stream(gateway) as stream:
        stream.until("a leader", leader_of)
        assert gateway.end() == 0
