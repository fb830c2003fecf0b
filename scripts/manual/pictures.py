"""Takes the pictures of the manual from a real cluster:  .venv/bin/python -m scripts.manual.pictures [DIRECTORY].

It needs Chromium. With a directory, it writes the whole page there instead: light and dark, narrow and wide.
"""

import html
import itertools
import re
import sys
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from tests.cli.command_process import Terminal
from tests.gateway.browser import Browser, Tab, browsing
from tests.gateway.drillpage import click, cut_off_while_writing
from tests.support.awaiting import eventually
from tests.support.cluster_rig import Cluster, temporary_cluster
from tests.support.ports import free_ports_in_a_row
from tests.support.sandbox import ROOT
from zraft import Client, DistDict

IMAGES = ROOT / "zraft" / "docs" / "images"
SCRIPT = '#!/bin/sh\necho "job runs on $ZRAFT_NODE, fencing token $ZRAFT_FENCING_TOKEN"\nexec sleep 3600\n'
WINDOW = 1366, 768
COLOURS = {"31": "#ff9a8f", "32": "#6fd39b", "33": "#f0c35c", "34": "#8cb8ff", "35": "#cda6f5", "36": "#63cfdd"}
STYLES = {"1": "font-weight: bold", "2": "opacity: 0.6", "7": "background: #e6eae8; color: #14181a"}
"""How a terminal draws the codes of the monitor."""


def start(clusters: Cluster) -> str:
    """Start five nodes with a job and a class; return the URL of a gateway."""
    script, port = clusters.place / "job.sh", free_ports_in_a_row(5)
    script.write_text(SCRIPT)
    script.chmod(0o755)
    jobs = f"{ROOT}/scripts/examples/jobs/jobs.py:Jobs"
    clusters.ready("--nodes", "5", "--http", str(port), "--machine", jobs, "--", "./job.sh")
    clusters.printed(f"http://127.0.0.1:{port}")
    return f"http://127.0.0.1:{port}/"


def store_examples(client: Client) -> None:
    """Write some keys, and take a lock."""
    client.kv.put("config/colour", b"blue")
    client.kv.put("config/limits", b'{"workers": 8, "retries": 3}')
    DistDict(client, "users/").update(ann={"admin": True, "teams": ["ops"]}, bob={"admin": False, "teams": []})
    client.kv.put("workers/7", b"up", lease=client.lease())
    client.lock("backup").acquire()


def photograph(tab: Tab, name: str, size: tuple[int, int], directory: Path | None) -> None:
    """Write one picture for the manual, or all looks into a directory."""
    if directory is None:
        tab.look(*size, still=True)
        tab.photograph(IMAGES / f"{name}.png", whole=False)
        return
    for width, scheme in itertools.product((390, 1400), ("light", "dark")):
        tab.look(width, scheme=scheme)
        tab.photograph(directory / f"{name}-{width}-{scheme}.png")


def photograph_monitor(browser: Browser, monitor: Terminal, name: str, directory: Path | None) -> None:
    """Draw the terminal's present screen in the browser, and write that picture."""

    def coloured(found: re.Match[str]) -> str:
        *others, last = found[1].split(";")
        style = (
            f"background: {COLOURS[last]}; color: #14181a" if others else STYLES.get(last) or f"color: {COLOURS[last]}"
        )
        return f'<span style="{style}">{found[2]}</span>'

    text = re.sub(r"\x1b\[([0-9;]+)m(.*?)\x1b\[0m", coloured, html.escape("\n".join(monitor.screen())))
    page = f'<body style="background: #14181a; color: #e6eae8"><pre style="font: 17px/1.3 monospace">{text}'
    tab = browser.open(f"data:text/html;charset=utf-8,{quote(page)}", width=844, height=556)
    tab.until("pre", "NODE")
    tab.photograph((directory or IMAGES) / f"{name}.png", whole=False)


def photograph_kill(directory: Path | None) -> None:
    """Photograph the README's scene: the monitor of five nodes, just after the leader was killed."""
    with temporary_cluster("demo") as clusters, browsing() as browser:
        clusters.ready("--nodes", "5")
        with closing(Terminal("--config", str(clusters.directory / "cluster.yaml"))) as monitor:
            monitor.shows("5 of 5 nodes up")
            clusters.control("kill", "leader")
            monitor.shows("was killed")
            monitor.shows("4 of 5 nodes up")
            photograph_monitor(browser, monitor, "monitor", directory)


def photograph_failover(directory: Path | None) -> None:
    """Photograph the README's scene on the live page: another node has replaced a leader that was killed."""
    with temporary_cluster("demo") as clusters, browsing() as browser:
        port = free_ports_in_a_row(5)
        clusters.ready("--nodes", "5", "--http", str(port))
        clusters.printed(f"http://127.0.0.1:{port}")
        tab = browser.open(f"http://127.0.0.1:{port}/", still=True)
        tab.look(*WINDOW, still=True)
        tab.until("#text", "5 of 5 nodes up")
        old = clusters.leader()
        clusters.control("kill", old)
        tab.until("#text", f"was {old})")
        photograph(tab, "failover", WINDOW, directory)


def photograph_partition(directory: Path | None) -> None:
    """Photograph the data, and then the tutorial's scene: the leader is partitioned while a client writes."""
    with temporary_cluster("demo") as clusters, browsing() as browser:
        url, file = start(clusters), clusters.directory / "cluster.yaml"
        tab = browser.open(url, still=True)
        tab.until("#phase", "running on")
        with Client(file) as client:
            store_examples(client)
            tab.run("location.hash = '#data'")
            for part, words in (("#keys", "workers/7"), ("#locks", "backup"), ("#revision", "revision 7")):
                tab.until(part, words)
            photograph(tab, "data", (1200, 640), directory)
        tab.run("location.hash = ''")
        tab.look(*WINDOW, still=True)
        with closing(Terminal("--config", str(file))) as monitor:
            monitor.shows("write demo keys")
            monitor.press("e")
            leader, index = cut_off_while_writing(tab, clusters)
            click(tab, f'#logs [data-node="{leader}"][data-index="{index}"]')
            tab.until("#text", f"was {leader})")
            tab.until("#output", f"job runs on {tab.text('#text').split()[1]}")
            eventually("the new run is ready", lambda: "not ready" not in tab.text())
            monitor.press("\x1b[B" * int(leader[1:]))
            monitor.shows("C reconnect")
            monitor.press("C")
            monitor.shows("REPLACED")
            monitor.shows("5 of 5 nodes up")
            photograph_monitor(browser, monitor, "entries", directory)


def main(directory: Path | None) -> None:
    """Take all pictures."""
    photograph_kill(directory)
    photograph_failover(directory)
    photograph_partition(directory)


if __name__ == "__main__":
    main(next(map(Path, sys.argv[1:]), None))
