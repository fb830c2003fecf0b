"""The documentation page, without a browser."""

import re

import pytest

from tests.gateway.gateway_rig import Gateway
from zraft.gateway.documentation import PAGE, _policy
from zraft.gateway.rest.catalog_models import BrokerRequest

TAGS = {"keys", "status of the node", "nodes, elections and escort", "catalog"}
METHODS = {"get", "post", "delete", "put", "patch"}


def test_page_makes_no_markup_of_text() -> None:
    text = PAGE.read_text()
    assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b|setHTML", text)
    assert " style=" not in text, "the policy forbids it"


def test_page_asks_this_gateway_only() -> None:
    """It loads no file, and the policy of the browser forbids other places."""
    text = PAGE.read_text()
    assert not re.search(r"https?://|src=|<link|@import|url\(", text)
    policy = _policy(text)
    assert "default-src 'none'" in policy
    assert "connect-src 'self'" in policy
    assert re.search(r"script-src 'sha256-[^']+'", policy)
    assert "unsafe" not in policy


def test_schema_allows_every_port_as_text() -> None:
    number, text = BrokerRequest.model_json_schema()["properties"]["brokerPort"]["anyOf"]
    allowed = [port for port in range(70_000) if re.search(text["pattern"], str(port))]
    assert allowed == [*range(number["minimum"], number["maximum"] + 1)]


@pytest.mark.processes
def test_page_names_schema(gateway: Gateway) -> None:
    answer = gateway.get("/docs")
    assert (answer.code, answer.headers["content-type"]) == (200, "text/html; charset=utf-8")
    assert 'data-schema="/openapi.json"' in answer.text
    assert "{schema}" not in answer.text
    assert answer.headers["content-security-policy"] == _policy(answer.text), "or the browser refuses the script"


@pytest.mark.processes
def test_page_finds_schema_behind_a_proxy(gateway: Gateway) -> None:
    proxied = Gateway(gateway.clusters, ZRAFT_ROOT_PATH="/raft")
    try:
        assert 'data-schema="/raft/openapi.json"' in proxied.get("/docs").text
        assert proxied.get("/openapi.json").json["servers"] == [{"url": "/raft"}]
    finally:
        assert proxied.end() == 0


@pytest.mark.processes
def test_every_operation_has_a_summary_in_words(gateway: Gateway) -> None:
    paths = gateway.get("/openapi.json").json["paths"]
    operations = {
        f"{method} {path}": about for path, item in paths.items() for method, about in item.items() if method in METHODS
    }
    own = {name: about for name, about in operations.items() if TAGS & {*about.get("tags", ())}}
    assert len(own) > 25
    assert not [name for name, about in own.items() if not re.fullmatch(r"[A-Z].* .*\.", about["summary"])]
    assert not [name for name, about in own.items() if not {"503"} <= about["responses"].keys()]
