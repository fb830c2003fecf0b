"""The catalog in its older form, with the requests that clients of the older service send."""

import itertools
from typing import Any

import pytest

from tests.gateway.gateway_rig import Answer, Gateway
from tests.gateway.topics_rig import no_topics_left

__all__ = ["no_topics_left"]
pytestmark = pytest.mark.processes
numbers = itertools.count(1_000)


def answered(answer: Answer, code: int = 200) -> Any:
    assert answer.code == code, answer
    return answer.json


def broker(gateway: Gateway, **fields: Any) -> tuple[int, str]:
    """Register a broker with a new number; return its number and uuid."""
    body = {"brokerId": next(numbers), "brokerHost": "127.0.0.1", "brokerPort": 8005} | fields
    return int(body["brokerId"]), answered(gateway.post("/register_broker/", body))


def topic(gateway: Gateway) -> str:
    return str(answered(gateway.post("/register_topic/", {"name": f"topic {next(numbers)}"})))


@pytest.mark.parametrize("path", ["/register_broker/", "/register_broker"])
def test_repeated_registration_returns_same_uuid(gateway: Gateway, path: str) -> None:
    """Both paths take the body, without a redirect."""
    number, uuid = broker(gateway)
    again = {"brokerId": str(number), "brokerHost": "other", "brokerPort": "1", "securityProtocol": "", "rackId": ""}
    assert answered(gateway.post(path, again)) == uuid
    assert answered(gateway.get(f"/get_broker/{number}"))["brokerHost"] == "127.0.0.1"


def test_broker_is_found_in_all_ways(gateway: Gateway) -> None:
    number, uuid = broker(gateway, brokerPort="8005", rackId="r 1")
    record = {
        "brokerId": number, "brokerHost": "127.0.0.1", "brokerPort": 8005, "securityProtocol": "PLAINTEXT",
        "rackId": "r 1", "brokerStatus": "ALIVE", "epoch": 0, "internal_uuid": uuid,
    }  # fmt: skip
    for path in (
        f"/get_broker/{number}",
        f"/get_broker/{number}/",
        f"/get_broker/{uuid}",
        f"/get_broker/?broker_id={number}",
    ):
        assert answered(gateway.get(path)) == record, path
    assert record in answered(gateway.get("/get_broker/"))
    assert answered(gateway.get("/get_broker")) == answered(gateway.get("/get_broker/"))


def test_broker_change_keeps_what_is_empty(gateway: Gateway) -> None:
    number, _ = broker(gateway, securityProtocol="SSL", rackId="r1")
    change = {"brokerId": number, "brokerHost": "h", "brokerPort": "9", "securityProtocol": "", "brokerStatus": "INIT"}
    assert answered(gateway.post("/register_broker_change/", change)) == "Changes Updated Successfully"
    after = answered(gateway.get(f"/get_broker/{number}"))
    assert (after["brokerHost"], after["brokerPort"], after["securityProtocol"]) == ("h", 9, "SSL")
    assert (after["brokerStatus"], after["rackId"], after["epoch"]) == ("INIT", "r1", 1)


def test_deleted_broker_is_returned(gateway: Gateway) -> None:
    number, uuid = broker(gateway)
    assert answered(gateway.ask("DELETE", f"/delete_broker/{number}"))["internal_uuid"] == uuid
    assert answered(gateway.get(f"/get_broker/{number}"), 404) == "Broker Not Found"


@pytest.mark.parametrize(
    ("method", "path", "body", "text"),
    [
        ("GET", "/get_broker/999999", None, "Broker Not Found"),
        ("DELETE", "/delete_broker/999999", None, "Broker Not Found"),
        ("POST", "/register_broker_change/", {"brokerId": 999_999, "brokerHost": "h"}, "Broker Not Found"),
        ("GET", "/get_topic/nowhere", None, "Topic Not Found"),
        ("DELETE", "/delete_topic/nowhere", None, "Topic Not Found"),
        ("GET", "/get_partition/999999", None, "Partition Not Found"),
        ("DELETE", "/delete_partition/999999", None, "Partition Not Found"),
        ("DELETE", "/delete_producer/999999", None, "Producer Not Found"),
        ("DELETE", "/delete_producer/0?brokerId=999999", None, "Producer Not Found"),
        ("POST", "/register_producer/", {"brokerId": "999999", "producerId": 0}, "Broker Not Recognised"),
        ("POST", "/get_producer/", {"brokerId": "999999", "producerId": 0}, "Producer Not Found"),
    ],
)
def test_missing_record_is_answered_as_text(gateway: Gateway, method: str, path: str, body: Any, text: str) -> None:
    assert answered(gateway.ask(method, path, body), 404) == text


