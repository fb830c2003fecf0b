"""What only the JSON encoding has: paths, spellings, statuses, chunks, and bodies that are wrong."""

import http.client
import json
import re
import socket
from contextlib import closing
from typing import Any

import pytest

from tests.etcd.etcd_rig import Json, Served, b64
from tests.support.awaiting import PATIENCE_S

pytestmark = pytest.mark.processes


def ask(three: Served, path: str, body: str | bytes = "", method: str = "POST", **headers: str) -> tuple[int, Any]:
    with closing(http.client.HTTPConnection(three.addresses["n1"], timeout=PATIENCE_S)) as connection:
        connection.request(method, path, body, headers)
        answer = connection.getresponse()
        text = answer.read().decode()
    return answer.status, json.loads(text) if text.startswith("{") else text


def test_older_spellings_are_taken(three: Served) -> None:
    assert ask(three, "/v3beta/kv/put", '\ufeff{"key": "-_8", "value": "MQ", "lease": null}\r\n'.encode())[0] == 200
    body = {"key": "+/8=", "rangeEnd": "/A==", "sort_order": 2, "limit": "1", "unknown": {"key": "?"}}
    code, answer = ask(three, "/v3/kv/range", json.dumps(body))
    assert (code, answer["kvs"][0]["value"], answer["count"]) == (200, "MQ==", "1")
    assert ask(three, "/v3/kv/lease/leases")[0] == 200


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        ('{"key": "YQ==", "value": "hello world"}', "value must be in base64"),
        ('{"key": "YQ==", "value": "MQ==MQ=="}', "value must be in base64"),
        ('{"key": 5}', "key must be in base64"),
        ('{"key": "YQ==", "lease": "x"}', "lease"),
        ('{"key": "YQ==", "lease": 1e400}', "lease"),
        ('{"key": "YQ==", "value": "M', "Unterminated"),
        ("key=a", "Expecting value"),
        ("[1]", "is a JSON object"),
        ("[" * 100_000, "JSON array|Expecting value"),
        (b"\xff", "decode"),
    ],
    ids=range(10),
)
def test_wrong_body_is_refused_and_changes_nothing(three: Served, body: str | bytes, reason: str) -> None:
    code, answer = ask(three, "/v3/kv/put", body)
    assert (code, answer["code"]) == (400, 3) and re.search(reason, answer["message"])
    assert answer["error"] == answer["message"]
    assert Json(three.addresses["n1"]).get("a") is None


def test_unknown_name_of_an_enum_is_not_taken_for_the_default(three: Served) -> None:
    body = {"compare": [{"key": "YQ==", "target": "mod"}], "success": [{"request_put": {"key": "YQ=="}}]}
    code, answer = ask(three, "/v3/kv/txn", json.dumps(body))
    assert code == 400 and "target must be one of VERSION, CREATE, MOD" in answer["message"]
    nested = {"success": [{"requestTxn": {"failure": [{"requestPut": {"key": "a b"}}]}}]}
    assert "key must be in base64" in ask(three, "/v3/kv/txn", json.dumps(nested))[1]["message"]


def test_statuses_are_those_of_etcd(three: Served) -> None:
    assert ask(three, "/v3/kv/nothing") == (404, "Not Found\n")
    assert ask(three, "/v3/kv/range", method="GET")[0] == 501
    assert ask(three, "/v3/lease/revoke", '{"ID": 12}')[0] == 404
    assert ask(three, "/v3/kv/range", '{"key": "YQ==", "revision": 1000000}')[0] == 400
    assert ask(three, "/v3/election/proclaim")[0] == 500
    code, answer = ask(three, "/v3/kv/put", json.dumps({"key": "YQ==", "value": b64(bytes(3 << 20))}))
    assert (code, answer["message"]) == (400, "etcdserver: request is too large")
    code, answer = ask(three, "/v3/watch", "nonsense")
    assert (code, answer["error"]["code"]) == (400, 3)


def test_any_host_name_will_do_for_a_program_but_not_for_a_page(three: Served) -> None:
    assert ask(three, "/v3/maintenance/status", Host="etcd.example:2379")[0] == 200
    assert ask(three, "/v3/maintenance/status", Host="etcd.example", Origin="http://etcd.example")[0] == 403
    assert ask(three, "/v3/kv/put", '{"key": "YQ=="}', Origin="http://other.example")[0] == 403


def test_each_message_of_a_stream_is_one_chunk(three: Served, prefix: str) -> None:
    caller = Json(three.addresses["n1"])
    leases = [caller.lease(60), "12", caller.lease(70)]
    body = "".join(json.dumps({"ID": each}) for each in leases)
    host, port = caller.address.split(":")
    with socket.create_connection((host, int(port)), PATIENCE_S) as end, end.makefile("rb") as arriving:
        end.sendall(
            f"POST /v3/lease/keepalive HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        assert b"x-accel-buffering: no\r\n" in [*iter(arriving.readline, b"\r\n")]
        chunks = []
        while size := int(arriving.readline(), 16):
            chunks.append(json.loads(arriving.read(size + 2)))
    assert [(each["result"]["ID"], each["result"].get("TTL")) for each in chunks] == [
        *zip(leases, ["60", None, "70"], strict=True)
    ]
