"""While its leader is silent, a client asks the other nodes who leads."""

import time
from contextlib import closing
from unittest.mock import Mock

import msgspec
import pytest

from tests.client.fake_cluster import WAIT_S, FakeCluster
from zraft import Client
from zraft.client.transport import event_loop
from zraft.wire.requests import Commands, Header, Hello


@pytest.fixture
def silent(monkeypatch):
    """Give a cluster and a put that waits at n1, the leader of term 5. The client's patience never ends."""
    monkeypatch.setattr(event_loop, "PROBE_AFTER", 0.0001)
    monkeypatch.setattr(event_loop, "PROBE_EVERY", 0.0)
    with closing(FakeCluster(patience_ms=600_000)) as cluster:
        execute = cluster.execute
        cluster.execute = lambda *given: msgspec.structs.replace(execute(*given), header=Header(1, 5))
        cluster.start()
        with Client(cluster.config, timeout_s=600) as client:
            client.kv.put("first", "")
            cluster.nodes["n1"].hold = True
            cluster.seen.clear()
            yield cluster, client.kv.submit_put("second", "")


def test_request_moves_as_soon_as_a_node_names_a_new_leader(silent):
    cluster, put = silent
    cluster.leader, cluster.views = "n3", {"n2": ("n3", 6)}
    assert put.result(WAIT_S) and [each.node for each in cluster.of(Commands)] == ["n3"]


@pytest.mark.medium
@pytest.mark.parametrize("view", [("n1", 5), ("n1", 7), ("n2", 4), ("n2", 0), (None, 9)])
def test_slow_request_is_sent_once_and_probes_are_bounded(silent, view):
    (cluster, put), began = silent, time.monotonic()
    cluster.views, before = {"n2": view, "n3": view}, len(cluster.of(Hello))
    cluster.wait_for(lambda: len(cluster.of(Hello)) >= before + 10)
    assert time.monotonic() - began > 0.1
    cluster.serve()
    assert put.result(WAIT_S) and [each.node for each in cluster.of(Commands)] == ["n1"]


def test_probes_ask_the_other_nodes_in_turn():
    """One of them may be cut off with the old leader. Here each answers before the next probe."""
    loop = Mock(_links=dict.fromkeys(("n1", "n2", "n3")), _asked_for_nodes={}, _probes=0, _patience_s=1.0)
    loop._session.oldest_attempt.return_value = (0.0, "n1")
    for now in (1.0, 2.0):
        event_loop.EventLoop._probe(loop, now)
    assert {call.args[0] for call in loop._ask_for_nodes.call_args_list} == {"n2", "n3"}