@pytest.mark.parametrize(
    "name",
    [
        "Topic Name -1",
        "a/b/",
        "Größe & <b>",
        "..",
        "plain",
        "sent--plain",
        "sent--a_20b",
        "01234567-89ab-cdef-0123-456789abcdef",
    ],
)
def test_topic_is_shown_with_the_name_that_was_sent(gateway: Gateway, name: str) -> None:
    uuid = answered(gateway.post("/register_topic/", {"name": name}))
    assert answered(gateway.post("/register_topic/", {"name": name})) == uuid
    record = {"name": name, "topicUUID": uuid}
    assert record in answered(gateway.get("/get_topic/"))
    quoted = "".join(f"%{byte:02X}" for byte in name.encode())
    for path in (f"/get_topic/{quoted}/", f"/get_topic/?topic_name={quoted}", f"/get_topic/{uuid}"):
        assert answered(gateway.get(path)) == record, path
    assert answered(gateway.ask("DELETE", f"/delete_topic/{quoted}/")) == record


def test_too_long_topic_name_is_refused_clearly(gateway: Gateway) -> None:
    """Other characters than letters and digits take the room of several."""
    assert "at most 249" in answered(gateway.post("/register_topic/", {"name": 250 * "a"}), 422)["message"]
    assert "is too long" in answered(gateway.post("/register_topic/", {"name": 125 * "é"}), 400)["message"]


def test_other_methods_are_refused_with_the_allowed_ones(gateway: Gateway) -> None:
    answer = gateway.ask("PUT", "/get_producer/", {})
    assert (answer.code, answer.headers["allow"]) == (405, "GET, POST")
    assert answer.json == {"message": "only GET and POST are possible here"}


def test_partition_is_taken_without_replicas_and_leader(gateway: Gateway) -> None:
    uuid, number = topic(gateway), next(numbers)
    body = {
        "partitionId": number, "topicUUID": uuid, "replicas": [], "ISR": [], "removingReplicas": [],
        "addingReplicas": [], "leader": "", "partitionEpoch": 0,
    }  # fmt: skip
    assert [answered(gateway.post("/register_partition/", body)) for _ in range(2)] == [uuid, uuid]
    assert answered(gateway.get(f"/get_partition/{number}")) == body
    assert answered(gateway.ask("DELETE", f"/delete_partition/{number}")) == body


def test_partition_names_brokers_in_all_ways(gateway: Gateway) -> None:
    (first, uuid), (second, _), (third, _) = [broker(gateway) for _ in range(3)]
    number = next(numbers)
    body = {"partitionId": number, "topicUUID": topic(gateway), "replicas": [uuid, str(second), third], "leader": uuid}
    answered(gateway.post("/register_partition/", body))
    found = answered(gateway.get(f"/get_partition/{number}"))
    assert (found["replicas"], found["leader"]) == ([str(first), str(second), str(third)], str(first))
    assert found["ISR"] == [first, second, third]


@pytest.mark.parametrize("fields", [{}, {"topicUUID": ""}])
def test_partition_without_topic_is_refused_clearly(gateway: Gateway, fields: dict[str, str]) -> None:
    answer = answered(gateway.post("/register_partition/", {"partitionId": 0} | fields), 400)
    assert answer["message"].startswith("topicUUID is empty; register the topic at /register_topic/")


def test_partition_of_several_topics_needs_topic(gateway: Gateway) -> None:
    """In the older service the number alone named a partition."""
    number, topics = next(numbers), [topic(gateway), topic(gateway)]
    for uuid in topics:
        answered(gateway.post("/register_partition/", {"partitionId": number, "topicUUID": uuid}))
    refused = answered(gateway.ask("DELETE", f"/delete_partition/{number}"), 409)
    names = [answered(gateway.get(f"/get_topic/{uuid}"))["name"] for uuid in topics]
    assert refused["message"].startswith("2 topics have a partition")
    assert refused["message"].endswith(" or ".join(sorted(names)))
    deleted = answered(gateway.ask("DELETE", f"/delete_partition/{number}?topicUUID={topics[0]}"))
    assert deleted["topicUUID"] == topics[0]
    assert answered(gateway.get(f"/get_partition/{number}"))["topicUUID"] == topics[1]


