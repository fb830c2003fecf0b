"""A full store and the codes of refusals, as programs and people see them; and watches of ranges with their progress."""

import asyncio
import copy
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from zraft import AsyncClient, Client, StoreFull, config, errors
from zraft.client.transactions import Delete, Get, Nested, Put
from zraft.client.watching import watcher
from zraft.gateway import metrics
from zraft.gateway.backend import Backend
from zraft.machines.kv.commands import Range

pytestmark = pytest.mark.processes


@pytest.fixture
def small() -> Iterator[Cluster]:
    with temporary_cluster("zq") as made:
        made.run("cluster", "up", "--nodes", "1", "--detach", ZRAFT_LIMITS_STORE_BYTES_MAX="10240")
        made.remember()
        yield made
        made.run("cluster", "down")


def test_full_store_is_shown_and_cured(small: Cluster) -> None:
    file = small.directory / "cluster.yaml"
    eventually("the quota is in force", lambda: "Store: 0 B of 10 KiB (0 %)\n" in small.run("status").stdout)
    with Client(file) as client, client.lock("job") as lock:
        client.kv.put("a", bytes(8_800))
        with pytest.raises(StoreFull):
            client.lease(10)
        assert "limits.store_bytes_max" in small.run("kv", "put", "b", "1" * 500, code=6).stderr
        assert "warning: n1: the store has 98 % of its quota" in small.run("status").stdout
        assert "Store: 9.8 KiB of 10 KiB (98 %); delete keys" in small.run("monitor", "--once").stdout
        (row,) = json.loads(small.run("status", "--json").stdout)["nodes"]
        backend = Backend(config.load(file))
        text = metrics.text_of(asyncio.run(metrics.read(backend))).decode()
        backend.close()
        values = dict(line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#"))
        assert float(values["etcd_server_quota_backend_bytes"]) == row["store_bytes_max"] == 10_240
        assert float(values["zraft_store_size_bytes"]) == row["store_bytes"] > 10_000
        assert float(values["zraft_store_nearly_full"]) == 1 and 0 < float(values["zraft_longest_turn_seconds"]) < 60
        assert (
            client.kv.get("a") and client.kv.delete("a") and client.kv.put("b", bytes(500)) and not lock.lost.is_set()
        )


def test_errors_have_codes_and_answers_have_headers(client: Client) -> None:
    first, last = client.kv.put("a", b"1"), client.kv.put("a", b"2")
    client.kv.compact(last)
    with pytest.raises(errors.Compacted) as refused:
        client.kv.read(Range(b"a", None, first))
    assert (refused.value.code, copy.copy(refused.value).revision) == ("compacted", last)
    with pytest.raises(errors.Compacted), client.kv.watch("a", start_revision=first) as watch:
        watch.progress()
    with pytest.raises(errors.LeaseNotFound):
        client.kv.put("a", b"", lease=5)
    deep = Nested()
    for _ in range(600):
        deep = Nested(then=[deep])
    with pytest.raises(errors.TooManyOperations):
        client.kv.transaction(then=[deep])
    term = max(status.term for status in client.status().values())
    for future in (client.kv.submit_get("none"), client.kv.submit_delete("none"), client.kv.submit_list("none")):
        future.result()
        assert (future.header.revision, future.header.term) == (last, term) and client.header == future.header


def test_no_command_loses_its_answer_to_its_neighbours(app: Cluster, client: Client) -> None:
    async def take_all() -> list:
        async with AsyncClient(app.directory / "cluster.yaml", timeout_s=60) as other:
            steps = ([Get(f"q/{n}"), Delete(f"q/{n}", previous=True)] for n in range(12))
            return await asyncio.gather(*(other.kv.transaction(then=each) for each in steps))

    values = [bytes([n]) * client.limits.value_bytes_max for n in range(12)]
    for number, value in enumerate(values):
        client.kv.put(f"q/{number}", value)
    done = asyncio.run(take_all())
    assert [each.results[1].previous[0].value for each in done] == values
    assert [each.revision - done[0].revision for each in done] == [*range(12)], "in their order"


def test_watch_of_a_range_with_filters(client: Client) -> None:
    kv = client.kv
    kv.put("b", b"")
    watches = (
        kv.watch("b", end="d", initial=True),
        kv.watch("b", end="", puts=False, initial=True),
        kv.watch("b", end="d", deletes=False),
    )
    kv.transaction(then=[Put(key) for key in "acd"])
    last = kv.transaction(then=[Delete("", prefix=True)]).revision
    assert [watch.progress() for watch in watches] == [last] * 3
    seen = [[(c.entry.key.decode(), c.removed) for c in iter(lambda w=watch: w.take(0), None)] for watch in watches]
    assert seen == [
        [("b", False), ("c", False), ("b", True), ("c", True)],
        [(key, True) for key in "bcd"],
        [("c", False)],
    ]
    for wrong in ({"key": "b", "end": "a"}, {"key": "b", "end": "b"}, {"prefix": "b", "end": "c"}):
        with pytest.raises(errors.InvalidRequest, match="end"):
            kv.watch(**wrong)


def test_progress_comes_before_the_query_ends(app: Cluster, client: Client) -> None:
    """A query without news waits for 5 s."""
    with Client(app.directory / "cluster.yaml", timeout_s=2) as other, other.kv.watch("quiet") as watch:
        for _ in range(3):
            assert client.kv.put("loud", b"") == watch.progress()
        assert watch.take(0) is None
        client.kv.put("quiet", b"")
        assert watch.take(PATIENCE_S)


def test_waiter_gets_its_turn_while_its_watched_node_hangs(
    app: Cluster, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    follower = next(name for name in app.status() if name != app.leader())
    monkeypatch.setattr(watcher, "SILENCE_S", 600)
    monkeypatch.setattr(watcher, "first_node", lambda: int(follower[1:]) - 1)
    with ThreadPoolExecutor(1) as pool, Client(app.directory / "cluster.yaml") as other, other.kv.watch("any") as watch:
        with client.lock("job"):
            waiting = pool.submit(other.lock("job", 5).acquire, PATIENCE_S)
            eventually("it is in line", lambda: len(client.kv.list("job/")) == 2 and watch.progress())
            app.run("cluster", "pause", follower)
        try:
            assert waiting.result(PATIENCE_S / 2)
        finally:
            app.run("cluster", "resume", follower)
