"""A gateway asks for statuses over connections that last, and waits longer for a node that has just answered."""

import contextvars
import time
from threading import Event

import pytest

from tests.client.fake_cluster import FakeNode
from zraft.client.transport import kept_channels
from zraft.client.transport.kept_channels import Kept
from zraft.client.transport.status import ask_nodes
from zraft.wire.requests import Hello


@pytest.fixture
def ask(cluster):
    """Return the nodes that answer a question."""
    kept, context = Kept(), contextvars.copy_context()
    context.run(kept.use)
    cluster.start()
    yield lambda: {
        node for node, reply in context.run(ask_nodes, cluster.config, Hello, timeout_s=0.1).items() if reply
    }
    kept.close()


def test_questions_share_one_connection_to_each_node(cluster, ask, monkeypatch):
    take, senders = FakeNode.take, set()
    monkeypatch.setattr(FakeNode, "take", lambda node, *given: (senders.add((node.name, given[1])), take(node, *given)))
    assert [ask() for _ in range(5)] == [{"n1", "n2", "n3"}] * 5 and len(senders) == 3


@pytest.mark.long
def test_slow_node_is_awaited_and_a_silent_one_only_once(cluster, ask, monkeypatch):
    monkeypatch.setattr(kept_channels, "PATIENCE_S", 2.4)
    take = FakeNode.take
    with monkeypatch.context() as slow:
        slow.setattr(FakeNode, "take", lambda node, *given: Event().wait(1.0) or take(node, *given))
        assert ask() == {"n1", "n2", "n3"}
    cluster.stop("n3")
    assert ask() == {"n1", "n2"}
    began = time.monotonic()
    assert "n3" not in ask() and time.monotonic() - began < 2.4
    cluster.start("n3")
    assert any("n3" in ask() for _ in range(50))
