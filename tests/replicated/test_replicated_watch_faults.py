"""A watched query, with nodes that are too old, stay silent, or belong to another cluster."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest

from tests.client.fake_cluster import SERVE, SWALLOW, FakeCluster, Masked
from tests.replicated.fake_board import started
from zraft import Client
from zraft.errors import ClusterReplaced
from zraft.wire.codec import Codec
from zraft.wire.requests import QUERY_WATCHES, Answer, Outcome, Queries, Reply


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with closing(started()) as made:
        yield made


def answer_watches(cluster: FakeCluster, how: str | Reply) -> None:
    cluster.behaviour = lambda node, request, batch: how if is_watch(request) else SERVE


def is_watch(request: Any) -> bool:
    return isinstance(request, Queries) and request.machine == QUERY_WATCHES


@pytest.mark.medium
def test_wait_may_take_longer_than_a_call(cluster: FakeCluster) -> None:
    answer_watches(cluster, SWALLOW)
    with Client(cluster.config, timeout_s=20) as client:
        watch, connection = client.watch_query("board", b"x"), client._caller.connection
        with pytest.raises(TimeoutError):
            watch.until(lambda answer: setattr(connection, "timeout_s", 0.1), timeout_s=0.8)
    assert [is_watch(each.request) for each in cluster.of(Queries) if each.node == cluster.leader][-2:] == [False, True]
    assert sum(is_watch(each.request) for each in cluster.seen) == 1


def test_answer_that_has_changed_back_is_not_given_again(cluster: FakeCluster) -> None:
    answer_watches(cluster, Reply(0, Outcome.DONE, [bytes([Answer.DONE])]))
    with ThreadPoolExecutor(1) as pool, Client(cluster.config, timeout_s=20) as client:
        answers = pool.submit(list, client.watch_query("board", b"x"))
        cluster.wait_for(lambda: sum(is_watch(each.request) for each in cluster.seen) > 2)
    assert answers.result() == [b""]


def test_loop_fails_when_its_cluster_is_replaced(cluster: FakeCluster) -> None:
    with ThreadPoolExecutor(1) as pool, Client(cluster.config, timeout_s=20) as client:
        answers = iter(client.watch_query("board", b"x"))
        assert next(answers) == b""
        cluster.leader = None
        for name, node in cluster.nodes.items():
            node.codec = Masked(node.codec, Codec(7, name, 1))
        with pytest.raises(ClusterReplaced):
            pool.submit(next, answers).result(20)