def test_producer_names_broker_in_all_ways(gateway: Gateway) -> None:
    number, uuid = broker(gateway)
    for name in (number, str(number), uuid):
        body = {"brokerId": name, "producerId": 0, "brokerEpoch": 0}
        assert answered(gateway.post("/register_producer/", body)) == "Producer Registered Successfully"
    record = {"brokerId": uuid, "brokerEpoch": 0, "producerId": 0}
    assert answered(gateway.get("/get_producer/")).count(record) == 1
    for search in ({"brokerId": uuid, "producerId": 0}, {"brokerId": uuid, "partitionId": 0}):
        assert answered(gateway.post("/get_producer/", search)) == record
    refused = answered(gateway.ask("DELETE", f"/delete_broker/{number}"), 400)
    assert "1 producer refers to it" in refused["message"]


def test_broker_can_be_deleted_after_its_producer(gateway: Gateway) -> None:
    """Several brokers can have a producer with the same number. Broker 0 is a broker too."""
    (first, first_uuid), (second, second_uuid), (third, _) = (
        broker(gateway, brokerId=0),
        broker(gateway),
        broker(gateway),
    )
    producer = next(numbers)
    for number in (first, second, third):
        answered(gateway.post("/register_producer/", {"brokerId": number, "producerId": producer}))
    path = f"/delete_producer/{producer}"
    deleted = answered(gateway.ask("DELETE", f"{path}?brokerId={first}"))
    assert deleted == {"brokerId": first_uuid, "brokerEpoch": 0, "producerId": producer}
    assert answered(gateway.ask("DELETE", path), 409)["message"].startswith("2 brokers have a producer")
    assert answered(gateway.ask("DELETE", f"{path}/?brokerId={second_uuid}"))["brokerId"] == second_uuid
    answered(gateway.ask("DELETE", f"/delete_broker/{third}"), 400)
    answered(gateway.ask("DELETE", path))
    for number in (first, second, third):
        answered(gateway.ask("DELETE", f"/delete_broker/{number}"))


@pytest.mark.parametrize(("stored", "name"), [("port", "port"), ("sent--a_20host", "a host"), (80 * "n", 80 * "n")])
def test_refusal_calls_a_topic_by_its_name(gateway: Gateway, stored: str, name: str) -> None:
    uuid = gateway.clusters.run("catalog", "topic", "register", "--name", stored).stdout.strip()
    answered(gateway.post("/register_partition/", {"partitionId": next(numbers), "topicUUID": uuid}))
    for key in (uuid, name.replace(" ", "%20")):
        refused = answered(gateway.ask("DELETE", f"/delete_topic/{key}"), 400)
        assert refused["message"].startswith(f"topic {name}: 1 partition refers to it")
    refused = answered(gateway.post("/register_topic/", {"name": uuid}), 400)
    assert refused["message"].startswith(f"topic {name} has this uuid")


def test_client_gets_all_records_but_producers(gateway: Gateway) -> None:
    _, uuid = broker(gateway)
    found = answered(gateway.get("/metadata_fetch_client/"))
    names = {"RegisterBrokerRecords", "TopicRecord", "PartitionRecord", "RegistrationChangeBrokerRecord"}
    assert found.keys() == names
    assert uuid in [each["internal_uuid"] for each in found["RegisterBrokerRecords"]["records"]]
    assert len(found["TopicRecord"]["timestamp"]) == len("2026-01-31 12:00:00")


@pytest.mark.parametrize("key", ["timestamp", "revision"])
def test_fetch_returns_what_changed_since(gateway: Gateway, key: str) -> None:
    gone, _ = broker(gateway)
    whole = answered(gateway.post("/metadata_fetch/"))
    assert whole["complete"]
    known = {"timestamp": whole["TopicRecord"]["timestamp"], "revision": whole["revision"]}
    new, _ = broker(gateway)
    answered(gateway.ask("DELETE", f"/delete_broker/{gone}"))
    found = answered(gateway.post("/metadata_fetch/", {key: known[key]}))
    brokers = found["RegisterBrokerRecords"]
    numbers = [each["brokerId"] for each in brokers["records"]]
    assert numbers[-1] == new
    if found["complete"]:  # Nothing is older than that second, so this is everything.
        assert key == "timestamp" and gone not in numbers
        return
    assert [each["brokerId"] for each in brokers["deleted"]][-1] == gone
    assert found["revision"] == whole["revision"] + 2
    assert key == "timestamp" or len(numbers) == 1


