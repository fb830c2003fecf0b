"""The page in a real browser: what a person sees of a new leader, a cut network, and a script that fails."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.gateway.browser import PROGRAM, Browser, Tab, browsing
from tests.gateway.gateway_rig import Gateway
from tests.gateway.stream import Stream, leader_of
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.executables import write_script

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
MARKUP = "<img src=x onerror=document.title='owned'>"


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
    harmed.control_line("up", "--nodes", "3", "--detach")
    harmed.remember()
    gateway = Gateway(harmed)
    tab = opened(browser, gateway)
    with Stream(gateway) as stream:
        before = stream.until("a leader", leader_of)
        harmed.control_line("kill", "leader")
        after = stream.until("a new leader", lambda scene: leader_of(scene) not in (None, before) and leader_of(scene))
    tab.until("#text", f"Leader: {after}")
    tab.until("#elections", f"{before} was killed")
    tab.until("#level", "OK")
    harmed.control_line("isolate", after)
    tab.until("#advice", f"{after} is partitioned by fault injection")
    tab.until("#nodes", "ISOLATED")
    assert tab.run("getComputedStyle(document.querySelector('#nodes td:last-child')).whiteSpace") == "nowrap"
    assert tab.run("document.querySelectorAll('#links .cut').length") == 2
    harmed.control_line("heal")
    tab.until("#level", "OK")
    assert gateway.end() == 0
    tab.until("#level", "NO CONNECTION")
    again = Gateway(harmed, "--listen", f"{gateway.host}:{gateway.port}")
    tab.until("#level", "OK")
    assert again.end() == 0
    harmed.stop_and_check(3)


def test_card_shows_the_job_as_text_without_scrolling(browser: Browser, harmed: Cluster, tmp_path: Path) -> None:
    """The job has printed before the page opens. A dashboard made an element of the last line (Shippable/support#162)."""
    last = "<class 'bytes'>"
    write_script(harmed.place / "job.sh", f'seq 40; echo "{MARKUP}"; echo "  $2"; echo "{last}"; exec sleep 3600')
    command = ["sh", "job.sh", "<img>", "long" * 50]  # The card would hide an argument with an equals sign.
    harmed.run("cluster", "up", "--nodes", "5", "--detach", "--", *command)
    harmed.remember()
    eventually("the job has printed", lambda: last in harmed.run("job", "logs").stdout)
    gateway = Gateway(harmed)
    tab = browser.open(gateway.url, width=1366, height=768)
    tab.until("#phase", "running on n")
    assert tab.until("#command", "<img") == shlex.join(command)
    assert MARKUP in tab.until("#output", last)
    tab.until("#logs", "n5")
    tab.photograph(tmp_path / "card.png", whole=False)
    assert re.search(r"\d\d:\d\d:\d\d", tab.text("#output li:last-child time"))
    for part in ("#phase", "#command", "#output li:last-child", ".picture"):
        assert 0 < tab.run(f"document.querySelector('{part}').getBoundingClientRect().bottom") <= 768, part
    assert tab.run("document.documentElement.scrollWidth") <= 1366
    assert tab.run("document.querySelectorAll('img, class').length") == 0
    assert "/bin/sh" not in tab.text()
    assert gateway.end() == 0

    public = Gateway(harmed, "--insecure", "--listen", f"{gateway.host}:{gateway.port}")
    tab.until("#command", "sh (arguments not shown)")
    assert public.end() == 0
    harmed.control_line("down")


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
    harmed.control_line("down")
