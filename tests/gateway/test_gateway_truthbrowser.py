"""The page says what is so while its user changes the job, the nodes and the users. All tests share one cluster."""

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.gateway.browser import PROGRAM, Browser, Tab, browsing
from tests.gateway.data_rig import Site, site_of
from tests.gateway.drillpage import boxes, click, do
from tests.gateway.gateway_rig import Gateway
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster
from tests.support.executables import write_script
from zraft.gateway.users import hash_password
from zraft.monitor.log_feed import ASK_EVERY_S, WANTED_S

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
RECORD = """
window.seen = [];
new MutationObserver(() => {
  const now = ['text', 'advice', 'phase', 'script'].map((id) => document.getElementById(id).textContent).join(' | ');
  if (seen.at(-1) !== now) seen.push(now);
}).observe(document.body, {childList: true, characterData: true, subtree: true});
"""
"""Remembers the header and the job's card after each change."""
FALSE = r"firewall|network|Check|down and will|not healthy|not answer|starting on \w+ \| ✕"
HEAL = "zraft cluster heal"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with browsing() as made:
        yield made


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    with site_of(3) as made:
        made.gateway.clusters.run("job", "set", "--", "sleep", "3601")
        yield made


@pytest.fixture
def cluster(site: Site) -> Cluster:
    return site.gateway.clusters


@pytest.fixture
def tab(browser: Browser, site: Site) -> Iterator[Tab]:
    made = browser.open(site.gateway.url, width=1366, height=768, still=True)
    await_well(made)
    yield made
    made.ask("Page.close")


def await_well(tab: Tab) -> None:
    tab.until("#text", "3 of 3 nodes up")
    tab.until("#phase", "running on")
    tab.until("#level", "OK")


def follower_of(cluster: Cluster) -> str:
    leader = cluster.await_leader(3).node
    return next(name for name in ("n1", "n2", "n3") if name != leader)


def test_card_shows_the_command_that_runs(tab: Tab, cluster: Cluster) -> None:
    tab.until("#command", "sleep 3601")
    cluster.run("job", "set", "--", "sleep", "3602")
    tab.until("#command", "sleep 3602")
    cluster.run("job", "stop")
    cluster.run("job", "set", "--", "sleep", "3603")
    tab.until("#command", "sleep 3603")
    assert tab.until("#script", "Run: ").endswith("Run: zraft job start")
    cluster.run("job", "start")


@pytest.mark.parametrize("verb", ["stop", "pause"])
def test_log_of_a_silent_follower_is_its_last_known_one(tab: Tab, site: Site, cluster: Cluster, verb: str) -> None:
    node = follower_of(cluster)
    eventually("its log is shown", lambda: boxes(tab).get(node))
    click(tab, "#to-data")
    time.sleep(WANTED_S + 2 * ASK_EVERY_S)  # The gateway then stops reading the logs, and nothing shows that.
    for number in range(40):
        site.client.kv.put(f"key-{number}", b"")
    last = max(each.last_index for each in cluster.statuses().values())
    eventually("it has every entry", lambda: cluster.statuses(node)[node].commit_index >= last)
    cluster.control_line(verb, node)
    click(tab, "#to-cluster")
    eventually(lambda: f"{last} in {boxes(tab)}", lambda: tab.text("#logs .down") and last in boxes(tab).get(node, ()))
    assert boxes(tab)[node][last][1] and "behind" not in tab.text("#logs .down")
    site.client.kv.put("later", b"")
    assert re.search(r"\b[1-3] behind", tab.until("#logs .down", "behind"))
    cluster.control_line({"stop": "start", "pause": "resume"}[verb], node)


def test_selected_command_stays_selected(tab: Tab, cluster: Cluster) -> None:
    cluster.control_line("isolate", follower_of(cluster))
    tab.until("#advice", HEAL)
    tab.run(f"""{{
        const text = document.getElementById('advice').firstChild;
        const at = text.data.indexOf('{HEAL}');
        getSelection().setBaseAndExtent(text, at, text, at + {len(HEAL)});
    }}""")
    for _ in range(2):
        before = tab.text("#advice")
        eventually("the job's age has changed", lambda before=before: tab.text("#advice") != before)
    assert tab.run("getSelection().toString()") == HEAL
    assert re.fullmatch(rf"The job has been running on n\d for \d+ s\. n\d is part.* Run: {HEAL}", tab.text("#advice"))
    cluster.control_line("heal")


