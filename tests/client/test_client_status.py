"""One request to many nodes."""

import time

import pytest

from tests.client.fake_cluster import FakeCluster
from tests.support.awaiting import ANSWER_S
from zraft.client.transport.status import ask_nodes
from zraft.wire import requests


@pytest.mark.medium
def test_survey_returns_none_for_silent_nodes(cluster: FakeCluster) -> None:
    cluster.start("n1", "n3")
    answers = ask_nodes(cluster.config, requests.Hello, timeout_s=ANSWER_S)
    assert list(answers) == ["n1", "n2", "n3"]
    assert answers["n2"] is None
    assert [answers[name].result["node"] for name in ("n1", "n3")] == ["n1", "n3"]  # type: ignore[union-attr]


def test_survey_ends_when_all_nodes_have_answered(cluster: FakeCluster) -> None:
    cluster.start()
    started = time.monotonic()
    answers = ask_nodes(cluster.config, requests.Hello, nodes=["n2", "n1"], timeout_s=30)
    assert time.monotonic() - started < 10
    assert list(answers) == ["n2", "n1"]
    assert None not in answers.values()


@pytest.mark.medium
def test_survey_ends_at_its_timeout(cluster: FakeCluster) -> None:
    cluster.start()
    cluster.nodes["n2"].hold = True
    started = time.monotonic()
    answers = ask_nodes(cluster.config, requests.Hello, timeout_s=ANSWER_S)
    assert ANSWER_S <= time.monotonic() - started < 10 * ANSWER_S
    assert [name for name, answer in answers.items() if answer is None] == ["n2"]
