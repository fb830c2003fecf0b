"""The page in a real browser: what a person sees of a new leader, a cut network, and a script that fails."""

from collections.abc import Iterator

import pytest

from tests.awaiting import eventually
from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.executables import write_script
from tests.gateway.browser import PROGRAM, Browser, Tab, browsing
from tests.gateway.gateway_rig import Gateway
from tests.gateway.stream import Stream, leader_of

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
MARKUP = "<img src=x onerror=document.title='owned'>"
WATCH = """
window.shown = {};
new MutationObserver(() => {
  const words = document.querySelector('#text').textContent;
  window.shown[words.split(' ')[0]] ??= Date.now();
}).observe(document.querySelector('#text'), {childList: true, characterData: true, subtree: true});
"""
"""Remembers when the page first named each leader."""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsing() as made:
        yield made


@pytest.fixture
def harmed() -> Iterator[Cluster]:
    """Yield a place for a cluster that the test may harm."""
    with temporary_cluster("zw") as made:
        yield made


def opened(browser: Browser, gateway: Gateway) -> Tab:
    """Return the page, once it shows the cluster."""
    tab = browser.open(gateway.url)
    tab.until("#level", "OK")
    return tab


def test_page_shows_new_leader_and_cut_network(browser: Browser, harmed: Cluster) -> None:
    harmed.say("up", "--nodes", "3", "--detach")
    harmed.remember()
    gateway = Gateway(harmed)
    tab = opened(browser, gateway)
    with Stream(gateway) as stream:
        before = stream.until("a leader", leader_of)
        tab.run(WATCH)
        harmed.say("kill", "leader")
        after = stream.until("a new leader", lambda scene: leader_of(scene) not in (None, before) and leader_of(scene))
        stream.until("its election", lambda scene: scene["elections"][-1]["leader"] == after)
        elected_ms = stream.scene["elections"][-1]["at_ms"]
    eventually("the page names it", lambda: tab.run(f"window.shown.{after}"))
    assert tab.run(f"window.shown.{after}") - elected_ms < 1_000
    tab.until("#elections", "killed by command")
    tab.until("#level", "OK")
    harmed.say("isolate", after)
    tab.until("#text", f"Network cut: {after} | ")
    tab.until("#nodes", "CUT OFF")
    assert tab.run("getComputedStyle(document.querySelector('#nodes td:last-child')).whiteSpace") == "nowrap"
    assert tab.run("document.querySelectorAll('#links .cut').length") == 2
    harmed.say("heal")
    tab.until("#level", "OK")
    assert gateway.end() == 0
    tab.until("#level", "NO CONNECTION")
    again = Gateway(harmed, "--listen", f"{gateway.host}:{gateway.port}")
    tab.until("#level", "OK")
    assert again.end() == 0
    harmed.end_whole(3)


def test_failed_script_is_shown_as_text(browser: Browser, harmed: Cluster) -> None:
    """What the script prints, and how it is called, is markup; it stays text."""
    script = write_script(harmed.place / "<i>lead", f'echo "{MARKUP}"\nexit 32')
    harmed.run("cluster", "up", "--nodes", "1", "--detach", "--leader-script", str(script))
    harmed.remember()
    gateway = Gateway(harmed)
    tab = browser.open(gateway.url)
    tab.until("#level", "FAILING")
    assert MARKUP in tab.until("#output", MARKUP)
    tab.until("#script", "exit code 32")
    tab.until("#happened", "<i>lead")
    assert tab.run("document.querySelectorAll('img, i').length") == 0
    assert "owned" not in tab.run("document.title")
    assert gateway.end() == 0
    harmed.say("down")
