"""The documentation page, without a browser."""

import re
import sys
from pathlib import Path

import pytest
from fastapi import FastAPI

from tests.gateway.access_rig import basic, show_right
from tests.gateway.asgi import ask
from tests.gateway.gateway_rig import Gateway
from zraft.gateway import documentation
from zraft.gateway.access import AccessControl
from zraft.gateway.rest.catalog_models import BrokerRequest
from zraft.gateway.settings import Settings
from zraft.gateway.ui import page
from zraft.gateway.users import hash_password
from zraft.gateway.variables import ApiVariables

TAGS = {"keys", "status of the node", "nodes, elections and escort", "catalog"}
METHODS = {"get", "post", "delete", "put", "patch"}


def application(**variables: str) -> FastAPI:
    made = ApiVariables(**variables)
    app = FastAPI(docs=None)
    app.include_router(documentation.create_router(made))
    app.include_router(page.create_router(made.documentation_path))
    outer = FastAPI(openapi_url=None)
    outer.mount(made.root_path, app)
    return outer


@pytest.mark.parametrize("root", ["", "/raft"])
def test_page_loads_its_files_below_the_root_path(root: str) -> None:
    """A page with its own copy of Swagger UI forgot that path (unslothai/unsloth#8425)."""
    app = application(root_path=root, documentation_path="/help/api")
    links = re.findall(r'(?:src|href|data-schema)="(.*?)"', ask(app, path=f"{root}/help/api").body.decode())
    assert len(links) == 5
    for link in links:
        assert link.startswith(f"{root}/")
        assert ask(app, path=link).code == 200


def test_policy_allows_no_other_host_and_no_inline_script() -> None:
    policy = ask(application(), path="/docs").headers["content-security-policy"]
    assert {source for rule in policy.split("; ") for source in rule.split()[1:]} == {"'none'", "'self'", "data:"}
    assert "trusted-types 'none'" in ask(application(), path="/").headers["content-security-policy"]


def test_title_stays_text() -> None:
    """FastAPI's own page made markup of it (fastapi/fastapi#16253)."""
    assert b"<title>&lt;/title&gt;{files} - " in ask(application(title="</title>{files}"), path="/docs").body


def test_live_page_links_to_the_chosen_path() -> None:
    assert b'href="help/api">API<' in ask(application(documentation_path="/help/api"), path="/").body


def test_page_says_what_to_install_until_it_is_there(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as without:
        without.setitem(sys.modules, "fastapi_swagger", None)
        app = application()
        assert re.search(rb"fastapi-swagger.*pip install --editable '\.\[gateway\]'", ask(app, path="/docs").body)
        assert ask(app, path="/docs/swagger-ui.css").code == 404
    assert b"swagger-ui-bundle.js" in ask(app, path="/docs").body


@pytest.mark.parametrize("root", ["", "/raft"])
def test_user_with_prefixes_gets_the_page_and_its_files(tmp_path: Path, root: str) -> None:
    (tmp_path / "users").write_text(f"ann write {hash_password('secret')} app/")
    guarded = AccessControl(
        show_right, Settings(users=tmp_path / "users", variables=ApiVariables(root_path="/raft")), ()
    )
    for path, code in {"/docs": 200, "/docs/swagger.js": 200, "/openapi.json": 200, "/docs/other": 403}.items():
        assert ask(guarded, path=root + path, headers=basic("ann", "secret")).code == code
        assert ask(guarded, path=root + path).code == 401


def test_schema_allows_every_port_as_text() -> None:
    number, text = BrokerRequest.model_json_schema()["properties"]["brokerPort"]["anyOf"]
    allowed = [port for port in range(70_000) if re.search(text["pattern"], str(port))]
    assert allowed == [*range(number["minimum"], number["maximum"] + 1)]


@pytest.mark.processes
def test_page_finds_schema_behind_a_proxy(gateway: Gateway) -> None:
    proxied = Gateway(gateway.clusters, ZRAFT_ROOT_PATH="/raft")
    try:
        assert 'data-schema="/raft/openapi.json"' in proxied.get("/docs").text
        assert proxied.get("/raft/docs/swagger.js").code == 200, "also without the proxy (fastapi/fastapi#11622)"
        assert proxied.get("/docs/").code == 200, "a redirect would lose the root path"
        assert proxied.lines == [f"gateway: {proxied.url}"]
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