@pytest.mark.parametrize("since", ["2999-01-01 00:00:00", 30_000_000_000, "30000000000"])
def test_fetch_since_later_time_returns_nothing(gateway: Gateway, since: Any) -> None:
    broker(gateway)
    for body in (since, {"timestamp": since}):
        found = answered(gateway.post("/metadata_fetch/", body))
        assert not found["complete"]
        assert not any(section["records"] for section in found.values() if isinstance(section, dict))


@pytest.mark.parametrize(
    ("path", "body", "field"),
    [
        ("/metadata_fetch/", {"since": 3}, "since"),
        ("/metadata_fetch/", {"revision": -1}, "revision"),
        ("/metadata_fetch/", {"timestamp": [1]}, "timestamp"),
        ("/metadata_fetch/", -5, "timestamp"),
        ("/get_producer/", {"brokerId": [1], "producerId": 1}, "brokerId"),
    ],
)
def test_mistake_in_a_union_is_reported_once_under_its_field(
    gateway: Gateway, path: str, body: Any, field: str
) -> None:
    assert [each["loc"] for each in answered(gateway.post(path, body), 422)["detail"]] == [["body", field]]


@pytest.mark.parametrize("since", ["soon", "nan", -5, {"revision": -1}, [1]])
def test_fetch_since_impossible_time_is_refused(gateway: Gateway, since: Any) -> None:
    assert gateway.post("/metadata_fetch/", since).code in (400, 422)


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ({}, "brokerId: "),
        ({"brokerId": "five", "brokerHost": "h", "brokerPort": 1}, "brokerId: "),
        ({"brokerId": True, "brokerHost": "h", "brokerPort": 1}, "brokerId: "),
        ({"brokerId": 5, "brokerHost": "h", "brokerPort": "70000"}, "brokerPort: "),
        ("{", ""),
    ],
)
def test_invalid_body_is_refused_with_reason(gateway: Gateway, body: Any, reason: str) -> None:
    answer = answered(gateway.post("/register_broker/", body, Content_Type="application/json"), 422)
    assert reason in answer["message"]
    assert answer["detail"]


@pytest.mark.parametrize(
    ("path", "body"),
    [
        ("/register_broker/", '{"brokerId": 5, "brokerHost": "\\ud800", "brokerPort": 1}'),
        ("/register_topic/", '{"name": "\\ud800"}'),
        ("/register_partition/", '{"partitionId": 0, "topicUUID": "\\ud800"}'),
        ("/register_producer/", '{"brokerId": "\\ud800", "producerId": 0}'),
        ("/metadata_fetch/", '"\\ud800"'),
    ],
)
def test_half_a_character_is_refused(gateway: Gateway, path: str, body: str) -> None:
    """JSON can contain half of a surrogate pair, and UTF-8 cannot."""
    assert gateway.post(path, body, Content_Type="application/json").code in (400, 422)


def test_rule_of_the_catalog_is_told(gateway: Gateway) -> None:
    body = {"brokerId": next(numbers), "brokerHost": "two words", "brokerPort": 1}
    assert "brokerHost must be" in answered(gateway.post("/register_broker/", body), 400)["message"]


def test_topic_has_one_name_for_gateway_and_shell(gateway: Gateway) -> None:
    """A topic that version 0.2.0 has stored under an encoded name is still found."""
    for stored, sent in (("in the shell", "in the shell"), ("sent--of_20old", "of old")):
        uuid = gateway.clusters.run("catalog", "topic", "register", "--name", stored).stdout.strip()
        assert answered(gateway.post("/register_topic/", {"name": sent})) == uuid
        assert answered(gateway.get(f"/get_topic/{sent.replace(' ', '%20')}")) == {"name": sent, "topicUUID": uuid}


