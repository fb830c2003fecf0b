"""The environment variables of older systems for their HTTP interface."""

import pytest

from tests.gateway.gateway_rig import Gateway
from zraft.config import environment
from zraft.errors import ConfigError
from zraft.gateway.variables import _VARIABLES, ApiVariables, read


def test_all_variables_are_known_to_the_configuration() -> None:
    assert set(_VARIABLES) == set(environment.GATEWAY_VARIABLES)
    mistakes: list[str] = []
    warnings: list[str] = []
    assert not list(environment.options(dict.fromkeys(_VARIABLES, "1"), mistakes, warnings))
    assert (mistakes, warnings) == ([], [])


@pytest.mark.parametrize(
    ("name", "text", "field", "value"),
    [
        ("FASTAPI_TITLE", "Consensus Cluster Service", "title", "Consensus Cluster Service"),
        ("FASTAPI_MAINT", "Ann", "maintainer", "Ann"),
        ("FASTAPI_EMAIL", "ann@example.org", "email", "ann@example.org"),
        ("FASTAPI_DESCR", "One <b>leader</b>", "description", "One <b>leader</b>"),
        ("FASTAPI_SCHEM", "/schema.json", "schema_path", "/schema.json"),
        ("FASTAPI_DOCS", "/manual", "documentation_path", "/manual"),
        ("API_PREFIX", "/service/", "prefix", "/service"),
        ("API_PREFIX", "/", "prefix", ""),
        ("ROOT_PATH", "/behind/proxy", "root_path", "/behind/proxy"),
        ("ROOT_PATH", " ", "root_path", ""),
        ("BIND_HOST", "0.0.0.0", "host", "0.0.0.0"),
        ("BIND_HOST", "::1", "host", "::1"),
        ("ADDRESS", "[::1]:8000", "host", "::1"),
        ("ADDRESS", "localhost:8000", "port", 8_000),
        ("HOSTNAME", "n2", "node", "n2"),
        ("MAIN_APP_NAME", "node", "service", "node"),
        ("RAFT_SERVICE_NAME", "node", "service", "node"),
        ("TEMPLATES_DIR", "monitor/templates", "templates_dir", "monitor/templates"),
    ],
)
def test_variable_sets_field(name: str, text: str, field: str, value: object) -> None:
    assert getattr(read({f"ZRAFT_{name}": text}), field) == value


def test_empty_variable_counts_as_not_set() -> None:
    assert read(dict.fromkeys(_VARIABLES, "")) == ApiVariables()


def test_bind_host_and_app_name_win() -> None:
    pairs = {"ZRAFT_ADDRESS": "a:1", "ZRAFT_BIND_HOST": "b", "ZRAFT_RAFT_SERVICE_NAME": "a", "ZRAFT_MAIN_APP_NAME": "b"}
    found = read(pairs)
    assert (found.host, found.port, found.service) == ("b", None, "b")


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("FASTAPI_DOCS", "docs"),
        ("FASTAPI_SCHEM", "/{schema}"),
        ("API_PREFIX", "api"),
        ("ROOT_PATH", "https://example.org/"),
        ("BIND_HOST", "tcp://localhost"),
        ("ADDRESS", "localhost:99999"),
        ("ADDRESS", "localhost:"),
        ("HOSTNAME", "n 1"),
        ("FASTAPI_EMAIL", "ann"),
    ],
)
def test_impossible_value_is_refused_by_name(name: str, text: str) -> None:
    with pytest.raises(ConfigError, match=f"^ZRAFT_{name}: must be "):
        read({f"ZRAFT_{name}": text})


def test_all_mistakes_are_reported_at_once() -> None:
    with pytest.raises(ConfigError) as raised:
        read({"ZRAFT_FASTAPI_DOCS": "docs", "ZRAFT_HOSTNAME": "?"})
    assert [line.partition(":")[0] for line in raised.value.mistakes] == ["ZRAFT_FASTAPI_DOCS", "ZRAFT_HOSTNAME"]


def test_page_and_schema_need_two_paths() -> None:
    with pytest.raises(ConfigError, match="ZRAFT_FASTAPI_DOCS and ZRAFT_FASTAPI_SCHEM"):
        read({"ZRAFT_FASTAPI_DOCS": "/openapi.json"})


@pytest.mark.processes
def test_variables_change_schema_and_paths(gateway: Gateway) -> None:
    variables = {
        "ZRAFT_FASTAPI_TITLE": "Shop",
        "ZRAFT_FASTAPI_MAINT": "Ann",
        "ZRAFT_FASTAPI_EMAIL": "ann@example.org",
        "ZRAFT_FASTAPI_DESCR": "One leader",
        "ZRAFT_FASTAPI_SCHEM": "/schema.json",
        "ZRAFT_FASTAPI_DOCS": "/manual",
        "ZRAFT_API_PREFIX": "/service",
    }
    other = Gateway(gateway.clusters, **variables)
    try:
        schema = other.get("/schema.json").json
        assert schema["info"]["title"] == "Shop"
        assert schema["info"]["description"] == "One leader"
        assert schema["info"]["contact"] == {"name": "Ann", "email": "ann@example.org"}
        assert "/service/v1/raft/" in schema["paths"]
        assert 'data-schema="/schema.json"' in other.get("/manual").text
        assert {other.get(path).code for path in ("/docs", "/openapi.json", "/api/v1/raft/")} == {404}
        assert not [line for line in other.lines if "no such variable" in line]
    finally:
        assert other.end() == 0
