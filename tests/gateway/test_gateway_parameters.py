"""What the REST APIs say to a request that is wrong, before they ask the cluster."""

import json
import re
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from fastapi import FastAPI

from tests.gateway.asgi import ask
from zraft.gateway.access import Right, User
from zraft.gateway.rest import catalog, escort, raft

IDS = "must be from 0 to 2147483647"
PORTS = "brokerPort: must be from 1 to 65535"
DISTANCES = "must be from -1000000 to 1000000"


@pytest.fixture(scope="module")
def app():
    made = FastAPI()
    made.include_router(catalog.router)
    made.include_router(escort.router)
    made.include_router(raft.router, prefix="/raft")
    made.state.settings = SimpleNamespace(timeout_s=5.0, variables=SimpleNamespace(service="zraft"))
    made.state.backend = SimpleNamespace(statuses=AsyncMock(return_value={}), node="n1")
    return made


def refusal(app, method, path, body=b"", content_type="application/json"):
    sent = body if isinstance(body, bytes) else json.dumps(body).encode()
    answer = ask(app, method, path, {"Content-Type": content_type}, [sent], user=User(Right.WRITE))
    found = json.loads(answer.body)
    return answer.code, found.get("error", found)["message"]


def test_every_operation_refuses_an_unknown_parameter(app):
    operations = [(method, path) for path, methods in app.openapi()["paths"].items() for method in methods]
    assert {("get", "/nodes/move"), ("post", "/nodes/move"), ("get", "/raft/")} < set(operations)
    for method, path in operations:
        code, message = refusal(app, method.upper(), re.sub(r"{.*}", "1", path) + "?Y=5")
        assert code == (400 if path == "/raft/" else 422) and message.startswith("Y: unknown field"), path


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("GET", "/nodes/move?x=1&Y=5", (422, "Y: unknown field; this request has x, y")),
        ("POST", "/nodes/move?x=1&x=5", (422, "x: is given more than once")),
        ("DELETE", "/delete_partition/0?topicUUID=a&topicUUID=b", (422, "topicUUID: is given more than once")),
        ("PUT", "/nodes/move?x=1", (405, "only GET and POST are possible here")),
        ("GET", "/raft/other?x=1", (404, "there is nothing under this path; /docs lists all operations")),
    ],
)
def test_query_is_refused_for_the_best_reason(app, method, path, expected):
    assert refusal(app, method, path) == expected


def test_move_refuses_a_distance_in_the_body(app):
    code, message = refusal(app, "POST", "/nodes/move?x=1", {"y": 5})
    assert code == 400 and message.startswith("the body would be ignored")
    assert refusal(app, "POST", "/nodes/move", {})[1].startswith("x and y are missing")


@pytest.mark.parametrize("path", ["/register_topic/", "/get_producer", "/metadata_fetch/"])
@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (b'{"name" 1}', (422, "the body is not valid JSON at character 9: Expecting ':' delimiter")),
        (b'{"name": "a', (422, "the body is not valid JSON at character 10: Unterminated string")),
        (b'{"name": "\xff"}', (400, "the body is not valid JSON, because it is not in UTF-8")),
    ],
)
def test_broken_json_gets_a_sentence(app, path, body, expected):
    assert refusal(app, "POST", path, body) == expected


@pytest.mark.parametrize(
    ("body", "content_type"),
    [(b"", "application/json"), ([], "application/json"), ({"name": "a"}, "application/x-www-form-urlencoded")],
)
def test_body_that_is_no_json_object_gets_a_sentence(app, body, content_type):
    expected = "the body must be a JSON object, sent with the header Content-Type: application/json"
    assert refusal(app, "POST", "/register_topic/", body, content_type) == (422, expected)


@pytest.mark.parametrize(
    ("method", "path", "body", "expected"),
    [
        ("GET", "/nodes/move?x=1000000.5&y=-1000000", b"", f"x: {DISTANCES}"),
        ("GET", "/nodes/move?x=1000000&y=nan", b"", f"y: {DISTANCES}"),
        ("GET", "/logs?last=501", b"", "last: must be from 1 to 500"),
        ("GET", "/leaders?term=0", b"", f"term: must be from 1 to {2**63 - 1}"),
        ("GET", "/get_partition/-1", b"", f"partition_id: {IDS}"),
        ("GET", f"/get_broker/?broker_id={10**30}", b"", f"broker_id: {IDS}"),
        ("DELETE", "/delete_producer/1?brokerId=-1", b"", f"brokerId: {IDS}"),
        ("DELETE", f"/delete_producer/{2**63}", b"", f"producer_id: must be from 0 to {2**63 - 1}"),
        ("POST", "/register_broker/", {"brokerId": 0, "brokerHost": "h", "brokerPort": 0}, PORTS),
        ("POST", "/register_broker_change/", {"brokerId": 0, "brokerPort": "70000"}, PORTS),
        ("POST", "/register_producer/", {"brokerId": 2**63, "producerId": 0}, f"brokerId: {IDS}"),
        ("POST", "/register_partition/", {"partitionId": 0, "leader": 2**31}, f"leader: {IDS}"),
        ("POST", "/metadata_fetch/", {"revision": -1}, f"revision: must be from 0 to {2**63 - 1}"),
    ],
)
def test_number_out_of_range_gets_its_range(app, method, path, body, expected):
    assert refusal(app, method, path, body) == (422, expected)


def test_time_out_of_range_gets_its_range(app):
    assert re.fullmatch(
        r"timestamp: must be .* from 0 to \d+ seconds.*", refusal(app, "POST", "/metadata_fetch/", -5)[1]
    )


def test_schema_has_the_range(app):
    _, last = app.openapi()["paths"]["/logs"]["get"]["parameters"]
    assert (last["schema"]["minimum"], last["schema"]["maximum"]) == (1, 500)