@pytest.mark.parametrize(("end", "sent"), [("/", "%2F"), ("/", "%2f/"), ("/", "//"), ("\n", "%0A"), ("\nb", "%0Ab/")])
def test_name_is_not_taken_for_its_beginning(gateway: Gateway, end: str, sent: str) -> None:
    for name in ("orders", f"orders{end}"):
        answered(gateway.post("/register_topic/", {"name": name}))
    assert answered(gateway.get(f"/get_topic/orders{sent}"))["name"] == f"orders{end}"
    assert answered(gateway.ask("DELETE", f"/delete_topic/orders{sent}"))["name"] == f"orders{end}"
    answered(gateway.ask("DELETE", f"/delete_topic/orders{sent}"), 404)
    assert answered(gateway.get("/get_topic/orders/"))["name"] == "orders"


def test_address_with_a_part_that_would_be_lost_is_refused(gateway: Gateway) -> None:
    number, _ = broker(gateway)
    answered(gateway.post("/register_topic/", {"name": "\ufffd"}))
    answered(gateway.ask("DELETE", "/delete_topic/%FF"), 400)
    answered(gateway.get("/get_topic/?topic_name=%FF"), 400)
    answered(gateway.ask("DELETE", f"/delete_broker/{number}%2F"), 404)
    refused = answered(gateway.ask("DELETE", "/delete_partition/0?topic=orders"), 422)
    assert refused["message"] == "topic: unknown field; this request has topicUUID"


def test_uuid_of_a_topic_is_refused_as_a_name(gateway: Gateway) -> None:
    answered(gateway.post("/register_topic/", {"name": topic(gateway).upper()}), 400)


@pytest.mark.parametrize(
    ("path", "body", "names"),
    [
        ("/register_broker_change/", {"brokerId": 1, "port": 9999}, ["port: unknown", "brokerPort"]),
        ("/register_broker/", {"brokerId": 1, "brokerHost": "h", "brokerPort": 1, "rackID": "r"}, ["rackID", "rackId"]),
        ("/metadata_fetch/", {"since": 3}, ["since: unknown", "revision"]),
        ("/register_topic/", {"name": "a", "\ud800": 1}, ["?: unknown"]),
        (
            "/register_broker_change/",
            {"brokerId": 1},
            ["brokerHost, brokerPort, securityProtocol, rackId, brokerStatus"],
        ),
        ("/register_broker_change/", {"brokerId": 1, "rackId": "\n"}, ["a rackId has"]),
        ("/register_producer/", {"brokerId": 1 << 63, "producerId": 0}, ["brokerId: "]),
        ("/register_partition/", {"partitionId": 0, "topicUUID": "host", "ISR": [1, 1]}, ["ISR names"]),
        (
            "/register_partition/",
            {"partitionId": 0, "topicUUID": "host", "addingReplicas": [-1]},
            ["addingReplicas.0: must be from 0 to"],
        ),
        ("/register_partition/", {"partitionId": 0, "topicUUID": "host"}, ["topic host: no such topic"]),
    ],
)
def test_refusal_spells_fields_as_the_api_does(gateway: Gateway, path: str, body: Any, names: list[str]) -> None:
    answer = gateway.post(path, body)
    assert answer.code in (400, 422)
    assert all(name in answer.json["message"] for name in names), answer.json


def test_each_answer_can_be_sent_back(gateway: Gateway) -> None:
    number, _ = broker(gateway)
    uuid = topic(gateway)
    answered(gateway.post("/register_partition/", {"partitionId": number, "topicUUID": uuid}))
    answered(gateway.post("/register_producer/", {"brokerId": number, "producerId": 0}))
    whole = answered(gateway.post("/metadata_fetch/"))
    for body, paths in (
        (whole["RegisterBrokerRecords"]["records"][-1], ["/register_broker/", "/register_broker_change/"]),
        (whole["TopicRecord"]["records"][-1], ["/register_topic/"]),
        (whole["PartitionRecord"]["records"][-1], ["/register_partition/"]),
        (whole["ProducerIdsRecord"]["records"][-1], ["/register_producer/", "/get_producer/"]),
        (whole, ["/metadata_fetch/"]),
        (whole["TopicRecord"], ["/metadata_fetch/"]),
    ):
        for path in paths:
            answered(gateway.post(path, body))
    answered(gateway.ask("DELETE", f"/delete_partition/{number}"))