@pytest.mark.parametrize(
    ("role", "verb", "undo"),
    [
        ("follower", "stop", "start"),
        ("follower", "pause", "resume"),
        ("leader", "kill", ""),
        ("leader", "stop", "start"),
    ],
)
def test_fault_and_its_end_bring_no_false_advice(tab: Tab, cluster: Cluster, role: str, verb: str, undo: str) -> None:
    node = follower_of(cluster) if role == "follower" else cluster.leader()
    tab.run(RECORD)
    do(tab, node, verb)
    if undo:
        tab.until("#advice", f"zraft cluster {undo} {node}")
        eventually("the others miss it", lambda: any(each.hindered for each in cluster.statuses().values()))
        do(tab, node, undo)
    else:
        eventually("it is down", lambda: any("2 of 3" in each for each in tab.run("seen")))
    await_well(tab)
    seen = tab.run("seen")
    assert not [each for each in seen if re.search(FALSE, each)]
    assert undo == "resume" or any(f"{node} is starting." in each for each in seen)


def test_header_has_room_for_a_failover_of_the_job(tab: Tab, cluster: Cluster) -> None:
    """Otherwise the buttons below it would move. On a phone, the header grows instead of cutting a long message."""
    tab.run("""window.heights = new Set(); new ResizeObserver(([{target}]) => heights.add(target.offsetHeight))
        .observe(document.getElementById('verdict'))""")
    leader = cluster.leader()
    cluster.control_line("kill", leader)
    tab.until("#text", f"was {leader}")
    await_well(tab)
    assert len(heights := tab.run("[...heights]")) == 1, heights


def test_loss_and_return_of_the_quorum_bring_no_false_advice(tab: Tab, cluster: Cluster) -> None:
    followers = sorted({"n1", "n2", "n3"} - {cluster.await_leader(3).node})
    tab.run(RECORD)
    cluster.control("kill", followers[0])
    cluster.control("stop", followers[1])
    tab.until("#advice", "is stopped")
    cluster.control("stop", followers[0])
    tab.until("#advice", "are stopped")
    cluster.control("start", *followers)
    await_well(tab)
    seen = tab.run("seen")
    assert not [each for each in seen if re.search(FALSE, each)]


def test_blocked_job_is_told_once_and_whole(tab: Tab, cluster: Cluster) -> None:
    broken = cluster.place / "broken"
    lead = write_script(cluster.place / "lead", "true")
    follow = write_script(cluster.place / "follow", f"test ! -e {broken}")
    cluster.run("job", "set", "--leader-script", lead, "--follower-script", follow)
    await_well(tab)
    led = cluster.await_leader(3)
    broken.touch()
    cluster.transfer(led)
    command = f"zraft job start --assume-stopped {led.node}"
    tab.look(390, 844, still=True)
    assert f"{command}." not in tab.until("#advice", command) + tab.until("#script", command)
    eventually(
        "the log is drawn for the new width", lambda: tab.run("document.getElementById('logs').offsetWidth") < 390
    )
    assert tab.run("document.documentElement.scrollWidth") <= 390
    bottoms = "['advice', 'verdict'].map((id) => document.getElementById(id).getBoundingClientRect().bottom)"
    advice_bottom, header_bottom = tab.run(bottoms)
    assert advice_bottom <= header_bottom
    assert tab.until("#happened", " times in").count("follower hook FAILED") == 1
    broken.unlink()
    assert tab.until("#happened", "follower hook succeeded").count("follower hook") == 2
    await_well(tab)


@pytest.mark.parametrize(
    ("line", "level", "text"),
    [
        ("", "SIGNED OUT", "Your sign-in is no longer valid."),
        ("ann read {other}", "SIGNED OUT", "Your sign-in is no longer valid."),
        ("ann read {same} app/", "NOT ALLOWED", "the user ann has prefixes"),
    ],
)
def test_page_says_that_its_user_has_lost_access(
    browser: Browser, cluster: Cluster, tmp_path: Path, *, line: str, level: str, text: str
) -> None:
    same = hash_password("secret")
    file = tmp_path / "users"
    file.write_text(f"bob read {same}\nann read {same}\n")
    gateway = Gateway(cluster, "--users", str(file))
    cluster.pids.add(gateway.process.pid)
    tab = browser.open(gateway.url.replace("//", "//ann:secret@"))
    tab.until("#text", "nodes up")
    file.write_text(f"bob read {same}\n{line.format(same=same, other=hash_password('other'))}\n")
    tab.until("#text", text)
    assert level in tab.text("#level")
    tab.ask("Page.close")
    assert gateway.end() == 0
