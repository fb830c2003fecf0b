"""Leaves no topics behind, because all tests share one cluster."""

from collections.abc import Iterator

import pytest

from tests.gateway.gateway_rig import Gateway


@pytest.fixture(scope="module", autouse=True)
def no_topics_left(gateway: Gateway) -> Iterator[None]:
    """Delete all partitions and topics after the tests of a module."""
    yield
    for partition in gateway.get("/get_partition/").json:
        path = f"/delete_partition/{partition['partitionId']}?topicUUID={partition['topicUUID']}"
        assert gateway.ask("DELETE", path).code == 200
    for topic in gateway.get("/get_topic/").json:
        assert gateway.ask("DELETE", f"/delete_topic/{topic['topicUUID']}").code == 200
