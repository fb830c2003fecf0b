"""Swagger UI in a real browser: a person opens an operation, presses "Try it out", and then "Execute"."""

import json

import pytest

from tests.gateway.browser import NAME, PROGRAM, browsing
from tests.gateway.gateway_rig import Gateway
from tests.gateway.proxy import needs_nginx, proxying
from tests.support.awaiting import eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.ports import free_port
from zraft.gateway.users import hash_password

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
DEMOS = ["catalog", "nodes, elections and escort"]


@pytest.fixture
def own():
    with temporary_cluster("zs") as made:
        made.control_line("up", "--nodes", "1", "--detach")
        yield made
        made.control_line("down")


@pytest.fixture
def tab():
    with browsing() as browser:
        made = browser.open("about:blank")
        for domain in ("Log", "Runtime", "Network"):
            made.ask(f"{domain}.enable")
        yield made


def use(tab, selector, action):
    element = f"document.querySelector({json.dumps(selector)})"
    eventually(lambda: f"{selector} in {tab.text()}", lambda: tab.run(f"Boolean({element})"))
    tab.run(f"{element}.{action}()")


def execute(tab, method, path, **fields):
    """Send the request that the page offers, with these parameters typed in; return the status that it shows."""
    block = f'.opblock-{method}:has([data-path="{path}"])'
    use(tab, f"{block} .opblock-summary-control", "click")
    use(tab, f"{block} .try-out__btn", "click")
    for name, value in fields.items():
        use(tab, f'{block} [data-param-name="{name}"] input:enabled', "focus")
        tab.ask("Input.insertText", text=value)
        tab.run("document.activeElement.blur()")
    stored = f"JSON.stringify(ui.specSelectors.parameterValues(['{path}', '{method}']))"
    eventually("the page has taken the fields", lambda: all(f'"{each}"' in tab.run(stored) for each in fields.values()))
    use(tab, f"{block} .execute", "click")
    status = f"{block} .live-responses-table tbody .response-col_status"
    return int(eventually(lambda: f"an answer in {tab.text(block)}", lambda: tab.text(status)).split()[0])


def open_the_demos(tab):
    """They are the last sections, and the only collapsed ones."""
    sections = tab.run(
        "[...document.querySelectorAll('.opblock-tag')].map(({dataset}) => [dataset.tag, dataset.isOpen])"
    )
    assert [tag for tag, is_open in sections if is_open == "false"] == [tag for tag, _ in sections[-2:]] == DEMOS
    for tag in DEMOS:
        use(tab, f'.opblock-tag[data-tag="{tag}"]', "click")


def change_three_things(tab, cluster):
    assert execute(tab, "put", "/kv/{key}", key="app/colour") == 201
    assert cluster.run("kv", "get", "app/colour").stdout == "blue"
    open_the_demos(tab)
    assert execute(tab, "post", "/register_broker/") == 200
    assert "localhost" in cluster.run("catalog", "broker", "list").stdout
    assert execute(tab, "post", "/nodes/move", x="3", y="-1") == 200
    assert json.loads(cluster.run("escort", "history", "--json").stdout)[-1]["move"] == [3, -1]


def console_errors(tab):
    logged = [each["entry"] for each in tab.events("Log.entryAdded") if each["entry"]["level"] == "error"]
    printed = [each for each in tab.events("Runtime.consoleAPICalled") if each["type"] == "error"]
    return logged + printed + tab.events("Runtime.exceptionThrown")


def test_page_changes_the_cluster_and_asks_no_other_host(tab, own, tmp_path):
    """Elsewhere, a strict policy left Swagger UI blank, although it answered with 200 (AndreasHeine/i3x2ua#37)."""
    gateway = Gateway(own)
    try:
        tab.ask("Page.navigate", url=gateway.url)
        tab.until("#nodes", "n1")
        use(tab, "#to-api", "click")
        change_three_things(tab, own)
        tab.photograph(tmp_path / "swagger.png")
        for name in ("broker_change", "topic", "partition", "producer"):
            assert execute(tab, "post", f"/register_{name}/") == 200
        assert execute(tab, "post", "/get_producer/") == 200
        assert execute(tab, "post", "/metadata_fetch/") == 200
        assert console_errors(tab) == []
        asked = [each["request"]["url"] for each in tab.events("Network.requestWillBeSent")]
        assert asked and all(url.startswith((f"{gateway.url}/", "data:")) for url in asked)
    finally:
        assert gateway.end() == 0


def test_key_is_taken_as_it_is_typed_and_the_page_says_so(tab, own):
    gateway = Gateway(own)
    try:
        assert [gateway.ask("PUT", f"/kv/{key}").code for key in ("%FF", "%25FF")] == [201, 201]
        tab.ask("Page.navigate", url=f"{gateway.url}/docs")
        assert execute(tab, "delete", "/kv/{key}", key="%FF") == 204
        hint = tab.text('.opblock-delete [data-param-name="key"]')
        assert "%FF is three characters" in hint and "/kv/?key=%FF" in hint
        assert [gateway.get(f"/kv/?key={key}").code for key in ("%FF", "%25FF")] == [200, 404]
    finally:
        assert gateway.end() == 0


@needs_nginx
def test_page_works_with_a_root_path_a_prefix_and_a_login(tab, own, tmp_path):
    """Behind such a proxy, Swagger UI looked for the schema at the root of the host (vllm-project/vllm#2341)."""
    (tmp_path / "users").write_text(f"ann write {hash_password('secret')}")
    port = free_port()
    options = ("--users", str(tmp_path / "users"), "--advertise", f"http://{NAME}:{port}")
    gateway = Gateway(own, *options, ZRAFT_ROOT_PATH="/raft", ZRAFT_API_PREFIX="/old", ZRAFT_FASTAPI_DOCS="/try")
    try:
        with proxying(tmp_path, port, f"{gateway.url}/", path="/raft/"):
            tab.ask("Page.navigate", url=f"http://ann:secret@{NAME}:{port}/raft/try")
            change_three_things(tab, own)
            assert execute(tab, "get", "/old/v1/raft/") == 200
            assert console_errors(tab) == []
    finally:
        assert gateway.end() == 0
