"""Measures the puts a second of three nodes, alone and beside a view of the logs, in turns.

    .venv/bin/python -m scripts.bench.views [--rounds N]

The load is ``zraft bench put:64``, as fast as it goes. The page needs Chromium, which shares the processors. The page
also reports its longest delay of a timer.
"""

import argparse
import json
import statistics
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing

from tests.cli.command_process import Terminal
from tests.cluster.cluster_rig import Cluster, temporary_cluster
from tests.gateway.browser import Browser, browsing
from tests.gateway.gateway_rig import Gateway

FRAMES = """window.longest = 0;
(function frame(before) {
  const now = performance.now();
  longest = Math.max(longest, now - before - 100);
  setTimeout(frame, 100, now);
})(performance.now())"""


def puts_a_second(cluster: Cluster) -> float:
    """Return the throughput of five seconds."""
    found = json.loads(cluster.run("bench", "put:64", "--rounds", "1", "--seconds", "5", "--json").stdout)
    return float(found[0]["per_second"])


def one_round(cluster: Cluster, gateway: Gateway, browser: Browser) -> Iterator[float]:
    """Yield the throughput alone, beside the monitor and beside the page, and the page's longest delay in ms."""
    yield puts_a_second(cluster)
    with (
        closing(Terminal("--config", str(cluster.directory / "cluster.yaml"))) as monitor,
        ThreadPoolExecutor() as pool,
    ):
        monitor.shows("LEADER")
        monitor.press("e")
        monitor.shows("[1]")
        load = pool.submit(puts_a_second, cluster)
        while wait([load], 0.2).not_done:
            monitor.screen()
        yield load.result()
    tab = browser.open(gateway.url, width=1366, height=768)
    tab.until("#logs", "n3")
    tab.run(FRAMES)
    yield puts_a_second(cluster)
    yield tab.run("longest")
    tab.ask("Page.close")


def main() -> None:
    """Print the medians."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    count = parser.parse_args().rounds
    with temporary_cluster("zv") as cluster, browsing() as browser:
        cluster.say("up", "--nodes", "3", "--detach")
        gateway = Gateway(cluster)
        puts_a_second(cluster)  # Fills the history of the store.
        rounds = [[*one_round(cluster, gateway, browser)] for _ in range(count)]
        gateway.end()
    print(f"alone: {statistics.median(each[0] for each in rounds):,.0f} puts a second")
    for at, name in enumerate(("monitor", "page"), 1):
        print(f"beside the {name}: {statistics.median(each[at] / each[0] for each in rounds):.2f} times that")
    print(f"longest delay of the page: {max(each[3] for each in rounds):.0f} ms")


if __name__ == "__main__":
    main()
