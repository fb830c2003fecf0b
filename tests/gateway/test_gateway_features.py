"""Features of older systems that need HTTP: one test per feature, with the requests of their documentation."""

from typing import Any

import pytest

from tests.gateway.gateway_rig import Gateway
from tests.gateway.topics_rig import no_topics_left

__all__ = ["no_topics_left"]
pytestmark = pytest.mark.processes
BROKER = {"brokerId": 5, "brokerHost": "127.0.0.1", "brokerPort": 8005, "securityProtocol": "", "rackId": ""}


def answered(gateway: Gateway, method: str, path: str, body: Any = None) -> Any:
    answer = gateway.ask(method, path, body)
    assert answer.code == 200, answer
    return answer.json


# -- consensus services with a monitor ---------------------------------------------------------------------------------


def test_status_of_each_node(gateway: Gateway) -> None:
    answer = answered(gateway, "GET", "/api/v1/raft/")
    assert answer["apiVersion"] == "1.0"
    assert answer["data"].keys() == {"app_name", "id", "state", "term"}


def test_errors_in_one_envelope(gateway: Gateway) -> None:
    answer = gateway.ask("PUT", "/api/v1/raft/")
    assert answer.code == 405
    assert answer.json.keys() == {"error", "apiVersion"}
    assert {"code", "message", "details", "sender", "term", "id"} <= answer.json["error"].keys()


def test_openapi_and_documentation_page(gateway: Gateway) -> None:
    assert "/api/v1/raft/" in answered(gateway, "GET", "/openapi.json")["paths"]
    assert gateway.get("/docs").headers["content-type"].startswith("text/html")


def test_environment_configuration(gateway: Gateway) -> None:
    """The names are those of the older systems, with the prefix ZRAFT_."""
    other = Gateway(gateway.clusters, ZRAFT_FASTAPI_TITLE="Consensus Cluster Service", ZRAFT_API_PREFIX="/service")
    try:
        assert answered(other, "GET", "/openapi.json")["info"]["title"] == "Consensus Cluster Service"
        assert answered(other, "GET", "/service/v1/raft/")["data"]["state"] == "LEADER"
    finally:
        assert other.end() == 0


# -- a cluster metadata service ----------------------------------------------------------------------------------------


def test_broker(gateway: Gateway) -> None:
    uuid = answered(gateway, "POST", "/register_broker/", BROKER)
    assert answered(gateway, "POST", "/register_broker/", BROKER) == uuid
    assert uuid in [each["internal_uuid"] for each in answered(gateway, "GET", "/get_broker/")]
    change = BROKER | {"brokerPort": "8005", "brokerStatus": "INIT"}
    before = answered(gateway, "GET", "/get_broker/5")
    assert answered(gateway, "POST", "/register_broker_change/", change) == "Changes Updated Successfully"
    assert answered(gateway, "GET", "/get_broker/5") == before | {"brokerStatus": "INIT", "epoch": before["epoch"] + 1}


def test_topic(gateway: Gateway) -> None:
    uuid = answered(gateway, "POST", "/register_topic/", {"name": "Topic Name -1"})
    assert answered(gateway, "POST", "/register_topic/", {"name": "Topic Name -1"}) == uuid
    record = {"name": "Topic Name -1", "topicUUID": uuid}
    assert answered(gateway, "GET", "/get_topic/Topic%20Name%20-1") == record
    assert record in answered(gateway, "GET", "/get_topic/")
    assert answered(gateway, "DELETE", "/delete_topic/Topic%20Name%20-1") == record


def test_partition(gateway: Gateway) -> None:
    """The documentation leaves the uuid of the topic empty; the answer says where it comes from."""
    lists: dict[str, Any] = {"replicas": [], "ISR": [], "removingReplicas": [], "addingReplicas": []}
    partition = {"partitionId": 0, "topicUUID": "", **lists, "leader": "", "partitionEpoch": 0}
    refused = gateway.post("/register_partition/", partition)
    assert (refused.code, "register the topic" in refused.json["message"]) == (400, True)
    partition["topicUUID"] = answered(gateway, "POST", "/register_topic/", {"name": "orders"})
    for _ in range(2):
        assert answered(gateway, "POST", "/register_partition/", partition) == partition["topicUUID"]
    assert answered(gateway, "GET", "/get_partition/0") == partition
    assert partition in answered(gateway, "GET", "/get_partition/")
    assert answered(gateway, "DELETE", "/delete_partition/0") == partition


def test_producer(gateway: Gateway) -> None:
    uuid = answered(gateway, "POST", "/register_broker/", BROKER)
    producer = {"brokerId": "5", "producerId": 0, "brokerEpoch": 0}
    assert answered(gateway, "POST", "/register_producer/", producer) == "Producer Registered Successfully"
    found = answered(gateway, "POST", "/get_producer/", {"partitionId": 0, "brokerId": uuid})
    assert found == producer | {"brokerId": uuid, "brokerEpoch": found["brokerEpoch"]}
    assert found in answered(gateway, "GET", "/get_producer/")


def test_fetch_of_everything_and_of_changes(gateway: Gateway) -> None:
    """The older service never finished the second."""
    answered(gateway, "POST", "/register_broker/", BROKER)
    whole = answered(gateway, "GET", "/metadata_fetch_client/")
    assert 5 in [each["brokerId"] for each in whole["RegisterBrokerRecords"]["records"]]
    offset = {"timestamp": whole["RegisterBrokerRecords"]["timestamp"]}
    uuid = answered(gateway, "POST", "/register_broker/", BROKER | {"brokerId": 6})
    changes = answered(gateway, "POST", "/metadata_fetch/", offset)
    assert uuid in [each["internal_uuid"] for each in changes["RegisterBrokerRecords"]["records"]]
    assert answered(gateway, "DELETE", "/delete_broker/6")["internal_uuid"] == uuid


# -- an escort simulation with a proxy ---------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "path",
    ["/status", "/nodes", "/nodes/full", "/nodes/position", "/nodes/move?x=1&y=0", "/elections", "/leaders", "/logs"],
)
def test_proxy_that_finds_the_leader(gateway: Gateway, path: str) -> None:
    answer = answered(gateway, "GET", path)
    assert answer["status"] == "OK"
    assert answer["data"]
    assert answer["message"]
