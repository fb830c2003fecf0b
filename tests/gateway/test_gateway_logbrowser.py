"""The logs and the faults of the page, in a real browser."""

from contextlib import closing

import pytest

from tests.cli.command_process import Terminal
from tests.gateway.browser import PROGRAM, browsing
from tests.gateway.drillpage import boxes, click, cut_off_while_writing, do
from tests.gateway.gateway_rig import Gateway
from tests.keys.keyed_cluster import keyed_cluster
from tests.support.awaiting import PATIENCE_S, eventually
from tests.support.cluster_rig import temporary_cluster
from tests.support.shownlogs import await_same_as_log_show, log_of
from zraft.errors import AccessDenied

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(PROGRAM is None, reason="there is no Chromium: apt-get install chromium"),
]
MARKUP = "<img src=x onerror=alert(1)>"
NODES = ("n1", "n2", "n3", "n4", "n5")


def test_tutorial_by_clicks_in_one_window():
    with temporary_cluster("zl") as cluster, browsing() as browser:
        cluster.control_line("up", "--nodes", "5", "--detach")
        gateway = Gateway(cluster)
        tab = browser.open(gateway.url, width=1366, height=768)
        leader, index = cut_off_while_writing(tab, cluster)
        click(tab, "#write")
        await_same_as_log_show(cluster, NODES, lambda: boxes(tab))
        lowest = "Math.max(...['.picture', '#logs-part'].map((x) => document.querySelector(x).getBoundingClientRect().bottom))"
        assert tab.run(lowest) <= 768 and tab.run("document.documentElement.scrollWidth") <= 1366
        assert tab.run("document.getElementById('logs').getBoundingClientRect().right") <= 1366
        click(tab, f'#logs [data-node="{leader}"][data-index="{index}"]')
        assert log_of(cluster, leader)[index]["text"] in tab.until("#entry", "not known to be committed")

        do(tab, leader, "reconnect")
        marked = "[...document.querySelectorAll('#logs .replaced')].map((box) => box.dataset.node)"
        eventually("its box is marked as replaced", lambda: leader in tab.run(marked))
        tab.until("#happened", f"REPLACED entry {index} of term")
        await_same_as_log_show(cluster, NODES, lambda: boxes(tab))

        do(tab, leader, "stop")
        tab.until("#nodes", "stopped")
        cluster.run("kv", "put", MARKUP, MARKUP)
        tab.until("#logs .down", "behind")
        assert boxes(tab)[leader], "a node that is down keeps its row"
        do(tab, leader, "start")
        at = next(index for index, each in log_of(cluster, cluster.leader()).items() if "onerror" in each["text"])
        click(tab, f'#logs [data-node="{leader}"][data-index="{at}"]')
        assert "<img" in tab.until("#entry", "onerror") and not tab.run("document.querySelectorAll('img').length")
        assert gateway.end() == 0


def test_keyboard_pauses_a_node_and_disabled_faults_have_no_controls():
    with temporary_cluster("zl") as cluster, browsing() as browser:
        cluster.control_line("up", "--nodes", "1", "--detach")
        gateway = Gateway(cluster)
        tab = browser.open(gateway.url)
        tab.until("#choice", "Select a node")
        tab.run("document.querySelector('#targets circle').focus()")
        for key, text in (("Enter", ""), ("Tab", ""), ("Tab", ""), ("Enter", "\r")):
            tab.ask(
                "Input.dispatchKeyEvent",
                type="keyDown",
                key=key,
                text=text,
                windowsVirtualKeyCode=9 if key == "Tab" else 13,
            )
        eventually("the focus is on resume", lambda: tab.run("document.activeElement.dataset.verb") == "resume")
        click(tab, '[data-verb="resume"]')
        tab.until("#level", "OK")
        assert gateway.end() == 0

        gateway = Gateway(cluster, ZRAFT_CLUSTER_FAULTS="disabled")
        tab = browser.open(gateway.url)
        eventually("the logs are there", lambda: boxes(tab))
        assert tab.run("document.querySelector('#controls').hidden && !document.querySelector('#targets circle')")
        for verb in ("write", "stop", "start", "isolate", "reconnect"):
            assert "faults: disabled" in gateway.post(f"/faults/{verb}", {"node": "n1"}).text
        assert gateway.end() == 0


def test_views_show_no_key_to_those_who_may_not_read_it():
    with keyed_cluster() as cluster:
        cluster.admin.kv.put("app/a", b"ours")
        cluster.admin.kv.put("hidden-name", b"hidden-value")
        monitor, confined = str(cluster.file("monitor")), str(cluster.file("read", b"app/"))
        for file, shown in ((monitor, "may not read data"), (confined, "prefix")):
            gateway = Gateway(cluster.shell, "--config", file)
            cluster.shell.pids.add(gateway.process.pid)
            text = eventually(
                shown, lambda x=gateway, words=shown: words in (found := x.get("/data/logs").text) and found
            )
            assert "hidden-" not in text and gateway.end() == 0
        with closing(Terminal("--config", monitor, NO_COLOR="1")) as terminal:
            terminal.shows("NODE")
            terminal.press("e")
            for _ in range(4):  # The newest entries, with both puts.
                before = eventually("a row", lambda: "] [" in terminal.screen()[4] and terminal.screen()[7])
                terminal.press("\x1b[D")
                eventually("the next entry is chosen", lambda line=before: terminal.screen()[7] != line)
            assert "(hidden: " in terminal.text and "hidden-" not in terminal.text
        with closing(Terminal("--config", confined)) as terminal:
            assert terminal.child.wait(PATIENCE_S) == AccessDenied.exit_code, "a key with a prefix gets no events"
