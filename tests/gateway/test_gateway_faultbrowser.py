"""What the page shows of faults, in a real browser. All tests share a cluster of five nodes, and leave it whole.

With ``ZRAFT_SOAK=1`` the leader is isolated 20 times.
"""

import os
import re
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.cli.command_process import Terminal
from tests.gateway.browser import PROGRAM, Browser, Tab, browsing
from tests.gateway.data_rig import Site, site_of
from tests.gateway.drillpage import click, do
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
ROUNDS = 20 if os.environ.get("ZRAFT_SOAK") == "1" else 1
RECORD = """
window.pictures = [];
new MutationObserver(() => pictures.push([
  [...document.querySelectorAll('#circles g')].map((node) => node.querySelectorAll('text')[1].textContent),
  document.getElementById('text').textContent,
])).observe(document.body, {childList: true, subtree: true});
"""
"""Remembers the states of the nodes, and the status, after each change of the page."""
COUNT = """
window.posted = [];
const real = fetch;
window.fetch = (address, options) => {
  if (options.method === 'POST') posted.push(address.split('/').at(-1));
  return real(address, options);
};
"""
PLACES = "[...document.querySelectorAll('#offers button')].map((each) => each.getBoundingClientRect().toJSON())"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsing() as made:
        yield made


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with site_of(5) as made:
        yield made


@pytest.fixture
def tab(browser: Browser, site: Site) -> Iterator[Tab]:
    made = browser.open(site.gateway.url, width=1366, height=768, still=True)
    made.until("#text", "5 of 5 nodes up")
    yield made
    made.ask("Page.close")


def await_cleared(tab: Tab) -> None:
    eventually(lambda: f"{tab.text('#answer')!r} is cleared", lambda: not tab.text("#answer"))


@pytest.mark.parametrize("repetition", range(ROUNDS))
def test_isolated_leader_is_the_only_isolated_node(site: Site, tab: Tab, repetition: int) -> None:
    cluster = site.gateway.clusters
    with closing(Terminal("--config", str(cluster.file), NO_COLOR="1")) as terminal:
        terminal.shows("5 of 5 nodes up")
        leader = cluster.await_leader(5).node
        tab.run(RECORD)
        do(tab, leader, "isolate")
        terminal.shows("4 of 5 nodes connected")
        tab.until("#text", "4 of 5 nodes connected")
        pictures = tab.run("pictures")
        frames = terminal.text[terminal.text.index("5 of 5 nodes up") :]
    do(tab, leader, "reconnect")
    tab.until("#level", "OK")
    for states, text in pictures:
        isolated = [f"n{at}" for at, state in enumerate(states, 1) if state == "ISOLATED"]
        assert (isolated, re.findall(r"(\d) of 5", text)) in (([], ["5"]), ([leader], ["4"])), (states, text)
    assert set(re.findall(r"(n\d) +ISOLATED", frames)) == {leader}
    assert re.fullmatch("5+4+", "".join(re.findall(r"(\d) of 5 nodes", frames)))


def test_node_is_isolated_although_another_is_paused(site: Site, tab: Tab) -> None:
    do(tab, "n2", "pause")
    tab.until("#nodes", "paused")
    do(tab, "n3", "isolate")
    assert tab.until("#answer", "n2 did not answer").startswith("n3 is isolated; ")
    tab.until("#nodes", "ISOLATED")
    site.gateway.clusters.control_line("resume", "n2")
    site.gateway.clusters.control_line("heal")
    await_cleared(tab)


def test_answer_is_cleared_by_a_heal_from_the_terminal(site: Site, tab: Tab) -> None:
    do(tab, "n3", "isolate")
    tab.until("#nodes", "ISOLATED")
    tab.until("#text", "4 of 5 nodes connected")
    tab.until("#answer", "zraft cluster heal")
    site.gateway.clusters.control_line("heal")
    await_cleared(tab)


def test_answer_is_cleared_by_a_restart_of_the_gateway(browser: Browser, site: Site) -> None:
    gateway = Gateway(site.gateway.clusters)
    site.gateway.clusters.pids.add(gateway.process.pid)
    tab = browser.open(gateway.url)
    do(tab, "n3", "isolate")
    tab.until("#nodes", "ISOLATED")
    tab.until("#answer", "zraft cluster heal")
    assert gateway.end() == 0
    tab.until("#level", "NO CONNECTION")
    assert tab.text("#answer") == ""
    tab.ask("Page.close")
    assert site.gateway.post("/faults/heal", {}).code == 200


def test_write_without_a_quorum_is_explained(site: Site, tab: Tab) -> None:
    assert site.gateway.post("/faults/partition", {"groups": [["n1", "n2"], ["n3", "n4"], ["n5"]]}).code == 200
    tab.until("#text", "No quorum")
    click(tab, "#write")
    assert tab.until("#written", "Not") == "Not acknowledged: no leader with a quorum answered in time."
    assert site.gateway.post("/faults/heal", {}).code == 200
    tab.until("#written", "was acknowledged")


@pytest.mark.parametrize(("width", "verb"), [(1366, "kill"), (390, "kill"), (900, "stop")])
def test_double_click_is_one_action_and_buttons_stay(site: Site, tab: Tab, width: int, verb: str) -> None:
    tab.look(width, 844, still=True)
    tab.run(COUNT)
    cluster = site.gateway.clusters
    node = cluster.await_leader(5).node
    pid = cluster.status()[node]["pid"]
    click(tab, f'#targets [data-node="{node}"]')
    places = tab.run(PLACES)
    tab.run(f"""window.places = new Set(); new MutationObserver(() => places.add(JSON.stringify({PLACES})))
        .observe(document.body, {{childList: true, subtree: true}})""")
    click(tab, f"#offer-{verb}")
    eventually("the process has exited", lambda: cluster.status()[node]["pid"] != pid)
    if verb == "stop":  # A killed node can be back before the page has offered its start.
        tab.until("#offers", "Start")
    click(tab, f"#offer-{verb}", times=2)
    assert tab.run("posted") == [verb]
    if verb == "stop":
        click(tab, "#offer-stop")
    cluster.await_leader(5)
    tab.until("#offers", "Stop")
    tab.until("#level", "OK")
    assert tab.run("[...places].map((each) => JSON.parse(each))") == [places]
    assert tab.run("document.activeElement.id") == f"offer-{verb}"
    assert all(0 < each["left"] < each["right"] < width for each in places)


def test_logs_of_a_wider_window_do_not_widen_the_page(site: Site, tab: Tab) -> None:
    for _ in range(20):
        site.client.kv.put("wide", b"")
    eventually("the logs are wider than a phone", lambda: tab.run("document.getElementById('logs').offsetWidth") > 600)
    tab.run("window.fetch = () => new Promise(() => {})")  # No answer comes that would fit the new width.
    tab.look(390, 844, still=True)
    assert tab.run("document.documentElement.scrollWidth") == 390


def test_added_node_can_be_selected(site: Site, tab: Tab) -> None:
    cluster = site.gateway.clusters
    click(tab, '#targets [data-node="n1"]')
    cluster.control("add")
    cluster.remember()
    tab.until("#text", "6 of 6 nodes up")
    do(tab, "n6", "pause")
    assert tab.text("#choice") == "n6"
    eventually("it is paused", lambda: cluster.status()["n6"]["state"] == "paused")
    do(tab, "n6", "resume")
    tab.until("#text", "6 of 6 nodes up")
    cluster.control("remove", "n6")
